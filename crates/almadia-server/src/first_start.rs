//! Ignores the bootstrap settings once a member belongs to a cluster.
//!
//! As in etcd, the log then holds the members and their addresses. The settings may be outdated because members have
//! joined, left or moved. This module does not modify the data directory.

use crate::config::ServerConfig;
use almadia_identity::Identity;
use almadia_member::Member;
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_net::url::Url;
use std::collections::BTreeSet;
use tracing::warn;

/// The warning logged when an outdated `--initial-cluster` is ignored.
pub(crate) const SET_ASIDE: &str = "ignoring --initial-cluster: this member already belongs to a cluster and uses \
    the stored membership";

/// Whether the member list stays authoritative, because the cluster reconciles its membership with it.
pub(crate) fn names_say_who_belongs(config: &ServerConfig) -> bool {
    config.ordinals.is_some() || config.is_unattended
}

/// Whether a member without a cluster joins the cluster that it finds, regardless of the token.
pub(crate) fn joins(config: &ServerConfig) -> bool {
    config.initial_state == InitialState::Existing && !names_say_who_belongs(config)
}

/// Whether the bootstrap settings are ignored, because the data directory already belongs to a cluster.
///
/// Problems with the directory are reported later, during startup.
pub(crate) fn is_over(config: &ServerConfig) -> bool {
    if names_say_who_belongs(config) {
        return false;
    }
    almadia_data_dir::needs_import(&config.data_dir) || identity(config).is_some()
}

/// Returns the member's stored identity if it already belongs to a cluster.
pub(crate) fn identity(config: &ServerConfig) -> Option<Identity> {
    let bytes = std::fs::read(almadia_data_dir::identity_file(
        &config.data_dir,
        config.initial_state,
    )?)
    .ok()?;
    Identity::read(&bytes).ok().filter(Identity::is_founded)
}

/// Returns `--initial-cluster` with this member first, under its current name and addresses.
pub(crate) fn corrected_list(config: &ServerConfig) -> Vec<InitialPeer> {
    let own = InitialPeer {
        name: config.name.clone(),
        peer_urls: config.advertise_peer_urls.clone(),
    };
    let mut known: BTreeSet<String> = own.peer_urls.iter().map(|url| normal(url)).collect();
    // Only these peers may be able to tell this member that it was removed.
    let others = config.initial_cluster.iter().filter(|peer| {
        peer.name != config.name && peer.peer_urls.iter().all(|url| known.insert(normal(url)))
    });
    std::iter::once(own).chain(others.cloned()).collect()
}

/// Warns if the advertised peer URLs differ from those registered in the cluster.
pub(crate) async fn compare(member: Member, advertised: Vec<String>) {
    if member.recovered().await.is_err() {
        return;
    }
    let own = member.members().into_iter().find(|one| one.id == member.id());
    let as_set = |urls: &[String]| urls.iter().map(|url| normal(url)).collect::<BTreeSet<_>>();
    if let Some(own) = own
        && as_set(&own.info.peer_urls) != as_set(&advertised)
    {
        let (known, id) = (own.info.peer_urls.join(","), own.id);
        warn!(
            "ignoring --initial-advertise-peer-urls {}: the cluster has this member registered at {known}; to \
             change that, run \"almadia member update {id} --peer-urls=...\"",
            advertised.join(",")
        );
    }
}

/// Warns if a member that started as a single-member cluster is still alone although `--initial-cluster` lists others.
/// This happens after a restore without that flag, and the member then accepts writes that the others never see.
pub(crate) async fn warn_if_alone(member: Member, config: ServerConfig) {
    let names = config.initial_cluster.iter().map(|peer| peer.name.as_str());
    let others: Vec<&str> = names.filter(|name| *name != config.name).collect();
    let began_alone = identity(&config).is_some_and(|identity| identity.initial.len() == 1);
    if !began_alone || others.is_empty() || names_say_who_belongs(&config) {
        return;
    }
    if member.recovered().await.is_ok() && member.members().len() == 1 {
        warn!(
            "this member is running as a single-member cluster and shares no data with the other members in \
             --initial-cluster ({}). Add them with \"almadia member add\", or restore all members with the same \
             --initial-cluster. To repair one member of a running cluster, replace it instead of restoring it",
            others.join(", ")
        );
    }
}

/// Normalizes a URL, so that `http://a:1` and `http://a:1/` compare equal.
fn normal(url: &str) -> String {
    Url::parse(url).map_or_else(|_| url.to_owned(), |url| url.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, parse_initial_cluster};
    use almadia_command::{ClusterId, MemberId};
    use almadia_disk::RealDisk;

    fn config(directory: &std::path::Path, list: &str) -> ServerConfig {
        ServerConfig {
            name: "b".to_owned(),
            data_dir: directory.to_owned(),
            advertise_peer_urls: vec!["http://b:2380".to_owned()],
            initial_cluster: parse_initial_cluster(list).unwrap(),
            ..ServerConfig::default()
        }
    }

    fn made(cluster: u64) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let identity = Identity {
            group: ServerConfig::default().group,
            cluster: ClusterId(cluster),
            member: MemberId(1),
            name: "a".to_owned(),
            initial: Vec::new(),
        };
        identity.save(&RealDisk::open(directory.path()).unwrap()).unwrap();
        directory
    }

    /// The list may omit the member, or contain an outdated name or address for it.
    #[test]
    fn existing_member_ignores_initial_cluster() {
        let directory = made(7);
        for (list, others) in [
            ("a=http://b:2380,c=http://c:2380", &["c"][..]),
            ("b=http://b:2381,c=http://c:2380", &["c"]),
            ("c=http://c:2380,d=http://c:2380", &["c"]),
            ("c=nowhere", &[]),
        ] {
            let checked = config(directory.path(), list).check().expect(list);
            assert!(checked.start_warnings.contains(&SET_ASIDE.to_owned()), "{list}");
            let names = checked
                .config
                .initial_cluster
                .iter()
                .map(|peer| peer.name.as_str());
            assert_eq!(names.skip(1).collect::<Vec<_>>(), others, "{list}");
            let again = checked.config.check().expect(list);
            assert!(
                !again.start_warnings.contains(&SET_ASIDE.to_owned()),
                "the new list is valid"
            );
        }
    }

    /// The list applies to the first start, and to every start in a self-managed cluster.
    #[test]
    fn first_start_requires_valid_initial_cluster() {
        let list = "a=http://a:2380";
        let not_listed = |config: ServerConfig| {
            assert!(matches!(config.check(), Err(ConfigError::NotListed { .. })));
        };
        let (without, within) = (made(0), made(7));
        not_listed(config(without.path(), list));
        not_listed(config(&without.path().join("empty"), list));
        not_listed(ServerConfig {
            is_unattended: true,
            ..config(within.path(), list)
        });
    }
}

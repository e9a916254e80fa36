//! Parses the settings of a self-managed cluster: peer pattern, ordinal and target size.
//!
//! It validates them without resolving names or reading files.

use super::values::RawSettings;
use super::{ConfigError, read_replica};
use almadia_member::bootstrap::InitialPeer;
use almadia_member::name_pattern::{MEMBERS_MAX, MemberNamePattern, before_ordinal, set_of_replica};
use almadia_net::tls::TlsSettings;
use almadia_net::url::{ClientUrl, Url};
use almadia_server::config::{ApiObject, Ordinals, TargetSizeSource};

const PEER_PORT: u16 = 2380;
const CLIENT_PORT: u16 = 2379;

/// Settings that require a self-managed cluster.
const OF_A_SET: [&str; 3] = ["cluster-size", "peer-port", "target-size"];

/// The settings of a member of a self-managed cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelfManagedSettings {
    /// The member's name.
    pub name: String,
    /// The peer pattern and the cluster size.
    pub ordinals: Ordinals,
    /// The default addresses to listen on.
    pub listen: ListenUrls,
    /// The host in the member's peer URL.
    host: String,
    /// The name and peer URL of a read replica, which do not follow the peer pattern.
    replica: Option<InitialPeer>,
    is_tls_for_clients: bool,
}

/// Wildcard listen addresses, because the member's DNS name may resolve to any address of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenUrls {
    /// The peer listen URLs.
    pub peer: Vec<String>,
    /// The client listen URLs.
    pub client: Vec<String>,
}

impl SelfManagedSettings {
    /// Returns this member and the peers that it contacts on first start.
    pub(super) fn initial_cluster(&self) -> Vec<InitialPeer> {
        let Some(replica) = &self.replica else {
            return self.ordinals.initial_cluster();
        };
        let mut peers = self
            .ordinals
            .naming
            .first(self.ordinals.size.min(MEMBERS_MAX - 1));
        peers.push(replica.clone());
        peers
    }

    /// Builds the advertised client URL from the peer URL's host and the first listen port.
    pub fn client_url(&self, listen: &[String]) -> String {
        let net = listen.iter().find_map(|text| match ClientUrl::parse(text) {
            Ok(ClientUrl::Net(url)) if url.port != 0 => Some(url),
            _ => None,
        });
        let (is_tls, port) = net.map_or((self.is_tls_for_clients, CLIENT_PORT), |url| {
            (url.is_tls, url.port)
        });
        let host = self.host.clone();
        Url { is_tls, host, port }.to_string()
    }
}

/// Parses the settings of a self-managed cluster; `None` for a static member list.
///
/// # Errors
/// Describes the first invalid setting in one line.
pub fn read(values: &RawSettings, tls: &TlsSettings) -> Result<Option<SelfManagedSettings>, ConfigError> {
    let Some((setting, pattern)) = pattern(values, tls)? else {
        let stray = OF_A_SET.into_iter().find(|name| values.written(name).is_some());
        return match stray {
            Some(name) => Err(values.complain(name, "requires --peer-domain or --peer-pattern")),
            None => Ok(None),
        };
    };
    if values.written("initial-cluster").is_some() {
        let advice = format!("cannot be combined with --{setting}");
        return Err(values.complain("initial-cluster", &advice));
    }
    let name = own_name(values)?;
    let replica = read_replica::own_peer(values, &name)?;
    let named = match replica {
        Some(_) => MemberNamePattern::for_replica(&name, &pattern),
        None => MemberNamePattern::new(&name, &pattern)
            .and_then(|naming| naming.own(&name).map(|own| (naming, own))),
    };
    let (naming, own) = named.map_err(|error| ConfigError::new(format!("--{setting}: {error}")))?;
    let size = size(values)?;
    let source = target_size_source(values, &name)?;
    let (is_tls, is_tls_for_clients) = (tls.peer.is_configured(), tls.client.is_configured());
    let all = |is_tls: bool, port: u16| vec![format!("{}://[::]:{port}", scheme(is_tls))];
    let (setting, own_peer) = match &replica {
        Some(replica) => ("initial-advertise-peer-urls", replica.clone()),
        None => (setting, naming.peer(own)),
    };
    let own_url = Url::parse(&own_peer.peer_urls[0]);
    let own_url = own_url.map_err(|error| values.complain(setting, error))?;
    Ok(Some(SelfManagedSettings {
        name,
        ordinals: Ordinals {
            naming,
            own,
            size,
            wished: source,
        },
        listen: ListenUrls {
            peer: all(is_tls, own_url.port),
            client: all(is_tls_for_clients, CLIENT_PORT),
        },
        host: own_url.host,
        replica,
        is_tls_for_clients,
    }))
}

/// Returns the pattern of the members' peer URLs, and the setting that it comes from.
fn pattern(values: &RawSettings, tls: &TlsSettings) -> Result<Option<(&'static str, String)>, ConfigError> {
    let (domain, pattern) = (values.written("peer-domain"), values.written("peer-pattern"));
    match (domain, pattern) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(values.complain("peer-pattern", "cannot be combined with --peer-domain")),
        (None, Some(pattern)) => Ok(Some(("peer-pattern", pattern.to_owned()))),
        (Some(domain), None) => {
            let is_domain = |text: &str| {
                !text.is_empty()
                    && text
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
                    && !text.starts_with('.')
            };
            if !is_domain(domain) {
                let allowed = "must be a domain without scheme or port, such as almadia.NAMESPACE.svc";
                return Err(values.complain("peer-domain", allowed));
            }
            let name = own_name(values)?;
            let prefix = match values.switch("read-replica", false)? {
                true => set_of_replica(&name).map(|set| format!("{set}-")),
                false => before_ordinal(&name),
            };
            let prefix = prefix.map_err(|error| ConfigError::new(format!("--name: {error}")))?;
            let port = values.number("peer-port", 1..=u16::MAX)?.unwrap_or(PEER_PORT);
            let scheme = scheme(tls.peer.is_configured());
            Ok(Some((
                "peer-domain",
                format!("{scheme}://{prefix}%d.{domain}:{port}"),
            )))
        }
    }
}

fn scheme(is_tls: bool) -> &'static str {
    if is_tls { "https" } else { "http" }
}

/// Returns the configured member name, or else the pod name.
fn own_name(values: &RawSettings) -> Result<String, ConfigError> {
    let name = values.written("name").or(values.pod.name.as_deref());
    let missing = "--name is required when neither POD_NAME nor HOSTNAME is set in the environment";
    name.map(str::to_owned).ok_or_else(|| ConfigError::new(missing))
}

fn size(values: &RawSettings) -> Result<u32, ConfigError> {
    let missing =
        format!("--cluster-size is required: the initial number of members, from 1 to {MEMBERS_MAX}");
    let size = values.number("cluster-size", 1..=MEMBERS_MAX)?;
    size.ok_or_else(|| ConfigError::new(missing))
}

fn target_size_source(values: &RawSettings, own_name: &str) -> Result<TargetSizeSource, ConfigError> {
    let name = "target-size";
    let allowed = "must be fixed, statefulset or file:PATH";
    match values.written(name).unwrap_or("fixed") {
        "fixed" => Ok(TargetSizeSource::Fixed),
        "statefulset" => {
            let set = before_ordinal(own_name);
            let set = set.map_err(|error| ConfigError::new(format!("--name: {error}")))?;
            let set = api_object(values, name, set.trim_end_matches('-'))?;
            Ok(TargetSizeSource::StatefulSet(set))
        }
        text => match text.strip_prefix("file:").filter(|path| !path.is_empty()) {
            Some(path) => Ok(TargetSizeSource::File(path.into())),
            None => Err(values.complain(name, allowed)),
        },
    }
}

/// Returns the pod to label while this member is the leader, if `--leader-label` is set.
///
/// # Errors
/// Fails if the value is not a boolean, or the process is not running in a pod.
pub fn leader_label(values: &RawSettings) -> Result<Option<ApiObject>, ConfigError> {
    let name = "leader-label";
    if !values.switch(name, false)? {
        return Ok(None);
    }
    let missing = "POD_NAME must be set in the environment (downward API: metadata.name)";
    let pod = values.pod.name.as_deref();
    let pod = pod.ok_or_else(|| values.complain(name, missing))?;
    api_object(values, name, pod).map(Some)
}

/// Returns an API object in the pod's own namespace, for this setting.
fn api_object(values: &RawSettings, setting: &str, name: &str) -> Result<ApiObject, ConfigError> {
    values
        .pod
        .object(name)
        .map_err(|missing| values.complain(setting, missing))
}

#[cfg(test)]
mod tests {
    use super::super::Settings;
    use super::super::tests::load_all;
    use super::*;
    use almadia_identity::InitialState;

    const POD: &[(&str, &str)] = &[
        ("POD_NAME", "almadia-1"),
        ("POD_NAMESPACE", "stores"),
        ("KUBERNETES_SERVICE_HOST", "10.96.0.1"),
        ("KUBERNETES_SERVICE_PORT", "443"),
    ];

    #[track_caller]
    fn load(line: &str) -> Settings {
        load_all(line, POD, "").unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[track_caller]
    fn refused(line: &str, environment: &[(&str, &str)], words: &str) {
        let error = load_all(line, environment, "").expect_err(line).to_string();
        assert!(
            error.contains(words) && !error.contains('\n'),
            "{line}: {error} should contain {words}"
        );
    }

    #[test]
    fn settings_are_derived_from_pod_name_and_domain() {
        let config = load("--peer-domain almadia.stores.svc.cluster.local --cluster-size 3").server;
        assert_eq!(
            (config.name.as_str(), config.data_dir.to_str()),
            ("almadia-1", Some("almadia-1.almadia"))
        );
        let own = "http://almadia-1.almadia.stores.svc.cluster.local";
        assert_eq!(config.advertise_peer_urls, [format!("{own}:2380")]);
        assert_eq!(config.advertise_client_urls, [format!("{own}:2379")]);
        assert_eq!(config.listen_peer_urls, ["http://[::]:2380"]);
        assert_eq!(config.listen_client_urls, ["http://[::]:2379"]);
        let names: Vec<&str> = config
            .initial_cluster
            .iter()
            .map(|peer| peer.name.as_str())
            .collect();
        assert_eq!(names, ["almadia-0", "almadia-1", "almadia-2"]);
        assert!(config.is_unattended && config.initial_state == InitialState::New);
        assert_eq!(config.ordinals.unwrap().wished, TargetSizeSource::Fixed);
    }

    const REPLICA: &str = "--read-replica --initial-advertise-peer-urls http://own:7000";

    #[test]
    fn read_replica_finds_voters_by_its_name() {
        for (set, voter) in [
            ("--peer-domain d --cluster-size 1", "http://a-0.d:2380"),
            ("--peer-pattern http://a%d:1 --cluster-size 9", "http://a0:1"),
            ("--peer-pattern http://h:100%d --cluster-size 3", "http://h:1000"),
        ] {
            let config = load(&format!("{REPLICA} --name a-replica-4 {set}")).server;
            assert_eq!(config.initial_cluster[0].peer_urls, [voter]);
            assert_eq!(config.initial_state, InitialState::Existing);
            assert_eq!(config.listen_peer_urls, ["http://[::]:7000"]);
            assert_eq!(config.advertise_client_urls, ["http://own:2379"]);
        }
    }

    #[test]
    fn invalid_settings_of_read_replica_are_rejected() {
        let set = "--peer-pattern http://a-%d:1 --cluster-size 3";
        for (flags, words) in [
            ("--name a-0", "expected a-replica-%d"),
            ("--name b-replica-0", "expected a-replica-%d"),
            ("--name a-replica-9", "too high"),
            ("--name a-replica-0 --force-new-cluster", "--force-new-cluster"),
            (
                "--name a-replica-0 --force-new-cluster-from a-replica-0@1",
                "--force-new-cluster",
            ),
        ] {
            refused(&format!("{REPLICA} {set} {flags}"), POD, words);
        }
        refused(&format!("{REPLICA} --peer-domain d"), POD, "NAME-replica-%d");
        refused(
            &format!("--read-replica {set}"),
            POD,
            "--initial-advertise-peer-urls",
        );
        refused(
            "--read-replica --unattended-admission",
            POD,
            "--unattended-admission",
        );
    }

    #[test]
    fn peer_pattern_expands_hosts_ports_and_addresses() {
        let config = load("--peer-pattern http://almadia-%d.peers:7000 --cluster-size 5 --listen-client-urls http://0.0.0.0:1234").server;
        assert_eq!(config.advertise_peer_urls, ["http://almadia-1.peers:7000"]);
        assert_eq!(config.listen_peer_urls, ["http://[::]:7000"]);
        assert_eq!(config.advertise_client_urls, ["http://almadia-1.peers:1234"]);
        let config =
            load("--peer-pattern http://[fd00::%d]:2380 --cluster-size 2 --target-size file:/etc/size")
                .server;
        assert_eq!(config.advertise_client_urls, ["http://[fd00::1]:2379"]);
        assert_eq!(
            config.ordinals.unwrap().wished,
            TargetSizeSource::File("/etc/size".into())
        );
        let named = load("--name etcd-0 --peer-pattern http://10.0.0.%d:2380 --cluster-size 1 --unattended-admission=false").server;
        assert!(named.name == "etcd-0" && !named.is_unattended);
        let tls = load("--peer-domain d --cluster-size 3 --peer-auto-tls --auto-tls").server;
        assert_eq!(tls.advertise_peer_urls, ["https://almadia-1.d:2380"]);
        assert_eq!(tls.advertise_client_urls, ["https://almadia-1.d:2379"]);
    }

    /// Covers the flag, the environment variable and the config file key.
    #[test]
    fn legacy_target_size_name_is_accepted() {
        let set = "--peer-domain d --cluster-size 3";
        let file = "peer-domain: d\ncluster-size: 3\nwished-size: file:/size";
        let earlier = ("ALMADIA_WISHED_SIZE", "file:/size");
        let variables = |more: &[(&'static str, &'static str)]| [POD, more].concat();
        for (line, variables, file) in [
            (format!("{set} --wished-size file:/size"), variables(&[]), ""),
            (format!("{set} --wished-size=file:/size"), variables(&[]), ""),
            (set.to_owned(), variables(&[earlier]), ""),
            ("--config-file etcd.yaml".to_owned(), variables(&[]), file),
            // The current variable wins, in whatever order they are set.
            (
                set.to_owned(),
                variables(&[
                    ("ALMADIA_TARGET_SIZE", "file:/size"),
                    ("ALMADIA_WISHED_SIZE", "fixed"),
                ]),
                "",
            ),
            (
                set.to_owned(),
                variables(&[
                    ("ALMADIA_WISHED_SIZE", "fixed"),
                    ("ALMADIA_TARGET_SIZE", "file:/size"),
                ]),
                "",
            ),
        ] {
            let ordinals = load_all(&line, &variables, file).unwrap().server.ordinals;
            let source = ordinals.map(|ordinals| ordinals.wished);
            assert_eq!(
                source,
                Some(TargetSizeSource::File("/size".into())),
                "{line} {variables:?}"
            );
        }
    }

    /// If the cluster cannot grow, such an ordinal is an error.
    #[test]
    fn ordinal_beyond_bootstrap_size_joins() {
        let config = load("--peer-domain d --cluster-size 1 --target-size statefulset").server;
        assert_eq!(config.initial_state, InitialState::Existing);
        let statefulset = ApiObject {
            api: "https://10.96.0.1:443".into(),
            account: "/var/run/secrets/kubernetes.io/serviceaccount".into(),
            namespace: "stores".into(),
            name: "almadia".into(),
        };
        assert_eq!(
            config.ordinals.unwrap().wished,
            TargetSizeSource::StatefulSet(statefulset)
        );
        refused(
            "--peer-domain d --cluster-size 1",
            POD,
            "--name almadia-1: ordinal 1 is outside --cluster-size 1",
        );
    }

    /// The flag works with both a static member list and a self-managed cluster.
    #[test]
    fn leader_label_requires_pod() {
        let pod = load("--leader-label").server.leader_label.unwrap();
        assert_eq!(
            (pod.namespace.as_str(), pod.name.as_str()),
            ("stores", "almadia-1")
        );
        assert_eq!(load("--leader-label=false").server.leader_label, None);
        assert_eq!(load("").server.leader_label, None);
        refused("--leader-label", &POD[..1], "POD_NAMESPACE must be set");
        refused("--leader-label", &POD[1..], "POD_NAME must be set");
        refused("--leader-label", &POD[..2], "not running in a pod");
        refused("--leader-label=maybe", POD, "expected true or false");
    }

    #[test]
    fn inconsistent_settings_give_one_line_error() {
        for (line, words) in [
            ("--peer-domain d", "--cluster-size is required"),
            ("--peer-domain d --cluster-size 10", "--cluster-size=10"),
            ("--peer-domain d --cluster-size 0", "--cluster-size=0"),
            (
                "--peer-domain http://d --cluster-size 3",
                "--peer-domain=http://d: must be a domain",
            ),
            (
                "--peer-domain d --peer-pattern http://a-%d:1 --cluster-size 3",
                "cannot be combined",
            ),
            (
                "--peer-pattern http://a:1 --cluster-size 3",
                "must contain %d exactly once",
            ),
            (
                "--peer-pattern http://other-%d.a:1 --cluster-size 3",
                "invalid member name almadia-1: expected other-%d",
            ),
            (
                "--peer-pattern ftp://almadia-%d:1 --cluster-size 3",
                "must begin with http://",
            ),
            (
                "--peer-domain d --cluster-size 3 --initial-cluster almadia-1=http://a:1",
                "cannot be combined",
            ),
            (
                "--peer-domain d --cluster-size 3 --target-size five",
                "must be fixed, statefulset or file:PATH",
            ),
            (
                "--peer-domain d --cluster-size 3 --name almadia",
                "--name: invalid member name almadia",
            ),
            (
                "--peer-domain d --cluster-size 3 --unattended-admission=maybe",
                "expected true or false",
            ),
            ("--cluster-size 3", "requires --peer-domain or --peer-pattern"),
            ("--target-size fixed", "requires --peer-domain"),
        ] {
            refused(line, POD, words);
        }
        refused("--peer-domain d --cluster-size 3", &[], "POD_NAME");
        let nowhere = [("POD_NAME", "almadia-0"), ("POD_NAMESPACE", "n")];
        let line = "--peer-domain d --cluster-size 3 --target-size statefulset";
        refused(line, &nowhere[..1], "POD_NAMESPACE");
        refused(line, &nowhere, "KUBERNETES_SERVICE_HOST");
        let host = [
            ("HOSTNAME", "almadia-2"),
            ("ALMADIA_CLUSTER_SIZE", "3"),
            ("ALMADIA_PEER_DOMAIN", "d"),
        ];
        assert_eq!(load_all("", &host, "").unwrap().server.name, "almadia-2");
    }
}

//! Adds the options with which a suggested command reaches the examined cluster, and no other.

use std::collections::BTreeSet;

use almadia_diagnosis::Finding;
use almadia_diagnosis::internal::{cluster_id, serving_members};
use almadia_proto::almadia_v1::ClusterFacts;

use crate::global::Address;
use crate::kubernetes::manifest::IMPLIED_FLAGS;
use crate::output::shell_word;

/// `given` has the endpoints of this run, and is empty for a bundle. Drops the commands that cannot be addressed.
pub(super) fn address_commands(findings: &mut [Finding], facts: &ClusterFacts, given: &[Address]) {
    let is_split = BTreeSet::from_iter(facts.members.iter().filter_map(cluster_id)).len() > 1;
    // etcdctl does not read Almadia's variable, and rejects a flag beside its own.
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let has_etcdctl_endpoints = is_set("ETCDCTL_ENDPOINTS") && !is_set("ALMADIA_ENDPOINTS");
    for finding in findings {
        finding.commands.retain_mut(|command| {
            let lacks_endpoints = command.starts_with("etcdctl ") && !has_etcdctl_endpoints;
            let endpoints = match is_split || given.is_empty() {
                true => Some(serving_urls(facts, given)),
                false => lacks_endpoints
                    .then(|| Vec::from_iter(given.iter().map(|address| &*address.url)).join(",")),
            };
            let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
            let words = words.chain(IMPLIED_FLAGS.get().cloned().unwrap_or_default());
            command.push_str(&connection_options(words, endpoints.as_deref()));
            endpoints.is_none_or(|endpoints| !endpoints.is_empty())
        });
    }
}

/// Prefers the given URL of a member, which may be a port-forward, to the advertised one.
fn serving_urls(facts: &ClusterFacts, given: &[Address]) -> String {
    let urls = serving_members(facts).into_iter().filter_map(|member| {
        let address = given.iter().find(|address| address.authority == member.endpoint);
        address
            .map(|address| &address.url)
            .or(member.member.as_ref()?.client_ur_ls.first())
    });
    Vec::from_iter(urls.map(|url| crate::login::without_user(url))).join(",")
}

/// Returns the options of a command line that a suggested command needs to reach the same cluster, without passwords.
/// `endpoints` replaces those of the command line.
fn connection_options(mut words: impl Iterator<Item = String>, endpoints: Option<&str>) -> String {
    let mut options = endpoints.map_or_else(String::new, |urls| {
        format!(" --endpoints={}", shell_word(urls.as_bytes()))
    });
    while let Some(word) = words.next() {
        let (flag, attached) = word
            .split_once('=')
            .map_or((&*word, None), |(flag, value)| (flag, Some(value)));
        let mut value = || {
            attached
                .map(str::to_owned)
                .or_else(|| words.next())
                .unwrap_or_default()
        };
        let value = match flag {
            "--endpoints" | "--discovery-srv" | "--discovery-srv-name" if endpoints.is_some() => continue,
            "--endpoints" => Vec::from_iter(value().split(',').map(crate::login::without_user)).join(","),
            "--cacert" | "--cert" | "--key" | "--discovery-srv" | "--discovery-srv-name" => value(),
            "--user" => value().split(':').next().unwrap_or_default().to_owned(),
            "--insecure-skip-tls-verify" | "--insecure-transport" => attached.unwrap_or("true").to_owned(),
            _ => continue,
        };
        options += &format!(" {flag}={}", shell_word(value.as_bytes()));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_repeat_connection_options_but_no_password() {
        let line = "almadia --endpoints a:1,b:2 doctor --user=root:pw --password pw --key-names --cacert $ca -o json";
        let options = connection_options(line.split(' ').map(str::to_owned), None);
        assert_eq!(options, " --endpoints=a:1,b:2 --user=root --cacert='$ca'");
    }
}

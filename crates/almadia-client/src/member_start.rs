//! Generates the shell command that starts a newly added member.
//!
//! Only the peer URLs are known, so the listen and client URLs are derived from them. The command is not executed.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use almadia_net::url::Url;
use almadia_proto::etcdserverpb::Member;
use tokio::net::TcpSocket;

use super::members::is_started;

/// etcd's default ports.
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// Returns the start command for the new member, and whether the operator must add certificates to it.
pub fn command(name: &str, new: &Member, members: &[Member]) -> (String, bool) {
    let peers: Vec<Url> = new
        .peer_ur_ls
        .iter()
        .filter_map(|url| Url::parse(url).ok())
        .collect();
    let others: Vec<&Member> = members.iter().filter(|member| member.id != new.id).collect();
    let is_tls = others.iter().any(|member| {
        let mut urls = member.client_ur_ls.iter();
        urls.any(|url| url.starts_with("https://"))
    });
    let clients = client_urls(&peers, &others, is_tls);
    let mut words = vec!["almadia".to_owned(), "server".to_owned()];
    let mut flag = |name: &str, value: String| words.extend([format!("--{name}"), shell_word(&value)]);
    flag("name", name.to_owned());
    flag("initial-cluster-state", "existing".to_owned());
    flag("initial-cluster", initial_cluster(members, new, name));
    flag("initial-advertise-peer-urls", new.peer_ur_ls.join(","));
    flag("listen-peer-urls", listened(&peers));
    flag("listen-client-urls", listened(&clients));
    flag("advertise-client-urls", joined(&clients));
    (words.join(" "), is_tls || peers.iter().any(|url| url.is_tls))
}

/// Whether this port is free at the moment.
pub fn is_free(port: u16) -> bool {
    // The probe does not listen. A process that another thread spawns holds a copy of it until `exec`, and on Linux
    // only a listening copy would keep the port from the caller.
    TcpSocket::new_v4().is_ok_and(|probe| {
        probe.set_reuseaddr(true).is_ok() && probe.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
    })
}

/// The new member's --initial-cluster: every member with its peer URLs.
pub fn initial_cluster(members: &[Member], new: &Member, name: &str) -> String {
    let entries: Vec<String> = members
        .iter()
        .filter(|member| member.id == new.id || is_started(member))
        .flat_map(|member| {
            let name = if member.id == new.id { name } else { &member.name };
            member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        })
        .collect();
    entries.join(",")
}

/// Returns a client URL for each peer host, with a port that no other member uses on that host.
fn client_urls(peers: &[Url], others: &[&Member], is_tls: bool) -> Vec<Url> {
    let urls = others
        .iter()
        .flat_map(|member| member.peer_ur_ls.iter().chain(&member.client_ur_ls));
    let mut taken: Vec<Url> = urls.filter_map(|url| Url::parse(url).ok()).collect();
    taken.extend_from_slice(peers);
    let mut hosts = BTreeSet::new();
    let first = peers.iter().filter(|peer| hosts.insert(peer.host.clone()));
    first
        .map(|peer| {
            let is_taken = |port: &u16| {
                let is_here = |url: &Url| url.port == *port && place(&url.host) == place(&peer.host);
                taken.iter().any(is_here) || is_local(&peer.host) && !is_free(*port)
            };
            let usual = (peer.port == PEER_PORT).then_some(CLIENT_PORT);
            let before = peer.port.checked_sub(1).filter(|port| *port > 0);
            let after = peer.port.saturating_add(1)..=u16::MAX;
            let ports = usual.into_iter().chain(before).chain(after);
            Url {
                is_tls,
                host: peer.host.clone(),
                port: { ports }.find(|port| !is_taken(port)).unwrap_or(CLIENT_PORT),
            }
        })
        .collect()
}

/// Derives listen URLs. Non-local host names become `0.0.0.0`, because on the host itself they may resolve to a
/// loopback address, which other machines cannot reach.
fn listened(urls: &[Url]) -> String {
    let listened: Vec<Url> = urls
        .iter()
        .map(|url| {
            let is_address = url.host.parse::<IpAddr>().is_ok() || is_local(&url.host);
            let any = "0.0.0.0".to_owned();
            Url {
                host: if is_address { url.host.clone() } else { any },
                ..url.clone()
            }
        })
        .collect();
    let mut listened: Vec<String> = listened.iter().map(Url::to_string).collect();
    listened.dedup();
    listened.join(",")
}

fn joined(urls: &[Url]) -> String {
    let urls: Vec<String> = urls.iter().map(Url::to_string).collect();
    urls.join(",")
}

fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Normalizes all names of the local machine to one string.
fn place(host: &str) -> String {
    if is_local(host) {
        "localhost".to_owned()
    } else {
        host.to_ascii_lowercase()
    }
}

/// Quotes a word for a shell. Brackets are glob characters in some shells.
fn shell_word(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:=,@%+".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, peer: &str, client: &str) -> Member {
        let urls = |urls: &str| urls.split_whitespace().map(str::to_owned).collect();
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: urls(peer),
            client_ur_ls: urls(client),
            is_learner: false,
        }
    }

    /// Checks the new member's start command from `--listen-peer-urls` on, given an existing member's URLs.
    #[track_caller]
    fn check(peer: &str, other: (&str, &str), expected: &str) {
        let new = member(3, "", peer, "");
        let members = [member(1, "a", other.0, other.1), new.clone()];
        let (command, _) = command("c", &new, &members);
        let (_, from) = command
            .split_once(" --listen-peer-urls ")
            .expect("where it listens");
        assert_eq!(from, expected);
    }

    #[test]
    fn listen_urls_are_derived_from_peer_urls() {
        let far = ("http://10.0.0.1:2380", "http://10.0.0.1:2379");
        check(
            "http://10.0.0.4:2380",
            far,
            "http://10.0.0.4:2380 --listen-client-urls http://10.0.0.4:2379 --advertise-client-urls http://10.0.0.4:2379",
        );
        check(
            "http://db-4.example:2380",
            far,
            "http://0.0.0.0:2380 --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://db-4.example:2379",
        );
        check(
            "http://[fd00::4]:2380",
            far,
            "'http://[fd00::4]:2380' --listen-client-urls 'http://[fd00::4]:2379' --advertise-client-urls 'http://[fd00::4]:2379'",
        );
        // On one machine every member has its own ports.
        check(
            "http://10.0.0.1:12380",
            ("http://10.0.0.1:12381", "http://10.0.0.1:12379"),
            "http://10.0.0.1:12380 --listen-client-urls http://10.0.0.1:12382 --advertise-client-urls http://10.0.0.1:12382",
        );
        check(
            "https://10.0.0.4:2380",
            ("https://10.0.0.1:2380", "https://10.0.0.1:2379"),
            "https://10.0.0.4:2380 --listen-client-urls https://10.0.0.4:2379 --advertise-client-urls https://10.0.0.4:2379",
        );
    }

    #[test]
    fn initial_cluster_lists_all_members() {
        let new = member(3, "", "http://c:1 http://c:2", "");
        let members = [
            member(1, "a", "http://a:2380", ""),
            new.clone(),
            member(9, "", "http://x:2380", ""),
        ];
        assert_eq!(
            initial_cluster(&members, &new, "c"),
            "a=http://a:2380,c=http://c:1,c=http://c:2"
        );
    }

    #[test]
    fn quotes_shell_words() {
        assert_eq!(shell_word("a=http://h:1,b"), "a=http://h:1,b");
        assert_eq!(shell_word("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(shell_word(""), "''");
    }
}

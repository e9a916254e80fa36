//! Tests configuration validation and the flags named in its errors.

use super::*;

fn three() -> ServerConfig {
    ServerConfig {
        name: "a".into(),
        advertise_peer_urls: vec!["http://a:2380".into()],
        initial_cluster: parse_initial_cluster("a=http://a:2380,b=http://b:2380, c=http://c:2380").unwrap(),
        ..ServerConfig::default()
    }
}

#[test]
fn default_and_typical_configs_are_valid() {
    assert_eq!(ServerConfig::default().validate(), Ok(()));
    assert_eq!(three().validate(), Ok(()));
    assert_eq!(ServerConfig::default().settings(), Settings::default());
    let other = ServerConfig {
        advertise_peer_urls: vec!["http://A:2380/".into()],
        ..three()
    };
    assert_eq!(other.validate(), Ok(()), "the same address in another spelling");
    let named = ServerConfig {
        advertise_peer_urls: vec!["http://10.0.0.1:2380".into()],
        ..three()
    };
    assert_eq!(named.validate(), Ok(()), "the name may stand for this address");
}

#[test]
fn each_error_names_its_flag() {
    type Change = fn(&mut ServerConfig);
    let cases: [(Change, &str); 16] = [
        (|config| config.name.clear(), "--name"),
        (|config| config.name = "x".repeat(256), "--name"),
        (|config| config.name = "a=b".into(), "--name"),
        (
            |config| config.name = "z".into(),
            "--initial-cluster does not include this member, z",
        ),
        (
            |config| config.listen_peer_urls.clear(),
            "--listen-peer-urls must not be empty",
        ),
        (
            |config| config.listen_client_urls[0] = "localhost:2379".into(),
            "--listen-client-urls",
        ),
        (
            |config| config.listen_peer_urls[0] = "https://a:2380".into(),
            "--listen-peer-urls: https://a:2380 needs a certificate",
        ),
        (
            |config| config.advertise_peer_urls[0] = "http://a:1".into(),
            "--initial-advertise-peer-urls is http://a:1",
        ),
        (
            |config| {
                config.advertise_peer_urls[0] = "http://10.0.0.1:1".into();
                config.initial_cluster[0].peer_urls[0] = "http://10.0.0.2:1".into();
            },
            "--initial-advertise-peer-urls is http://10.0.0.1:1",
        ),
        (
            |config| config.initial_cluster[1].peer_urls[0] = "b".into(),
            "--initial-cluster: b:",
        ),
        (
            |config| config.initial_cluster[1].peer_urls[0] = "http://a:2380/".into(),
            "listed for two members",
        ),
        (
            |config| config.initial_cluster[1].peer_urls[0] = "https://b:1".into(),
            "--initial-cluster: https://b:1 needs a certificate",
        ),
        (|config| config.heartbeat_ms = 0, "--heartbeat-interval"),
        (|config| config.heartbeat_ms = 201, "--election-timeout"),
        (|config| config.election_ms = 50_001, "--election-timeout"),
        (
            |config| {
                config.initial_cluster.extend((0..7).map(|n| InitialPeer {
                    name: format!("n{n}"),
                    peer_urls: vec![format!("http://n{n}:1")],
                }));
            },
            "lists 10 members",
        ),
    ];
    for (change, words) in cases {
        let mut config = three();
        change(&mut config);
        let error = config.validate().expect_err(words).to_string();
        assert!(error.contains(words), "{error} should contain {words}");
    }
}

/// These are not errors, because etcd accepts such addresses and most online examples use them.
#[test]
fn unusable_advertised_addresses_cause_warnings() {
    let config = ServerConfig {
        advertise_client_urls: vec!["http://[0:0::0]:2379".into()],
        advertise_peer_urls: vec!["http://0.0.0.0:2380".into()],
        initial_cluster: parse_initial_cluster("a=http://0.0.0.0:2380").unwrap(),
        ..three()
    };
    let warnings = config.check().unwrap().warnings();
    assert_eq!(config.address_warnings(), warnings);
    assert!(
        warnings.len() == 2 && warnings[1].contains("--advertise-client-urls"),
        "{warnings:?}"
    );
    assert_eq!(three().address_warnings(), Vec::<String>::new());
}

#[test]
fn parses_initial_cluster() {
    let peers = parse_initial_cluster("a= http://x:1, b =HTTP://y:1/,a=http://z:1,a=http://x:1").unwrap();
    assert_eq!(peers.len(), 2);
    assert_eq!(peers[0].peer_urls, ["http://x:1", "http://z:1"]);
    assert_eq!(
        (peers[1].name.as_str(), peers[1].peer_urls[0].as_str()),
        ("b", "http://y:1")
    );
    assert!(matches!(
        parse_initial_cluster(""),
        Err(ConfigError::Missing { .. })
    ));
    assert!(matches!(
        parse_initial_cluster("http://x:1"),
        Err(ConfigError::InitialEntry { .. })
    ));
}

#[test]
fn loopback_only_listener_causes_warning() {
    let check = |listen: &str, told: &str, expected: Option<&str>| {
        let config = ServerConfig {
            listen_peer_urls: vec![listen.to_owned()],
            advertise_peer_urls: vec![told.to_owned()],
            ..ServerConfig::default()
        };
        let warnings = OwnUrls::parse(&config).unwrap().loopback_warnings();
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{listen} {told}");
        if let Some(advice) = expected {
            assert!(warnings[0].ends_with(advice), "{}", warnings[0]);
        }
    };
    let add = |url| format!("Set --listen-peer-urls {url}");
    check(
        "http://localhost:2380",
        "http://m4:2380",
        Some(&add("http://0.0.0.0:2380")),
    );
    check(
        "https://[::1]:7000",
        "https://10.0.0.4:7000",
        Some(&add("https://0.0.0.0:7000")),
    );
    check("http://localhost:2380", "http://127.0.0.1:2380", None);
    check("http://0.0.0.0:2380", "http://m4:2380", None);
    check("http://10.0.0.4:2380", "http://m4:2380", None);
    check("http://localhost:2380", "http://0.0.0.0:2380", None);
    check("unix:///run/a.sock", "http://m4:2380", None);
}

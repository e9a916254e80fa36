//! Tests SRV discovery against a fake name server on loopback.

use super::*;
use proptest::prelude::*;
use proptest::sample::Index;
use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

/// Name, target and port of each record.
type Zone = &'static [(&'static str, &'static str, u16)];

const PLAIN: &str = "_etcd-server._tcp.example.test";
const TLS: &str = "_etcd-server-ssl._tcp.example.test";
const THREE: Zone = &[
    (PLAIN, "c.example.test", 2380),
    (PLAIN, "B.Example.Test", 2380),
    (PLAIN, "a.example.test", 2380),
    (PLAIN, "a.example.test", 2380),
    (TLS, "", 0),
    ("_etcd-server-blue._tcp.example.test", "localhost", 2381),
    ("_etcd-server-blue._tcp.example.test", "localhost", 2382),
];

fn respond(query: &[u8], zone: Zone, missing: RCODE) -> Vec<u8> {
    let mut packet = Packet::parse(query).unwrap().into_reply();
    let name = packet.questions[0].qname.clone();
    for (_, target, port) in zone.iter().filter(|(owner, ..)| *owner == name.to_string()) {
        let record = SRV {
            priority: 0,
            weight: 0,
            port: *port,
            target: Name::new_unchecked(target),
        };
        packet.answers.push(ResourceRecord::new(
            name.clone(),
            CLASS::IN,
            60,
            RData::SRV(record),
        ));
    }
    if packet.answers.is_empty() {
        *packet.rcode_mut() = missing;
    }
    packet.build_bytes_vec_compressed().unwrap()
}

/// Starts a name server that runs until the process exits. UDP responses are truncated at `udp_bytes_max`.
fn name_server(zone: Zone, missing: RCODE, udp_bytes_max: usize) -> SocketAddr {
    let both = |_| {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        Some((UdpSocket::bind(tcp.local_addr().unwrap()).ok()?, tcp))
    };
    let (udp, tcp) = (0..100).find_map(both).unwrap();
    let address = udp.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, client)) = udp.recv_from(&mut query) {
            let mut response = respond(&query[..len], zone, missing);
            if response.len() > udp_bytes_max {
                response.truncate(udp_bytes_max);
                response[2] |= 0x02;
            }
            udp.send_to(&[!query[0], query[1]], client).unwrap();
            udp.send_to(&response, client).unwrap();
        }
    });
    std::thread::spawn(move || {
        for mut stream in tcp.incoming().flatten() {
            let mut length = [0; 2];
            stream.read_exact(&mut length).unwrap();
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query).unwrap();
            let response = respond(&query, zone, missing);
            stream
                .write_all(&[&(response.len() as u16).to_be_bytes()[..], &response].concat())
                .unwrap();
        }
    });
    address
}

fn discovery(zone: Zone, missing: RCODE, udp_bytes_max: usize) -> SrvDiscovery {
    SrvDiscovery {
        domain: "example.test".to_owned(),
        service_suffix: None,
        resolver: Some(name_server(zone, missing, udp_bytes_max)),
    }
}

/// Runs discovery and returns this member's peer protocol name, followed by all member names.
fn discover(discovery: &SrvDiscovery, advertised: &str) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let mut config = ServerConfig {
        data_dir: directory.path().to_owned(),
        advertise_peer_urls: vec![advertised.to_owned()],
        ..ServerConfig::default()
    };
    config.initial_cluster[0]
        .peer_urls
        .clone_from(&config.advertise_peer_urls);
    let mut checked = config.check().unwrap();
    discovery.apply(&mut checked).map_err(|error| error.to_string())?;
    assert_eq!(checked.published_name.as_deref(), Some("default"));
    let names: Vec<&str> = checked
        .config
        .initial_cluster
        .iter()
        .map(|peer| peer.name.as_str())
        .collect();
    Ok(format!("{} of {}", checked.config.name, names.join(" ")))
}

#[test]
fn members_discover_same_list_over_udp_and_tcp() {
    for (missing, udp_bytes_max) in [
        (RCODE::NameError, 512),
        (RCODE::NameError, 70),
        (RCODE::Refused, 512),
    ] {
        assert_eq!(
            discover(
                &discovery(THREE, missing, udp_bytes_max),
                "http://b.example.test.:2380"
            )
            .unwrap(),
            "b.example.test:2380 of a.example.test:2380 b.example.test:2380 c.example.test:2380"
        );
    }
}

#[test]
fn own_record_is_matched_by_address_with_service_suffix() {
    let discovery = SrvDiscovery {
        service_suffix: Some("blue".to_owned()),
        ..discovery(THREE, RCODE::Refused, 512)
    };
    assert_eq!(
        discover(&discovery, "http://127.0.0.1:2382").unwrap(),
        "localhost:2382 of localhost:2381 localhost:2382"
    );
}

#[test]
fn joining_member_uses_both_srv_and_advertised_urls() {
    let directory = tempfile::tempdir().unwrap();
    let config = ServerConfig {
        data_dir: directory.path().to_owned(),
        advertise_peer_urls: vec!["http://127.0.0.1:2380".to_owned()],
        initial_state: InitialState::Existing,
        ..ServerConfig::default()
    };
    let mut checked = config.check().unwrap();
    let discovery = discovery(&[(PLAIN, "localhost", 2380)], RCODE::NameError, 512);
    discovery.apply(&mut checked).unwrap();
    assert_eq!(
        checked.config.initial_cluster[0].peer_urls,
        ["http://127.0.0.1:2380", "http://localhost:2380"]
    );
}

#[test]
fn invalid_records_are_rejected_with_reason() {
    let cases: [(Zone, RCODE, &str); 6] = [
        (
            &[],
            RCODE::NameError,
            "no SRV records for _etcd-server-ssl._tcp.example.test or",
        ),
        (&[], RCODE::ServerFailure, "ServerFailure"),
        (
            &[(PLAIN, "localhost", 1)],
            RCODE::NameError,
            "0 of the SRV records (http://localhost:1)",
        ),
        (&[(PLAIN, "a,b=\n", 1)], RCODE::NameError, "is not a host name"),
        (
            &[(TLS, "badexample.test", 1)],
            RCODE::NameError,
            "outside the domain",
        ),
        (
            &[(TLS, "a.example.test", 1), (PLAIN, "localhost", 2380)],
            RCODE::NameError,
            "needs a certificate",
        ),
    ];
    for (zone, missing, words) in cases {
        let error = discover(&discovery(zone, missing, 512), "http://localhost:2380").unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn lookup_falls_back_to_next_server_and_search_domains() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut resolver = Resolver::at(silent.local_addr().unwrap());
    resolver.timeout = Duration::from_millis(20);
    assert!(resolver.look_up_srv(PLAIN).unwrap_err().contains("no response"));
    let resolver = Resolver {
        servers: vec![
            name_server(&[], RCODE::Refused, 512),
            name_server(THREE, RCODE::NameError, 512),
        ],
        ..Resolver::parse("search other.test test")
    };
    assert_eq!(
        resolver.look_up_srv("_etcd-server._tcp.example").unwrap().len(),
        4
    );
}

#[test]
fn parses_pod_resolv_conf() {
    let resolver = Resolver::parse(
        "# comment\r\nnameserver 10.0.0.10 ; first\r\nnameserver\t::1\nnameserver x\ndomain old\nsearch ns.svc. svc .\noptions edns0 ndots:5\n",
    );
    assert_eq!(
        resolver.servers,
        ["10.0.0.10:53".parse().unwrap(), "[::1]:53".parse().unwrap()]
    );
    assert_eq!(
        resolver.candidates("_s._tcp.e"),
        ["_s._tcp.e.ns.svc", "_s._tcp.e.svc", "_s._tcp.e"]
    );
    assert_eq!(resolver.candidates("_s._tcp.e."), ["_s._tcp.e"]);
    assert_eq!(
        Resolver::parse("search svc").candidates("_s._tcp.e"),
        ["_s._tcp.e", "_s._tcp.e.svc"]
    );
}

proptest! {
    #[test]
    fn corrupt_response_does_not_panic(changes: Vec<(Index, u8)>, end: Index) {
        let mut query = Packet::new_query(7);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        let name = Name::new_unchecked(PLAIN);
        query.questions.push(simple_dns::Question::new(name, simple_dns::TYPE::SRV.into(), CLASS::IN.into(), false));
        let mut response = respond(&query.build_bytes_vec().unwrap(), THREE, RCODE::NameError);
        prop_assert!(dns::targets(&query, &response[..end.index(response.len())]).is_err());
        for (at, byte) in changes.iter().take(4) {
            *at.get_mut(&mut response) = *byte;
            let _ = dns::targets(&query, &response);
        }
    }
}

//! Tests that a peer's name is resolved for each connection.
//!
//! A peer that returns at another address is found automatically. Of several IPv4 and IPv6 addresses, the first that
//! reaches the peer is used.

use super::tests::{identity, listen, listen_at};
use super::*;
use almadia_consensus::{DialError, Lane, PeerAddress, PeerNetwork};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// A fake resolver whose records the test sets.
#[derive(Debug, Default)]
struct FakeResolver {
    addresses: Mutex<Vec<SocketAddr>>,
    asked: Mutex<Vec<String>>,
}

impl FakeResolver {
    fn set(&self, addresses: &[SocketAddr]) {
        *self.addresses.lock().unwrap() = addresses.to_vec();
    }
}

impl Resolve for FakeResolver {
    fn resolve(&self, host: &str, port: u16) -> ResolveFuture {
        self.asked.lock().unwrap().push(format!("{host}:{port}"));
        let found = self.addresses.lock().unwrap().clone();
        Box::pin(async move { Ok(found) })
    }
}

fn almadia_2() -> PeerAddress {
    PeerAddress {
        member: MemberId(2),
        name: "m2".to_owned(),
        urls: vec!["http://m2.peers:2380".to_owned()],
    }
}

#[tokio::test]
async fn peer_is_found_after_address_change() {
    let records = Arc::new(FakeResolver::default());
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_resolver(records.clone());
    let nowhere = dialer.dial(almadia_2(), Lane::Append).await;
    assert!(
        matches!(nowhere, Err(DialError::Unreachable { .. })),
        "{nowhere:?}"
    );
    let before = listen(identity(2, 7)).await;
    records.set(&[before.address()]);
    let mut pipe = dialer.dial(almadia_2(), Lane::Append).await.unwrap();
    drop(before);
    assert!(pipe.receive.recv().await.is_none(), "its process is gone");
    let mut after = listen(identity(2, 7)).await;
    records.set(&[after.address()]);
    let _pipe = dialer.dial(almadia_2(), Lane::Append).await.unwrap();
    assert_eq!(after.accepted.recv().await.unwrap().from, MemberId(1));
    assert_eq!(*records.asked.lock().unwrap(), ["m2.peers:2380"; 3]);
}

/// Stale DNS records that point to an unused address or to another member do not prevent the connection.
#[tokio::test]
async fn every_address_of_a_name_is_tried() {
    let records = Arc::new(FakeResolver::default());
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_resolver(records.clone());
    let gone = listen(identity(2, 7)).await;
    let nobody = gone.address();
    drop(gone);
    let other = listen(identity(3, 7)).await;
    let right = listen(identity(2, 7)).await;
    records.set(&[nobody, other.address(), right.address()]);
    dialer.dial(almadia_2(), Lane::Append).await.unwrap();
    records.set(&[nobody, other.address()]);
    let refused = dialer.dial(almadia_2(), Lane::Append).await;
    assert!(matches!(refused, Err(DialError::Refused { .. })), "{refused:?}");
}

/// A name with IPv4 and IPv6 addresses connects through whichever is reachable, regardless of their order.
#[tokio::test]
async fn dual_stack_name_works_with_either_family() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        println!("left out: this machine has no [::1]");
        return;
    }
    let records = Arc::new(FakeResolver::default());
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_resolver(records.clone());
    for (own, other) in [("[::1]", "127.0.0.1"), ("127.0.0.1", "[::1]")] {
        let mut peer = listen_at(&format!("http://{own}:0"), identity(2, 7), None).await;
        let there = peer.address();
        // The name's port in the other family has no listener.
        let silent: SocketAddr = format!("{other}:{}", there.port()).parse().unwrap();
        for both in [[there, silent], [silent, there]] {
            records.set(&both);
            let _pipe = dialer.dial(almadia_2(), Lane::Append).await.unwrap();
            assert_eq!(peer.accepted.recv().await.unwrap().from, MemberId(1), "{both:?}");
        }
    }
}

#[test]
fn localhost_resolves_without_hosts_file_entry() {
    for (host, file, is_unlisted) in [
        ("localhost", "", true),
        ("LocalHost", "#127.0.0.1 localhost\n::1 ip6-localhost\n", true),
        ("localhost", "10.0.0.1 a\r\n::1\tlocalhost# here\r\n", false),
        ("a", "", false),
    ] {
        let found = super::resolver::is_unlisted_localhost(host, || file.into());
        assert_eq!(found, is_unlisted, "{host} in {file:?}");
    }
}

//! Tests that peers stay reachable when DNS fails or no new connection can be opened.

use super::reverse::OFFERS_MAX;
use super::tests::{TestListener, identity, listen, listen_with};
use super::*;
use almadia_consensus::{Lane, PeerAddress, PeerNetwork};
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{Acceptor, Connector, Scope};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Mutex;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

#[derive(Clone, Copy, Debug)]
enum DnsState {
    Answers(SocketAddr),
    Fails,
    Hangs,
}

impl Resolve for Mutex<DnsState> {
    fn resolve(&self, _: &str, _: u16) -> ResolveFuture {
        match *self.lock().unwrap() {
            DnsState::Answers(address) => Box::pin(async move { Ok(vec![address]) }),
            DnsState::Fails => Box::pin(async { Err(std::io::Error::other("no such name")) }),
            DnsState::Hangs => Box::pin(std::future::pending()),
        }
    }
}

fn dialer_with(who: &LocalPeer, state: DnsState) -> (PeerDialer, Arc<Mutex<DnsState>>) {
    let dns = Arc::new(Mutex::new(state));
    (PeerDialer::new(who.clone()).with_resolver(dns.clone()), dns)
}

fn named(peer: &TestListener) -> PeerAddress {
    peer.as_peer_at(peer.who.member().get(), "http://peer.test:PORT")
}

#[tokio::test]
async fn peers_that_have_met_connect_without_dns() {
    for outage in [DnsState::Fails, DnsState::Hangs] {
        let (one, mut two) = (listen(identity(1, 7)).await, listen(identity(2, 7)).await);
        let (dialer, _) = dialer_with(&one.who, DnsState::Answers(two.address()));
        dialer.dial(named(&two), Lane::Control).await.unwrap();
        two.accepted.recv().await.unwrap();
        for (from, to) in [(&one, &two), (&two, &one)] {
            let (dialer, _) = dialer_with(&from.who, outage);
            dialer.dial(named(to), Lane::Append).await.unwrap();
        }
    }
}

#[tokio::test]
async fn old_address_of_another_member_is_not_used_and_dns_is_blamed() {
    let (two, three) = (listen(identity(2, 7)).await, listen(identity(3, 7)).await);
    let (who, to) = (LocalPeer::new(&identity(1, 7)), named(&two));
    who.addresses.note_dialed(to.member, &to.urls[0], three.address());
    let (dialer, dns) = dialer_with(&who, DnsState::Fails);
    dialer.dial(to.clone(), Lane::Append).await.unwrap_err();
    let error = dialer.dns_or_certificate_error(to.member).unwrap();
    assert!(error.contains("DNS lookup failed"), "{error}");
    *dns.lock().unwrap() = DnsState::Answers(two.address());
    dialer.dial(to.clone(), Lane::Append).await.unwrap();
    assert_eq!(dialer.dns_or_certificate_error(to.member), None);
}

#[tokio::test]
async fn new_address_is_found_while_old_one_hangs() {
    let (two, silent) = (
        listen(identity(2, 7)).await,
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let (who, to) = (LocalPeer::new(&identity(1, 7)), named(&two));
    who.addresses
        .note_dialed(to.member, &to.urls[0], silent.local_addr().unwrap());
    let (dialer, dns) = dialer_with(&who, DnsState::Fails);
    let dialed = tokio::spawn(dialer.dial(to, Lane::Append));
    let _held = silent.accept().await.unwrap();
    *dns.lock().unwrap() = DnsState::Answers(two.address());
    dialed.await.unwrap().unwrap();
}

/// Member 2 learns of member 1 from the membership. Then the certificates of both become invalid.
#[tokio::test]
async fn spare_connections_serve_every_lane_without_valid_certificates() {
    let ca = TestCa::new();
    ca.issue("peer", &["127.0.0.1"], Purpose::Peer);
    ca.write_revocations(&[]);
    let files = ca.mutual_with_revocations(Scope::Peer, "peer");
    let acceptor = Arc::new(Acceptor::for_tests(files.clone()));
    let one = listen_with(identity(1, 7), "https", Some(acceptor.clone())).await;
    let two = listen_with(identity(2, 7), "https", Some(acceptor.clone())).await;
    let connector = Some(Arc::new(Connector::for_tests(&files)));
    let [dialer, offerer] =
        [&one, &two].map(|peer| PeerDialer::new(peer.who.clone()).with_tls(connector.clone()));
    let (tx, mut accepted) = mpsc::unbounded_channel();
    let (membership, peers) = watch::channel(Vec::new());
    tokio::spawn(
        offerer
            .clone()
            .stay_connected(move || (peers.borrow().clone(), 3)),
    );
    tokio::spawn(offerer.offer_reverse_connections(Arc::new(move |pipe| drop(tx.send(pipe)))));
    tokio::task::yield_now().await;
    membership.send_replace(vec![one.as_peer_at(1, "https://127.0.0.1:PORT")]);
    while one.who.reverse.ready_count(MemberId(2)) < OFFERS_MAX {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    ca.revoke("peer");
    acceptor.look_again();
    let to = two.as_peer_at(2, "https://127.0.0.1:PORT");
    dialer.dial_new(to.clone(), Lane::Forward).await.unwrap_err();
    assert_eq!(one.who.reverse.ready_count(to.member), OFFERS_MAX);
    for lane in [
        Lane::Control,
        Lane::Control,
        Lane::Append,
        Lane::Forward,
        Lane::Snapshot,
    ] {
        let mut ours = dialer.dial(to.clone(), lane).await.unwrap();
        let theirs = accepted.recv().await.unwrap();
        assert_eq!(theirs.lane, lane);
        theirs.pipe.send.send(Bytes::from("frame")).await.unwrap();
        assert_eq!(ours.receive.recv().await.unwrap(), "frame");
    }
    let error = dialer.dns_or_certificate_error(to.member).unwrap();
    assert!(error.contains("CertificateRevoked"), "{error}");

    // A dial that hangs is not awaited: its failure would replace the recorded error.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hangs = two.as_peer_at(2, &format!("https://{}", silent.local_addr().unwrap()));
    dialer.dial(hangs, Lane::Control).await.unwrap();
    assert_eq!(dialer.dns_or_certificate_error(to.member), Some(error));
}

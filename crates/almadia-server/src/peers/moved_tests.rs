//! Tests that moved peers stay reachable without weakening connection security.

use super::tests::{TestListener, identity, listen, listen_with};
use super::*;
use almadia_consensus::{Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_member::bootstrap::InitialPeer;
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{Acceptor, Connector, Scope, TlsFiles};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Member 2, which has no listener and has dialed member 1.
struct MovedPeer {
    who: LocalPeer,
    accepted: mpsc::UnboundedReceiver<AcceptedPipe>,
    _dialed: Pipe,
    offering: JoinSet<()>,
}

impl MovedPeer {
    /// Starts the peer and waits until `one` holds a reverse connection from it.
    async fn offering_to(one: &TestListener, scheme: &str, files: Option<&TlsFiles>) -> Self {
        let who = LocalPeer::new(&identity(2, 7));
        let tls = files.map(|files| Arc::new(Connector::for_tests(files)));
        let dialer = PeerDialer::new(who.clone()).with_tls(tls);
        let to = one.as_peer_at(1, &format!("{scheme}://127.0.0.1:PORT"));
        let dialed = dialer.dial(to, Lane::Control).await.unwrap();
        let (tx, accepted) = mpsc::unbounded_channel();
        let mut offering = JoinSet::new();
        offering.spawn(dialer.offer_reverse_connections(Arc::new(move |pipe| drop(tx.send(pipe)))));
        loop {
            if let Some(offered) = one.who.reverse.take(MemberId(2), false).await {
                one.who.reverse.keep(MemberId(2), offered);
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Self {
            who,
            accepted,
            _dialed: dialed,
            offering,
        }
    }
}

/// Returns an unreachable address that represents a member's previous location.
fn gone(member: u64, scheme: &str) -> PeerAddress {
    PeerAddress {
        member: MemberId(member),
        name: format!("m{member}"),
        urls: vec![format!("{scheme}://127.0.0.1:0")],
    }
}

#[tokio::test]
async fn moved_peer_is_reachable_on_every_lane() {
    let one = listen(identity(1, 7)).await;
    let mut two = MovedPeer::offering_to(&one, "http", None).await;
    let dialer = PeerDialer::new(one.who.clone());
    for lane in [Lane::Control, Lane::Append, Lane::Forward, Lane::Snapshot] {
        let mut ours = loop {
            // The next offer may be late on a busy machine.
            if let Ok(pipe) = dialer.dial(gone(2, "http"), lane).await {
                break pipe;
            }
        };
        let mut theirs = two.accepted.recv().await.unwrap();
        assert_eq!((theirs.lane, theirs.from), (lane, MemberId(1)));
        ours.send.send(Bytes::from("there")).await.unwrap();
        assert_eq!(theirs.pipe.receive.recv().await.unwrap(), "there");
        theirs.pipe.send.send(Bytes::from("back")).await.unwrap();
        assert_eq!(ours.receive.recv().await.unwrap(), "back");
    }
    assert!(
        dialer.dial(gone(3, "http"), Lane::Append).await.is_err(),
        "another member"
    );
    two.offering.shutdown().await;
    assert!(
        dialer.dial(gone(2, "http"), Lane::Append).await.is_err(),
        "it has ended"
    );
}

#[tokio::test]
async fn isolation_applies_to_reverse_connections() {
    let one = listen(identity(1, 7)).await;
    let two = MovedPeer::offering_to(&one, "http", None).await;
    let dialer = PeerDialer::new(one.who.clone());
    for who in [&one.who, &two.who] {
        who.cut_off(PeerIsolation::All);
        assert!(dialer.dial(gone(2, "http"), Lane::Append).await.is_err());
        who.cut_off(PeerIsolation::None);
    }
}

#[tokio::test]
async fn https_reverse_connection_requires_verified_peer() {
    let office = TestCa::new();
    for name in ["m1", "m2"] {
        office.issue(name, &["127.0.0.1"], Purpose::Peer);
    }
    let (mutual, moved) = (office.mutual(Scope::Peer, "m1"), office.mutual(Scope::Peer, "m2"));
    let asks_for_none = TlsFiles {
        trusted_ca: None,
        requires_client_certificate: false,
        ..mutual.clone()
    };
    for (files, is_reached) in [(Some(mutual), true), (Some(asks_for_none), false), (None, false)] {
        let scheme = if files.is_some() { "https" } else { "http" };
        let shown = files.is_some().then_some(&moved);
        let tls = files.map(|files| Arc::new(Acceptor::for_tests(files)));
        let one = listen_with(identity(1, 7), scheme, tls).await;
        let _two = MovedPeer::offering_to(&one, scheme, shown).await;
        let dialed = PeerDialer::new(one.who.clone()).dial(gone(2, "https"), Lane::Append);
        assert_eq!(dialed.await.is_ok(), is_reached, "{scheme}");
    }
}

#[tokio::test]
async fn tls_member_opens_no_plaintext_reverse_connection() {
    let office = TestCa::new();
    office.issue("m2", &["127.0.0.1"], Purpose::Peer);
    let tls = Arc::new(Connector::for_tests(&office.mutual(Scope::Peer, "m2")));
    let (one, who) = (listen(identity(1, 7)).await, LocalPeer::new(&identity(2, 7)));
    let dialer = PeerDialer::new(who.clone()).with_tls(Some(tls));
    let dialed = dialer.dial(one.as_peer_at(1, "http://127.0.0.1:PORT"), Lane::Control);
    let _pipe = dialed.await.unwrap();
    assert!(who.reverse.route(MemberId(1)).is_none());
}

#[tokio::test]
async fn configured_address_is_used_if_member_id_matches() {
    for (there, scheme, is_reached) in [
        (identity(2, 7), "http", true),
        (identity(2, 7), "https", false),
        (identity(3, 7), "http", false),
        (identity(2, 8), "http", false),
    ] {
        let listening = listen(there.clone()).await;
        let listed = InitialPeer {
            name: "m2".to_owned(),
            peer_urls: vec![format!("http://{}", listening.address())],
        };
        let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_listed(vec![listed]);
        let dialed = dialer.dial(gone(2, scheme), Lane::Append).await;
        assert_eq!(dialed.is_ok(), is_reached, "{there:?} for {scheme}");
    }
}

//! Tests mutual authentication, frame delivery and invalid connections on the TLS peer transport.

use super::tests::{TestListener, identity, listen_with};
use super::*;
use almadia_consensus::{DialError, FRAME_BYTES_MAX, Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{Acceptor, Connector, Scope, TlsFiles};
use bytes::Bytes;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Returns a test CA with certificates for local members.
fn office() -> TestCa {
    let office = TestCa::new();
    for name in ["m1", "m2"] {
        office.issue(name, &["127.0.0.1", "localhost"], Purpose::Peer);
    }
    office
}

async fn listening(files: TlsFiles) -> TestListener {
    let tls = Acceptor::for_tests(files);
    listen_with(identity(2, 7), "https", Some(Arc::new(tls))).await
}

async fn dial(two: &TestListener, files: &TlsFiles, url: &str) -> Result<Pipe, DialError> {
    let tls = Connector::for_tests(files);
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_tls(Some(Arc::new(tls)));
    dialer.dial(two.as_peer_at(2, url), Lane::Append).await
}

/// Members with certificates from the same CA exchange frames of all sizes.
#[tokio::test]
async fn frames_are_delivered_over_tls() {
    let office = office();
    let mut two = listening(office.mutual(Scope::Peer, "m2")).await;
    let dialed = dial(&two, &office.mutual(Scope::Peer, "m1"), "https://127.0.0.1:PORT").await;
    let mut ours = dialed.unwrap();
    let mut theirs = two.accepted.recv().await.unwrap();
    assert_eq!(theirs.from, MemberId(1));
    for len in [0, 1, 40_000, FRAME_BYTES_MAX, 5] {
        let frame = Bytes::from(vec![7; len]);
        ours.send.send(frame.clone()).await.unwrap();
        assert_eq!(theirs.pipe.receive.recv().await, Some(frame.clone()));
        theirs.pipe.send.send(frame.clone()).await.unwrap();
        assert_eq!(ours.receive.recv().await, Some(frame));
    }
    drop(ours);
    assert_eq!(theirs.pipe.receive.recv().await, None, "told that it is over");
}

/// A member is trusted only if its certificate matches the URL's host, by name or address.
#[tokio::test]
async fn dialer_verifies_listener_certificate() {
    let (office, stranger) = (office(), office());
    office.issue("elsewhere", &["192.0.2.9", "m2.example"], Purpose::Peer);
    let ours = office.mutual(Scope::Peer, "m1");
    let two = listening(office.mutual(Scope::Peer, "m2")).await;
    assert!(dial(&two, &ours, "https://localhost:PORT").await.is_ok());
    let refused = |dialed: Result<Pipe, DialError>, part: &str| {
        let error = dialed.map(drop).unwrap_err();
        assert!(
            matches!(error, DialError::Refused { .. }) && error.to_string().contains(part),
            "{error}"
        );
    };
    let foreign = stranger.mutual(Scope::Peer, "m1");
    refused(
        dial(&two, &foreign, "https://127.0.0.1:PORT").await,
        "not signed by a trusted CA",
    );
    let wrong_host = listening(office.mutual(Scope::Peer, "elsewhere")).await;
    refused(
        dial(&wrong_host, &ours, "https://127.0.0.1:PORT").await,
        "not valid for 127.0.0.1",
    );
    let named = TlsFiles {
        allowed_names: vec!["m3".to_owned()],
        ..ours.clone()
    };
    refused(
        dial(&two, &named, "https://127.0.0.1:PORT").await,
        "allowed names",
    );
    let plain = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    let dialed = plain
        .dial(two.as_peer_at(2, "https://127.0.0.1:PORT"), Lane::Append)
        .await;
    refused(dialed, "no peer certificate");
}

/// A dialing peer needs a certificate from the trusted CA that has an allowed name and, unless that check is disabled,
/// matches its source address. Other peers are rejected without affecting members.
#[tokio::test]
async fn listener_verifies_dialer_certificate() {
    let office = office();
    office.issue("elsewhere", &["192.0.2.9"], Purpose::Peer);
    let good = office.mutual(Scope::Peer, "m1");
    let elsewhere = office.mutual(Scope::Peer, "elsewhere");
    let url = "https://127.0.0.1:PORT";

    let mut two = listening(office.mutual(Scope::Peer, "m2")).await;
    let error = dial(&two, &elsewhere, url).await.unwrap_err().to_string();
    assert!(error.contains("does not match its certificate"), "{error}");
    let silent = TlsFiles {
        certificate: None,
        key: None,
        ..good.clone()
    };
    assert!(dial(&two, &silent, url).await.is_err(), "without a certificate");
    assert!(dial(&two, &good, url).await.is_ok());
    assert_eq!(two.accepted.recv().await.unwrap().from, MemberId(1));
    assert!(two.accepted.try_recv().is_err(), "only one came through");

    let lax = TlsFiles {
        skips_origin: true,
        ..office.mutual(Scope::Peer, "m2")
    };
    let two = listening(lax).await;
    assert!(dial(&two, &elsewhere, url).await.is_ok());

    let strict = TlsFiles {
        allowed_names: vec!["m2".to_owned()],
        ..office.mutual(Scope::Peer, "m2")
    };
    let two = listening(strict).await;
    assert!(dial(&two, &good, url).await.is_err(), "with another name");
}

/// A revoked member is rejected, whether it was revoked before or after the listener started. Others are unaffected.
#[tokio::test]
async fn listener_rejects_revoked_member() {
    let office = office();
    office.issue("m3", &["127.0.0.1"], Purpose::Peer);
    office.revoke("m3");
    let tls = Arc::new(Acceptor::for_tests(
        office.mutual_with_revocations(Scope::Peer, "m2"),
    ));
    let mut two = listen_with(identity(2, 7), "https", Some(tls.clone())).await;
    let url = "https://127.0.0.1:PORT";
    let one = office.mutual(Scope::Peer, "m1");
    assert!(dial(&two, &office.mutual(Scope::Peer, "m3"), url).await.is_err());
    let kept = dial(&two, &one, url).await.expect("nobody has revoked this one");
    let mut theirs = two.accepted.recv().await.unwrap();

    office.revoke("m1");
    tls.look_again();
    assert!(dial(&two, &one, url).await.is_err(), "revoked meanwhile");
    assert!(two.accepted.try_recv().is_err(), "only one came through");
    // Open connections stay open, as with every other change of files.
    kept.send.send(Bytes::from_static(b"still here")).await.unwrap();
    assert_eq!(
        theirs.pipe.receive.recv().await.as_deref(),
        Some(&b"still here"[..])
    );

    office.write_revocations(&[]);
    tls.look_again();
    assert!(dial(&two, &one, url).await.is_ok(), "the list is empty again");
}

/// A revoked listener is not trusted, whether it was revoked before or after the dialer started.
#[tokio::test]
async fn dialer_rejects_revoked_member() {
    let office = office();
    office.write_revocations(&[]);
    let two = listening(office.mutual(Scope::Peer, "m2")).await;
    let tls = Arc::new(Connector::for_tests(
        &office.mutual_with_revocations(Scope::Peer, "m1"),
    ));
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_tls(Some(tls.clone()));
    let address = two.as_peer_at(2, "https://127.0.0.1:PORT");
    assert!(dialer.dial(address.clone(), Lane::Append).await.is_ok());
    office.revoke("m2");
    tls.look_again();
    let refused = |error: DialError| {
        assert!(
            matches!(error, DialError::Refused { .. }) && error.to_string().contains("revoked"),
            "{error}"
        );
    };
    refused(
        dialer
            .dial(address.clone(), Lane::Append)
            .await
            .map(drop)
            .unwrap_err(),
    );
    let files = office.mutual_with_revocations(Scope::Peer, "m1");
    refused(
        dial(&two, &files, "https://127.0.0.1:PORT")
            .await
            .map(drop)
            .unwrap_err(),
    );
    office.revoke("m1");
    tls.look_again();
    assert!(
        dialer.dial(address, Lane::Append).await.is_ok(),
        "another is revoked"
    );
}

/// Invalid bytes and plaintext close only that connection. Another cluster's member is rejected despite valid TLS.
#[tokio::test]
async fn invalid_connections_do_not_affect_members() {
    let office = office();
    let mut two = listening(office.mutual(Scope::Peer, "m2")).await;
    let place = two.as_peer_at(2, "127.0.0.1:PORT").urls.remove(0);
    for words in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0; 64],
        &[0x16, 3, 1, 0, 4, 1, 0, 0, 0],
    ] {
        let mut stream = tokio::net::TcpStream::connect(&place).await.unwrap();
        stream.write_all(words).await.unwrap();
        let mut rest = Vec::new();
        // Any end is fine.
        let _ = stream.read_to_end(&mut rest).await;
    }
    let tls = Arc::new(Connector::for_tests(&office.mutual(Scope::Peer, "m1")));
    let other_cluster = PeerDialer::new(LocalPeer::new(&identity(1, 8))).with_tls(Some(tls.clone()));
    let address = two.as_peer_at(2, "https://127.0.0.1:PORT");
    let refused = other_cluster
        .dial(address.clone(), Lane::Append)
        .await
        .map(drop)
        .unwrap_err();
    assert!(matches!(refused, DialError::Refused { .. }), "{refused}");
    let ours = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_tls(Some(tls));
    assert!(ours.dial(address, Lane::Append).await.is_ok());
    assert_eq!(two.accepted.recv().await.unwrap().from, MemberId(1));
}

/// Covers both `unix://` and `unixs://`.
#[tokio::test]
async fn members_connect_over_unix_sockets() {
    let office = office();
    for scheme in ["unix", "unixs"] {
        let url = format!("{scheme}://{}", office.path(scheme).display());
        let acceptor = Acceptor::for_tests(office.mutual(Scope::Peer, "m2"));
        let who = LocalPeer::new(&identity(2, 7));
        let listener = PeerListener::bind(std::slice::from_ref(&url), who, Some(Arc::new(acceptor)));
        let listener = listener.await.unwrap();
        let (give, mut accepted) = tokio::sync::mpsc::unbounded_channel();
        let mut serving = tokio::task::JoinSet::new();
        serving.spawn(listener.serve(Arc::new(move |pipe| drop(give.send(pipe)))));

        let connector = Connector::for_tests(&office.mutual(Scope::Peer, "m1"));
        let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7))).with_tls(Some(Arc::new(connector)));
        let to = PeerAddress {
            member: MemberId(2),
            name: "m2".to_owned(),
            urls: vec![url],
        };
        let ours = dialer.dial(to, Lane::Append).await.unwrap();
        let mut theirs = accepted.recv().await.unwrap();
        ours.send.send(Bytes::from_static(b"frame")).await.unwrap();
        assert_eq!(theirs.pipe.receive.recv().await.as_deref(), Some(&b"frame"[..]));
    }
}

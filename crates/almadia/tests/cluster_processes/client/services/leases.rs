//! Tests `lease`: grant, renew, list, revoke.

use super::{almadia, done, json, outcome, refused};
use crate::client::process::RunningProcess;
use almadia_etcd::proto::etcdserverpb::LeaseKeepAliveRequest;
use almadia_test_server::FakeMember;
use tokio::net::{TcpListener, TcpStream};

fn renewals(member: &FakeMember, id: i64) -> usize {
    let requests = member.requests::<LeaseKeepAliveRequest>("LeaseKeepAlive");
    requests.iter().filter(|request| request.id == id).count()
}

#[test]
fn lease_commands_cover_full_lifecycle() {
    let member = FakeMember::start();
    assert_eq!(done(&member, &["lease", "grant", "1m", "--id", "5b"]), "5b\n");
    assert_eq!(done(&member, &["lease", "ttl", "5b"]), "59 of 60 seconds left\n");
    assert_eq!(done(&member, &["lease", "list"]), "5b\n");
    assert_eq!(
        done(&member, &["lease", "keep-alive", "5b", "--once"]),
        "lease 5b renewed for 60 seconds\n"
    );
    assert_eq!(renewals(&member, 0x5b), 1);
    assert_eq!(done(&member, &["lease", "revoke", "0x5b"]), "lease 5b revoked\n");
    for words in [
        &["lease", "ttl", "5b"][..],
        &["lease", "keep-alive", "5b", "--once"],
        &["lease", "keep-alive", "5b"],
    ] {
        let (text, code) = refused(&member, words);
        assert!(code == 4 && text.contains("lease 5b not found"), "{text}");
    }
    let (text, code) = refused(&member, &["lease", "revoke", "5b"]);
    assert!(code == 1 && text.contains("requested lease not found"), "{text}");
}

/// Standard output must contain only the lease ID.
#[test]
fn raised_ttl_is_reported_on_stderr() {
    let member = FakeMember::start();
    let output = almadia(&[&member.address], &["lease", "grant", "1"]);
    let id = outcome(&output).0;
    assert_eq!((id.trim(), output.status.code()), ("5b00", Some(0)));
    assert!(String::from_utf8_lossy(&output.stderr).contains("raised to 2 seconds"));
    let granted = json(&done(&member, &["lease", "grant", "60", "-o", "json"]));
    assert_eq!((&granted["id"], &granted["ttl"]), (&"5b01".into(), &60.into()));
}

/// The command runs until the lease ends or it is interrupted.
#[test]
fn keep_alive_survives_member_failure() {
    let mut first = FakeMember::start();
    let second = first.start_peer();
    done(&first, &["lease", "grant", "6", "--id", "5b"]);
    done(&first, &["lease", "grant", "6", "--id", "5c"]);
    let endpoints = [first.address.clone(), second.address.clone()];
    let endpoints = [endpoints[0].as_str(), endpoints[1].as_str()];
    let mut keeping = RunningProcess::start(&endpoints, &["lease", "keep-alive", "5b", "-o", "json"]);
    let mut other = RunningProcess::start(&endpoints, &["lease", "keep-alive", "5c"]);
    assert_eq!(json(&keeping.line())["ttl"], 6);
    assert_eq!(other.line(), "lease 5c renewed for 6 seconds\n");
    first.stop();
    let before = renewals(&second, 0x5b);
    keeping.line();
    assert!(renewals(&second, 0x5b) > before);
    let (_, complaint, code) = keeping.interrupt();
    assert_eq!((complaint.as_str(), code), ("", 0));
    assert_eq!(second.leases(), [0x5b, 0x5c]);
    second.end_lease(0x5c);
    let (_, complaint, code) = other.end();
    assert!(
        code == 4 && complaint.contains("lease 5c not found"),
        "{complaint}"
    );
}

#[test]
fn keep_alive_leaves_a_frozen_member_before_the_lease_ends() {
    let member = FakeMember::start();
    done(&member, &["lease", "grant", "18", "--id", "5b"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let (proxy, target) = (listener.local_addr().unwrap().to_string(), member.address.clone());
    let (freeze, frozen) = tokio::sync::oneshot::channel::<()>();
    runtime.spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(target).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            _ = frozen => std::future::pending().await,
        }
    });
    let words = ["lease", "keep-alive", "5b", "--timeout", "60s"];
    let mut keeping = RunningProcess::start(&[&proxy, &member.address], &words);
    let renewed = keeping.line();
    drop(freeze);
    assert_eq!(keeping.line(), renewed);
    assert_eq!(keeping.interrupt().2, 0);
}

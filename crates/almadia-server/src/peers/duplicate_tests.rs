//! Tests that cloned members are rejected, and moved or restarted ones are not.

use super::tests::{TestListener, identity, listen};
use super::*;
use almadia_consensus::{DialError, Lane, PeerNetwork, Pipe};
use almadia_member::handshake::{FirstFrame, decode};
use tokio::task::JoinSet;

/// Member 1, which verifies the processes that claim to be member 2.
struct VerifyingMember {
    one: TestListener,
    registered: watch::Sender<Vec<String>>,
    _task: JoinSet<()>,
}

impl VerifyingMember {
    async fn new() -> Self {
        let one = listen(identity(1, 7)).await;
        let (registered, urls) = watch::channel(Vec::new());
        let mut task = JoinSet::new();
        task.spawn(
            PeerDialer::new(one.who.clone()).detect_duplicates(Arc::new(move |_| urls.borrow().clone())),
        );
        Self {
            one,
            registered,
            _task: task,
        }
    }

    /// Starts a process of member 2 at its registered URL.
    async fn start_registered(&self) -> TestListener {
        let two = listen(identity(2, 7)).await;
        self.registered
            .send_replace(vec![format!("http://{}", two.address())]);
        two
    }

    async fn dialed_by(&self, who: &LocalPeer) -> Result<Pipe, DialError> {
        let to = self.one.as_peer_at(1, "http://127.0.0.1:PORT");
        PeerDialer::new(who.clone()).dial(to, Lane::Control).await
    }

    /// Asserts that `who` is rejected, or disconnected once it is verified, and returns the rejection message.
    async fn rejects(&self, who: &LocalPeer) -> String {
        if let Ok(pipe) = self.dialed_by(who).await {
            assert_closed(pipe).await;
            self.dialed_by(who).await.unwrap_err();
        }
        who.duplicate_refusal.get().unwrap().clone()
    }
}

async fn assert_closed(mut pipe: Pipe) {
    let end = tokio::time::timeout(Duration::from_secs(60), pipe.receive.recv());
    assert_eq!(end.await, Ok(None));
}

/// Creates a process of member 2 that is not reachable at the registered URL.
fn process_at(url: &str) -> LocalPeer {
    LocalPeer::new(&identity(2, 7)).advertising(&[url.to_owned()])
}

#[tokio::test]
async fn clone_stays_rejected_while_original_restarts() {
    let verifier = VerifyingMember::new().await;
    let original = verifier.start_registered().await;
    let pipe = verifier.dialed_by(&original.who).await.unwrap();
    let refusal = verifier.rejects(&process_at("clone")).await;
    assert!(refusal.contains(&original.address().to_string()), "{refusal}");
    assert!(!pipe.send.is_closed());

    verifier.registered.send_replace(Vec::new());
    let refusal = verifier.dialed_by(&process_at("clone")).await.unwrap_err();
    assert!(refusal.to_string().contains("earlier duplicate"), "{refusal}");
    verifier.dialed_by(&process_at("moved")).await.unwrap();

    let restarted = verifier.start_registered().await;
    verifier.dialed_by(&restarted.who).await.unwrap();
}

#[tokio::test]
async fn clone_is_accepted_only_until_original_returns() {
    let (verifier, clone) = (VerifyingMember::new().await, process_at("clone"));
    let pipe = verifier.dialed_by(&clone).await.unwrap();
    let _original = verifier.start_registered().await;
    assert_closed(pipe).await;
    verifier.rejects(&clone).await;
}

#[tokio::test]
async fn old_address_becomes_duplicate_after_member_update() {
    let verifier = VerifyingMember::new().await;
    let old = verifier.start_registered().await;
    let _old_pipe = verifier.dialed_by(&old.who).await.unwrap();
    let new = verifier.start_registered().await;
    let new_pipe = verifier.dialed_by(&new.who).await.unwrap();
    verifier.rejects(&old.who).await;
    assert!(!new_pipe.send.is_closed());
}

/// A machine without power does not close its connections, and heartbeats must not wait for them to time out.
#[tokio::test]
async fn stale_connections_are_closed_when_successor_responds() {
    let verifier = VerifyingMember::new().await;
    let old = verifier.start_registered().await;
    let to = old.as_peer_at(2, "http://127.0.0.1:PORT");
    let dialed = PeerDialer::new(verifier.one.who.clone()).dial(to, Lane::Control);
    let old_pipe = dialed.await.unwrap();
    let new = verifier.start_registered().await;
    let new_pipe = verifier.dialed_by(&new.who).await.unwrap();
    assert_closed(old_pipe).await;
    assert!(!new_pipe.send.is_closed());
}

#[test]
fn handshake_with_process_info_is_backward_compatible() {
    let hello = process_at("").hello(MemberId(1), "m1", Lane::Control as u8);
    let process = PeerProcess::new(5, &["123456789".to_owned()]);
    let forms = [
        hello.encode(),
        hello.encode_joining(),
        hello.encode_offering(),
        hello.encode_probing(),
    ];
    for (purpose, earlier) in (0..).zip(forms) {
        assert_eq!(PeerProcess::of(&earlier), None);
        let bytes = process.append_to(earlier);
        let trailer = [purpose, 5, 0, 0, 0, 0, 0, 0, 0, 0x83, 0x92, 0x06, 0xe3];
        assert_eq!(bytes, [&hello.encode()[..], &trailer].concat());
        assert_eq!(PeerProcess::of(&bytes), Some(process));
        assert_eq!(decode(&bytes), Ok(FirstFrame::Hello(hello.clone())));
    }
}

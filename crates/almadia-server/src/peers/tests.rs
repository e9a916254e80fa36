//! Tests frame ordering, size limits, backpressure and invalid connections over loopback.
//!
//! All listeners use ephemeral ports.

use super::*;
use almadia_command::{ClusterId, GroupId};
use almadia_consensus::{DialError, FRAME_BYTES_MAX, Lane, PIPE_FRAMES_MAX, PeerAddress, PeerNetwork, Pipe};
use almadia_member::bootstrap::{BootstrapOptions, BootstrapService, InitialPeer, InitialState};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

pub(super) fn identity(member: u64, cluster: u64) -> Identity {
    Identity {
        group: GroupId([1; 16]),
        cluster: ClusterId(cluster),
        member: MemberId(member),
        name: format!("m{member}"),
        initial: Vec::new(),
    }
}

/// A member that accepts peer connections until dropped.
pub(super) struct TestListener {
    pub(super) who: LocalPeer,
    address: SocketAddr,
    pub(super) accepted: mpsc::UnboundedReceiver<AcceptedPipe>,
    _serving: tokio::task::JoinSet<()>,
}

pub(super) async fn listen(identity: Identity) -> TestListener {
    listen_with(identity, "http", None).await
}

/// Starts a listening member with the given scheme and certificates.
pub(super) async fn listen_with(
    identity: Identity,
    scheme: &str,
    tls: Option<Arc<almadia_net::tls::Acceptor>>,
) -> TestListener {
    listen_at(&format!("{scheme}://127.0.0.1:0"), identity, tls).await
}

/// Starts a listening member at the given URL.
pub(super) async fn listen_at(
    url: &str,
    identity: Identity,
    tls: Option<Arc<almadia_net::tls::Acceptor>>,
) -> TestListener {
    let who = LocalPeer::new(&identity);
    let listener = PeerListener::bind(&[url.to_owned()], who.clone(), tls)
        .await
        .unwrap();
    let address = listener.addresses()[0];
    let (give, accepted) = mpsc::unbounded_channel();
    let mut serving = tokio::task::JoinSet::new();
    serving.spawn(listener.serve(Arc::new(move |pipe| drop(give.send(pipe)))));
    TestListener {
        who,
        address,
        accepted,
        _serving: serving,
    }
}

impl TestListener {
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn as_peer_at(&self, member: u64, url: &str) -> PeerAddress {
        PeerAddress {
            urls: vec![url.replace("PORT", &self.address.port().to_string())],
            ..self.as_peer(member)
        }
    }

    fn as_peer(&self, member: u64) -> PeerAddress {
        PeerAddress {
            member: MemberId(member),
            name: self.who.name().to_owned(),
            urls: vec![format!("http://{}", self.address)],
        }
    }
}

/// Connects member 1 to member 2 and returns both ends of the pipe.
async fn pair() -> (Pipe, AcceptedPipe, TestListener) {
    let mut two = listen(identity(2, 7)).await;
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    let ours = dialer.dial(two.as_peer(2), Lane::Append).await.unwrap();
    let theirs = two.accepted.recv().await.unwrap();
    (ours, theirs, two)
}

fn numbered(number: u32, len: usize) -> Bytes {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(len.max(4), u8::try_from(number % 251).unwrap());
    bytes.into()
}

#[tokio::test]
async fn frames_arrive_in_order_in_both_directions() {
    let (mut ours, theirs, _two) = pair().await;
    assert_eq!(
        (theirs.lane, theirs.from, theirs.name.as_str()),
        (Lane::Append, MemberId(1), "m1")
    );
    let sizes = [0, 4, 100, 40_000, 300_000, 5];
    let echo = tokio::spawn(async move {
        let mut pipe = theirs.pipe;
        while let Some(frame) = pipe.receive.recv().await {
            pipe.send.send(frame).await.unwrap();
        }
    });
    let frames: Vec<Bytes> = (0u32..2000).map(|n| numbered(n, sizes[n as usize % 6])).collect();
    let sending = frames.clone();
    let sender = ours.send.clone();
    tokio::spawn(async move {
        for frame in sending {
            sender.send(frame).await.unwrap();
        }
    });
    for frame in frames {
        assert_eq!(ours.receive.recv().await, Some(frame));
    }
    drop(ours);
    echo.await.unwrap();
}

#[tokio::test]
async fn maximum_size_frame_is_delivered() {
    let (ours, mut theirs, _two) = pair().await;
    let frame = numbered(9, FRAME_BYTES_MAX);
    ours.send.send(frame.clone()).await.unwrap();
    ours.send.send(numbered(10, 4)).await.unwrap();
    assert!(
        theirs.pipe.receive.recv().await == Some(frame),
        "8 MiB arrive unchanged"
    );
    assert_eq!(theirs.pipe.receive.recv().await, Some(numbered(10, 4)));
}

/// A stalled receiver blocks the sender, so memory stays bounded and no frame is lost.
#[tokio::test]
async fn full_pipe_applies_backpressure() {
    let (ours, mut theirs, _two) = pair().await;
    let mut sent = 0u32;
    let wait = Duration::from_millis(200);
    while tokio::time::timeout(wait, ours.send.send(numbered(sent, 256 * 1024)))
        .await
        .is_ok()
    {
        sent += 1;
        assert!(
            sent < 8 * u32::try_from(PIPE_FRAMES_MAX).unwrap(),
            "the sender never waits"
        );
    }
    for number in 0..sent {
        assert_eq!(
            theirs.pipe.receive.recv().await.unwrap()[..4],
            number.to_le_bytes()
        );
    }
}

/// A snapshot transfer holds only a few chunks in memory, on both sides, however slow the receiver is.
#[tokio::test]
async fn snapshot_connection_queue_is_bounded() {
    // Both queues, the batch that is being written, and the kernel's socket buffers, which hold up to 38 MiB by default.
    const CHUNKS_MAX: u32 = 120;
    let mut two = listen(identity(2, 7)).await;
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    let ours = dialer.dial(two.as_peer(2), Lane::Snapshot).await.unwrap();
    let mut theirs = two.accepted.recv().await.unwrap().pipe;
    let (mut sent, wait) = (0, Duration::from_millis(200));
    while tokio::time::timeout(wait, ours.send.send(numbered(sent, 512 * 1024)))
        .await
        .is_ok()
    {
        sent += 1;
        assert!(sent < CHUNKS_MAX, "the sender never waits");
    }
    assert!(theirs.receive.len() <= 4 && ours.send.max_capacity() <= 4);
    for number in 0..sent {
        assert_eq!(theirs.receive.recv().await.unwrap()[..4], number.to_le_bytes());
    }
}

#[tokio::test]
async fn dropping_a_pipe_flushes_queued_frames() {
    let (ours, mut theirs, _two) = pair().await;
    for number in 0..100 {
        ours.send.send(numbered(number, 4)).await.unwrap();
    }
    drop(ours);
    for number in 0..100 {
        assert_eq!(theirs.pipe.receive.recv().await, Some(numbered(number, 4)));
    }
    assert_eq!(theirs.pipe.receive.recv().await, None);
    theirs.pipe.send.closed().await;
}

#[tokio::test]
async fn pipe_supports_half_close() {
    let (ours, mut theirs, _two) = pair().await;
    let Pipe { send, mut receive } = ours;
    theirs.pipe.send.send(numbered(1, 4)).await.unwrap();
    theirs.pipe.send.send(numbered(2, 4)).await.unwrap();
    drop(send);
    assert_eq!(theirs.pipe.receive.recv().await, None);
    assert_eq!(receive.recv().await, Some(numbered(1, 4)));
    assert_eq!(receive.recv().await, Some(numbered(2, 4)));
    assert_eq!(receive.recv().await, None);
}

fn refusal(result: Result<Pipe, DialError>) -> String {
    match result {
        Err(DialError::Refused { reason, .. }) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn peer_with_the_same_name_and_another_id_counts_as_replaced() {
    use almadia_consensus::DialCause::{Other, Replaced};
    let (two, dialer) = (
        listen(identity(2, 7)).await,
        PeerDialer::new(LocalPeer::new(&identity(1, 7))),
    );
    let misnamed = PeerAddress {
        name: "certificates".to_owned(),
        ..two.as_peer(3)
    };
    for (peer, cause) in [(two.as_peer(3), Replaced), (misnamed, Other)] {
        refusal(dialer.dial(peer, Lane::Control).await);
        assert_eq!(dialer.dial_cause(MemberId(3)), Some(cause));
    }
}

#[tokio::test]
async fn mismatched_members_are_rejected_with_reason() {
    let mut two = listen(identity(2, 7)).await;
    let dial =
        |from: Identity, to: u64, lane| PeerDialer::new(LocalPeer::new(&from)).dial(two.as_peer(to), lane);
    let other_group = Identity {
        group: GroupId([2; 16]),
        ..identity(1, 8)
    };
    assert!(refusal(dial(other_group, 2, Lane::Control).await).contains("cluster token mismatch"));
    assert!(refusal(dial(identity(1, 8), 2, Lane::Control).await).contains("another cluster"));
    assert!(refusal(dial(identity(1, 7), 3, Lane::Control).await).contains("expected member 3"));
    assert!(refusal(dial(identity(2, 7), 2, Lane::Control).await).contains("connected to itself"));
    assert!(refusal(dial(identity(1, 0), 2, Lane::Control).await).contains("does not belong to a cluster"));
    assert!(refusal(dial(identity(1, 7), 0, Lane::Control).await).contains("peer identity mismatch"));
    let another_token = Identity {
        group: GroupId([2; 16]),
        ..identity(1, 0)
    };
    assert!(refusal(dial(another_token.clone(), 0, Lane::Founding).await).contains("cluster token mismatch"));
    let joining = PeerDialer::new(LocalPeer::new(&another_token).joining(true));
    assert!(joining.dial(two.as_peer(0), Lane::Founding).await.is_ok());
    assert!(
        dial(identity(1, 0), 0, Lane::Founding).await.is_ok(),
        "founding needs neither cluster nor id"
    );
    for _ in ["who joins", "who founds"] {
        assert_eq!(two.accepted.recv().await.unwrap().lane, Lane::Founding);
    }
    assert!(
        two.accepted.try_recv().is_err(),
        "refused connections are not handed over"
    );
}

#[tokio::test]
async fn unreachable_peer_is_reported() {
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    let gone = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    for url in [
        format!("http://{gone}"),
        "https://127.0.0.1:1".into(),
        "http://no-such-name.invalid:1".into(),
        "x".into(),
    ] {
        let to = PeerAddress {
            member: MemberId(2),
            name: "m2".into(),
            urls: vec![url],
        };
        assert!(matches!(
            dialer.dial(to, Lane::Control).await,
            Err(DialError::Unreachable { .. })
        ));
    }
    let nowhere = PeerAddress {
        member: MemberId(2),
        name: "m2".into(),
        urls: vec![],
    };
    assert!(matches!(
        dialer.dial(nowhere, Lane::Control).await,
        Err(DialError::Unreachable { .. })
    ));
}

#[tokio::test]
async fn dial_falls_back_to_next_url() {
    let two = listen(identity(2, 7)).await;
    let mut to = two.as_peer(2);
    let gone = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    to.urls.insert(0, format!("http://{gone}"));
    assert!(
        PeerDialer::new(LocalPeer::new(&identity(1, 7)))
            .dial(to, Lane::Control)
            .await
            .is_ok()
    );
}

/// A connection that sends invalid bytes or nothing is closed without being dispatched, and affects no other.
#[tokio::test]
async fn invalid_connections_are_closed() {
    let mut two = listen(identity(2, 7)).await;
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 64],
        &[0, 0, 0, 0, 0, 0, 0, 0],
    ] {
        let mut stranger = TcpStream::connect(two.address).await.unwrap();
        stranger.write_all(garbage).await.unwrap();
        let mut answer = Vec::new();
        let _ = stranger.read_to_end(&mut answer).await;
        assert_eq!(answer, b"", "{garbage:?}");
    }
    let strangers = two.who.traffic().strangers.clone();
    assert_eq!(strangers.refused.load(Ordering::Relaxed), 3);
    let ours = PeerDialer::new(LocalPeer::new(&identity(1, 7)))
        .dial(two.as_peer(2), Lane::Forward)
        .await;
    assert!(ours.is_ok());
    assert_eq!(two.accepted.recv().await.unwrap().lane, Lane::Forward);
}

/// Frames sent before the invalid bytes are still delivered.
#[tokio::test]
async fn garbage_after_handshake_closes_the_pipe() {
    let mut two = listen(identity(2, 7)).await;
    let mut raw = TcpStream::connect(two.address).await.unwrap();
    let hello = LocalPeer::new(&identity(1, 7)).hello(MemberId(2), "m2", Lane::Append as u8);
    handshake::introduce(
        &mut raw,
        &LocalPeer::new(&identity(1, 7)),
        &hello,
        handshake::ConnectionPurpose::Lane,
    )
    .await
    .unwrap();
    let mut accepted = two.accepted.recv().await.unwrap();
    let mut bytes = Vec::new();
    frame::put_header(&mut bytes, b"good").unwrap();
    bytes.extend(b"good");
    frame::put_header(&mut bytes, b"bad!").unwrap();
    bytes.extend(b"BAD!");
    raw.write_all(&bytes).await.unwrap();
    assert_eq!(accepted.pipe.receive.recv().await.as_deref(), Some(&b"good"[..]));
    assert_eq!(accepted.pipe.receive.recv().await, None);
    accepted.pipe.send.closed().await;
}

/// Idle connections use only their own handshake slots, and delay no other connection.
#[tokio::test]
async fn oldest_idle_connection_is_closed_at_limit() {
    let mut two = listen(identity(2, 7)).await;
    let mut silent = Vec::new();
    for _ in 0..HANDSHAKES_MAX {
        silent.push(TcpStream::connect(two.address).await.unwrap());
    }
    let strangers = two.who.traffic().strangers.clone();
    while strangers.open.load(Ordering::Relaxed) < HANDSHAKES_MAX as u64 {
        tokio::task::yield_now().await;
    }
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    assert!(dialer.dial(two.as_peer(2), Lane::Control).await.is_ok());
    assert!(two.accepted.recv().await.is_some());
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(HANDSHAKE_MAX / 2, silent[0].read_to_end(&mut rest)).await;
    assert!(ended.is_ok(), "the oldest");
    assert_eq!(strangers.refused.load(Ordering::Relaxed), 1, "and nobody else");
}

/// Number of concurrent invalid clients, each of which reconnects immediately.
const FLOODS: usize = 16;

/// Deadline for a member to connect during the flood.
const DIAL_MAX: Duration = Duration::from_secs(1);

/// Members can connect during a flood of invalid connections, even with the maximum number of idle ones open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_flood_does_not_lock_out_members() {
    let mut two = listen(identity(2, 7)).await;
    let mut flood = tokio::task::JoinSet::new();
    for number in 0..FLOODS {
        let address = two.address;
        flood.spawn(async move {
            let mut silent = std::collections::VecDeque::new();
            loop {
                let Ok(mut stranger) = TcpStream::connect(address).await else {
                    continue;
                };
                // Without this, finished connections would use up this machine's ports.
                stranger.set_zero_linger().unwrap();
                // Sends nothing, or the beginning of a long hello.
                let _ = stranger.write_all(&[200, 0, 0, 0][..number % 2 * 4]).await;
                silent.push_back(stranger);
                if silent.len() > 2 * HANDSHAKES_MAX / FLOODS {
                    silent.pop_front();
                }
            }
        });
    }
    let strangers = two.who.traffic().strangers.clone();
    let most = HANDSHAKES_MAX as u64;
    while strangers.refused.load(Ordering::Relaxed) < most {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    for lane in [Lane::Control, Lane::Append, Lane::Forward, Lane::Snapshot] {
        for _ in 0..5 {
            let dialed = tokio::time::timeout(DIAL_MAX, dialer.dial(two.as_peer(2), lane)).await;
            assert!(dialed.expect("in time").is_ok());
            assert_eq!(two.accepted.recv().await.unwrap().lane, lane);
            // A connection that must end may still be counted while its task ends.
            let open = strangers.open.load(Ordering::Relaxed);
            assert!(open <= most + FLOODS as u64, "{open} strangers");
        }
    }
    assert!(strangers.refused.load(Ordering::Relaxed) > most);
}

/// A connection that sends no hello in time is closed. The test runs in virtual time.
#[tokio::test(start_paused = true)]
async fn idle_handshake_times_out() {
    let two = listen(identity(2, 7)).await;
    let mut silent = TcpStream::connect(two.address).await.unwrap();
    let began = tokio::time::Instant::now();
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0, "closed without a word");
    assert!(began.elapsed() >= HANDSHAKE_MAX);
}

/// Established connections have their own limit. Further ones are closed until a slot is freed.
#[tokio::test]
async fn established_peer_connections_are_limited() {
    let urls = ["http://127.0.0.1:0".to_owned()];
    let bound = PeerListener::bind(&urls, LocalPeer::new(&identity(2, 7)), None).await;
    let listener = bound.unwrap().with_connections_max(1);
    let to = PeerAddress {
        member: MemberId(2),
        name: "m2".to_owned(),
        urls: vec![format!("http://{}", listener.addresses()[0])],
    };
    let (give, mut accepted) = mpsc::unbounded_channel();
    let mut serving = tokio::task::JoinSet::new();
    serving.spawn(listener.serve(Arc::new(move |pipe| drop(give.send(pipe)))));
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    let first = dialer.dial(to.clone(), Lane::Control).await.unwrap();
    let theirs: AcceptedPipe = accepted.recv().await.unwrap();
    let mut second = dialer.dial(to.clone(), Lane::Append).await.unwrap();
    assert_eq!(second.receive.recv().await, None, "closed");
    assert!(accepted.try_recv().is_err());
    drop((first, theirs));
    while accepted.try_recv().is_err() {
        drop(dialer.dial(to.clone(), Lane::Append).await);
    }
}

/// Isolation closes existing connections and rejects new ones in both directions, until it is lifted.
#[tokio::test]
async fn isolated_member_has_no_connections() {
    let (mut ours, mut theirs, two) = pair().await;
    two.who.cut_off(PeerIsolation::All);
    assert_eq!(two.who.cut(), PeerIsolation::All);
    assert_eq!(theirs.pipe.receive.recv().await, None);
    assert_eq!(ours.receive.recv().await, None);
    let dialer = PeerDialer::new(LocalPeer::new(&identity(1, 7)));
    assert!(refusal(dialer.dial(two.as_peer(2), Lane::Control).await).contains("fault injection"));
    let outwards = PeerDialer::new(two.who.clone());
    let one = listen(identity(1, 7)).await;
    assert!(outwards.dial(one.as_peer(1), Lane::Control).await.is_err());
    two.who.cut_off(PeerIsolation::None);
    assert!(dialer.dial(two.as_peer(2), Lane::Control).await.is_ok());
    assert!(outwards.dial(one.as_peer(1), Lane::Control).await.is_ok());
}

/// Isolation from one peer applies in both directions.
#[tokio::test]
async fn isolation_from_one_peer_does_not_affect_others() {
    let (mut ours, mut theirs, two) = pair().await;
    let cut_from = |id| PeerIsolation::Peers([MemberId(id)].into());
    two.who.cut_off(cut_from(3));
    ours.send.send(Bytes::from_static(b"still here")).await.unwrap();
    assert_eq!(
        theirs.pipe.receive.recv().await.as_deref(),
        Some(&b"still here"[..])
    );
    let third = PeerDialer::new(LocalPeer::new(&identity(3, 7)));
    assert!(refusal(third.dial(two.as_peer(2), Lane::Control).await).contains("fault injection"));
    let three = listen(identity(3, 7)).await;
    let outwards = PeerDialer::new(two.who.clone());
    assert!(outwards.dial(three.as_peer(3), Lane::Control).await.is_err());
    two.who.cut_off(cut_from(1));
    assert_eq!(theirs.pipe.receive.recv().await, None);
    assert_eq!(ours.receive.recv().await, None);
    assert!(third.dial(two.as_peer(2), Lane::Control).await.is_ok());
}

#[tokio::test]
async fn members_bootstrap_a_cluster_over_sockets() {
    let mut members = Vec::new();
    for number in 1..=3 {
        members.push(listen(identity(number, 0)).await);
    }
    let initial: Vec<InitialPeer> = members
        .iter()
        .map(|member| InitialPeer {
            name: member.who.name().to_owned(),
            peer_urls: member.as_peer(0).urls,
        })
        .collect();
    let mut bootstraps = Vec::new();
    for (number, member) in (1u64..).zip(members) {
        let service = BootstrapService::new(BootstrapOptions {
            disk: Arc::new(almadia_disk::MemDisk::new()),
            network: Arc::new(PeerDialer::new(member.who.clone())),
            identity: identity(number, 0),
            state: InitialState::New,
            initial: initial.clone(),
            client_urls: vec![],
            random: Box::new(move || number * 1000),
        })
        .unwrap();
        let answering = service.clone();
        let mut accepted = member.accepted;
        let serving = member._serving;
        bootstraps.push(tokio::spawn(async move { service.establish().await.unwrap() }));
        tokio::spawn(async move {
            let _serving = serving;
            while let Some(accepted) = accepted.recv().await {
                let answering = answering.clone();
                tokio::spawn(async move { answering.serve(accepted.pipe).await });
            }
        });
    }
    for identity in bootstraps {
        let identity = identity.await.unwrap();
        assert_eq!(
            identity.cluster,
            ClusterId(1000),
            "the first in name order has drawn it"
        );
        assert_eq!(identity.initial.len(), 3);
    }
}

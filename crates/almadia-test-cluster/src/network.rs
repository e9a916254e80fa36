//! Carries frames between members over in-memory pipes that can be delayed and broken.

use almadia_command::MemberId;
use almadia_consensus::{DialError, DialFuture, FRAME_BYTES_MAX, Lane, PeerAddress, PeerNetwork, Pipe};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Timeout of a dial to a host that is down.
const DIAL_MAX: Duration = Duration::from_secs(5);

/// A record of one frame sent between members.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RecordedFrame {
    /// The lane of the connection.
    pub lane: Lane,
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// The size of the frame.
    pub bytes: usize,
}

/// Identifies a process. Two processes may claim the same member ID.
pub type ProcessId = u64;

/// A connection that the dialed process is ready to accept.
pub struct Route {
    pub from: (ProcessId, MemberId),
    pub to: (ProcessId, MemberId),
    pub accept: Box<dyn FnOnce(Pipe) + Send>,
}

/// The network of one cluster. Clones share it.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<NetworkState>>);

/// The open connections and the faults that apply to them.
#[derive(Default)]
pub struct NetworkState {
    pumps: Vec<(ProcessId, ProcessId, JoinHandle<()>)>,
    /// The frames sent so far, if recording is enabled.
    pub recorded: Option<Vec<RecordedFrame>>,
    /// The extra delay of each frame on one lane.
    pub slow: Option<(Lane, Duration)>,
    /// The bandwidth of each pipe, if it is limited.
    pub bytes_per_ms: Option<usize>,
    /// The round-trip time of new connections.
    pub round_trip: Duration,
    /// Members whose hosts are down, so that dials to them hang.
    pub vanished: BTreeSet<MemberId>,
}

impl NetworkState {
    fn transfer_time(&self, lane: Lane, bytes: usize) -> Option<Duration> {
        let slow = self.slow.filter(|(slow, _)| *slow == lane);
        let ms = self.bytes_per_ms.map(|rate| bytes / rate).filter(|ms| *ms > 0);
        let throttled = ms.map(|ms| Duration::from_millis(ms as u64));
        slow.map(|(_, pause)| pause).or(throttled)
    }
}

impl Network {
    /// Locks the state of the network.
    pub fn links(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap()
    }

    /// Returns the transport of one process. `route` returns `None` for an unreachable peer.
    pub fn dialer(
        &self,
        route: impl Fn(&PeerAddress, Lane) -> Option<Route> + Send + Sync + 'static,
    ) -> Arc<dyn PeerNetwork> {
        Arc::new(Dialer(self.clone(), Arc::new(route)))
    }

    /// Breaks the connections between the pairs of processes that match, in either order.
    pub fn disconnect(&self, matches: impl Fn(ProcessId, ProcessId) -> bool) {
        self.links().pumps.retain(|(from, to, pump)| {
            let is_broken = matches(*from, *to) || matches(*to, *from);
            if is_broken {
                pump.abort();
            }
            !is_broken && !pump.is_finished()
        });
    }

    fn open(&self, route: Route, lane: Lane) -> Pipe {
        let (near, near_end) = Pipe::pair();
        let (far, far_end) = Pipe::pair();
        for ((sender, from), (receiver, to), rx, tx) in [
            (route.from, route.to, near_end.receive, far.send),
            (route.to, route.from, far.receive, near_end.send),
        ] {
            let network = self.clone();
            let mut rx = delayed(rx, self.links().round_trip / 2);
            // Frames cross by a task that is stopped when the link is cut.
            let pump = tokio::spawn(async move {
                while let Some(frame) = rx.recv().await {
                    let bytes = frame.len();
                    assert!(bytes <= FRAME_BYTES_MAX, "frame too large: {bytes} bytes");
                    if let Some(recorded) = &mut network.links().recorded {
                        recorded.push(RecordedFrame {
                            lane,
                            from,
                            to,
                            bytes,
                        });
                    }
                    let pause = network.links().transfer_time(lane, bytes);
                    if let Some(pause) = pause {
                        tokio::time::sleep(pause).await;
                    }
                    if tx.send(frame).await.is_err() {
                        return;
                    }
                }
            });
            self.links().pumps.push((sender, receiver, pump));
        }
        (route.accept)(far_end);
        near
    }
}

type Router = dyn Fn(&PeerAddress, Lane) -> Option<Route> + Send + Sync;

struct Dialer(Network, Arc<Router>);

impl PeerNetwork for Dialer {
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        let (network, router) = (self.0.clone(), self.1.clone());
        Box::pin(async move {
            if network.links().vanished.contains(&to.member) {
                tokio::time::sleep(DIAL_MAX).await;
            }
            let route = router(&to, lane).ok_or_else(|| DialError::Unreachable {
                name: to.name.clone(),
                url: "pipe".to_owned(),
                reason: "down or cut".to_owned(),
            })?;
            Ok(network.open(route, lane))
        })
    }
}

/// Forwards each frame after `delay`, regardless of the number in flight.
fn delayed(mut frames: mpsc::Receiver<Bytes>, delay: Duration) -> mpsc::Receiver<Bytes> {
    if delay.is_zero() {
        return frames;
    }
    let (depart, mut on_their_way) = mpsc::unbounded_channel();
    let (arrive, arrived) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(frame) = frames.recv().await {
            depart.send((Instant::now() + delay, frame)).ok()?;
        }
        Some(())
    });
    tokio::spawn(async move {
        while let Some((due, frame)) = on_their_way.recv().await {
            tokio::time::sleep_until(due).await;
            arrive.send(frame).await.ok()?;
        }
        Some(())
    });
    arrived
}

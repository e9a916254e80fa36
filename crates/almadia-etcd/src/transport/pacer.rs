//! Schedules large responses and streams fairly across clients.
//!
//! The runtime polls ready tasks in order, so a client with a thousand busy streams would be polled a thousand times as
//! often as another client. Bulk transfers therefore wait for a turn in a [`FairQueue`], which releases the byte budget
//! of one round (a *lap*) each time the runtime has run its other tasks. A round never waits for a client.
//!
//! That alone still saturates every core, which delays a small request at each thread switch. The pacer therefore
//! pauses between rounds while another user is making small requests and all threads are busy.

use almadia_command::Priority;
use almadia_member::ClientId;
use almadia_member::fair_queue::FairQueue;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Byte budget of a scheduling round, per runtime thread.
const LAP_BYTES_PER_THREAD: u64 = 128 * 1024;

/// Number of bytes that a body sends between turns, so that small responses and idle streams rarely queue.
const TURN_BYTES: u64 = 64 * 1024;

/// Fixed processing cost that is added to the size of each frame.
const FRAME_OVERHEAD_BYTES: u64 = 1024;

/// Pause between scheduling rounds, which tokio rounds up to the next millisecond.
const LAP_PAUSE: Duration = Duration::from_millis(1);

/// Time for which pauses stay enabled after a small request from another user.
const PAUSING_FOR: Duration = Duration::from_millis(20);

/// Schedules bulk transfers across clients. Each stream queues at most once, which bounds the queue. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Pacer {
    laps: Arc<Mutex<PacingRounds>>,
    /// Whether the current round's budget is exhausted. Readable without the lock.
    is_saturated: Arc<AtomicBool>,
}

#[derive(Debug)]
struct PacingRounds {
    threads: usize,
    lap_bytes: u64,
    /// Bytes spent in this round. While below `lap_bytes`, the queue is empty and no scheduler task runs.
    spent_bytes: u64,
    waiting: FairQueue<(u64, oneshot::Sender<()>)>,
    /// The user that most recently requested a turn.
    last_user: u64,
    pausing_until: Option<Instant>,
}

impl Pacer {
    /// Creates a pacer for a runtime with this many threads.
    pub(crate) fn new(threads: usize) -> Self {
        let laps = PacingRounds {
            threads,
            lap_bytes: LAP_BYTES_PER_THREAD * threads.max(1) as u64,
            spent_bytes: 0,
            waiting: FairQueue::new(0),
            last_user: 0,
            pausing_until: None,
        };
        Self {
            laps: Arc::new(Mutex::new(laps)),
            is_saturated: Arc::default(),
        }
    }

    /// Records an unpaced request. `client` is called only under load.
    pub(crate) fn note_request(&self, client: impl FnOnce() -> ClientId) {
        if self.is_saturated.load(Ordering::Relaxed) {
            let (user, mut laps) = (client().user, self.laps());
            if user != laps.last_user {
                laps.pausing_until = Some(Instant::now() + PAUSING_FOR);
            }
        }
    }

    /// Waits until work with a cost of `bytes` is scheduled.
    pub(crate) async fn turn(&self, client: ClientId, bytes: u64) {
        if let Some(turn) = self.request(client, bytes) {
            // The sender is only dropped with the runtime.
            let _ = turn.await;
        }
    }

    /// Applies fair pacing to a response body.
    pub(crate) fn pace(&self, client: ClientId, response: Response<Body>) -> Response<Body> {
        response.map(|body| {
            Body::new(PacedBody {
                body,
                pacer: self.clone(),
                client,
                sent_bytes: 0,
                turn: None,
            })
        })
    }

    /// Queues for a turn, or returns `None` if the work fits in the current round's budget.
    fn request(&self, client: ClientId, bytes: u64) -> Option<oneshot::Receiver<()>> {
        let mut laps = self.laps();
        laps.last_user = client.user;
        if laps.spent_bytes >= laps.lap_bytes {
            let (tx, rx) = oneshot::channel();
            laps.waiting.push(Priority::Normal, client, bytes, (bytes, tx));
            return Some(rx);
        }
        laps.spent_bytes = laps.spent_bytes.saturating_add(bytes);
        if laps.spent_bytes >= laps.lap_bytes {
            self.is_saturated.store(true, Ordering::Relaxed);
            drop(laps);
            tokio::spawn(self.clone().run());
        }
        None
    }

    /// Runs scheduling rounds until one does not exhaust its budget.
    async fn run(self) {
        loop {
            if self.laps().needs_pause() {
                tokio::time::sleep(LAP_PAUSE).await;
            } else {
                tokio::task::yield_now().await;
            }
            let mut laps = self.laps();
            if !laps.begin() {
                self.is_saturated.store(false, Ordering::Relaxed);
                return;
            }
        }
    }

    fn laps(&self) -> MutexGuard<'_, PacingRounds> {
        self.laps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PacingRounds {
    /// Returns whether to pause between rounds. With fewer streams than threads, a thread is free and none is needed.
    fn needs_pause(&self) -> bool {
        self.waiting.len() >= self.threads && self.pausing_until.is_some_and(|until| Instant::now() < until)
    }

    /// Starts a new round and wakes waiters. Returns whether they exhausted its budget.
    fn begin(&mut self) -> bool {
        self.spent_bytes = 0;
        while self.spent_bytes < self.lap_bytes {
            let Some((bytes, tx)) = self.waiting.pop() else {
                return false;
            };
            if tx.send(()).is_ok() {
                self.spent_bytes = self.spent_bytes.saturating_add(bytes);
            }
        }
        true
    }
}

/// A body that is charged for frames after sending them, so that it buffers nothing while it waits.
struct PacedBody {
    body: Body,
    pacer: Pacer,
    client: ClientId,
    /// Bytes sent since the last turn.
    sent_bytes: u64,
    turn: Option<oneshot::Receiver<()>>,
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.sent_bytes >= TURN_BYTES {
            this.turn = this
                .pacer
                .request(this.client, std::mem::take(&mut this.sent_bytes));
        }
        if let Some(turn) = &mut this.turn {
            let _ = ready!(Pin::new(turn).poll(context));
            this.turn = None;
        }
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            this.sent_bytes += frame
                .data_ref()
                .map_or(0, |data| data.len() as u64 + FRAME_OVERHEAD_BYTES);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::chunked_body::{self, UnsentData};
    use http_body::Body as _;
    use tokio::task::JoinSet;

    #[tokio::test(start_paused = true)]
    async fn pacer_pauses_only_while_another_user_is_active() {
        for (user, streams, pauses) in [("flood", 8, false), ("quiet", 8, true), ("quiet", 1, false)] {
            let (pacer, flood, started_at) = (Pacer::new(2), ClientId::new("flood", 0), Instant::now());
            pacer.turn(flood, 2 * LAP_BYTES_PER_THREAD).await;
            pacer.note_request(|| ClientId::new(user, 1));
            let stream = async |_| {
                for _ in 0..100 {
                    pacer.turn(flood, LAP_BYTES_PER_THREAD).await;
                }
            };
            futures_util::future::join_all((0..streams).map(stream)).await;
            assert_eq!(started_at.elapsed(), PAUSING_FOR * u32::from(pauses));
        }
    }

    /// All streams of one user together get the same share as a single stream of another user.
    #[tokio::test]
    async fn streams_are_scheduled_fairly_per_user() {
        const STREAM_BYTES: usize = 2 << 20;
        let (pacer, text) = (Pacer::new(1), Bytes::from(vec![0; STREAM_BYTES]));
        let (mut streams, flood_bytes) = (JoinSet::new(), Arc::new(Mutex::new(0)));
        for (connection, user) in (0..).zip(["flood"; 20].into_iter().chain(["quiet"])) {
            let body = chunked_body::body(
                UnsentData::of_text(text.clone()),
                None,
                None,
                Duration::from_secs(3600),
            );
            let paced = pacer.pace(ClientId::new(user, connection), Response::new(body));
            let (mut body, flood_bytes) = (paced.into_body(), flood_bytes.clone());
            streams.spawn(async move {
                let mut bytes = 0;
                while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
                    let len = frame.unwrap().data_ref().map_or(0, Bytes::len);
                    *flood_bytes.lock().unwrap() += if user == "flood" { len } else { 0 };
                    bytes += len;
                }
                assert_eq!(bytes, STREAM_BYTES);
                (user, *flood_bytes.lock().unwrap())
            });
        }
        let (first, flood_bytes) = streams.join_all().await[0];
        assert!(
            first == "quiet" && flood_bytes < 3 * STREAM_BYTES,
            "{first} {flood_bytes}"
        );
        assert!(pacer.laps().waiting.is_empty());
    }
}

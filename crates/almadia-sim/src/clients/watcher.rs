//! Watches keys and reconnects when the stream ends.

use super::SharedClientState;
use super::authentication::{ROOT, connect};
use super::call::WatchStream;
use crate::history::{EventExt, FilterType, Watch, WatchCreateRequest, WatchMessage, WatchResponse};
use crate::rng::SeededRng;
use crate::world::directory::ServingMember;
use almadia_etcd::ApiService;
use almadia_etcd::internal::MemberBackend;
use bytes::Bytes;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Maximum number of unread responses per stream, so that a slow reader falls behind.
const STREAM_MAX: usize = 4;

/// Runs watches until the run ends.
pub async fn watch_on(common: SharedClientState, mut rng: SeededRng) {
    // The revision at which to resume after the last stream.
    let mut resume = None;
    while !common.stops() {
        let machine = rng.below(common.machines as u64) as usize;
        let Some(entry) = common.directory.find(machine) else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let start_revision = match resume.take() {
            Some(revision) => revision,
            // The oldest revision that can still be watched.
            None if common.manner.watchers_ask && rng.per_mille(500) => common.compacted(),
            None if rng.per_mille(300) => 0,
            None => (common.newest() + rng.between(0, 40) as i64 - 30).max(1),
        };
        let filters = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
        let (key, range_end) = range(&mut rng);
        let request = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: rng.per_mille(400),
            filters: filters.into_iter().filter(|_| rng.per_mille(50)).collect(),
            ..WatchCreateRequest::default()
        };
        let ask_ms = rng.between(50, 2_000);
        let asks = ProgressSchedule {
            idle: Duration::from_millis(ask_ms),
            any_time: common
                .manner
                .watchers_ask
                .then(|| Duration::from_millis(ask_ms / 4)),
        };
        let mut opened = OpenWatch::begin(&common, machine, entry, request, asks);
        resume = opened.listen(&common, &mut rng).await;
        if common.stops() && !opened.is_over {
            opened.hear_the_last(&common, start_revision).await;
        }
    }
}

/// Watches `key` on a new stream until it is deleted or the timeout expires.
pub(super) async fn wait_for_end(
    common: &SharedClientState,
    machine: usize,
    key: Bytes,
    start_revision: i64,
    limit: Duration,
) {
    let Some(entry) = common.directory.find(machine) else {
        return sleep(limit).await;
    };
    let request = WatchCreateRequest {
        key,
        start_revision,
        filters: vec![FilterType::Noput.into()],
        ..WatchCreateRequest::default()
    };
    let asks = ProgressSchedule {
        idle: limit,
        any_time: None,
    };
    let OpenWatch { place, mut take, .. } = OpenWatch::begin(common, machine, entry, request, asks);
    let listening = async {
        while let Some(response) = take.recv().await {
            sleep(common.net.client_delay()).await;
            let is_over = response.canceled || !response.events.is_empty();
            note(common, place, WatchMessage::of(common.now_us(), response));
            if is_over {
                return;
            }
        }
    };
    let _ = timeout(limit, listening).await;
}

fn note(common: &SharedClientState, place: usize, received: WatchMessage) {
    common.saw(received.revision);
    common
        .trace
        .note(&[place as u64, received.at_us, received.revision as u64]);
    common.recorder.response(place, received);
}

/// Picks the key and range end to watch.
fn range(rng: &mut SeededRng) -> (Bytes, Bytes) {
    match rng.below(4) {
        0 => (format!("k{}", rng.below(10)).into(), Bytes::new()),
        1 => ("k3".into(), "k8".into()),
        _ => ("\0".into(), "\0".into()),
    }
}

/// The client side of a watch stream.
struct OpenWatch {
    /// Index of the watcher in the recorder.
    place: usize,
    take: mpsc::Receiver<WatchResponse>,
    /// A response that has arrived but is not processed yet.
    held: Option<WatchResponse>,
    /// Revision up to which all events were received.
    reached: i64,
    /// Whether the watcher or its stream has ended.
    is_over: bool,
}

impl OpenWatch {
    /// Records a watcher and opens its stream.
    fn begin(
        common: &SharedClientState,
        machine: usize,
        entry: ServingMember,
        request: WatchCreateRequest,
        asks: ProgressSchedule,
    ) -> Self {
        let place = common.recorder.watch(Watch {
            id: common.ids.fetch_add(1, Ordering::Relaxed),
            member: Some(machine as u64),
            invoked_us: common.now_us(),
            request: request.clone(),
            responses: Vec::new(),
        });
        let (give, take) = mpsc::channel(STREAM_MAX);
        drop(entry.process.spawn(stream(entry.edge, request, give, asks)));
        Self {
            place,
            take,
            held: None,
            reached: 0,
            is_over: false,
        }
    }

    /// Records responses for a random time. Returns the revision at which to resume.
    async fn listen(&mut self, common: &SharedClientState, rng: &mut SeededRng) -> Option<i64> {
        let limit = Duration::from_millis(rng.between(1_000, 30_000));
        let slow_ms = *rng.pick(&[0, 0, 20, 400]);
        let mut next = None;
        let listening = async {
            while !self.is_over && !common.stops() {
                let told = self.hear(common, Duration::from_millis(slow_ms)).await;
                next = told.or(next);
            }
        };
        let _ = timeout(limit, listening).await;
        next
    }

    /// Receives and records the next response. If it has events, returns the revision at which to resume. Cancel safe:
    /// an unprocessed response is kept for the next call.
    async fn hear(&mut self, common: &SharedClientState, slow: Duration) -> Option<i64> {
        if self.held.is_none() {
            self.held = self.take.recv().await;
        }
        if self.held.is_some() {
            sleep(common.net.client_delay() + slow).await;
        }
        let Some(response) = self.held.take() else {
            self.is_over = true;
            return None;
        };
        let received = WatchMessage::of(common.now_us(), response);
        self.is_over = received.response.canceled;
        let last = received.response.events.last();
        let last = last.map(|event| event.changed().mod_revision);
        let reached = if received.is_progress() {
            Some(received.revision)
        } else {
            last
        };
        self.reached = self.reached.max(reached.unwrap_or(0));
        note(common, self.place, received);
        last.map(|last| last + 1)
    }

    /// Receives all events up to the final revision after the other clients have stopped. The run enforces the timeout.
    /// A watcher that starts after the final revision returns immediately.
    async fn hear_the_last(&mut self, common: &SharedClientState, start_revision: i64) {
        let last = common.newest();
        if start_revision > last {
            return;
        }
        common.recorder.waits(self.place, last);
        while !self.is_over && self.reached < last {
            self.hear(common, Duration::ZERO).await;
        }
        common.recorder.waits_no_more(self.place);
    }
}

/// The schedule of progress requests on a stream.
#[derive(Clone, Copy)]
struct ProgressSchedule {
    /// Idle time after which progress is requested, like the API layer's ticker.
    idle: Duration,
    /// Interval of periodic progress requests, regardless of traffic.
    any_time: Option<Duration>,
}

/// Runs a stream with one watcher and forwards its responses with backpressure.
async fn stream(
    edge: ApiService<MemberBackend>,
    request: WatchCreateRequest,
    give: mpsc::Sender<WatchResponse>,
    asks: ProgressSchedule,
) {
    let Ok(mut stream) = WatchStream::open(connect(edge, Some(ROOT)), request).await else {
        return;
    };
    let mut next_ask = Instant::now();
    loop {
        let response = tokio::select! {
            biased;
            () = sleep_until(next_ask), if asks.any_time.is_some() => {
                next_ask = Instant::now() + asks.any_time.unwrap_or_default();
                stream.ask_progress();
                continue;
            }
            response = stream.next() => response,
            () = give.closed() => return,
            () = sleep(asks.idle) => {
                stream.ask_progress();
                continue;
            }
        };
        let Some(response) = response else { return };
        if give.send(response).await.is_err() {
            return;
        }
    }
}

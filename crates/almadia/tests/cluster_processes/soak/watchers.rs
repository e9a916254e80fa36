//! Runs one permanent watcher of all keys per member, and short-lived random watchers.
//!
//! Responses are recorded as they arrive. A broken stream ends a watcher, and the next one resumes.

use super::recorder::Recorder;
use super::workload::{channel, new_rng};
use almadia_sim::clients::call::WatchStream;
use almadia_sim::history::{FilterType, Revision, Watch, WatchCreateRequest, WatchMessage};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::Channel;

/// Delay before a watcher is recreated.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum distance of a random watcher's start from the current revision.
const REVISIONS_BACK: u64 = 50;
/// Maximum lifetime of a random watcher.
const LIFE_MS_MAX: u64 = 2000;
/// Interval between progress requests.
const PROGRESS: Duration = Duration::from_millis(150);

/// Watches all keys of a member from the first revision, and records the events as that member's history.
pub async fn witness(
    recorder: Arc<Recorder>,
    member: usize,
    url: String,
    mut stopped: watch::Receiver<bool>,
) {
    let channel = channel(&url);
    while !*stopped.borrow() {
        let request = WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: recorder.delivered(member) + 1,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(&recorder, member, request);
        tokio::select! {
            biased;
            _ = stopped.changed() => {}
            () = watcher.follow(&channel, true) => tokio::time::sleep(PAUSE).await,
        }
        watcher.end();
    }
}

/// Repeatedly runs short-lived random watches against one member.
pub async fn some(recorder: Arc<Recorder>, member: usize, url: String, mut stopped: watch::Receiver<bool>) {
    let channel = channel(&url);
    let mut rng = new_rng();
    while !*stopped.borrow() {
        let newest = recorder.delivered(member) as u64;
        let start = match rng.below(3) {
            0 => 0,
            _ => (newest + REVISIONS_BACK / 2)
                .saturating_sub(rng.below(REVISIONS_BACK))
                .max(1),
        };
        let (key, range_end) = match rng.below(2) {
            0 => (format!("k{}", rng.below(8)), ""),
            _ => ("k".to_owned(), "k5"),
        };
        let filters = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: start as Revision,
            prev_kv: rng.below(2) == 0,
            filters: filters.into_iter().filter(|_| rng.below(6) == 0).collect(),
            ..WatchCreateRequest::default()
        };
        let life = Duration::from_millis(rng.below(LIFE_MS_MAX));
        let mut watcher = Watcher::new(&recorder, member, request);
        tokio::select! {
            biased;
            _ = stopped.changed() => {}
            () = tokio::time::sleep(life) => {}
            () = watcher.follow(&channel, false) => tokio::time::sleep(PAUSE).await,
        }
        watcher.end();
    }
}

struct Watcher<'a> {
    recorder: &'a Recorder,
    member: usize,
    watch: Watch,
}

impl<'a> Watcher<'a> {
    fn new(recorder: &'a Recorder, member: usize, request: WatchCreateRequest) -> Watcher<'a> {
        Watcher {
            watch: Watch {
                id: recorder.unique(),
                member: Some(member as u64),
                invoked_us: recorder.now_us(),
                request,
                responses: Vec::new(),
            },
            recorder,
            member,
        }
    }

    fn end(self) {
        self.recorder.watch(self.watch);
    }

    /// Records responses until the stream breaks or the watcher is cancelled.
    async fn follow(&mut self, channel: &Channel, is_witness: bool) {
        let request = self.watch.request.clone();
        let Ok(mut stream) = WatchStream::open(channel.clone(), request).await else {
            return;
        };
        let mut progress = tokio::time::interval(PROGRESS);
        loop {
            tokio::select! {
                biased;
                response = stream.next() => {
                    let Some(response) = response else { return };
                    let received = WatchMessage::of(self.recorder.now_us(), response);
                    let is_over = received.response.canceled;
                    if is_witness && !is_over && !received.response.created {
                        self.recorder.changes(self.member, &received);
                    }
                    self.watch.responses.push(received);
                    if is_over {
                        return;
                    }
                }
                _ = progress.tick() => stream.ask_progress(),
            }
        }
    }
}

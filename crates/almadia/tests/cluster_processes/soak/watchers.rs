//! Watches every member: one watcher of all keys tells what happened, others come and go.
//!
//! What they are sent is recorded as it comes. A broken stream ends a watcher, and the next one resumes.

use super::recorder::Recorder;
use super::workload::{channel, new_rng};
use almadia_sim::clients::call::WatchStream;
use almadia_sim::history::{FilterType, Received, Revision, Watch, WatchCreateRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::Channel;

/// Before a watcher is asked for again.
const PAUSE: Duration = Duration::from_millis(50);
/// The distance from the current revision at which the others begin.
const REVISIONS_BACK: u64 = 50;
/// The others are over after this time at most.
const LIFE_MS_MAX: u64 = 2000;
/// They ask for progress this often.
const PROGRESS: Duration = Duration::from_millis(150);

/// Watches everything at one member, from the first revision on, and hands it to the recorder as the member's story.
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
            start_revision: recorder.told(member) + 1,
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

/// Watches this and that at one member for a while, again and again.
pub async fn some(recorder: Arc<Recorder>, member: usize, url: String, mut stopped: watch::Receiver<bool>) {
    let channel = channel(&url);
    let mut rng = new_rng();
    while !*stopped.borrow() {
        let newest = recorder.told(member) as u64;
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

    /// Until the stream breaks or the watcher is cancelled.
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
                    let received = Received::of(self.recorder.now_us(), response);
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

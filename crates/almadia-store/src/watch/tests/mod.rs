//! Tests the events that watchers receive, their cost, and the grace after a compaction.

mod cost;
mod grace;
mod model;

use crate::watch::{Event, KeyRange, Watch, WatchNotification, Watches};
use crate::{Store, prefix_end};
use almadia_command::{Compact, DeleteRange, Kind, LogIndex, Put, Revision, Term};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake};

/// A store that publishes each command, and dispatches only on request.
struct WatchedStore(Store);

impl WatchedStore {
    fn with_keys(keys: impl IntoIterator<Item = String>) -> Self {
        Self::filled(Store::empty(), keys)
    }

    fn filled(store: Store, keys: impl IntoIterator<Item = String>) -> Self {
        let mut store = Self(store);
        store.0.enable_range_tombstones();
        keys.into_iter().for_each(|key| store.put(&key));
        store
    }

    fn apply(&mut self, kind: Kind) {
        let index = LogIndex(self.0.state().applied.0.0 + 1);
        assert!(self.0.apply_unheard(index, Term(1), &kind.into()));
        self.0.publish();
    }

    fn put(&mut self, key: &str) {
        self.apply(Kind::Put(Put {
            key: key.to_owned().into(),
            ..Put::default()
        }));
    }

    fn delete(&mut self, prefix: &str) {
        self.apply(Kind::DeleteRange(DeleteRange {
            key: prefix.to_owned().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            ..DeleteRange::default()
        }));
    }

    fn compact(&mut self) {
        let revision = self.0.revision().0;
        self.apply(Kind::Compact(Compact {
            revision,
            physical: false,
        }));
        self.sweep();
    }

    fn sweep(&mut self) {
        while self.0.compact_slice(100) {}
        self.0.publish();
    }

    fn stream(&self, from: Option<Revision>, watches: impl IntoIterator<Item = Watch>) -> Watches {
        let mut stream = self.0.watches().watches();
        for watch in watches {
            stream.add(Watch { from, ..watch });
        }
        stream
    }

    /// Dispatches, and returns the stream's next message if it has one.
    fn next(&self, stream: &mut Watches) -> Option<WatchNotification> {
        self.0.watches().dispatch_all();
        loop {
            let woken = Arc::new(WakeFlag::default());
            match stream.poll_next(&mut Context::from_waker(&woken.clone().into())) {
                Poll::Ready(message) => return Some(message.expect("the stream is not broken")),
                Poll::Pending if woken.0.load(Ordering::Relaxed) => {}
                Poll::Pending => return None,
            }
        }
    }

    /// Reads all messages, which must be events.
    fn events(&self, stream: &mut Watches) -> Vec<Event> {
        let events = |message| match message {
            WatchNotification::Events { events, .. } => events.to_vec(),
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| self.next(stream))
            .flat_map(events)
            .collect()
    }
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn keys(prefix: &str, count: usize) -> impl Iterator<Item = String> + Clone {
    (0..count).map(move |number| format!("{prefix}{number:05}"))
}

fn on_key(key: String) -> Watch {
    Watch::all(KeyRange::new(key.as_bytes(), &[]))
}

fn on_prefix(prefix: impl AsRef<[u8]>) -> Watch {
    Watch::all(KeyRange::new(prefix.as_ref(), &prefix_end(prefix.as_ref())))
}

//! Lets live watchers finish reading the changes that a compaction has overtaken.
//!
//! A large deletion or a burst does not fit into an inbox, so even a client that reads at once gets it from the history.
//! The view from before a compaction is therefore kept while a stream still needs it. That view keeps memory and files,
//! so a slow client can hold it only for a limited time. The store has no clock: its owner passes the time.

use super::{Retention, WatchHub, WatchPublisher};
use crate::view::View;
use almadia_command::Revision;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// A view is kept this long, and longer only if watchers never pause this long and memory is within the budget.
const GRACE_SECONDS: u64 = 5;
const GRACE_SECONDS_MAX: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct CompactionGrace {
    /// Its clock counts seconds.
    views: Retention,
    /// Without a clock, no view is kept.
    has_clock: AtomicBool,
    /// While the disk is filling up, every check drops all views.
    lacks_space: AtomicBool,
    /// When a watcher last read one of the views.
    read_at: AtomicU64,
    /// Whether a view was added, or a second has passed, since the views were last checked.
    is_check_due: AtomicBool,
}

/// Reports the monotonic time. After the first call, it must be called about once per second or more often.
pub fn advance_watch_clock(hub: &WatchHub, now: Duration) {
    let grace = &hub.shared.grace;
    grace.has_clock.store(true, SeqCst);
    if grace.views.clock.swap(now.as_secs(), SeqCst) < now.as_secs() && !grace.views.is_empty() {
        hub.request_grace_check();
    }
}

/// Reports whether the space of replaced files is needed. Watchers then lose their views at once.
pub fn report_space_shortage(hub: &WatchHub, lacks_space: bool) {
    let grace = &hub.shared.grace;
    grace.lacks_space.store(lacks_space, SeqCst);
    if lacks_space && !grace.views.is_empty() {
        hub.request_grace_check();
    }
}

impl WatchHub {
    /// The hub's task drops the views, because that can take too long for the caller.
    fn request_grace_check(&self) {
        self.shared.grace.is_check_due.store(true, SeqCst);
        self.shared.notifier.ring();
    }

    pub(super) fn begin_grace(&self, before: &Arc<View>, until: Revision) {
        let grace = &self.shared.grace;
        if self.live() > 0 && grace.has_clock.load(SeqCst) {
            grace.views.retain(before.clone(), until);
            grace.is_check_due.store(true, SeqCst);
        }
    }

    /// Returns a view that has the changes of `revision` and their previous versions, or else the current one.
    pub(super) fn view_with(&self, revision: Revision) -> Arc<View> {
        let (view, grace) = (self.view(), &self.shared.grace);
        if view.compacted() >= revision
            && let Some(earlier) = grace.views.view_with(revision)
        {
            grace.read_at.store(grace.views.clock.load(SeqCst), SeqCst);
            return earlier;
        }
        view
    }

    /// Drops the views that no stream needs, and those that are too old. While there is `more` to dispatch, streams
    /// may only seem to need them, so the check is repeated.
    pub(super) fn check_grace(&self, more: bool) {
        let grace = &self.shared.grace;
        if !(grace.is_check_due.load(SeqCst) && grace.is_check_due.swap(false, SeqCst)) {
            return;
        }
        let is_unread = grace.views.clock.load(SeqCst) > grace.read_at.load(SeqCst) + GRACE_SECONDS;
        let lacks_memory = self.view().paging().is_some_and(|paging| paging.is_exceeded());
        let age_max = if is_unread || lacks_memory {
            GRACE_SECONDS
        } else {
            GRACE_SECONDS_MAX
        };
        let (needed, lacks_space) = (self.first_untold(), grace.lacks_space.load(SeqCst));
        grace
            .views
            .release(|age, until| until < needed || age > age_max || lacks_space);
        grace
            .is_check_due
            .fetch_or(more && !grace.views.is_empty(), SeqCst);
    }
}

impl WatchPublisher {
    /// Must be called when the state is replaced, because the old one may have diverged.
    pub(crate) fn end_grace(&self) {
        self.hub.shared.grace.views.release(|_, _| true);
    }
}

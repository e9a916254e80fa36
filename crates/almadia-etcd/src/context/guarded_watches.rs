//! Delivers watch events only while the caller may read the watched keys.

use super::auth_changes::{AuthVersion, auth_version};
use super::{Caller, ServiceContext};
use crate::backend::ApiBackend;
use crate::error::ApiError;
use almadia_command::{Revision, Term};
use almadia_member::access::Permit;
use almadia_store::RequiredPermission;
use almadia_store::watch::{Delivery, KeyRange, Watch, WatchNotification, WatchSlot, Watches};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The permission-checked watchers of one caller. Undocumented methods delegate to [`Watches`].
pub(crate) struct GuardedWatches<B> {
    shared: Arc<ServiceContext<B>>,
    caller: Caller,
    watches: Watches,
    permits: BTreeMap<WatchSlot, (Permit, KeyRange)>,
    checked_at: Option<AuthVersion>,
    auth_changed: BoxFuture<'static, ()>,
}

/// The next message of a stream, after a check of its permissions.
pub(crate) struct CheckedDelivery {
    /// The watchers that were removed because the caller may no longer read their keys.
    pub(crate) revoked: Vec<(WatchSlot, ApiError)>,
    /// The message, or `None` if it contained events for a revoked watcher.
    pub(crate) delivery: Option<Delivery>,
    /// The term for the response header.
    pub(crate) term: Term,
}

/// Returns the permission required to watch a range.
pub(crate) fn need_to_watch(range: &KeyRange) -> RequiredPermission<'_> {
    RequiredPermission::Read {
        key: range.key(),
        range_end: range.range_end(),
    }
}

impl<B: ApiBackend> GuardedWatches<B> {
    pub(crate) fn new(shared: Arc<ServiceContext<B>>, caller: Caller) -> Self {
        Self {
            watches: shared.backend.unchecked.watches().watches(),
            auth_changed: shared.auth_changed(),
            shared,
            caller,
            permits: BTreeMap::new(),
            checked_at: None,
        }
    }

    pub(crate) fn add(&mut self, permit: Permit, watch: Watch) -> Result<(WatchSlot, Revision), ApiError> {
        let range = watch.range.clone();
        self.shared
            .reauthorize(&self.caller, &permit, need_to_watch(&range))?;
        let (slot, revision) = self.watches.add(watch);
        self.permits.insert(slot, (permit, range));
        Ok((slot, revision))
    }

    pub(crate) fn remove(&mut self, slot: WatchSlot) {
        self.permits.remove(&slot);
        self.watches.remove(slot);
    }

    pub(crate) fn ask_progress(&mut self, slot: Option<WatchSlot>) {
        self.watches.ask_progress(slot);
    }

    /// Returns the first key of a watcher's range.
    pub(crate) fn key(&self, slot: WatchSlot) -> Option<&[u8]> {
        self.permits.get(&slot).map(|(_, range)| range.key())
    }

    pub(crate) fn poll_delivery(&mut self, context: &mut Context<'_>) -> Poll<Option<CheckedDelivery>> {
        let Some(delivery) = ready!(self.watches.poll_delivery(context)) else {
            return Poll::Ready(None);
        };
        let (revoked, term) = self.remove_revoked();
        let is_permitted = match &delivery {
            Delivery::Whole(WatchNotification::Events { slot, .. }) | Delivery::Streamed { slot, .. } => {
                revoked.iter().all(|(revoked, _)| revoked != slot)
            }
            _ => true,
        };
        let delivery = is_permitted.then_some(delivery);
        Poll::Ready(Some(CheckedDelivery {
            revoked,
            delivery,
            term,
        }))
    }

    /// Polls for watchers that have lost their permission while they had no events.
    pub(crate) fn poll_revoked(&mut self, context: &mut Context<'_>) -> Poll<CheckedDelivery> {
        loop {
            ready!(self.auth_changed.as_mut().poll(context));
            self.auth_changed = self.shared.auth_changed();
            let (revoked, term) = self.remove_revoked();
            if !revoked.is_empty() {
                return Poll::Ready(CheckedDelivery {
                    revoked,
                    delivery: None,
                    term,
                });
            }
        }
    }

    /// Returns the next message, or an error as soon as any watcher is revoked.
    pub(crate) async fn next(&mut self) -> Result<WatchNotification, ApiError> {
        let told = std::future::poll_fn(|context| match self.poll_revoked(context) {
            Poll::Ready(checked) => Poll::Ready(Err(checked.revoked[0].1)),
            Poll::Pending => self.watches.poll_next(context).map(Ok),
        });
        let told = told.await?;
        match self.remove_revoked().0.pop() {
            Some((_, error)) => Err(error),
            None => told.ok_or(ApiError::Stopped),
        }
    }

    /// Removes watchers that lost permission. Call it after dequeuing events, so that the view is at least as recent.
    fn remove_revoked(&mut self) -> (Vec<(WatchSlot, ApiError)>, Term) {
        let view = self.shared.backend.unchecked.view();
        let version = auth_version(&view);
        let mut revoked = Vec::new();
        if self.checked_at.replace(version) != Some(version) {
            for (slot, (permit, range)) in &self.permits {
                if let Err(error) = self
                    .shared
                    .reauthorize(&self.caller, permit, need_to_watch(range))
                {
                    revoked.push((*slot, error));
                }
            }
        }
        for (slot, _) in &revoked {
            self.remove(*slot);
        }
        (revoked, view.applied().1)
    }
}

//! Finds the oldest keys of a lock or an election without reading its whole queue.
//!
//! A new key joins the end of a queue, so the keys before a waiter can only disappear. Any older key that still exists
//! is a reason to wait. The queue is therefore read again only when all known older keys are gone.

use almadia_command::{Range, Revision, SortOrder, SortTarget};
use almadia_store::{RangeResult, Refusal, View, prefix_end};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Limits on the keys that one scan remembers. The next scan finds the newer ones.
const SCANNED_KEYS_MAX: i64 = if cfg!(test) { 400 } else { 65_536 };
const SCANNED_BYTES_MAX: usize = 4 << 20;

/// A create revision with its key.
type QueuedKey = (Revision, Bytes);

/// The known keys of one queue. Each view passed to it must be at least as new as the one before.
#[derive(Default)]
pub(crate) struct QueueOrder {
    prefix: Bytes,
    /// May include deleted keys.
    known: BTreeSet<QueuedKey>,
    /// `known` has every existing key up to this one.
    complete_to: Option<QueuedKey>,
    #[cfg(test)]
    visited_count: i64,
}

impl QueueOrder {
    pub(super) fn new(prefix: Bytes) -> Self {
        Self {
            prefix,
            ..Self::default()
        }
    }

    /// Returns the oldest key.
    pub(crate) fn first(&mut self, view: &View) -> Result<Option<Bytes>, Refusal> {
        let end = (Revision(view.revision().0 + 1), Bytes::new());
        let first = self.existing(view, BTreeSet::first)?;
        if self.complete_to.as_ref() < first.as_ref().or(Some(&end)) {
            self.scan(view)?;
        }
        Ok(self.existing(view, BTreeSet::first)?.map(|(_, key)| key))
    }

    /// Returns the nearest known key that is older than `own`, or `None` if no older key exists.
    pub(crate) fn predecessor(&mut self, view: &View, own: QueuedKey) -> Result<Option<Bytes>, Refusal> {
        let end = (own.0, Bytes::new());
        self.known.insert(own);
        let mut found = self.existing(view, |known| known.range(..&end).next_back())?;
        if found.is_none() && self.complete_to.as_ref() < Some(&end) {
            self.scan(view)?;
            found = self.known.range(..&end).next_back().cloned();
        }
        Ok(found.map(|(_, key)| key))
    }

    /// Forgets deleted keys until `select` picks one that exists.
    fn existing(
        &mut self,
        view: &View,
        select: impl Fn(&BTreeSet<QueuedKey>) -> Option<&QueuedKey>,
    ) -> Result<Option<QueuedKey>, Refusal> {
        while let Some(queued) = select(&self.known).cloned() {
            let range = Range {
                key: queued.1.clone(),
                ..Range::default()
            };
            if self
                .read(view, range)?
                .records
                .iter()
                .any(|record| record.create_revision() == queued.0)
            {
                return Ok(Some(queued));
            }
            self.known.remove(&queued);
        }
        Ok(None)
    }

    fn scan(&mut self, view: &View) -> Result<(), Refusal> {
        let oldest = Range {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix).into(),
            sort_order: SortOrder::Ascend as i32,
            sort_target: SortTarget::Create as i32,
            limit: SCANNED_KEYS_MAX,
            ..Range::default()
        };
        let (mut last, mut bytes) = ((Revision(view.revision().0 + 1), Bytes::new()), 0);
        for record in self.read(view, oldest)?.records {
            last = (record.create_revision(), Bytes::copy_from_slice(record.key()));
            self.known.insert(last.clone());
            bytes += record.key().len();
            if bytes > SCANNED_BYTES_MAX {
                break;
            }
        }
        // An import adds keys with old create revisions.
        self.complete_to = (!view.is_importing()).then_some(last);
        Ok(())
    }

    fn read(&mut self, view: &View, range: Range) -> Result<RangeResult, Refusal> {
        let found = view.range(&Range {
            keys_only: true,
            ..range
        })?;
        #[cfg(test)]
        {
            self.visited_count += found.count.max(1);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{Command, LogIndex, Term};
    use almadia_store::Store;
    use almadia_test_cluster::{delete, put};
    use proptest::prelude::*;
    use std::sync::Arc;

    fn apply(store: &mut Store, command: &Command) -> Arc<View> {
        let index = LogIndex(store.views().load().applied().0.0 + 1);
        store.apply(index, Term(1), command).result.unwrap();
        store.publish()
    }

    /// Every third waiter is on this member, and the queue is longer than one scan.
    #[test]
    fn queueing_observing_and_draining_visit_each_key_a_few_times() {
        let (mut store, mut order) = (Store::empty(), QueueOrder::new("l/".into()));
        let key = |at: i64| format!("l/{}", at * 7 % 1000);
        let own = |at: i64| (Revision(at + 2), key(at).into());
        for at in 0..1000 {
            let view = apply(&mut store, &put(&key(at), ""));
            if at % 3 == 0 {
                assert_eq!(
                    order.predecessor(&view, own(at)).unwrap(),
                    (at > 0).then(|| key(at - 3).into())
                );
            }
        }
        for at in 1..1000 {
            let view = apply(&mut store, &delete(&key(at - 1)));
            let next = (at + 2) / 3 * 3;
            assert_eq!(order.predecessor(&view, own(next)).unwrap().is_none(), next == at);
            assert_eq!(order.first(&view).unwrap().unwrap(), key(at));
        }
        assert!(order.visited_count < 10_000, "{}", order.visited_count);
        assert_eq!(order.known.len(), 1);
    }

    proptest! {
        #[test]
        fn order_matches_list_model(steps in proptest::collection::vec(("l/[a-e]", 0usize..8), 1..60)) {
            let (mut store, mut order) = (Store::empty(), QueueOrder::new("l/".into()));
            let mut model = Vec::<QueuedKey>::new();
            for (key, asked) in steps {
                let view = if model.extract_if(.., |queued| queued.1 == key).count() > 0 {
                    apply(&mut store, &delete(&key))
                } else {
                    model.push((Revision(store.revision().0 + 1), key.clone().into()));
                    apply(&mut store, &put(&key, ""))
                };
                if let Some(own) = model.get(asked) {
                    let found = order.predecessor(&view, own.clone()).unwrap();
                    prop_assert!(found.map_or(asked == 0, |key| model[..asked].iter().any(|it| it.1 == key)));
                } else if asked == 7 {
                    prop_assert_eq!(order.first(&view).unwrap(), model.first().map(|it| it.1.clone()));
                }
            }
        }
    }
}

//! Decides what an undo does with one key.

use almadia_client::internal::WriteSize;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

/// The action that an undo takes on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub(super) enum UndoAction {
    /// Recreates a deleted key.
    Restore = 0,
    /// Reverts a changed key to its earlier value.
    Revert = 1,
    /// Deletes a key that was created after the target revision.
    Delete = 2,
    /// Leaves an existing key unchanged.
    Keep = 3,
    /// An earlier version is not restored.
    Skip = 4,
    /// The key changed after the plan was made, and is left as it is.
    Conflict = 5,
    /// The key already has the planned state, usually from an interrupted run.
    Done = 6,
    /// The cluster cannot accept the write.
    Fail = 7,
}

/// One step of a plan.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct UndoStep {
    #[prost(enumeration = "UndoAction", tag = "1")]
    pub action: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The value and the lease to write.
    #[prost(bytes = "bytes", tag = "3")]
    pub value: Bytes,
    #[prost(int64, tag = "4")]
    pub lease: i64,
    /// The key is written only if this is still its modification revision; 0 means that it must not exist.
    #[prost(int64, tag = "5")]
    pub guard: i64,
    /// A human-readable explanation.
    #[prost(string, tag = "6")]
    pub reason: String,
    /// The step's stage. Each stage completes before the next begins.
    #[prost(uint32, tag = "7")]
    pub stage: u32,
    /// Only adjacent steps of the same group share a transaction.
    #[prost(uint64, tag = "8")]
    pub group: u64,
    /// Additional delay before the next stage.
    #[prost(uint64, tag = "9")]
    pub pause_ms: u64,
    /// Whether the step frees space. Such steps run first, so that no intermediate state needs more quota than the
    /// final one.
    #[prost(bool, tag = "10")]
    pub frees_space: bool,
    /// Advice for the user, which the summary deduplicates.
    #[prost(string, tag = "11")]
    pub advice: String,
    /// The kind of a Kubernetes object.
    #[prost(string, optional, tag = "12")]
    pub kind: Option<String>,
    /// Lines that text output shows below the step, escaped for a terminal.
    #[prost(string, repeated, tag = "13")]
    pub details: Vec<String>,
    /// The size of the value that the write replaces or deletes.
    #[prost(uint32, tag = "14")]
    pub replaced_bytes: u32,
    /// Whether a skipped object was asked for and stays missing, which makes the undo incomplete.
    #[prost(bool, tag = "15")]
    pub is_missing: bool,
}

/// The values of `--expired-leases`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ExpiredLeasePolicy {
    /// Do not restore the key.
    #[default]
    Skip,
    /// Restore the key without a lease, so that it never expires.
    Detach,
}

/// The values of `--live-leases`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum LiveLeasePolicy {
    /// Do not take the key from its holder, and do not give it back to a former holder.
    Skip,
    /// Undo it like any other key. Two processes may then believe that they hold the same lock.
    Overwrite,
}

/// The options that determine the action for a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct UndoPolicy {
    pub deletes_created: bool,
    pub expired_leases: ExpiredLeasePolicy,
    pub live_leases: LiveLeasePolicy,
    /// Whether existing Kubernetes objects are always reverted to their earlier content.
    pub overwrites: bool,
    /// The cluster's last revision in the archive.
    pub archive_end: Option<i64>,
    /// The revision at which the plan was made. A later change is a conflict.
    pub plan_revision: i64,
}

/// Conflict reason for a key that changed after planning.
pub(super) const CHANGED: &str = "changed after the plan was made";
/// Conflict reason for a key that changed after the undo wrote it.
pub(super) const CHANGED_AGAIN: &str = "changed again after the undo wrote it";

/// Advice shown for keys created after the target revision.
pub(super) const CREATED_ADVICE: &str =
    "Keys that were created since are kept; --delete-created deletes them.";
/// Advice shown for leased keys that may be locks.
pub(super) const LOCK_ADVICE: &str = "Keys of live leases may be locks or leader keys, and are skipped; --live-leases overwrite undoes them too.";
const EXPIRED_ADVICE: &str =
    "Keys whose lease is gone are skipped; --expired-leases detach restores them without a lease.";

impl UndoStep {
    /// A step without a value or a guard.
    pub fn new(key: &Bytes, action: UndoAction, reason: &str) -> Self {
        Self {
            key: key.clone(),
            ..Self::default()
        }
        .instead(action, reason)
    }

    /// Whether the step changes its key.
    pub fn is_write(&self) -> bool {
        self.action() <= UndoAction::Delete
    }

    /// The space that the step takes in the store.
    pub fn size(&self) -> WriteSize {
        let [new, old] = [self.value.len(), self.replaced_bytes as usize].map(|bytes| self.key.len() + bytes);
        match self.action() {
            UndoAction::Restore => WriteSize::new(new, 0),
            UndoAction::Revert => WriteSize::new(new, old),
            UndoAction::Delete => WriteSize::new(0, old),
            _ => WriteSize::default(),
        }
    }

    /// Replaces the step's action with one that does not write.
    pub fn instead(self, action: UndoAction, reason: &str) -> Self {
        Self {
            action: action.into(),
            value: Bytes::new(),
            details: Vec::new(),
            reason: reason.to_owned(),
            ..self
        }
    }

    /// Attaches advice for the summary.
    pub fn advising(self, advice: &str) -> Self {
        Self {
            advice: advice.to_owned(),
            ..self
        }
    }

    /// Adds a note if the step overwrites a value that is newer than the archive and therefore has no backup.
    pub fn noting_archive_end(mut self, end: Option<i64>) -> Self {
        if self.is_write() && self.reason.is_empty() && end.is_some_and(|end| self.guard > end) {
            "its current value is newer than the archive".clone_into(&mut self.reason);
        }
        self
    }

    /// The step for a key whose lease no longer exists.
    pub fn without_lease(self, policy: ExpiredLeasePolicy) -> Self {
        let lease = self.lease;
        match policy {
            ExpiredLeasePolicy::Skip => self
                .instead(UndoAction::Skip, &format!("its lease {lease:x} is gone"))
                .advising(EXPIRED_ADVICE),
            ExpiredLeasePolicy::Detach => Self {
                lease: 0,
                reason: format!("without its lease {lease:x}, which is gone"),
                ..self
            },
        }
    }

    /// The result of a write whose guard failed, given the key's current state.
    pub fn after_failed_guard(self, current: Option<&KeyValue>) -> Self {
        let is_done = match self.action() {
            UndoAction::Delete => current.is_none(),
            _ => current.is_some_and(|pair| pair.value == self.value && pair.lease == self.lease),
        };
        match is_done {
            true => self.instead(UndoAction::Done, ""),
            false => self.instead(UndoAction::Conflict, CHANGED),
        }
    }
}

/// The step that turns the `current` state of a key into the `earlier` one; `None` if there is no difference.
pub(super) fn decide(
    earlier: Option<KeyValue>,
    current: Option<KeyValue>,
    is_lease_gone: bool,
    rules: UndoPolicy,
) -> Option<UndoStep> {
    let action = match (&earlier, &current) {
        (None, None) => return None,
        // An owner that has registered again under a new lease keeps that lease.
        (Some(earlier), Some(current))
            if earlier.value == current.value && (earlier.lease == current.lease || is_lease_gone) =>
        {
            return None;
        }
        (Some(_), Some(_)) => UndoAction::Revert,
        (Some(_), None) => UndoAction::Restore,
        (None, Some(_)) => UndoAction::Delete,
    };
    let guard = current.as_ref().map_or(0, |current| current.mod_revision);
    let key = earlier.as_ref().or(current.as_ref())?.key.clone();
    let lock = lock_reason(earlier.as_ref(), current.as_ref(), is_lease_gone);
    let size = |pair: &Option<KeyValue>| pair.as_ref().map(|pair| pair.value.len());
    let frees_space = size(&earlier) < size(&current);
    let (value, lease) = earlier
        .map(|earlier| (earlier.value, earlier.lease))
        .unwrap_or_default();
    let mut step = UndoStep {
        action: action.into(),
        key,
        value,
        lease,
        guard,
        frees_space,
        replaced_bytes: size(&current).unwrap_or(0) as u32,
        ..UndoStep::default()
    };
    if action == UndoAction::Delete && !rules.deletes_created {
        step = step
            .instead(UndoAction::Keep, "created since")
            .advising(CREATED_ADVICE);
    } else if let Some(reason) = lock.filter(|_| rules.live_leases == LiveLeasePolicy::Skip) {
        step = step.instead(UndoAction::Skip, &reason).advising(LOCK_ADVICE);
    } else if is_lease_gone {
        step = step.without_lease(rules.expired_leases);
    }
    Some(match step.is_write() && guard > rules.plan_revision {
        true => step.instead(UndoAction::Conflict, CHANGED),
        false => step,
    })
}

/// Returns why the write would change the key's holder. The store cannot distinguish a lock from other leased keys.
fn lock_reason(
    earlier: Option<&KeyValue>,
    current: Option<&KeyValue>,
    is_lease_gone: bool,
) -> Option<String> {
    let [former, holder] = [earlier, current].map(|pair| pair.map_or(0, |pair| pair.lease));
    let was_released = earlier.map(|pair| pair.create_revision) != current.map(|pair| pair.create_revision);
    match holder {
        _ if holder == former => None,
        0 => (was_released && !is_lease_gone)
            .then(|| format!("the holder of lease {former:x} may have released it")),
        _ => Some(format!("it is held under lease {holder:x}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: UndoPolicy = UndoPolicy {
        deletes_created: false,
        expired_leases: ExpiredLeasePolicy::Skip,
        live_leases: LiveLeasePolicy::Skip,
        overwrites: false,
        archive_end: None,
        plan_revision: 10,
    };
    const THOROUGH: UndoPolicy = UndoPolicy {
        deletes_created: true,
        expired_leases: ExpiredLeasePolicy::Detach,
        live_leases: LiveLeasePolicy::Overwrite,
        ..DEFAULT
    };

    fn pair(value: &'static str, lease: i64, mod_revision: i64) -> Option<KeyValue> {
        Some(KeyValue {
            key: "k".into(),
            value: value.into(),
            lease,
            mod_revision,
            ..KeyValue::default()
        })
    }

    #[test]
    fn decide_maps_each_difference_to_action() {
        use UndoAction::*;
        for (earlier, current, is_lease_gone, rules, expected) in [
            (pair("a", 0, 2), None, false, DEFAULT, Some((Restore, 0, 0))),
            (
                pair("a", 0, 2),
                pair("b", 0, 10),
                false,
                DEFAULT,
                Some((Revert, 10, 0)),
            ),
            (pair("a", 0, 2), pair("a", 0, 11), false, DEFAULT, None),
            (
                pair("a", 0, 2),
                pair("b", 0, 11),
                false,
                DEFAULT,
                Some((Conflict, 11, 0)),
            ),
            (None, pair("b", 0, 11), false, DEFAULT, Some((Keep, 11, 0))),
            (None, pair("b", 0, 9), false, THOROUGH, Some((Delete, 9, 0))),
            (None, pair("b", 0, 11), false, THOROUGH, Some((Conflict, 11, 0))),
            (pair("a", 7, 2), None, false, THOROUGH, Some((Restore, 0, 7))),
            (
                pair("a", 7, 2),
                pair("a", 0, 9),
                false,
                DEFAULT,
                Some((Revert, 9, 7)),
            ),
            (pair("a", 7, 2), None, true, DEFAULT, Some((Skip, 0, 7))),
            (pair("a", 7, 2), None, true, THOROUGH, Some((Restore, 0, 0))),
            (pair("a", 7, 2), pair("a", 8, 9), true, THOROUGH, None),
        ] {
            let case = format!("{earlier:?} from {current:?}");
            let step = decide(earlier, current, is_lease_gone, rules);
            assert_eq!(
                step.map(|step| (step.action(), step.guard, step.lease)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn lock_holder_changes_only_on_request() {
        let careful = UndoPolicy {
            live_leases: LiveLeasePolicy::Skip,
            ..THOROUGH
        };
        for (earlier, current, is_lease_gone) in [
            (pair("a", 7, 2), pair("b", 8, 9), false),
            (pair("a", 7, 2), pair("b", 8, 9), true),
            (pair("a", 0, 2), pair("b", 8, 9), false),
            (pair("a", 7, 2), None, false),
            (None, pair("b", 8, 9), false),
        ] {
            let step = |rules| decide(earlier.clone(), current.clone(), is_lease_gone, rules).unwrap();
            assert_eq!(step(careful).action(), UndoAction::Skip);
            assert!(step(THOROUGH).is_write());
        }
        assert!(
            decide(pair("a", 7, 2), pair("b", 7, 9), false, careful)
                .unwrap()
                .is_write()
        );
    }

    #[test]
    fn failed_guard_is_conflict_unless_already_written() {
        let put = decide(pair("a", 0, 2), None, false, DEFAULT).unwrap();
        let delete = decide(None, pair("b", 0, 9), false, THOROUGH).unwrap();
        for (step, current, expected) in [
            (&put, pair("a", 0, 12), UndoAction::Done),
            (&put, pair("a", 3, 12), UndoAction::Conflict),
            (&put, pair("b", 0, 12), UndoAction::Conflict),
            (&put, None, UndoAction::Conflict),
            (&delete, None, UndoAction::Done),
            (&delete, pair("", 0, 12), UndoAction::Conflict),
        ] {
            assert_eq!(
                step.clone().after_failed_guard(current.as_ref()).action(),
                expected
            );
        }
    }
}

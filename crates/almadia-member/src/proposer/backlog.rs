//! Holds queued commands, and selects the next batch.
//!
//! While all queued commands fit into one batch, order does not matter and the backlog is a plain list. Under overload,
//! the commands move into the [`FairQueue`]. The backlog uses no clock, lock or task.

use super::window::WindowCapacity;
use crate::fair_queue::{ClientId, FairQueue};
use almadia_command::Priority;
use almadia_store::{MemoryConsumer, MemoryPlan, PagingBudget};
use std::sync::Arc;

/// Maximum number of queued commands, as in etcd. On overflow, the client with the largest backlog loses its newest.
pub const QUEUE_MAX: usize = 5000;

/// The total weight of a full queue. A command's weight is proportional to its share of the byte limit, but at least
/// `WEIGHT_MIN`, so that this value bounds both bytes and command count.
const WEIGHT_MAX: u64 = 1 << 28;
const WEIGHT_MIN: u64 = WEIGHT_MAX / QUEUE_MAX as u64;

/// Maximum number of commands in a batch.
pub(super) const BATCH_MAX: usize = 1024;

/// Maximum size of the plain list, which is far below the queue's limits.
const LIST_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Batch size at which the proposer stops waiting for more commands.
const READY_BYTES: u64 = 128 * 1024;
const READY_COUNT: usize = 128;

/// Fixed per-command overhead, added to a command's cost in the fair queue.
const COMMAND_OVERHEAD_BYTES: u64 = 256;

/// The cost of visiting one key, as the number of bytes that can be replicated in the same time.
const VISITED_KEY_BYTES: u64 = 16;

/// A command that visits more keys than this is costly: applying it can take milliseconds.
const CHEAP_KEYS_MAX: u64 = 2048;

#[derive(Debug)]
pub(super) struct QueuedCommand<T> {
    pub(super) priority: Priority,
    pub(super) client: ClientId,
    pub(super) bytes: u64,
    pub(super) visited_keys: u64,
    pub(super) produced_bytes: u64,
    pub(super) command: T,
}

impl<T> QueuedCommand<T> {
    /// The size that counts towards the window and the client's fair share.
    pub(super) fn charged_bytes(&self) -> u64 {
        self.bytes.max(self.produced_bytes)
    }

    fn is_costly(&self) -> bool {
        self.visited_keys > CHEAP_KEYS_MAX
    }
}

/// The queued commands. At least one of `list` and `fair` is empty.
#[derive(Debug)]
pub(super) struct Backlog<T> {
    list: Vec<QueuedCommand<T>>,
    list_bytes: u64,
    fair: FairQueue<QueuedCommand<T>>,
    awaited_count: usize,
    last_user: Option<u64>,
    has_changed_user: bool,
    paging: Option<Arc<PagingBudget>>,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self {
            list: Vec::new(),
            list_bytes: 0,
            fair: FairQueue::new(WEIGHT_MIN),
            awaited_count: 0,
            last_user: None,
            has_changed_user: false,
            paging: None,
        }
    }
}

impl<T> Backlog<T> {
    /// Sets the memory budget that limits the queued bytes.
    pub(super) fn set_paging(&mut self, paging: Option<Arc<PagingBudget>>) {
        self.paging = paging;
    }

    pub(super) fn len(&self) -> usize {
        self.list.len() + self.fair.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.list_bytes + self.fair.cost()
    }

    /// Counts the leading commands that match `is_old`. Counts all under overload, when arrival order is unknown.
    pub(super) fn count_while(&self, is_old: impl Fn(&T) -> bool) -> usize {
        self.fair.len()
            + self
                .list
                .iter()
                .take_while(|queued| is_old(&queued.command))
                .count()
    }

    /// Sets the number of commands that the next batch waits for.
    pub(super) fn set_awaited(&mut self, count: usize) {
        self.awaited_count = count.min(READY_COUNT);
    }

    /// Whether the next batch can be sent without waiting.
    pub(super) fn is_ready(&self) -> bool {
        self.len() >= self.awaited_count || self.bytes() >= READY_BYTES
    }

    /// Returns true if consecutive commands came from different users since the last call.
    pub(super) fn take_user_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed_user)
    }

    /// Adds a command. Returns the commands that must be rejected, which may include the new one.
    pub(super) fn push(&mut self, queued: QueuedCommand<T>) -> Vec<QueuedCommand<T>> {
        if queued.client != ClientId::CLUSTER {
            let last_user = self.last_user.replace(queued.client.user);
            self.has_changed_user |= last_user.is_some_and(|user| user != queued.client.user);
        }
        self.list_bytes += queued.bytes;
        self.list.push(queued);
        if self.fair.is_empty() && self.list.len() <= BATCH_MAX && self.list_bytes <= LIST_BYTES_MAX {
            return Vec::new();
        }
        self.spill();
        let shed = || (self.fair.weight() > WEIGHT_MAX).then(|| self.fair.shed())?;
        std::iter::from_fn(shed).collect()
    }

    /// Moves commands into the empty `batch`, up to `capacity`. Commands that match `is_void` will not be proposed, and
    /// use no capacity.
    pub(super) fn take(
        &mut self,
        capacity: &mut WindowCapacity,
        batch: &mut Vec<QueuedCommand<T>>,
        is_void: impl Fn(&QueuedCommand<T>) -> bool,
    ) {
        assert!(batch.is_empty(), "the last batch has been sent");
        let mut after_list = *capacity;
        if self.fair.is_empty()
            && (self.list.iter())
                .all(|queued| !queued.is_costly() && after_list.admit(queued.charged_bytes(), false))
        {
            (*capacity, self.list_bytes) = (after_list, 0);
            return std::mem::swap(&mut self.list, batch);
        }
        self.spill();
        while batch.len() < BATCH_MAX {
            let mut is_admitted = false;
            let head = self.fair.find(|head, queued| {
                if is_void(queued) {
                    is_admitted = true;
                } else if !queued.is_costly() {
                    is_admitted = capacity.admit(queued.charged_bytes(), head.is_sparse);
                } else if capacity.has_costly_turn() {
                    is_admitted = capacity.admit_costly(queued.charged_bytes(), head.is_sparse);
                } else {
                    // The other flows pass it.
                    return false;
                }
                true
            });
            match head {
                Some(head) if is_admitted => batch.extend(self.fair.serve(head)),
                _ => return,
            }
        }
    }

    fn spill(&mut self) {
        // The caller keeps its request beside the encoded command.
        let bytes_max = MemoryPlan::of(self.paging.as_deref()).bytes(MemoryConsumer::QueuedWrites) / 2;
        self.list_bytes = 0;
        for queued in self.list.drain(..) {
            let bytes = queued.bytes + COMMAND_OVERHEAD_BYTES;
            let cost = bytes
                .max(queued.produced_bytes)
                .max(queued.visited_keys.saturating_mul(VISITED_KEY_BYTES));
            self.fair.push_weighted(
                queued.priority,
                queued.client,
                cost,
                bytes * WEIGHT_MAX / bytes_max,
                queued,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proposer::window::SendWindow;

    fn queued(connection: u64, bytes: u64) -> QueuedCommand<()> {
        QueuedCommand {
            priority: Priority::Normal,
            client: ClientId::new("", connection),
            bytes,
            visited_keys: 1,
            produced_bytes: 0,
            command: (),
        }
    }

    fn connections(commands: &[QueuedCommand<()>]) -> Vec<u64> {
        commands.iter().map(|queued| queued.client.connection).collect()
    }

    fn take(backlog: &mut Backlog<()>) -> Vec<u64> {
        let (mut capacity, mut batch) = (SendWindow::default().capacity(0, 0, false), Vec::new());
        backlog.take(&mut capacity, &mut batch, |_| false);
        connections(&batch)
    }

    #[test]
    fn small_command_is_charged_for_what_it_produces() {
        let mut backlog = Backlog::default();
        for _ in 0..3 {
            backlog.push(QueuedCommand {
                produced_bytes: 100 << 20,
                ..queued(1, 100)
            });
        }
        backlog.push(queued(2, 100));
        let (mut capacity, mut batch) = (SendWindow::default().capacity(0, 0, false), Vec::new());
        backlog.take(&mut capacity, &mut batch, |_| false);
        assert_eq!(connections(&batch), [2, 1]);
    }

    #[test]
    fn single_batch_bypasses_the_fair_queue() {
        let mut backlog = Backlog::default();
        for connection in 0..BATCH_MAX as u64 {
            assert!(backlog.push(queued(connection, 1500)).is_empty());
        }
        assert!(backlog.fair.is_empty() && !backlog.take_user_change());
        assert_eq!(take(&mut backlog), Vec::from_iter(0..BATCH_MAX as u64));
        assert_eq!((backlog.len(), backlog.bytes()), (0, 0));
    }

    #[test]
    fn full_queue_sheds_heaviest_client_and_serves_new_one_first() {
        let large = 1024 * 1024 - COMMAND_OVERHEAD_BYTES;
        for (budget_bytes, bytes, count_max) in [
            (u64::MAX, 100, QUEUE_MAX),
            (u64::MAX, large, 256),
            (400 << 20, 100, QUEUE_MAX),
            (400 << 20, large, 24),
        ] {
            let mut backlog = Backlog::default();
            backlog.set_paging(Some(PagingBudget::new(budget_bytes, |work| work())));
            for _ in 0..count_max {
                assert!(backlog.push(queued(1, bytes)).is_empty());
            }
            assert_eq!(connections(&backlog.push(queued(1, bytes))), [1]);
            assert_eq!(connections(&backlog.push(queued(2, 100))), [1]);
            assert_eq!(backlog.len(), count_max);
            assert_eq!(take(&mut backlog)[..2], [2, 1]);
        }
    }

    #[test]
    fn costly_commands_are_serialized_with_multiple_users() {
        for (is_shared, expected) in [(true, &[2, 1][..]), (false, &[2, 1, 1, 1])] {
            let mut backlog = Backlog::default();
            for _ in 0..3 {
                assert!(
                    backlog
                        .push(QueuedCommand {
                            visited_keys: u64::MAX,
                            ..queued(1, 100)
                        })
                        .is_empty()
                );
            }
            backlog.push(queued(2, 100));
            let (mut capacity, mut batch) = (SendWindow::default().capacity(0, 0, is_shared), Vec::new());
            backlog.take(&mut capacity, &mut batch, |_| false);
            assert_eq!(connections(&batch), expected);
        }
    }
}

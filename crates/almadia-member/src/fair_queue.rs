//! Implements byte-based fair queueing across priorities, users and connections.
//!
//! A [`FairQueue`] schedules writes, memory for large responses, and stream delivery. It is a tree with one level each
//! for priority, user, connection and size. Every node schedules its children (*flows*) in the same way:
//!
//! - *Bulk* flows share bytes equally, by self-clocked fair queueing (Golestani, INFOCOM 1994).
//! - A flow that starts with much less than the average backlog is *sparse*, and is served first, as in FQ-CoDel
//!   (RFC 8290). Sparse flows together get at most half of the bytes while bulk flows wait.
//!
//! The queue has no clock, lock or task, and holds no state for a client that has nothing queued.

use almadia_command::Priority;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};

/// Maximum initial delay of a new bulk flow, in bytes served per flow. The delay is the cost of its first item.
const QUANTUM_BYTES: u64 = 16 * 1024;

/// A new flow is sparse if the average backlog is at least this many times the cost of its first item.
const SPARSE_FACTOR: u64 = 4;

/// A sparse flow becomes a bulk flow after queueing more than this many bytes without draining.
const SPARSE_FLOW_BYTES_MAX: u64 = 256 * 1024;

/// Maximum number of bytes by which sparse flows may get ahead of bulk flows.
const SPARSE_LEAD_BYTES_MAX: u64 = 128 * 1024;

/// Ratio between the bandwidth shares of adjacent priorities. Weighted shares prevent starvation.
const PRIORITY_FACTOR: u64 = 8;

/// Size class boundaries. Size classes let small items overtake large items from the same connection.
const SIZE_CLASS_BYTES: [u64; 2] = [4 * 1024, 64 * 1024];

/// Costs are clamped to this value, so that sums cannot overflow.
const COST_MAX: u64 = u32::MAX as u64;

/// The client that work is accounted to. The default is one anonymous client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ClientId {
    /// A hash of the user's name; 0 for all anonymous clients.
    pub user: u64,
    /// The connection ID, unique among open connections.
    pub connection: u64,
}

impl ClientId {
    /// The client ID for the member's internal work.
    pub(crate) const CLUSTER: Self = Self {
        user: u64::MAX,
        connection: 0,
    };

    /// Creates the ID for a connection of `user`. The user name is empty for anonymous clients.
    pub fn new(user: &str, connection: u64) -> Self {
        let hash = || {
            let mut hasher = DefaultHasher::new();
            hasher.write(user.as_bytes());
            hasher.finish()
        };
        Self {
            user: if user.is_empty() { 0 } else { hash() },
            connection,
        }
    }
}

/// A hierarchical fair queue. Items with the same client, priority and size class are served in FIFO order.
#[derive(Debug)]
pub struct FairQueue<T> {
    root: SchedulerNode<T>,
    weight_min: u64,
}

/// A handle to the first item of a flow, valid until the queue is modified.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FlowHead {
    /// The client that queued the item.
    pub client: ClientId,
    /// Whether the item belongs to a sparse flow, at any level.
    pub is_sparse: bool,
    path: FlowPath,
}

/// The key of a flow at each level. At the first level, the key is the priority's stride.
type FlowPath = [u64; 4];

#[derive(Debug)]
struct Item<T> {
    cost: u64,
    weight: u64,
    value: T,
}

/// A node in the scheduling tree. Leaves hold only `items`, and inner nodes hold only non-empty flows.
#[derive(Debug)]
struct SchedulerNode<T> {
    len: usize,
    cost: u64,
    weight: u64,
    items: VecDeque<Item<T>>,
    flows: BTreeMap<u64, Box<Flow<T>>>,
    turns: BTreeMap<ServiceOrder, u64>,
    /// The flow keys, ordered by weight times stride.
    weights: BTreeSet<(u64, u64)>,
    /// The virtual time at which a bulk flow was last served.
    now: u64,
    sequence: u64,
    sparse_lead: u64,
}

#[derive(Debug)]
struct Flow<T> {
    node: SchedulerNode<T>,
    turn: ServiceOrder,
    /// The virtual time charged per byte.
    stride: u64,
    /// The total cost of the items queued since the flow was last empty.
    total_cost: u64,
}

/// A flow's position in the order of service. Sparse flows have time 0, so they are served round-robin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ServiceOrder {
    is_bulk: bool,
    time: u64,
    sequence: u64,
}

const BEFORE_BULK: ServiceOrder = ServiceOrder {
    is_bulk: true,
    time: 0,
    sequence: 0,
};

const LOW_STRIDE: u64 = PRIORITY_FACTOR * PRIORITY_FACTOR;

impl<T> FairQueue<T> {
    /// Creates an empty queue. An item's weight is its cost, but at least `weight_min`, so that a weight limit bounds
    /// both bytes and item count.
    pub fn new(weight_min: u64) -> Self {
        Self {
            root: SchedulerNode::new(),
            weight_min: weight_min.min(COST_MAX),
        }
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.root.len
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.root.len == 0
    }

    /// The total cost of all items.
    pub fn cost(&self) -> u64 {
        self.root.cost
    }

    /// The total weight of all items.
    pub fn weight(&self) -> u64 {
        self.root.weight
    }

    /// Adds an item that costs `cost` bytes.
    pub fn push(&mut self, priority: Priority, client: ClientId, cost: u64, value: T) {
        self.push_weighted(priority, client, cost, cost, value);
    }

    /// Adds an item whose scheduling `cost` differs from its size in memory, `bytes`.
    pub(crate) fn push_weighted(
        &mut self,
        priority: Priority,
        client: ClientId,
        cost: u64,
        bytes: u64,
        value: T,
    ) {
        let cost = cost.clamp(1, COST_MAX);
        let weight = bytes.clamp(1, COST_MAX).max(self.weight_min);
        self.root.push(
            &path_of(priority, client, cost),
            true,
            Item { cost, weight, value },
        );
    }

    /// Returns the first flow head, in service order, for which `accepts` returns true.
    pub fn find(&self, mut accepts: impl FnMut(&FlowHead, &T) -> bool) -> Option<FlowHead> {
        self.root.find(FlowPath::default(), 0, false, &mut accepts)
    }

    /// Removes an item that [`FairQueue::find`] has returned, and charges its cost to its client.
    pub fn serve(&mut self, head: FlowHead) -> Option<T> {
        let item = self.root.remove(&head.path, true, VecDeque::pop_front)?;
        Some(item.value)
    }

    /// Removes and returns the next item in service order.
    pub fn pop(&mut self) -> Option<T> {
        self.serve(self.find(|_, _| true)?)
    }

    /// Removes the first item that was pushed with these arguments and matches `is_wanted`.
    pub fn withdraw(
        &mut self,
        priority: Priority,
        client: ClientId,
        cost: u64,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let pick = |items: &mut VecDeque<Item<T>>| {
            items.remove(items.iter().position(|item| is_wanted(&item.value))?)
        };
        let item = self.root.remove(&path_of(priority, client, cost), false, pick)?;
        Some(item.value)
    }

    /// Returns the connection with the most queued weight, of the user with the most queued weight.
    pub fn heaviest(&self) -> Option<ClientId> {
        self.heaviest_path().map(client_of)
    }

    /// Sheds load by removing the newest item of the flow with the most queued weight.
    pub fn shed(&mut self) -> Option<T> {
        let path = self.heaviest_path()?;
        Some(self.root.remove(&path, false, VecDeque::pop_back)?.value)
    }

    /// Whether `client` has an item of this priority queued.
    pub fn contains(&self, priority: Priority, client: ClientId) -> bool {
        let mut keys = path_of(priority, client, 0).into_iter().take(3);
        keys.try_fold(&self.root, |node, key| Some(&node.flows.get(&key)?.node))
            .is_some()
    }

    fn heaviest_path(&self) -> Option<FlowPath> {
        let (mut path, mut node) = (FlowPath::default(), &self.root);
        for key in &mut path {
            *key = node.weights.last()?.1;
            node = &node.flows[&*key].node;
        }
        Some(path)
    }
}

fn path_of(priority: Priority, client: ClientId, cost: u64) -> FlowPath {
    let stride = match priority {
        Priority::High => 1,
        Priority::Low => LOW_STRIDE,
        _ => PRIORITY_FACTOR,
    };
    let size_class = SIZE_CLASS_BYTES.partition_point(|bytes_max| cost > *bytes_max);
    [stride, client.user, client.connection, size_class as u64]
}

fn client_of([_, user, connection, _]: FlowPath) -> ClientId {
    ClientId { user, connection }
}

impl<T> SchedulerNode<T> {
    fn new() -> Self {
        Self {
            len: 0,
            cost: 0,
            weight: 0,
            items: VecDeque::new(),
            flows: BTreeMap::new(),
            turns: BTreeMap::new(),
            weights: BTreeSet::new(),
            now: 0,
            sequence: 0,
            sparse_lead: 0,
        }
    }

    fn push(&mut self, path: &[u64], is_root: bool, item: Item<T>) {
        let (cost, weight) = (item.cost, item.weight);
        if let Some((&key, rest)) = path.split_first() {
            let stride = if is_root { key } else { 1 };
            let mut flow = self.detach(key).unwrap_or_else(|| self.new_flow(stride, cost));
            flow.node.push(rest, false, item);
            flow.total_cost += cost;
            if !flow.turn.is_bulk && flow.total_cost > SPARSE_FLOW_BYTES_MAX {
                flow.turn = self.bulk_turn(cost.min(QUANTUM_BYTES) * stride);
            }
            self.attach(key, flow);
        } else {
            self.items.push_back(item);
        }
        self.len += 1;
        self.cost += cost;
        self.weight += weight;
    }

    fn new_flow(&mut self, stride: u64, cost: u64) -> Box<Flow<T>> {
        let average_backlog = self.cost / self.flows.len().max(1) as u64;
        let turn = if stride < LOW_STRIDE && cost * SPARSE_FACTOR <= average_backlog {
            self.sparse_turn()
        } else {
            self.bulk_turn(cost.min(QUANTUM_BYTES) * stride)
        };
        Box::new(Flow {
            node: Self::new(),
            turn,
            stride,
            total_cost: 0,
        })
    }

    fn find(
        &self,
        mut path: FlowPath,
        depth: usize,
        is_sparse: bool,
        accepts: &mut impl FnMut(&FlowHead, &T) -> bool,
    ) -> Option<FlowHead> {
        if let Some(item) = self.items.front() {
            let head = FlowHead {
                client: client_of(path),
                is_sparse,
                path,
            };
            return accepts(&head, &item.value).then_some(head);
        }
        let (sparse, bulk) = (self.turns.range(..BEFORE_BULK), self.turns.range(BEFORE_BULK..));
        let mut turns = if self.sparse_lead <= SPARSE_LEAD_BYTES_MAX {
            sparse.chain(bulk)
        } else {
            bulk.chain(sparse)
        };
        turns.find_map(|(turn, key)| {
            path[depth] = *key;
            let node = &self.flows[key].node;
            node.find(path, depth + 1, is_sparse || !turn.is_bulk, accepts)
        })
    }

    /// Removes the item that `pick` selects from the leaf at `path`. Charges its flows only if `is_served` is set.
    fn remove(
        &mut self,
        path: &[u64],
        is_served: bool,
        pick: impl FnOnce(&mut VecDeque<Item<T>>) -> Option<Item<T>>,
    ) -> Option<Item<T>> {
        let item = if let Some((&key, rest)) = path.split_first() {
            let mut flow = self.detach(key)?;
            let item = flow.node.remove(rest, is_served, pick);
            if let Some(item) = item.as_ref().filter(|_| is_served) {
                flow.turn = self.charge(&flow, item.cost);
            }
            self.attach(key, flow);
            item?
        } else {
            pick(&mut self.items)?
        };
        self.len -= 1;
        self.cost -= item.cost;
        self.weight -= item.weight;
        Some(item)
    }

    /// Charges `cost` to a detached flow, and returns its new position in the service order.
    fn charge(&mut self, flow: &Flow<T>, cost: u64) -> ServiceOrder {
        if flow.turn.is_bulk {
            self.now = self.now.max(flow.turn.time);
            self.sparse_lead = self.sparse_lead.saturating_sub(cost);
            return self.bulk_turn(cost * flow.stride);
        }
        let has_bulk = self.turns.range(BEFORE_BULK..).next().is_some();
        self.sparse_lead = if has_bulk { self.sparse_lead + cost } else { 0 };
        self.sparse_turn()
    }

    fn bulk_turn(&mut self, delay: u64) -> ServiceOrder {
        ServiceOrder {
            is_bulk: true,
            time: self.now + delay,
            ..self.sparse_turn()
        }
    }

    fn sparse_turn(&mut self) -> ServiceOrder {
        self.sequence += 1;
        ServiceOrder {
            is_bulk: false,
            time: 0,
            sequence: self.sequence,
        }
    }

    fn detach(&mut self, key: u64) -> Option<Box<Flow<T>>> {
        let flow = self.flows.remove(&key)?;
        self.turns.remove(&flow.turn);
        self.weights.remove(&(flow.node.weight * flow.stride, key));
        Some(flow)
    }

    /// Inserts a detached flow into the schedule, or drops it if it is empty.
    fn attach(&mut self, key: u64, flow: Box<Flow<T>>) {
        if flow.node.len > 0 {
            self.turns.insert(flow.turn, key);
            self.weights.insert((flow.node.weight * flow.stride, key));
            self.flows.insert(key, flow);
        }
    }
}

#[cfg(test)]
mod tests;

//! Schedules requests at a fixed rate, independently of responses.
//!
//! The schedule is a counter, so a backlog takes no memory. Times are measured from the start of the load.

use std::time::Duration;

use super::KubernetesArguments;
use super::objects::Resource;
use super::requests::{Request, RequestOperation};
use crate::workload::values::SplitMix64;

/// One cycle contains the requests that this many nodes send per second.
const CYCLE_NODES: u64 = 1000;
/// Requests per cycle: 100 node leases, 15 events, 15 pods and 2 gets.
const CYCLE_REQUESTS: u64 = 132;
const CYCLE_WRITES: u64 = 130;
/// A prime larger than any object count. Using it as a stride visits each object once, in scattered order.
const STRIDE: u64 = 2_654_435_761;

/// The scheduled rate of guarded writes.
pub fn writes_per_second(nodes: u64) -> f64 {
    (nodes * CYCLE_WRITES) as f64 / CYCLE_NODES as f64
}

/// The requests for objects, evenly spaced in time.
pub struct Schedule<'a> {
    arguments: &'a KubernetesArguments,
    random: SplitMix64,
    requests_count: u64,
    renewals_count: u64,
    creations_count: u64,
    deletions_count: u64,
}

impl<'a> Schedule<'a> {
    /// `seed` must differ between runs, because it determines the names of events.
    pub fn new(arguments: &'a KubernetesArguments, seed: u64) -> Self {
        Self {
            arguments,
            random: SplitMix64(seed),
            requests_count: 0,
            renewals_count: 0,
            creations_count: 0,
            // A pod is created again about one second after its deletion.
            deletions_count: arguments.nodes * 3 / CYCLE_NODES + 3,
        }
    }

    /// Returns the scheduled time of the next request, or `None` if none remain.
    pub fn due(&self) -> Option<Duration> {
        let seconds =
            (self.requests_count * CYCLE_NODES) as f64 / (CYCLE_REQUESTS * self.arguments.nodes) as f64;
        Some(Duration::from_secs_f64(seconds)).filter(|due| *due < self.arguments.duration)
    }

    /// Removes the next request if it is due by `time`.
    pub fn pop(&mut self, time: Duration) -> Option<Request> {
        let due = self.due().filter(|due| *due <= time)?;
        let (nodes, pods) = (self.arguments.nodes, Resource::Pod.count(self.arguments));
        let action = match advance(&mut self.requests_count, CYCLE_REQUESTS) {
            0..100 => RequestOperation::Put(Resource::NodeLease, advance(&mut self.renewals_count, nodes)),
            100..115 => RequestOperation::Put(Resource::Event, self.random.next()),
            115..124 => RequestOperation::Put(Resource::Pod, self.random.below(pods)),
            124..127 => RequestOperation::Put(Resource::Pod, advance(&mut self.creations_count, pods)),
            127..CYCLE_WRITES => {
                RequestOperation::Delete(Resource::Pod, advance(&mut self.deletions_count, pods))
            }
            _ => match self.random.below(pods + Resource::Filler.count(self.arguments)) {
                number if number < pods => RequestOperation::Get(Resource::Pod, number),
                number => RequestOperation::Get(Resource::Filler, number - pods),
            },
        };
        Some(Request::new(action, due))
    }
}

/// Returns the next element of a repeating permutation of `0..len`.
fn advance(count: &mut u64, len: u64) -> u64 {
    *count += 1;
    *count % len * STRIDE % len
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_renews_its_lease_once_per_ten_seconds() {
        let mut arguments = KubernetesArguments::with_nodes(100_000);
        arguments.duration = Duration::from_secs(10);
        let mut schedule = Schedule::new(&arguments, 1);
        let (mut renewals, mut writes_count) = (vec![0; 100_000], 0);
        let mut deleted = std::collections::BTreeSet::new();
        while let Some(request) = schedule.pop(Duration::MAX) {
            writes_count += u64::from(request.kind().is_write());
            match request.action {
                RequestOperation::Put(Resource::NodeLease, node) => renewals[node as usize] += 1,
                RequestOperation::Put(Resource::Pod, pod) => _ = deleted.remove(&pod),
                RequestOperation::Delete(_, pod) => _ = deleted.insert(pod),
                _ => {}
            }
        }
        assert_eq!((writes_count, writes_per_second(100_000)), (130_000, 13_000.0));
        assert!(renewals.iter().all(|count| *count == 1));
        assert!((250..=303).contains(&deleted.len()), "{}", deleted.len());
    }
}

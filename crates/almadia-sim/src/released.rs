//! Adapts the items of earlier releases to the current ones.

use crate::clients::serve::{AcknowledgedCommand, api_service, serve_as};
use crate::faults::Applier;
use crate::history::{Disturbance, Outcome, Request};
use crate::world::calls::InFlightCalls;
use crate::world::directory::{Directory, ServingMember};
use almadia_etcd::ApiService;
use almadia_member::Member;
use tokio::runtime::Handle;

pub use crate::{rng as chance, speed as pace};

/// A duration longer than any run.
const FOR_EVER_US: u64 = 1 << 40;

/// Maximum time for the cluster to recover from a fault.
const DISTURBED_MS: u64 = 14_000;

impl Applier {
    /// Returns the period that each injected fault may have affected.
    pub fn disturbances(&self) -> Vec<Disturbance> {
        let each = self.began_ms.iter().map(|(at_ms, lasts_ms, kind)| Disturbance {
            from_us: at_ms * 1000,
            // A self-managed cluster may lack a majority until it is scaled up again.
            until_us: match self.is_set {
                true => FOR_EVER_US,
                false => (at_ms + lasts_ms + DISTURBED_MS) * 1000,
            },
            what: (*kind).to_owned(),
        });
        each.collect()
    }
}

/// A member that accepts requests.
#[derive(Clone)]
pub struct Entry {
    /// Handle to the member.
    pub member: Member,
    /// The runtime of the member's process. Its tasks are dropped when the process dies.
    pub process: Handle,
    /// Tracker of in-flight calls.
    pub calls: InFlightCalls,
    /// The member's API layer.
    pub edge: ApiService<Member>,
}

// These functions are inline so that the simulator does not compile the API layer for a second backend.
impl Directory {
    /// Returns the member running on a machine, if any, with a new API layer.
    #[inline]
    pub fn get(&self, index: usize) -> Option<Entry> {
        self.find(index).map(|found| Entry {
            edge: edge(&found.member),
            member: found.member,
            process: found.process,
            calls: found.calls,
        })
    }
}

/// Creates the API layer for a member.
#[inline]
pub fn edge(member: &Member) -> ApiService<Member> {
    api_service(member.clone())
}

/// Executes a request on a member.
#[inline]
pub async fn serve(entry: Entry, request: Request) -> (Outcome, Option<AcknowledgedCommand>) {
    let serving = ServingMember {
        member: entry.member,
        process: entry.process,
        calls: entry.calls,
        edge: entry.edge,
    };
    serve_as(0, None, serving, request).await
}

#[cfg(test)]
mod tests {
    use crate::history::PutRequest;
    use crate::trace::Trace;
    use crate::world::{World, WorldConfig};
    use almadia_member::Settings;
    use std::time::Duration;

    fn world() -> World {
        let config = WorldConfig {
            seed: 1,
            size: 1,
            spare: 0,
            is_set: false,
            request_limit: Duration::from_secs(3),
            settings: Settings::default(),
            late: Vec::new(),
        };
        World::new(&config, Trace::default())
    }

    #[test]
    fn disturbance_outlasts_its_fault() {
        let mut applier = super::Applier::new(&world(), Vec::new(), 1);
        applier.began_ms.push((1_000, 2_000, "pause"));
        let disturbance = &applier.disturbances()[0];
        assert_eq!(
            (disturbance.from_us, disturbance.until_us),
            (1_000_000, 17_000_000)
        );
    }

    #[test]
    fn entry_serves_a_write() {
        let mut world = world();
        (0..300).for_each(|_| drop(world.step()));
        let entry = world.directory.get(0).unwrap();
        let put = PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        };
        let served = crate::clients::serve::serve(entry.clone(), put.into());
        let (tx, rx) = std::sync::mpsc::channel();
        entry.process.spawn(async move { tx.send(served.await).is_ok() });
        (0..300).for_each(|_| drop(world.step()));
        assert_eq!(rx.try_recv().unwrap().1.unwrap().revision, 2);
    }

    #[test]
    fn former_paths_name_the_same_items() {
        assert_eq!(crate::chance::mix(1), crate::rng::mix(1));
        assert_eq!(
            crate::pace::SimulationSpeed::default(),
            crate::speed::SimulationSpeed::default()
        );
    }
}

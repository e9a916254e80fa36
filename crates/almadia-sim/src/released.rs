//! Adapts the items of earlier releases to the current ones.

use crate::clients::serve::{AcknowledgedCommand, api_service, serve_as};
use crate::history::{Outcome, Request};
use crate::world::calls::InFlightCalls;
use crate::world::directory::{Directory, ServingMember};
use almadia_etcd::ApiService;
use almadia_member::Member;
use tokio::runtime::Handle;

pub use crate::{rng as chance, speed as pace};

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

    #[test]
    fn entry_serves_a_write() {
        let config = WorldConfig {
            seed: 1,
            size: 1,
            spare: 0,
            is_set: false,
            request_limit: Duration::from_secs(3),
            settings: Settings::default(),
            late: Vec::new(),
        };
        let mut world = World::new(&config, Trace::default());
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

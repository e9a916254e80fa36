//! Lists the running members so that clients can find them.

use super::calls::InFlightCalls;
use super::host::Host;
use crate::clients::serve;
use almadia_etcd::ApiService;
use almadia_etcd::internal::MemberBackend;
use almadia_member::Member;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;

pub use crate::released::Entry;

/// A member that accepts requests.
#[derive(Clone)]
pub(crate) struct ServingMember<B = MemberBackend> {
    /// Handle to the member.
    pub(crate) member: Member,
    /// The runtime of the member's process. Its tasks are dropped when the process dies.
    pub(crate) process: Handle,
    /// Tracker of in-flight calls.
    pub(crate) calls: InFlightCalls,
    /// The member's API layer.
    pub(crate) edge: ApiService<B>,
}

/// The running members, by machine. Clones share their state.
#[derive(Clone, Default)]
pub struct Directory {
    entries: Arc<Mutex<BTreeMap<usize, (u64, ServingMember)>>>,
}

impl Directory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, (u64, ServingMember)>> {
        self.entries
            .lock()
            .expect("nobody panics while holding the directory")
    }

    /// Updates the entry for a machine.
    pub fn set(&self, index: usize, host: &Host) {
        let mut entries = self.lock();
        let life = host.life_number();
        if life == 0 {
            entries.remove(&index);
            return;
        }
        if entries.get(&index).is_some_and(|(known, _)| *known == life) {
            return;
        }
        let entry = host
            .member()
            .zip(host.runtime())
            .map(|(member, process)| ServingMember {
                edge: serve::api_service(MemberBackend(member.clone())),
                member,
                process,
                calls: host.calls(),
            });
        match entry {
            Some(entry) => entries.insert(index, (life, entry)),
            None => entries.remove(&index),
        };
    }

    /// Returns the member running on a machine, if any.
    pub(crate) fn find(&self, index: usize) -> Option<ServingMember> {
        self.lock().get(&index).map(|(_, entry)| entry.clone())
    }

    /// Returns the machines that have a running member.
    pub fn up(&self) -> Vec<usize> {
        self.lock().keys().copied().collect()
    }

    /// Removes all entries.
    pub fn clear(&self) {
        self.lock().clear();
    }
}

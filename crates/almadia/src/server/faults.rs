//! Isolates, heals and kills this member on request (`--enable-fault-injection`).
//!
//! The API layer authorizes the requests.

use almadia_etcd::{FaultSwitch, IsolatedPeers};
use almadia_member::Member;
use almadia_member::event_log::Isolation;
use almadia_server::peers::{LocalPeer, PeerIsolation};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// Delay before an injected crash, which allows the response to be sent.
const LAST_ANSWER: Duration = Duration::from_millis(50);

/// Injects faults into this process.
#[derive(Debug)]
pub struct ProcessFaultInjector {
    who: LocalPeer,
    /// A generation counter, so that an expiring timer cannot cancel a later isolation.
    switched: Arc<Mutex<u64>>,
}

impl ProcessFaultInjector {
    /// Creates the fault injector for a member.
    pub fn new(who: LocalPeer) -> Self {
        Self {
            who,
            switched: Arc::default(),
        }
    }
}

impl FaultSwitch for ProcessFaultInjector {
    fn cut(&self, from: IsolatedPeers, heal_after: Option<Duration>) {
        let now = {
            let mut switched = self.switched.lock().expect("nothing panics while it is held");
            *switched += 1;
            self.who.cut_off(match from {
                IsolatedPeers::Nobody => PeerIsolation::None,
                IsolatedPeers::Some(peers) => PeerIsolation::Peers(peers),
                IsolatedPeers::All => PeerIsolation::All,
            });
            *switched
        };
        let Some(heal_after) = heal_after else { return };
        let (who, switched) = (self.who.clone(), self.switched.clone());
        tokio::spawn(async move {
            tokio::time::sleep(heal_after).await;
            let switched = switched.lock().expect("nothing panics while it is held");
            if *switched == now {
                who.cut_off(PeerIsolation::None);
            }
        });
    }

    fn cut_off(&self) -> IsolatedPeers {
        match self.who.cut() {
            PeerIsolation::None => IsolatedPeers::Nobody,
            PeerIsolation::Peers(peers) => IsolatedPeers::Some(peers),
            PeerIsolation::All => IsolatedPeers::All,
        }
    }

    fn crash(&self) {
        tracing::warn!("fault injection: killing this process with SIGKILL at a client's request");
        tokio::spawn(async {
            tokio::time::sleep(LAST_ANSWER).await;
            let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
            // For systems where a process may not kill itself.
            std::process::abort();
        });
    }
}

/// Adds an event to the member's event log when its isolation begins and ends.
pub async fn tell_of_cuts(member: Member, mut cuts: watch::Receiver<PeerIsolation>) {
    while cuts.changed().await.is_ok() {
        let cut = cuts.borrow_and_update().clone();
        member.note_isolation(match cut {
            PeerIsolation::None => Isolation::Over,
            PeerIsolation::Peers(peers) => Isolation::From(peers.into_iter().collect()),
            PeerIsolation::All => Isolation::From(Vec::new()),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{ClusterId, GroupId, MemberId};
    use almadia_identity::Identity;

    fn switch() -> ProcessFaultInjector {
        ProcessFaultInjector::new(LocalPeer::new(&Identity {
            group: GroupId([1; 16]),
            cluster: ClusterId(7),
            member: MemberId(1),
            name: "m".to_owned(),
            initial: Vec::new(),
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn timed_isolation_expires_without_ending_later_one() {
        let switch = switch();
        let second = Duration::from_secs(1);
        switch.cut(IsolatedPeers::All, Some(second));
        assert_eq!(switch.cut_off(), IsolatedPeers::All);
        tokio::time::sleep(second * 2).await;
        assert_eq!(switch.cut_off(), IsolatedPeers::Nobody);
        switch.cut(IsolatedPeers::All, Some(second));
        let later = IsolatedPeers::Some([MemberId(2)].into());
        switch.cut(later.clone(), None);
        tokio::time::sleep(second * 2).await;
        assert_eq!(switch.cut_off(), later);
    }
}

//! Fakes the Watch backend.

use super::{BackendFaults, FakeBackend};
use almadia_etcd::WatchBackend;
use almadia_store::WatchHub;
use std::time::Duration;

impl WatchBackend for FakeBackend {
    fn watches(&self) -> WatchHub {
        self.store.lock().expect("applying does not panic").0.watches()
    }

    fn has_leader(&self) -> bool {
        !self.faults().no_leader
    }

    fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static {
        let mut faults = self.faults.subscribe();
        let lost = |faults: &BackendFaults| faults.no_leader;
        async move {
            loop {
                faults.wait_for(lost).await.expect("the double is there");
                let returns = faults.wait_for(|faults| !lost(faults));
                let returned = tokio::time::timeout(limit, returns).await.is_ok();
                if !returned {
                    return;
                }
            }
        }
    }

    fn is_fenced(&self) -> bool {
        self.faults().fenced
    }

    fn fenced(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut faults = self.faults.subscribe();
        async move {
            let fenced = faults.wait_for(|faults| faults.fenced).await;
            fenced.map(drop).expect("the double is there");
        }
    }
}

//! Tests the disk and name resolution of this machine for `almadia doctor`.

use almadia_etcd::proto::almadia_v1::{HostFacts, LookupFailure};
use almadia_member::ClusterMember;
use almadia_member::overview::HostInspector;
use almadia_net::url::ClientUrl;
use almadia_server::peers::{RESOLVE_MAX, Resolve, SystemResolver};
use futures_util::future::join_all;
use prost::Message;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

/// Number of test syncs. The fastest counts, because a healthy disk has slow syncs too.
const SYNC_COUNT: usize = 3;

/// Time after which a test is reported as far as it has come.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(2);

/// When a test began, and its fastest sync so far. The channel closes when the test ends.
type SyncTest = (Instant, watch::Receiver<Option<Duration>>);

struct HostInspection {
    data_dir: PathBuf,
    settings: Vec<String>,
    /// Callers share a running test, so that a hung disk blocks only one thread.
    last_test: Mutex<Option<SyncTest>>,
}

pub(super) fn inspector(data_dir: PathBuf, settings: Vec<String>) -> HostInspector {
    let host = Arc::new(HostInspection {
        data_dir,
        settings,
        last_test: Mutex::default(),
    });
    Box::new(move |peers| {
        let host = host.clone();
        Box::pin(async move { Some(host.inspect(&peers).await.encode_to_vec().into()) })
    })
}

impl HostInspection {
    async fn inspect(&self, peers: &[ClusterMember]) -> HostFacts {
        let (began, mut test) = self.sync_test();
        let ended = timeout(SYNC_WAIT_MAX, async { while test.changed().await.is_ok() {} });
        let lookups = peers
            .iter()
            .flat_map(|peer| peer.info.peer_urls.iter().map(|url| look_up(peer.id.get(), url)));
        let lookups = join_all(lookups);
        let (ended, failures) = tokio::join!(ended, lookups);
        let fastest = *test.borrow();
        let mut facts = HostFacts::default();
        facts.is_sync_pending = ended.is_err() && fastest.is_none();
        facts.sync_ms = fastest
            .or(ended.err().map(|_| began.elapsed()))
            .map(|time| time.as_millis() as u64);
        facts.lookup_failures = failures.into_iter().flatten().collect();
        facts.settings.clone_from(&self.settings);
        facts
    }

    fn sync_test(&self) -> SyncTest {
        let mut last = self.last_test.lock().expect("no panic while it is held");
        if let Some(running) = last.as_ref().filter(|(_, test)| test.has_changed().is_ok()) {
            return running.clone();
        }
        let ((tx, rx), data_dir) = (watch::channel(None), self.data_dir.clone());
        // A runtime would wait for a hung task at shutdown. A test that fails, as on a full disk, has no result.
        let thread = std::thread::Builder::new().name("sync-test".to_owned());
        let _ = thread.spawn(move || test_syncs(&data_dir, &tx));
        last.insert((Instant::now(), rx)).clone()
    }
}

/// Syncs a file without a name, which a crash cannot leave behind.
fn test_syncs(data_dir: &Path, result: &watch::Sender<Option<Duration>>) -> io::Result<()> {
    let wal_dir = almadia_data_dir::recorded_wal_dir(data_dir);
    let mut file = tempfile::tempfile_in(wal_dir.as_deref().unwrap_or(data_dir))?;
    let mut fastest = Duration::MAX;
    for _ in 0..SYNC_COUNT {
        let began = Instant::now();
        file.write_all(&[1; 512])?;
        file.sync_data()?;
        fastest = fastest.min(began.elapsed());
        result.send_replace(Some(fastest));
    }
    Ok(())
}

async fn look_up(peer_id: u64, url: &str) -> Option<LookupFailure> {
    let ClientUrl::Net(url) = ClientUrl::parse(url).ok()? else {
        return None;
    };
    let error = match timeout(RESOLVE_MAX, SystemResolver.resolve(&url.host, url.port)).await {
        Ok(result) => result.err()?.to_string(),
        Err(_) => "the lookup timed out".to_owned(),
    };
    let mut failure = LookupFailure::default();
    (failure.peer_id, failure.host, failure.error) = (peer_id, url.host, error);
    Some(failure)
}

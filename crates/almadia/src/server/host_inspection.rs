//! Tests the disk, the files and the name resolution of this machine for `almadia doctor`.

use super::{Flags, log, restart_test};
use almadia_etcd::internal::symptom;
use almadia_etcd::proto::almadia_v1::{HostFacts, LookupFailure, SymptomKind, TestResult};
use almadia_member::ClusterMember;
use almadia_member::overview::HostInspector;
use almadia_net::url::ClientUrl;
use almadia_server::internal::FailedHandshakes;
use almadia_server::peers::{RESOLVE_MAX, Resolve, SystemResolver};
use futures_util::future::join_all;
use prost::Message;
use rustix::io::Errno;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

/// Number of test syncs. The fastest counts, because a healthy disk has slow syncs too.
const SYNC_COUNT: usize = 3;

/// Time after which a test is reported as far as it has come.
const TEST_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct HostInspection {
    flags: Flags,
    data_dir: PathBuf,
    settings: Vec<String>,
    sync_test: BlockingTest<Result<Duration, String>>,
    restart_test: BlockingTest<Result<(), String>>,
}

/// When the last run began, and its result so far. The channel closes when the run ends. Callers share a run, so that a
/// hung disk blocks only one thread.
struct BlockingTest<T>(Mutex<Option<(Instant, watch::Receiver<Option<T>>)>>);

impl HostInspection {
    pub(super) fn new(flags: Flags, data_dir: PathBuf, settings: Vec<String>) -> Self {
        Self {
            flags,
            data_dir,
            settings,
            sync_test: BlockingTest(Mutex::default()),
            restart_test: BlockingTest(Mutex::default()),
        }
    }

    pub(super) fn inspector(self, handshakes: FailedHandshakes) -> HostInspector {
        let (host, warnings) = (Arc::new(self), log::record_warnings());
        Box::new(move |peers| {
            let (host, handshakes) = (host.clone(), handshakes.clone());
            Box::pin(async move {
                let (mut facts, now) = (host.inspect(&peers).await, Instant::now().into());
                for ((reason, client), recent) in handshakes.read(now) {
                    facts
                        .symptoms
                        .push(symptom(SymptomKind::HandshakeFailed, reason, client, recent));
                }
                for (text, recent) in warnings.read(now) {
                    facts
                        .symptoms
                        .push(symptom(SymptomKind::Logged, text, None, recent));
                }
                Some(facts.encode_to_vec().into())
            })
        })
    }

    async fn inspect(&self, peers: &[ClusterMember]) -> HostFacts {
        let (data_dir, flags) = (self.data_dir.clone(), self.flags.clone());
        let lookups = peers
            .iter()
            .flat_map(|peer| peer.info.peer_urls.iter().map(|url| look_up(peer.id.get(), url)));
        let lookups = join_all(lookups);
        let ((synced, pending_for), (restart, _), failures) = tokio::join!(
            self.sync_test.run(move |result| {
                // A lack of space or of file descriptors has a finding of its own, and leaves the test without a result.
                if let Err(error) = test_syncs(&data_dir, &result)
                    && matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::ROFS))
                {
                    result.send_replace(Some(Err(error.to_string())));
                }
            }),
            self.restart_test
                .run(move |result| drop(result.send(restart_test::run(&flags)))),
            lookups
        );
        let mut facts = HostFacts::default();
        let fastest = synced.transpose().unwrap_or_else(|error| {
            facts.sync_error = error;
            None
        });
        facts.is_sync_pending = pending_for.is_some() && fastest.is_none();
        facts.sync_ms = fastest.or(pending_for).map(|time| time.as_millis() as u64);
        if let Some(outcome) = restart {
            facts.restart_test.insert(TestResult::default()).error = outcome.err().unwrap_or_default();
        }
        facts.lookup_failures = failures.into_iter().flatten().collect();
        facts.settings.clone_from(&self.settings);
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
        facts.boot_id = boot_id.unwrap_or_default().trim().to_owned();
        facts
    }
}

impl<T: Clone + Send + Sync + 'static> BlockingTest<T> {
    /// Returns the result so far, and the age of a run that has not ended in time.
    async fn run(
        &self,
        test: impl FnOnce(watch::Sender<Option<T>>) + Send + 'static,
    ) -> (Option<T>, Option<Duration>) {
        let (began, mut result) = {
            let mut last = self.0.lock().expect("no panic while it is held");
            last.take_if(|(_, result)| result.has_changed().is_err());
            let running = last.get_or_insert_with(|| {
                let (tx, rx) = watch::channel(None);
                // A runtime would wait for a hung task at shutdown.
                let _ = std::thread::Builder::new()
                    .name("host-test".to_owned())
                    .spawn(|| test(tx));
                (Instant::now(), rx)
            });
            running.clone()
        };
        let ended = timeout(TEST_WAIT_MAX, async { while result.changed().await.is_ok() {} }).await;
        (result.borrow().clone(), ended.err().map(|_| began.elapsed()))
    }
}

/// Syncs a file without a name, which a crash cannot leave behind.
fn test_syncs(data_dir: &Path, result: &watch::Sender<Option<Result<Duration, String>>>) -> io::Result<()> {
    let wal_dir = almadia_data_dir::recorded_wal_dir(data_dir);
    let mut file = tempfile::tempfile_in(wal_dir.as_deref().unwrap_or(data_dir))?;
    let mut fastest = Duration::MAX;
    for _ in 0..SYNC_COUNT {
        let began = Instant::now();
        file.write_all(&[1; 512])?;
        file.sync_data()?;
        fastest = fastest.min(began.elapsed());
        result.send_replace(Some(Ok(fastest)));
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

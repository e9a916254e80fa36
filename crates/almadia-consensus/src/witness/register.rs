//! Reads and writes the record, and remembers how the store has responded.

use super::WitnessOptions;
use super::newest::NewestRecord;
use crate::storage_thread::StorageHandle;
use almadia_command::planted::Mutant;
use almadia_pacing::Backoff;
use almadia_witness::{Record, SelfTestError, StoredValue, self_test, with_timeout};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between two reads of the record.
pub(super) const READ_INTERVAL: Duration = Duration::from_secs(5);

/// An ID that no record has.
const NO_RECORD: u64 = 0;

/// The delays between attempts to write to a store that serves only reads.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(120);

/// A record, and the condition for replacing it.
#[derive(Clone, Debug)]
pub(super) struct VersionedRecord {
    pub(super) record: Record,
    pub(super) version: Option<String>,
}

/// Why there is no record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RecordError {
    #[error("{0}")]
    Unreachable(String),
    /// It is never written again, because the lost record may have had a claim.
    #[error("the record {0}")]
    Lost(&'static str),
}

/// The results of the latest requests.
#[derive(Default)]
struct Observations {
    self_test: Option<Result<(), SelfTestError>>,
    read: Option<(u64, Result<Record, RecordError>)>,
    /// The latest write: when it ended, and the version that the store rejected, if any.
    write: Option<(Instant, Option<String>)>,
    /// Why writes fail, and since when.
    write_error: Option<(String, Instant)>,
    is_replaced_open: bool,
}

impl Observations {
    fn fail_write(&mut self, reason: String) {
        let since = self
            .write_error
            .take()
            .map_or_else(Instant::now, |(_, since)| since);
        self.write_error = Some((reason, since));
    }
}

/// The records of one cluster, by witness ID.
pub(crate) struct Register {
    pub(super) newest: NewestRecord,
    options: WitnessOptions,
    observations: Mutex<Observations>,
}

impl Register {
    pub(crate) fn new(options: WitnessOptions, storage: StorageHandle) -> Self {
        Self {
            newest: NewestRecord::load(options.clone(), storage),
            options,
            observations: Mutex::default(),
        }
    }

    pub(super) fn location(&self) -> &str {
        self.options.store.location()
    }

    pub(super) async fn read(&self, id: u64) -> Result<VersionedRecord, RecordError> {
        let (earlier, write) = (self.newest.get(id), self.observations().write.clone());
        let mut read = match with_timeout(self.options.store.read(&self.options.key(id))).await {
            Err(reason) => Err(RecordError::Unreachable(reason)),
            Ok(None) if Mutant::MissingRecordIsBlank.is_planted() => Ok((Record::default(), None)),
            Ok(None) => Err(RecordError::Lost("is missing")),
            Ok(Some(stored)) => Record::decode(&stored.bytes, self.location())
                .map(|record| (record, Some(stored.version)))
                .map_err(RecordError::Lost),
        };
        if let Ok((record, version @ Some(_))) = &read {
            if write.is_some_and(|(_, rejected)| rejected == *version) {
                self.observations()
                    .fail_write("it rejects valid conditional writes".to_owned());
            }
            match earlier.filter(|earlier| !record.follows(earlier)) {
                None => self.newest.record(id, *record),
                Some(earlier) => read = Err(self.discard(id, earlier).await),
            }
        } else if earlier.is_none() && matches!(read, Err(RecordError::Unreachable(_))) {
            // Every record begins blank. Without its saved key, `--force-new-cluster` could not close it.
            self.newest.record(id, Record::default());
        }
        self.observations().read = Some((id, read.clone().map(|(record, _)| record)));
        read.map(|(record, version)| VersionedRecord { record, version })
    }

    /// Shows whether the store serves reads, while there is no record to read.
    pub(super) async fn read_nothing(&self) {
        let read = with_timeout(self.options.store.read(&self.options.key(NO_RECORD))).await;
        self.observations().read = read
            .err()
            .map(|reason| (NO_RECORD, Err(RecordError::Unreachable(reason))));
    }

    /// Deletes a record that was restored from a backup, because the peer may not have seen a newer one.
    async fn discard(&self, id: u64, mut earlier: Record) -> RecordError {
        // No later write makes it trustworthy again.
        if std::mem::replace(&mut earlier.serial, u64::MAX) != u64::MAX {
            tracing::warn!("the witness's record is older than one that this member has seen; deleting it");
        }
        self.newest.record(id, earlier);
        // The next read tries again.
        let _ = with_timeout(self.options.store.delete(&self.options.key(id))).await;
        RecordError::Lost("was restored from a backup")
    }

    pub(super) fn record_timeout(&self, id: u64, limit: Duration) {
        let late = RecordError::Unreachable(format!("no response within {limit:?}"));
        self.observations().read = Some((id, Err(late)));
    }

    /// Returns true only if the record was certainly written.
    pub(super) async fn write(&self, id: u64, record: Record, expected: Option<String>) -> bool {
        let (key, encoded) = (self.options.key(id), record.encode(self.location()));
        let written = with_timeout(self.options.store.write(&key, encoded, expected.clone())).await;
        let mut observations = self.observations();
        // The next read shows whether another write came first.
        observations.write = Some((Instant::now(), expected.clone().filter(|_| written == Ok(false))));
        match &written {
            Ok(true) => observations.write_error = None,
            Ok(false) => {}
            Err(reason) => observations.fail_write(reason.clone()),
        }
        if written == Ok(true) && expected.is_some() {
            self.newest.record(id, record);
        }
        written.unwrap_or(Mutant::TimeoutIsSuccess.is_planted())
    }

    /// Whether `interval` has passed since the last write. While writes fail, the interval grows with their age instead.
    pub(super) fn is_write_due(&self, interval: Duration) -> bool {
        let observations = self.observations();
        observations
            .write
            .as_ref()
            .is_none_or(|(at, _)| match &observations.write_error {
                Some((_, since)) => at.elapsed() >= ((*at - *since) / 2).clamp(RETRY_MIN, RETRY_MAX),
                None => at.elapsed() >= interval,
            })
    }

    /// Keeps the record of a cluster that this one has replaced closed, even if the store is cleaned up or restored.
    pub(super) async fn close_replaced(&self) {
        let Some(key) = self.newest.key_to_close() else {
            return;
        };
        let (store, closed) = (&self.options.store, Record::closed().encode(self.location()));
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        self.observations().is_replaced_open = true;
        loop {
            let stored = self.read_when_reachable(&key, drop).await;
            let is_closed = stored.as_ref().is_some_and(|stored| stored.bytes == closed)
                || with_timeout(store.write(&key, closed.clone(), stored.map(|stored| stored.version))).await
                    == Ok(true);
            if std::mem::replace(&mut self.observations().is_replaced_open, !is_closed) && is_closed {
                tracing::info!(key, "the witness's record of the replaced cluster is closed");
            }
            sleep(if is_closed {
                READ_INTERVAL
            } else {
                backoff.advance()
            })
            .await;
        }
    }

    pub(super) fn is_replaced_open(&self) -> bool {
        self.observations().is_replaced_open
    }

    /// Repeats a read until it succeeds.
    async fn read_when_reachable(&self, key: &str, report: impl Fn(String)) -> Option<StoredValue> {
        let mut backoff = Backoff::new(RETRY_MIN, READ_INTERVAL);
        loop {
            match with_timeout(self.options.store.read(key)).await {
                Ok(stored) => return stored,
                Err(reason) => report(reason),
            }
            sleep(backoff.advance()).await;
        }
    }

    /// Creates a blank record, and returns its new ID.
    pub(super) async fn create(&self) -> Option<u64> {
        let id = (self.options.random)().max(1);
        // Only a store that serves reads and refuses writes is asked ever less often.
        if let Err(reason) = with_timeout(self.options.store.read(&self.options.key(id))).await {
            self.observations().write_error = Some((reason, Instant::now()));
            return None;
        }
        self.write(id, Record::default(), None).await.then_some(id)
    }

    /// Repeats the self-test until it has a verdict, which lasts as long as the process. Never returns.
    pub(super) async fn test_store(&self) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let report = |reason: String| self.observations().self_test = Some(Err(reason.into()));
            self.read_when_reachable(&self.options.key(NO_RECORD), report)
                .await;
            let result = self_test(&*self.options.store, (self.options.random)()).await;
            self.observations().self_test = Some(result.clone());
            match result {
                Err(SelfTestError::Inconclusive(_)) => sleep(backoff.advance()).await,
                _ => return std::future::pending().await,
            }
        }
    }

    pub(super) fn has_passed_test(&self) -> bool {
        self.observations().self_test == Some(Ok(()))
    }

    pub(super) fn has_failed_test(&self) -> bool {
        matches!(
            self.observations().self_test,
            Some(Err(SelfTestError::NotAtomic(_)))
        )
    }

    pub(super) fn has_failed_write(&self) -> bool {
        self.observations().write_error.is_some()
    }

    /// The result of the last read of this record.
    pub(super) fn last_read(&self, id: Option<u64>) -> Option<Result<Record, RecordError>> {
        let (read_id, read) = self.observations().read.clone()?;
        (Some(read_id) == id).then_some(read)
    }

    /// Why the store is not usable, judging by the latest requests.
    pub(super) fn store_error(&self) -> Option<String> {
        let observations = self.observations();
        if let Some((_, Err(RecordError::Unreachable(reason)))) = &observations.read {
            return Some(reason.clone());
        }
        match &observations.self_test {
            None => Some("its self-test has not finished".to_owned()),
            Some(Err(error)) => Some(error.to_string()),
            Some(Ok(())) => observations.write_error.clone().map(|(reason, _)| reason),
        }
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations
            .lock()
            .expect("no panic while the observations are locked")
    }
}

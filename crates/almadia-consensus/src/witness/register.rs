//! Reads and writes the record, and remembers how the store has responded.

use super::WitnessOptions;
use almadia_command::planted::Mutant;
use almadia_pacing::Backoff;
use almadia_witness::{Record, SelfTestError, self_test, with_timeout};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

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
    write_error: Option<String>,
}

/// The records of one cluster, by witness ID.
pub(super) struct Register {
    options: WitnessOptions,
    observations: Mutex<Observations>,
}

impl Register {
    pub(super) fn new(options: WitnessOptions) -> Self {
        Self {
            options,
            observations: Mutex::default(),
        }
    }

    pub(super) fn location(&self) -> &str {
        self.options.store.location()
    }

    pub(super) async fn read(&self, id: u64) -> Result<VersionedRecord, RecordError> {
        let read = match with_timeout(self.options.store.read(&self.key(id))).await {
            Err(reason) => Err(RecordError::Unreachable(reason)),
            Ok(None) if Mutant::MissingRecordIsBlank.is_planted() => Ok((Record::default(), None)),
            Ok(None) => Err(RecordError::Lost("is missing")),
            Ok(Some(stored)) => Record::decode(&stored.bytes, self.location())
                .map(|record| (record, Some(stored.version)))
                .map_err(RecordError::Lost),
        };
        self.observations().read = Some((id, read.clone().map(|(record, _)| record)));
        read.map(|(record, version)| VersionedRecord { record, version })
    }

    /// Updates the observations within `limit`.
    pub(super) async fn probe(&self, id: u64, limit: Duration) {
        if tokio::time::timeout(limit, self.read(id)).await.is_err() {
            let late = RecordError::Unreachable(format!("no response within {limit:?}"));
            self.observations().read = Some((id, Err(late)));
        }
    }

    /// Returns true only if the record was certainly written.
    pub(super) async fn write(&self, id: u64, record: Record, expected: Option<String>) -> bool {
        let request = self
            .options
            .store
            .write(&self.key(id), record.encode(self.location()), expected);
        let written = with_timeout(request).await;
        self.observations().write_error = written.clone().err();
        written.unwrap_or(Mutant::TimeoutIsSuccess.is_planted())
    }

    /// Creates a blank record, and returns its new ID.
    pub(super) async fn create(&self) -> Option<u64> {
        let id = (self.options.random)().max(1);
        self.write(id, Record::default(), None).await.then_some(id)
    }

    /// Repeats the self-test until it has a verdict, which lasts as long as the process. Never returns.
    pub(super) async fn test_store(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));
        loop {
            let result = self_test(&*self.options.store, (self.options.random)()).await;
            self.observations().self_test = Some(result.clone());
            match result {
                Err(SelfTestError::Inconclusive(_)) => tokio::time::sleep(backoff.advance()).await,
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
    pub(super) fn store_error(&self, id: Option<u64>) -> Option<String> {
        if let Some(Err(RecordError::Unreachable(reason))) = self.last_read(id) {
            return Some(reason);
        }
        let observations = self.observations();
        match &observations.self_test {
            None => Some("its self-test has not finished".to_owned()),
            Some(Err(error)) => Some(error.to_string()),
            Some(Ok(())) => observations.write_error.clone(),
        }
    }

    fn key(&self, id: u64) -> String {
        format!("{}/{id:016x}", self.options.cluster)
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations
            .lock()
            .expect("no panic while the observations are locked")
    }
}

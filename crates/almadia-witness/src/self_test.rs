//! Checks that a store honors the conditions of writes.
//!
//! A pass does not prove atomicity, but a failure disproves it.

use crate::store::{WitnessStore, with_timeout};
use futures_util::future::join_all;

const ROUNDS: u32 = 5;
const CONCURRENT_WRITES: u32 = 8;

/// Why a store has not passed the self-test.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelfTestError {
    /// A request failed, so the test may be repeated.
    #[error("{0}")]
    Inconclusive(String),
    /// The store must not be used as a witness.
    #[error("the store has no atomic conditional writes: {0}; upgrade it, or use another store")]
    NotAtomic(&'static str),
}

impl From<String> for SelfTestError {
    fn from(reason: String) -> Self {
        Self::Inconclusive(reason)
    }
}

/// Tests the store on a scratch key, which is named after the random `nonce`.
///
/// # Errors
/// [`SelfTestError`].
pub async fn self_test(store: &dyn WitnessStore, nonce: u64) -> Result<(), SelfTestError> {
    let key = format!("self-test/{nonce:016x}");
    let result = test_key(store, &key).await;
    // A key that is left behind does no harm.
    let _ = with_timeout(store.delete(&key)).await;
    result
}

async fn test_key(store: &dyn WitnessStore, key: &str) -> Result<(), SelfTestError> {
    let write = |value: String, expected| with_timeout(store.write(key, value.into(), expected));
    let mut expected = None;
    // Round 0 creates the key.
    for round in 0..=ROUNDS {
        let value = |writer: u32| format!("round {round}, writer {writer}");
        let writers = 0..if round == 0 { 1 } else { CONCURRENT_WRITES };
        let outcomes = join_all(writers.map(|writer| write(value(writer), expected.clone()))).await;
        let mut winners = (0..).zip(&outcomes).filter(|(_, outcome)| **outcome == Ok(true));
        let Some((winner, _)) = winners.next() else {
            let error = outcomes.iter().find_map(|outcome| outcome.clone().err());
            return Err(error
                .unwrap_or_else(|| "it rejects valid conditional writes".to_owned())
                .into());
        };
        if winners.next().is_some() {
            return Err(SelfTestError::NotAtomic("two writes replaced the same version"));
        }
        // An operator may have deleted the key, which is no fault of the store.
        let stored = with_timeout(store.read(key)).await?;
        let stored = stored.ok_or_else(|| "a key that was just written is missing".to_owned())?;
        if stored.bytes != value(winner) {
            return Err(SelfTestError::NotAtomic(
                "a read missed the last successful write",
            ));
        }
        if write(value(CONCURRENT_WRITES), expected).await? {
            return Err(SelfTestError::NotAtomic(
                "a write succeeded although its condition was false",
            ));
        }
        expected = Some(stored.version);
    }
    // Otherwise a delayed claim would succeed after the record was deleted.
    let absent = format!("{key}-absent");
    if with_timeout(store.write(&absent, "absent".into(), expected)).await? {
        let _ = with_timeout(store.delete(&absent)).await;
        return Err(SelfTestError::NotAtomic(
            "an update created a key that did not exist",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryStore, StoreFuture, StoredValue};
    use bytes::Bytes;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Flaw {
        ChecksThenWrites,
        UpdatesMissingKeys,
    }

    /// Wraps a store that ignores conditions.
    #[derive(Debug)]
    struct FlawedStore(MemoryStore, Flaw);

    impl WitnessStore for FlawedStore {
        fn location(&self) -> &str {
            self.0.location()
        }

        fn read(&self, key: &str) -> StoreFuture<Option<StoredValue>> {
            self.0.read(key)
        }

        fn write(&self, key: &str, value: Bytes, expected: Option<String>) -> StoreFuture<bool> {
            let (store, flaw, key) = (self.0.clone(), self.1, key.to_owned());
            Box::pin(async move {
                let version = store.read(&key).await?.map(|stored| stored.version);
                let holds = version == expected || version.is_none() && flaw == Flaw::UpdatesMissingKeys;
                if flaw == Flaw::ChecksThenWrites {
                    tokio::task::yield_now().await;
                }
                Ok(holds && store.write(&key, value, None).await?)
            })
        }

        fn delete(&self, key: &str) -> StoreFuture<()> {
            self.0.delete(key)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_atomic_store_passes() {
        let store = MemoryStore::new("memory");
        assert_eq!(self_test(&store, 1).await, Ok(()));
        assert!(store.values().is_empty());

        store.ignore_conditions();
        let error = self_test(&store, 2).await.unwrap_err().to_string();
        assert!(error.contains("condition was false"), "{error}");
        for (flaw, words) in [
            (Flaw::ChecksThenWrites, "two writes"),
            (Flaw::UpdatesMissingKeys, "did not exist"),
        ] {
            let error = self_test(&FlawedStore(store.clone(), flaw), 3)
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains(words), "{error}");
        }

        store.set_down(true);
        assert!(matches!(
            self_test(&store, 4).await,
            Err(SelfTestError::Inconclusive(_))
        ));
    }
}

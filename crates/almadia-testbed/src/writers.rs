//! Runs concurrent writers and records which writes were acknowledged.
//!
//! Writes with an unknown outcome are recorded separately.

use almadia_client::cluster::{Cluster, RetryPolicy, patient_request};
use almadia_client::error::CommandError;
use almadia_client::global::GlobalOptions;
use almadia_client::tls::TlsArguments;
use almadia_proto::etcdserverpb::PutRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::mvccpb::KeyValue;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

#[doc(hidden)]
pub use self::AcknowledgedWrite as Acknowledged;

/// Timeouts for one attempt, after which the outcome is unknown, and for the whole write.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
const WRITE_MAX: Duration = Duration::from_secs(10);

/// An acknowledged write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgedWrite {
    /// The written value.
    pub value: String,
    /// The revision of the write.
    pub revision: i64,
    /// When the response arrived.
    pub at: Instant,
}

/// The recorded outcomes of all writes.
#[derive(Debug, Default)]
pub struct WriteHistory {
    /// The acknowledged writes, by key.
    pub acknowledged: BTreeMap<String, AcknowledgedWrite>,
    /// Keys and values of writes whose outcome is unknown.
    pub unknown: BTreeMap<String, String>,
    /// Number of rejected writes, by reason.
    pub refused: BTreeMap<String, usize>,
    /// Invariant violations observed while writing.
    pub violations: Vec<String>,
}

/// A handle to a group of running writers.
pub struct Writers {
    stop: watch::Sender<bool>,
    tasks: JoinSet<WriteHistory>,
}

impl Writers {
    /// Starts `count` writers; each writes new keys `PREFIX/WRITER/NUMBER` one after the other through all members,
    /// until they are stopped.
    ///
    /// # Errors
    /// The URLs are invalid.
    pub fn start(urls: &[String], prefix: &str, count: usize) -> Result<Self, CommandError> {
        Self::start_with(urls, &TlsArguments::default(), prefix, count)
    }

    /// Starts writers that use certificates, for members with `https://` URLs.
    ///
    /// # Errors
    /// The URLs are invalid, or a certificate cannot be used.
    pub fn start_with(
        urls: &[String],
        tls: &TlsArguments,
        prefix: &str,
        count: usize,
    ) -> Result<Self, CommandError> {
        let mut clusters = Vec::with_capacity(count);
        for writer in 0..count {
            // Each writer begins with another member, so that all of them serve.
            let mut endpoints = urls.to_vec();
            endpoints.rotate_left(writer % urls.len().max(1));
            clusters.push(Cluster::new(&GlobalOptions::of(
                endpoints,
                WRITE_MAX,
                tls.clone(),
            ))?);
        }
        Ok(Self::start_on(clusters, prefix))
    }

    /// Starts one writer per client.
    pub fn start_on(clusters: Vec<Cluster>, prefix: &str) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for (writer, cluster) in clusters.into_iter().enumerate() {
            tasks.spawn(write_until_stopped(
                cluster.with_attempt_max(ATTEMPT_MAX, WRITE_MAX),
                format!("{prefix}/{writer}"),
                stopped.clone(),
            ));
        }
        Self { stop, tasks }
    }

    /// Stops the writers after their in-flight writes complete, and returns their history.
    pub async fn stop(self) -> WriteHistory {
        // Fails only without writers, and they stop only after this.
        let _ = self.stop.send(true);
        let mut history = WriteHistory::default();
        for one in self.tasks.join_all().await {
            history.absorb(one);
        }
        history
    }
}

async fn write_until_stopped(
    cluster: Cluster,
    prefix: String,
    stopped: watch::Receiver<bool>,
) -> WriteHistory {
    let mut history = WriteHistory::default();
    let mut last_revision = 0;
    for number in 0_u64.. {
        if *stopped.borrow() {
            break;
        }
        let key = format!("{prefix}/{number:08}");
        let value = format!("value {number} of {prefix}");
        let put = PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..PutRequest::default()
        };
        let answer = cluster
            .call(RetryPolicy::OnlyIfNotCarriedOut, |channel| {
                let put = put.clone();
                async move { KvClient::new(channel).put(patient_request(put)).await }
            })
            .await;
        match answer {
            Ok(answer) => {
                let revision = answer.into_inner().header.map_or(0, |header| header.revision);
                if revision <= last_revision {
                    history
                        .violations
                        .push(format!("{key} got revision {revision} after {last_revision}"));
                }
                last_revision = revision;
                history.acknowledged.insert(
                    key,
                    AcknowledgedWrite {
                        value,
                        revision,
                        at: Instant::now(),
                    },
                );
            }
            Err(CommandError::Unknown { .. }) => {
                history.unknown.insert(key, value);
            }
            Err(error) => *history.refused.entry(error.to_string()).or_default() += 1,
        }
    }
    history
}

impl WriteHistory {
    /// Adds the results of another writer.
    pub fn absorb(&mut self, other: Self) {
        self.acknowledged.extend(other.acknowledged);
        self.unknown.extend(other.unknown);
        self.violations.extend(other.violations);
        for (reason, count) in other.refused {
            *self.refused.entry(reason).or_default() += count;
        }
    }

    /// Returns the longest gap between acknowledged writes after `from`.
    pub fn longest_silence_after(&self, from: Instant) -> Option<Duration> {
        let times = self.acknowledged.values().map(|acknowledged| acknowledged.at);
        longest_silence(times.filter(|at| *at > from).chain([from]))
    }

    /// Compares a member's data with the history. Reports missing or altered acknowledged writes, and unexpected keys.
    pub fn compare(&self, pairs: &[KeyValue]) -> Vec<String> {
        let held: BTreeMap<&[u8], &KeyValue> = pairs.iter().map(|pair| (pair.key.as_ref(), pair)).collect();
        let mut wrong = Vec::new();
        for (key, acknowledged) in &self.acknowledged {
            match held.get(key.as_bytes()) {
                None => wrong.push(format!(
                    "{key} was acknowledged at revision {} and is missing",
                    acknowledged.revision
                )),
                Some(pair) if pair.value != acknowledged.value.as_bytes() => {
                    wrong.push(format!("{key} has a different value than the one acknowledged"));
                }
                Some(pair) if pair.mod_revision != acknowledged.revision => wrong.push(format!(
                    "{key} was acknowledged at revision {} but has revision {}",
                    acknowledged.revision, pair.mod_revision
                )),
                Some(_) => {}
            }
        }
        for pair in pairs {
            let key = String::from_utf8_lossy(&pair.key).into_owned();
            let known = self.acknowledged.contains_key(&key)
                || self
                    .unknown
                    .get(&key)
                    .is_some_and(|value| pair.value == value.as_bytes());
            if !known {
                wrong.push(format!("{key} has a value that no client wrote"));
            }
        }
        wrong
    }
}

/// Returns the longest gap between the unordered `times`, or `None` if there are fewer than two.
pub fn longest_silence(times: impl IntoIterator<Item = Instant>) -> Option<Duration> {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(start: Instant) -> WriteHistory {
        let mut history = WriteHistory::default();
        for (number, at_ms) in [(1, 10), (2, 20), (3, 900), (4, 910)] {
            let at = start + Duration::from_millis(at_ms);
            let acknowledged = AcknowledgedWrite {
                value: format!("v{number}"),
                revision: number,
                at,
            };
            history.acknowledged.insert(format!("k{number}"), acknowledged);
        }
        history.unknown.insert("u".to_owned(), "maybe".to_owned());
        history
    }

    fn pair(key: &str, value: &str, revision: i64) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            mod_revision: revision,
            ..KeyValue::default()
        }
    }

    fn held() -> Vec<KeyValue> {
        (1..=4)
            .map(|number| pair(&format!("k{number}"), &format!("v{number}"), number))
            .collect()
    }

    #[test]
    fn longest_write_gap_is_measured_from_fault_time() {
        let start = Instant::now();
        let history = history(start);
        let from = start + Duration::from_millis(15);
        assert_eq!(
            history.longest_silence_after(from),
            Some(Duration::from_millis(880))
        );
        assert_eq!(
            history.longest_silence_after(start + Duration::from_secs(1)),
            None
        );
    }

    /// The check detects each kind of loss, and accepts the permitted outcomes.
    #[test]
    fn compare_detects_lost_writes() {
        let history = history(Instant::now());
        assert_eq!(history.compare(&held()), Vec::<String>::new());
        let mut with_unknown = held();
        with_unknown.push(pair("u", "maybe", 5));
        assert_eq!(history.compare(&with_unknown), Vec::<String>::new());

        let mut missing = held();
        missing.remove(1);
        let mut changed = held();
        changed[0].value = "other".into();
        let mut moved = held();
        moved[2].mod_revision = 7;
        let mut foreign = held();
        foreign.push(pair("x", "y", 5));
        let mut unknown_changed = held();
        unknown_changed.push(pair("u", "other", 5));
        for wrong in [missing, changed, moved, foreign, unknown_changed] {
            assert_eq!(history.compare(&wrong).len(), 1, "{wrong:?}");
        }
    }
}

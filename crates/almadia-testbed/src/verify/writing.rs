//! Writes through one member and finds the entry in the members' logs.

use std::collections::BTreeSet;
use std::time::Duration;

use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::{LogRequest, LogResponse};
use almadia_proto::etcdserverpb::PutRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;

use super::cluster::{PATIENCE, TestCluster};
use crate::remote::retry;
use almadia_client::cluster::patient_request;
use almadia_client::error_class::{ErrorClass, classify, without_origin};
use almadia_client::log;
use almadia_client::log_compare::{Verdict, compare};
use almadia_client::login::Connection;
use almadia_client::position::Position;

/// Timeout for a write that must succeed, slightly above the member's own timeout.
const WRITE_MAX: Duration = Duration::from_secs(10);
/// Timeout for reading one member's log.
const ASK_MAX: Duration = Duration::from_secs(5);

/// The log position of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritePosition {
    /// The written key.
    pub key: String,
    /// Log index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The leader ID reported by the responding member.
    pub leader: u64,
}

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was committed.
    Written(WritePosition),
    /// The write may or may not be applied.
    Unknown(String),
    /// The write was rejected.
    Refused(String),
}

/// Sends a put over `connection`, using the key as the value.
pub async fn put(connection: Connection, key: String, limit: Duration) -> WriteOutcome {
    let message = PutRequest {
        key: key.clone().into(),
        value: key.clone().into(),
        ..PutRequest::default()
    };
    let mut client = KvClient::new(connection);
    match tokio::time::timeout(limit, client.put(patient_request(message))).await {
        Err(_) => WriteOutcome::Unknown(format!("no response within {} s", limit.as_secs())),
        Ok(Err(status)) => {
            let reason = without_origin(status.message()).to_owned();
            match classify(&status) {
                ErrorClass::Unknown => WriteOutcome::Unknown(reason),
                _ => WriteOutcome::Refused(reason),
            }
        }
        Ok(Ok(answer)) => {
            let position = Position::read(answer.metadata(), answer.get_ref().header.as_ref());
            match (position.log_index, position.term, position.leader) {
                (Some(index), Some(term), Some(leader)) => WriteOutcome::Written(WritePosition {
                    key,
                    index,
                    term,
                    leader,
                }),
                _ => WriteOutcome::Refused(
                    "the response does not include the log index, term and leader".to_owned(),
                ),
            }
        }
    }
}

impl TestCluster {
    /// Writes through this member; the write must succeed.
    pub async fn write(&self, member: usize, name: &str) -> Result<WritePosition, String> {
        let key = self.key(name);
        match put(self.connect(member).await?.connection(), key, WRITE_MAX).await {
            WriteOutcome::Written(written) => Ok(written),
            WriteOutcome::Unknown(reason) | WriteOutcome::Refused(reason) => Err(format!(
                "a write through {} failed: {reason}",
                self.members[member].name
            )),
        }
    }

    /// Writes three keys in a row.
    pub async fn write_three(&self, member: usize, name: &str) -> Result<Vec<WritePosition>, String> {
        let mut written = Vec::new();
        for number in 1..=3 {
            written.push(self.write(member, &format!("{name}-{number}")).await?);
        }
        Ok(written)
    }

    /// A member's log from `from` on, including uncommitted entries.
    pub async fn raw_log(&self, member: usize, from: u64) -> Result<LogResponse, String> {
        let mut client = AdminClient::new(self.connect(member).await?.connection());
        let asked = tokio::time::timeout(ASK_MAX, client.log(LogRequest { from, limit: 0 })).await;
        let named = |reason: &str| format!("cannot read the log of {}: {reason}", self.members[member].name);
        match asked {
            Err(_) => Err(named("timed out waiting for a response")),
            Ok(Err(status)) => Err(named(status.message())),
            Ok(Ok(answer)) => Ok(answer.into_inner()),
        }
    }

    /// Waits until a member has all these entries and knows that they are committed.
    pub async fn holds(&self, member: usize, written: &[WritePosition]) -> Result<(), String> {
        let wanted: BTreeSet<(u64, u64)> = written.iter().map(|entry| (entry.index, entry.term)).collect();
        let (Some(first), Some(last)) = (wanted.first(), wanted.last()) else {
            return Ok(());
        };
        let look = || async {
            let addresses = vec![self.members[member].address.clone()];
            let logs = log::ask_all(addresses, first.0, last.0 - first.0 + 1, &self.client).await;
            let log = &logs[0];
            let held: BTreeSet<(u64, u64)> =
                log.places.iter().map(|place| (place.index, place.term)).collect();
            // Entries that are no longer in the log are in a checkpoint, and were committed before.
            let is_held = |place: &(u64, u64)| place.0 < log.first || held.contains(place);
            if log.failure.is_none() && wanted.iter().all(is_held) {
                return Ok(());
            }
            let behind = || {
                format!(
                    "its commit index is {}, expected at least {}",
                    log.committed, last.0
                )
            };
            let (name, reason) = (
                &self.members[member].name,
                log.failure.clone().unwrap_or_else(behind),
            );
            Err(format!("{name} does not have all entries: {reason}"))
        };
        retry(PATIENCE, look).await
    }

    /// Checks that all members' logs match from index `from` up to the lowest commit index.
    pub async fn logs_are_equal(&self, from: u64) -> Result<(), String> {
        let logs = log::ask_all(self.addresses(), from, u64::MAX, &self.client).await;
        if let Some(log) = logs.iter().find(|log| log.failure.is_some()) {
            let reason = log.failure.clone().unwrap_or_default();
            return Err(format!("cannot read the log of {}: {reason}", log.name));
        }
        match compare(&logs) {
            Verdict::Same { .. } => Ok(()),
            Verdict::NothingInCommon => Err("the members' logs have no committed entry in common".to_owned()),
            Verdict::Different { index, .. } => Err(format!("the members' logs differ at log index {index}")),
        }
    }

    /// Checks that every member returns the written values of these keys in linearizable reads.
    pub async fn all_read(&self, keys: &[String]) -> Result<(), String> {
        for member in 0..self.members.len() {
            let (client, name) = (self.connect(member).await?, &self.members[member].name);
            for key in keys {
                let found = tokio::time::timeout(WRITE_MAX, client.get(key)).await;
                let found = found.map_err(|_| format!("timed out waiting for {name} to serve a read"))??;
                if found.is_none_or(|pair| pair.value != key.as_bytes()) {
                    return Err(format!("{name} does not have {key}"));
                }
            }
        }
        Ok(())
    }
}

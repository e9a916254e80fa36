//! Reads the status of each member of a cluster, and waits for a condition.

use crate::client::MemberClient;
use crate::writers::WriteHistory;
use almadia_client::global::{Address, address};
use almadia_client::internal::statuses;
use almadia_client::login::Login;
use almadia_client::tls::Security;
use almadia_proto::etcdserverpb::StatusResponse;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The request timeout and the polling interval.
const ASK_MAX: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(20);
/// Timeout for reading all of a member's data.
const READ_MAX: Duration = Duration::from_secs(30);

/// The status of each member, indexed by ordinal.
pub type Statuses = Vec<Result<StatusResponse, String>>;

/// The leader, according to the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The leader's index in the member list.
    pub ordinal: usize,
    /// The leader's member ID.
    pub member: u64,
    /// The leader's term.
    pub term: u64,
}

/// A client-side handle to the members of a cluster.
#[derive(Clone)]
pub struct RemoteCluster {
    /// The name and client address of each member.
    members: Vec<(String, Address)>,
    login: Option<Arc<Login>>,
    ask_max: Duration,
}

impl RemoteCluster {
    /// Creates a handle that calls these members as the given user.
    pub fn new(members: Vec<(String, Address)>, login: Option<Arc<Login>>) -> Self {
        Self {
            members,
            login,
            ask_max: ASK_MAX,
        }
    }

    /// Sets the timeout for status requests.
    #[must_use]
    pub fn with_ask_max(self, ask_max: Duration) -> Self {
        Self { ask_max, ..self }
    }

    /// Creates a handle for the members at these URLs, named `almadia-0`, `almadia-1` and so on.
    ///
    /// # Errors
    /// Fails on an invalid URL.
    pub fn at(urls: &[String]) -> Result<Self, String> {
        let named = |(ordinal, url): (usize, &String)| {
            let address = address(url, &Security::default()).map_err(|error| error.to_string())?;
            Ok((format!("almadia-{ordinal}"), address))
        };
        let members = urls
            .iter()
            .enumerate()
            .map(named)
            .collect::<Result<_, String>>()?;
        Ok(Self::new(members, None))
    }

    /// Fetches the status of all members concurrently.
    pub async fn statuses(&self) -> Statuses {
        let addresses = self.members.iter().map(|(_, address)| address.clone()).collect();
        let asked = statuses(addresses, self.ask_max, self.login.clone()).await;
        asked
            .into_iter()
            .map(|asked| asked.answer.map_err(|failure| failure.message))
            .collect()
    }

    /// Polls the members' statuses until `found` returns a value.
    ///
    /// # Errors
    /// Describes the last statuses on a timeout.
    pub async fn wait_for<T>(
        &self,
        limit: Duration,
        found: impl FnMut(&Statuses) -> Option<T>,
    ) -> Result<T, String> {
        self.poll(limit, found).await.map_err(|last| self.describe(&last))
    }

    /// Polls the statuses at least once, until `found` returns a value.
    ///
    /// # Errors
    /// Returns the last statuses, unformatted, on a timeout.
    pub async fn poll<T>(
        &self,
        limit: Duration,
        mut found: impl FnMut(&Statuses) -> Option<T>,
    ) -> Result<T, Statuses> {
        let deadline = Instant::now() + limit;
        loop {
            let statuses = self.statuses().await;
            if let Some(found) = found(&statuses) {
                return Ok(found);
            }
            if Instant::now() >= deadline {
                return Err(statuses);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Describes each member's status in one line.
    pub fn describe(&self, statuses: &Statuses) -> String {
        let describe = |((name, _), status): (&(String, _), &Result<StatusResponse, String>)| match status {
            Ok(status) => format!(
                "{name}: term {}, leader {:x}, committed {}, applied {}, revision {}",
                status.raft_term,
                status.leader,
                status.raft_index,
                status.raft_applied_index,
                status.header.as_ref().map_or(0, |header| header.revision)
            ),
            Err(reason) => format!("{name}: {reason}"),
        };
        let each: Vec<String> = self.members.iter().zip(statuses).map(describe).collect();
        each.join("; ")
    }

    /// Connects to one member.
    ///
    /// # Errors
    /// Fails if the member is unreachable.
    pub async fn client(&self, ordinal: usize) -> Result<MemberClient, String> {
        let (name, address) = &self.members[ordinal];
        MemberClient::connect_as(name, address, self.login.as_deref()).await
    }

    /// Compares the acknowledged writes under a prefix with every member's data. A member may be briefly unavailable,
    /// but its data must be correct once it responds.
    ///
    /// # Errors
    /// Describes the first member that has incorrect data or cannot be read.
    pub async fn holds(&self, history: &WriteHistory, prefix: &str) -> Result<(), String> {
        for (ordinal, (name, _)) in self.members.iter().enumerate() {
            let read = || async {
                let read = async { self.client(ordinal).await?.contents(prefix).await };
                let read = tokio::time::timeout(READ_MAX, read).await;
                read.unwrap_or_else(|_| Err(format!("timed out waiting for a response from {name}")))
            };
            let contents = retry(READ_MAX, read).await?;
            let wrong = history.compare(&contents.pairs);
            if let Some(first) = wrong.first() {
                return Err(format!(
                    "{name} has {} inconsistencies; the first: {first}",
                    wrong.len()
                ));
            }
        }
        Ok(())
    }
}

/// Retries `attempt` until it succeeds, or returns its last error once `limit` has elapsed.
pub(crate) async fn retry<T, E, F>(limit: Duration, mut attempt: impl FnMut() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => {}
            outcome => return outcome,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The member that reports itself as leader in the highest term.
pub fn claimed_leader(statuses: &Statuses) -> Option<Leader> {
    let claim = |(ordinal, status): (usize, &Result<StatusResponse, String>)| {
        let status = status.as_ref().ok()?;
        let member = status.header.as_ref()?.member_id;
        (status.leader != 0 && status.leader == member).then_some(Leader {
            ordinal,
            member,
            term: status.raft_term,
        })
    };
    statuses
        .iter()
        .enumerate()
        .filter_map(claim)
        .max_by_key(|leader| leader.term)
}

/// The [`claimed_leader`], if a majority of all members agrees on leader and term.
pub fn agreed_leader(statuses: &Statuses) -> Option<Leader> {
    let leader = claimed_leader(statuses)?;
    let agrees = |status: &&StatusResponse| (status.leader, status.raft_term) == (leader.member, leader.term);
    (statuses.iter().flatten().filter(agrees).count() > statuses.len() / 2).then_some(leader)
}

/// Returns the members' common revision, if they all agree and have applied up to their commit index.
pub fn same_revision(statuses: &Statuses) -> Option<i64> {
    let mut revisions = Vec::with_capacity(statuses.len());
    let mut committed = 0;
    for status in statuses {
        let status = status.as_ref().ok()?;
        revisions.push((status.header.as_ref()?.revision, status.raft_applied_index));
        committed = committed.max(status.raft_index);
    }
    let (first, _) = *revisions.first()?;
    let all_equal = revisions
        .iter()
        .all(|(revision, applied)| *revision == first && *applied >= committed);
    all_equal.then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::etcdserverpb::ResponseHeader;

    fn status(
        member: u64,
        leader: u64,
        term: u64,
        revision: i64,
        applied: u64,
    ) -> Result<StatusResponse, String> {
        Ok(StatusResponse {
            header: Some(ResponseHeader {
                member_id: member,
                revision,
                ..ResponseHeader::default()
            }),
            leader,
            raft_term: term,
            raft_index: 10,
            raft_applied_index: applied,
            ..StatusResponse::default()
        })
    }

    fn gone() -> Result<StatusResponse, String> {
        Err("connection refused".to_owned())
    }

    #[test]
    fn agreed_leader_requires_majority() {
        let leader = Some(Leader {
            ordinal: 1,
            member: 11,
            term: 3,
        });
        assert_eq!(
            agreed_leader(&vec![status(10, 11, 3, 1, 1), status(11, 11, 3, 1, 1), gone()]),
            leader
        );
        assert_eq!(
            agreed_leader(&vec![status(10, 11, 2, 1, 1), status(11, 11, 3, 1, 1), gone()]),
            None,
            "an older term"
        );
        assert_eq!(
            agreed_leader(&vec![gone(), status(11, 11, 3, 1, 1), gone()]),
            None,
            "alone"
        );
        assert_eq!(
            agreed_leader(&vec![status(10, 11, 3, 1, 1), gone(), status(12, 11, 3, 1, 1)]),
            None,
            "it does not say so"
        );
        let old_and_new = vec![
            status(10, 10, 2, 1, 1),
            status(11, 11, 3, 1, 1),
            status(12, 11, 3, 1, 1),
        ];
        assert_eq!(agreed_leader(&old_and_new), leader);
        let without_majority = vec![status(10, 10, 2, 1, 1), status(11, 11, 3, 1, 1), gone()];
        assert_eq!(claimed_leader(&without_majority), leader);
    }

    #[test]
    fn same_revision_requires_all_members_fully_applied() {
        assert_eq!(
            same_revision(&vec![status(1, 1, 1, 5, 10), status(2, 1, 1, 5, 10)]),
            Some(5)
        );
        assert_eq!(
            same_revision(&vec![status(1, 1, 1, 5, 10), status(2, 1, 1, 5, 9)]),
            None,
            "not all applied"
        );
        assert_eq!(
            same_revision(&vec![status(1, 1, 1, 5, 10), status(2, 1, 1, 4, 10)]),
            None
        );
        assert_eq!(same_revision(&vec![status(1, 1, 1, 5, 10), gone()]), None);
    }
}

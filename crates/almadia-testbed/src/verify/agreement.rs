//! Tests log replication while followers are isolated: `TestAcuerdosConFallos`.

use std::time::{Duration, Instant};

use almadia_proto::almadia_v1::LogEntry;
use tokio::task::JoinSet;

use super::cluster::{PATIENCE, TestCluster};
use super::lines::ProgressLine;
use super::reporter::Reporter;
use super::writing::{WriteOutcome, WritePosition, put};

/// Ordinals of the isolated follower and of the leader, which are fixed by the suite's expected output.
const FIRST: usize = 0;
const LEADER: usize = 1;

/// How long to wait for a write that cannot commit, spanning several elections.
const UNKNOWN_AFTER: Duration = Duration::from_secs(3);
/// Number of concurrent writes.
const WRITES: usize = 5;
const PAUSE: Duration = Duration::from_millis(50);

/// Commits three writes while a follower is isolated and three after it rejoins. Every member must have all six.
pub async fn follower_cut(cluster: &mut TestCluster, reporter: &mut Reporter) -> Result<(), String> {
    cluster.lead(LEADER).await?;
    reporter.says(ProgressLine::Cutting(cluster.members[FIRST].ordinal))?;
    cluster.isolate(&[FIRST]).await?;
    let mut written = cluster.write_three(LEADER, "T5a").await?;
    for member in cluster.others(&[FIRST]) {
        good(cluster, reporter, member, &written).await?;
    }
    reporter.says(ProgressLine::Healing(cluster.members[FIRST].ordinal))?;
    cluster.heal(&[FIRST]).await?;
    written.extend(cluster.write_three(LEADER, "T5b").await?);
    for member in cluster.others(&[]) {
        good(cluster, reporter, member, &written).await?;
    }
    cluster.logs_are_equal(written[0].index).await
}

async fn good(
    cluster: &TestCluster,
    reporter: &mut Reporter,
    member: usize,
    written: &[WritePosition],
) -> Result<(), String> {
    cluster.holds(member, written).await?;
    reporter.says(ProgressLine::Good(cluster.members[member].ordinal))
}

/// Checks that three writes stay pending while all followers are isolated, then commit with three more after healing.
pub async fn no_agreement(cluster: &mut TestCluster, reporter: &mut Reporter) -> Result<(), String> {
    cluster.lead(LEADER).await?;
    let before = cluster.raw_log(LEADER, u64::MAX).await?.last;
    // Connected in advance: the operations must arrive while the leader still leads.
    let connection = cluster.connect(LEADER).await?.connection();
    let followers = cluster.others(&[LEADER]);
    for member in &followers {
        reporter.says(ProgressLine::Cutting(cluster.members[*member].ordinal))?;
    }
    cluster.isolate(&followers).await?;
    let keys: Vec<String> = (1..=3)
        .map(|number| cluster.key(&format!("T5c-{number}")))
        .collect();
    let mut asked = JoinSet::new();
    for key in keys.clone() {
        asked.spawn(put(connection.clone(), key, PATIENCE));
    }
    stay_unknown(&mut asked).await?;
    let pending = pending(cluster, before).await?;
    reporter.says(ProgressLine::NotCommitted(cluster.members[LEADER].ordinal))?;
    heal_in_turn(cluster, reporter, &followers, &pending).await?;
    for fate in asked.join_all().await {
        if let WriteOutcome::Refused(reason) = fate {
            return Err(format!(
                "an operation was rejected after it had been appended to the log: {reason}"
            ));
        }
    }
    cluster.leader().await?;
    let mut written = pending;
    written.extend(cluster.write_three(LEADER, "T5d").await?);
    for member in cluster.others(&[]) {
        good(cluster, reporter, member, &written).await?;
    }
    cluster.all_read(&keys).await?;
    cluster.logs_are_equal(before).await
}

/// Checks that no write is committed or rejected before the timeout. The requests stay open, so that a write that is
/// not yet in the log is proposed once there is a leader again.
async fn stay_unknown(asked: &mut JoinSet<WriteOutcome>) -> Result<(), String> {
    let over = tokio::time::sleep(UNKNOWN_AFTER);
    tokio::pin!(over);
    loop {
        let fate = tokio::select! {
            () = &mut over => return Ok(()),
            Some(fate) = asked.join_next() => fate,
            else => return Ok(()),
        };
        match fate.expect("a call neither panics nor is cancelled") {
            WriteOutcome::Unknown(_) => {}
            WriteOutcome::Written(written) => {
                return Err(format!(
                    "an operation committed at log index {} without a majority",
                    written.index
                ));
            }
            WriteOutcome::Refused(reason) => {
                return Err(format!("an operation was not appended to the log: {reason}"));
            }
        }
    }
}

/// Returns the positions of the leader's uncommitted entries.
async fn pending(cluster: &TestCluster, before: u64) -> Result<Vec<WritePosition>, String> {
    let log = cluster.raw_log(LEADER, before + 1).await?;
    let own = cluster.key("T5c-");
    let is_own = |entry: &&LogEntry| entry.description.contains(&own);
    let pending: Vec<&LogEntry> = log.entries.iter().filter(is_own).collect();
    if pending.is_empty() {
        return Err(
            "the leader appended none of the operations to its log before it stepped down".to_owned(),
        );
    }
    if let Some(entry) = pending.iter().find(|entry| entry.index <= log.committed) {
        return Err(format!(
            "log index {} is committed without a majority",
            entry.index
        ));
    }
    let written = |entry: &LogEntry| WritePosition {
        key: String::new(),
        index: entry.index,
        term: entry.term,
        leader: cluster.members[LEADER].id,
    };
    Ok(pending.into_iter().map(written).collect())
}

/// Reconnects just enough followers for a quorum, in which only the old leader, which has the pending entries, can be
/// elected. The rest are reconnected after those entries commit, because they could otherwise elect another leader.
async fn heal_in_turn(
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    followers: &[usize],
    pending: &[WritePosition],
) -> Result<(), String> {
    let majority = cluster.members.len() / 2 + 1;
    let needed = majority - 1;
    for (count, member) in followers.iter().enumerate() {
        reporter.says(ProgressLine::Healing(cluster.members[*member].ordinal))?;
        cluster.heal(&[*member]).await?;
        if count + 1 == needed {
            cluster.holds(LEADER, pending).await?;
        }
    }
    Ok(())
}

/// Checks that five concurrent operations produce five entries on all members.
pub async fn at_the_same_time(cluster: &mut TestCluster, reporter: &mut Reporter) -> Result<(), String> {
    let leader = cluster.leader().await?;
    let before = cluster.raw_log(leader.ordinal, u64::MAX).await?.last;
    let mut asked = JoinSet::new();
    for number in 0..WRITES {
        // Through all members in turn: each of them accepts any request.
        let connection = cluster
            .connect(number % cluster.members.len())
            .await?
            .connection();
        asked.spawn(put(connection, cluster.key(&format!("T5e-{number}")), PATIENCE));
    }
    let mut written = Vec::new();
    for fate in asked.join_all().await {
        match fate {
            WriteOutcome::Written(one) => written.push(one),
            WriteOutcome::Unknown(reason) | WriteOutcome::Refused(reason) => {
                return Err(format!("an operation failed: {reason}"));
            }
        }
    }
    written.sort_by_key(|one| one.index);
    if written.windows(2).any(|pair| pair[0].index == pair[1].index) || written[0].index <= before {
        return Err(format!(
            "five operations did not get five distinct log entries: {written:?}"
        ));
    }
    advanced(cluster, leader.ordinal, before, &written).await?;
    for member in cluster.others(&[]) {
        good(cluster, reporter, member, &written).await?;
    }
    let keys: Vec<String> = written.iter().map(|one| one.key.clone()).collect();
    cluster.all_read(&keys).await
}

/// Checks that the log has exactly one new entry per write, ignoring entries from other clients.
async fn advanced(
    cluster: &TestCluster,
    member: usize,
    before: u64,
    written: &[WritePosition],
) -> Result<(), String> {
    let own = cluster.key("T5e-");
    let deadline = Instant::now() + PATIENCE;
    loop {
        let log = cluster.raw_log(member, before + 1).await?;
        let entries = log
            .entries
            .iter()
            .filter(|entry| entry.description.contains(&own))
            .count();
        if entries == written.len() {
            return Ok(());
        }
        if entries > written.len() || Instant::now() >= deadline {
            return Err(format!(
                "{} operations produced {entries} log entries",
                written.len()
            ));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

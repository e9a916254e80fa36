//! Checks start, election and first writes: `TestPrimerasPruebas`.

use super::cluster::TestCluster;
use super::lines::ProgressLine;
use super::reporter::Reporter;
use crate::remote::Leader;

/// Checks that all members start and respond, and that suite-managed members restart cleanly.
pub async fn start(cluster: &mut TestCluster) -> Result<(), String> {
    all_answer(cluster).await?;
    cluster.restart_own().await?;
    all_answer(cluster).await
}

async fn all_answer(cluster: &TestCluster) -> Result<(), String> {
    cluster
        .wait("all members to respond", |statuses| {
            cluster.all_are_themselves(statuses).then_some(())
        })
        .await
}

/// Checks that the term has exactly one leader and that all members agree on it.
pub async fn first_leader(cluster: &mut TestCluster, reporter: &mut Reporter) -> Result<(), String> {
    reporter.says(ProgressLine::LookingForLeader)?;
    let leader = cluster.leader().await?;
    let statuses = cluster.remote().statuses().await;
    let leads = |member: &usize| {
        let answer = statuses[*member].as_ref().ok();
        answer.is_some_and(|answer| {
            answer.leader == cluster.members[*member].id && answer.raft_term == leader.term
        })
    };
    let leaders: Vec<&str> = (0..cluster.members.len())
        .filter(leads)
        .map(|member| cluster.members[member].name.as_str())
        .collect();
    match leaders[..] {
        [_] => Ok(()),
        [] => Err(format!("term {} no longer has a leader", leader.term)),
        _ => Err(format!(
            "{} all claim to be the leader in term {}",
            leaders.join(", "),
            leader.term
        )),
    }
}

/// Isolates the leader, and checks that another is elected in a higher term and the old one rejoins as a follower.
pub async fn new_leader(cluster: &mut TestCluster, reporter: &mut Reporter) -> Result<(), String> {
    let old = cluster.leader().await?;
    reporter.says(line_of(cluster, old))?;
    cluster.isolate(&[old.ordinal]).await?;
    let new = cluster.leader_without(old).await?;
    reporter.says(line_of(cluster, new))?;
    cluster.heal(&[old.ordinal]).await?;
    let after = cluster
        .wait("the old leader to rejoin", |statuses| {
            cluster.agreed(statuses, &[]).filter(|now| now.term >= new.term)
        })
        .await?;
    if after.ordinal == old.ordinal {
        return Err(format!(
            "the old leader {} rejoined and became the leader again, in term {}",
            cluster.members[old.ordinal].name, after.term
        ));
    }
    Ok(())
}

/// Checks that three sequential writes commit as distinct entries under the same leader.
pub async fn three_operations(cluster: &mut TestCluster) -> Result<(), String> {
    let leader = cluster.leader().await?;
    let written = cluster.write_three(leader.ordinal, "T4").await?;
    let id = cluster.members[leader.ordinal].id;
    for pair in written.windows(2) {
        if pair[0].index >= pair[1].index {
            return Err(format!(
                "log indexes did not increase: {} was followed by {}",
                pair[0].index, pair[1].index
            ));
        }
    }
    if let Some(other) = written
        .iter()
        .find(|written| written.term != leader.term || written.leader != id)
    {
        return Err(format!(
            "the leader changed during the test: term {} became {}",
            leader.term, other.term
        ));
    }
    for member in cluster.others(&[]) {
        cluster.holds(member, &written).await?;
    }
    Ok(())
}

fn line_of(cluster: &TestCluster, leader: Leader) -> ProgressLine {
    ProgressLine::Leader(cluster.members[leader.ordinal].ordinal, leader.term)
}

//! Injects faults while clients write (`--disruptive`).
//!
//! No member may lose an acknowledged write.

use std::time::{Duration, Instant};

use super::cluster::TestCluster;
use super::hooks::Hooks;
use super::lines::AcceptanceTest;
use super::load::WriteLoad;
use super::reporter::Reporter;
use super::writing::{WriteOutcome, put};
use crate::remote::Leader;

/// Timeout for a killed or wiped member to recover. A lost disk with a million keys is repaired within two minutes.
const RETURN_MAX: Duration = Duration::from_secs(120);
/// Timeout for a write through an isolated member.
const STRANDED_MAX: Duration = Duration::from_secs(2);
/// The number of members that scaling adds and removes.
const SCALE_BY: usize = 2;

/// Runs one fault scenario under load.
pub async fn run(
    test: AcceptanceTest,
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
) -> Result<(), String> {
    let before = cluster.leader().await?;
    // A member with a full disk may reject writes with good reason.
    let follower = cluster.others(&[before.ordinal])[0];
    let load = WriteLoad::start(
        cluster,
        test.key(),
        (test == AcceptanceTest::FullDisk).then_some(follower),
    );
    let began = Instant::now();
    let outcome = match test {
        AcceptanceTest::LeaderKilled => leader_killed(cluster, reporter, hooks, before).await,
        AcceptanceTest::Partition => partition(cluster, reporter, before).await,
        AcceptanceTest::LostDisk => lost_disk(cluster, reporter, hooks, follower).await,
        AcceptanceTest::Scale => scale(cluster, reporter, hooks).await,
        AcceptanceTest::FullDisk => full_disk(cluster, reporter, hooks, before, follower).await,
        _ => unreachable!("the other tests run elsewhere"),
    };
    if outcome.is_ok() {
        cluster.leader_within(RETURN_MAX).await?;
    }
    let judged = load.judge(cluster, began).await;
    outcome?;
    let result = judged?;
    let silence = result.silence.map_or(0, |silence| silence.as_millis());
    reporter.tells_pair(
        format!(
            "Escrituras confirmadas: {}; perdidas: 0; de resultado desconocido: {}; tiempo máximo sin confirmar: {silence} ms",
            result.acknowledged, result.unknown
        ),
        format!(
            "Acknowledged writes: {}; lost: 0; of unknown outcome: {}; longest time without one: {silence} ms",
            result.acknowledged, result.unknown
        ),
    )
}

/// Kills the leader under load. A new leader must be elected, and the old one must rejoin and catch up.
async fn leader_killed(
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
    old: Leader,
) -> Result<(), String> {
    let name = cluster.members[old.ordinal].name.clone();
    reporter.tells_pair(
        format!(
            "Matamos al líder, {name} (mandato {}), mientras cuatro clientes escriben",
            old.term
        ),
        format!(
            "We kill the leader, {name} (term {}), while four clients write",
            old.term
        ),
    )?;
    let killed = Instant::now();
    hooks.kill(cluster, old.ordinal).await?;
    let new = cluster.leader_without(old).await?;
    let (next, after_ms) = (&cluster.members[new.ordinal].name, killed.elapsed().as_millis());
    reporter.tells_pair(
        format!("Lidera {next} en el mandato {}, {after_ms} ms después", new.term),
        format!("{next} leads in term {}, {after_ms} ms later", new.term),
    )?;
    hooks.start(cluster, old.ordinal).await?;
    let back = cluster.leader_within(RETURN_MAX).await;
    back.map_err(|reason| {
        format!("{name} did not restart; if no supervisor restarts it, specify --start-command: {reason}")
    })?;
    reporter.tells_pair(
        format!("{name} ha vuelto y sigue al líder"),
        format!("{name} is back and follows"),
    )
}

/// Partitions the leader from the majority, and checks that it acknowledges no writes.
async fn partition(cluster: &mut TestCluster, reporter: &mut Reporter, old: Leader) -> Result<(), String> {
    let name = cluster.members[old.ordinal].name.clone();
    reporter.tells_pair(
        format!("Partimos la red: {name}, que lidera, queda a un lado; los demás, al otro"),
        format!("We partition the network: {name}, the leader, is on one side, the others on the other"),
    )?;
    let connection = cluster.connect(old.ordinal).await?.connection();
    cluster.isolate(&[old.ordinal]).await?;
    let key = cluster.key("stranded");
    match put(connection, key, STRANDED_MAX).await {
        WriteOutcome::Written(_) => return Err(format!("{name} acknowledged a write without a majority")),
        WriteOutcome::Unknown(_) | WriteOutcome::Refused(_) => reporter.tells_pair(
            format!("{name} no confirma la escritura que recibe: no tiene mayoría"),
            format!("{name} does not acknowledge the write it is given: it has no majority"),
        )?,
    }
    let new = cluster.leader_without(old).await?;
    let next = &cluster.members[new.ordinal].name;
    reporter.tells_pair(
        format!(
            "La mayoría elige a {next} en el mandato {} y sigue escribiendo",
            new.term
        ),
        format!(
            "The majority elects {next} in term {} and goes on writing",
            new.term
        ),
    )?;
    cluster.heal(&[old.ordinal]).await?;
    reporter.tells_pair(
        format!("Unimos la red: {name} vuelve como seguidor"),
        format!("We join the network again: {name} comes back as a follower"),
    )
}

/// Wipes a follower's disk, and checks that it recovers all data from its peers.
async fn lost_disk(
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
    member: usize,
) -> Result<(), String> {
    let name = cluster.members[member].name.clone();
    reporter.tells_pair(
        format!("{name} pierde su disco: vuelve sin datos"),
        format!("{name} loses its disk: it comes back without data"),
    )?;
    let wiped = Instant::now();
    hooks.wipe(cluster, member).await?;
    // It may have another ID now: a new member that replaces the old one.
    cluster
        .find_members_again(cluster.members.len(), RETURN_MAX)
        .await?;
    let after_ms = wiped.elapsed().as_millis();
    reporter.tells_pair(
        format!("{name} vota y responde otra vez, {after_ms} ms después, sin que nadie hiciera nada"),
        format!("{name} votes and answers again, {after_ms} ms later, without help"),
    )
}

/// Scales the cluster up and back down under load.
async fn scale(cluster: &mut TestCluster, reporter: &mut Reporter, hooks: &Hooks) -> Result<(), String> {
    let size = cluster.members.len();
    let grown = size + SCALE_BY;
    for wanted in [grown, size] {
        reporter.tells_pair(
            format!("Pedimos {wanted} miembros"),
            format!("We ask for {wanted} members"),
        )?;
        let asked = Instant::now();
        if wanted == grown {
            hooks.grow(cluster, grown).await?;
        } else {
            hooks.shrink(cluster, size).await?;
        }
        cluster.find_members_again(wanted, RETURN_MAX).await?;
        let after_ms = asked.elapsed().as_millis();
        reporter.tells_pair(
            format!("Hay {wanted} miembros con voto, {after_ms} ms después"),
            format!("There are {wanted} voters, {after_ms} ms later"),
        )?;
    }
    // Members that have left are stopped, as Kubernetes does.
    match &mut cluster.own {
        Some(own) => own.stop_surplus().await,
        None => Ok(()),
    }
}

/// Fills a follower's disk. The cluster must stay available, and the follower must catch up once space is freed.
async fn full_disk(
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
    leader: Leader,
    member: usize,
) -> Result<(), String> {
    let name = cluster.members[member].name.clone();
    if hooks.give_small_disk(cluster, member)? {
        reporter.tells_pair(
            format!("{name} recibe un disco pequeño y vacío"),
            format!("{name} gets a small empty disk"),
        )?;
        cluster
            .find_members_again(cluster.members.len(), RETURN_MAX)
            .await?;
    }
    reporter.tells_pair(
        format!("Llenamos el disco de {name}"),
        format!("We fill the disk of {name}"),
    )?;
    hooks.fill(cluster, member).await?;
    let written = cluster.write_three(leader.ordinal, "full").await;
    // Freed whatever the result was.
    hooks.free(cluster, member).await?;
    let written = written?;
    reporter.tells_pair(
        "Las escrituras siguen en los demás; devolvemos el espacio".to_owned(),
        "Writes go on at the others; we give the room back".to_owned(),
    )?;
    cluster.holds(member, &written).await?;
    reporter.tells_pair(
        format!("{name} se ha puesto al día"),
        format!("{name} has caught up"),
    )
}

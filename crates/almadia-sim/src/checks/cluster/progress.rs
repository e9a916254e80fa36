//! Checks liveness under slow, hung or full disks and high network latency.
//!
//! [`availability`](super::availability) does not apply while disks or links are slow. This check requires that:
//!
//! - While a majority of voters has working disks and links, a write commits within a deadline derived from their
//!   latencies, and from the snapshot size if the majority depends on a member that is receiving one.
//! - A leader with a hung disk or apply thread is replaced within the same deadline, unless all successors are leaving.
//! - While all voters are equally slow and nothing changes, leadership is stable and every member stays ready.

use super::availability::{Voter, Voters, connected_majority, is_majority};
use crate::waivers::{Waiver, WaiverTimes};
use crate::world::World;
use crate::world::host::Host;

/// Maximum sync latency of a disk that counts as working.
const SYNC_MS_MAX: u64 = 3_000;

/// Maximum round-trip time of a link that counts as working.
const ROUND_TRIP_MS_MAX: u64 = 310;

/// Commit deadline with fast disks and links. It allows for replacing a leader that cannot receive, plus a split vote.
const BASE_MS: u64 = 7_000;

/// The syncs and round trips that the bound allows for: an election, a split vote, a truncation, the new leader's first
/// entry and the write, each of which may queue behind a sync in progress.
const STEPS_MAX: u64 = 10;

/// Disk jobs of a snapshot transfer in addition to one per frame: open, install, and one already in progress.
const SNAPSHOT_EXTRA_JOBS: u64 = 3;

/// Time without a committed write after which a probe is sent, so that a write is always pending.
const PROBE_MS: u64 = 500;

const LOOK_MS: u64 = 100;

/// Time allowed for two priority-based leadership transfers, each of which starts after 10 s.
const PRIORITY_MS: u64 = 22_000;

/// The highest disk and network latencies in a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MaxLatencies {
    sync_ms: u64,
    round_trip_ms: u64,
}

impl MaxLatencies {
    fn bound_ms(self) -> u64 {
        BASE_MS + STEPS_MAX * (self.sync_ms + self.round_trip_ms)
    }

    fn max(self, other: Self) -> Self {
        Self {
            sync_ms: self.sync_ms.max(other.sync_ms),
            round_trip_ms: self.round_trip_ms.max(other.round_trip_ms),
        }
    }
}

/// A period in which the same working majority has committed no write.
struct CommitStall {
    since_ms: u64,
    revision: i64,
    majority: Vec<Voter>,
    delays: MaxLatencies,
    /// Time allowed for the largest snapshot transfer. It is not cumulative, so endless retries miss the deadline.
    snapshot_ms: u64,
    /// Time spent waiting for costly entries, which does not count towards the deadline.
    costly_ms: u64,
}

/// A period in which all voters are running with equal latencies.
struct SteadyState {
    since_ms: u64,
    voters: Vec<Voter>,
    delays: MaxLatencies,
    /// The term once the cluster has had time to settle.
    term: Option<u64>,
}

#[derive(Default)]
pub(super) struct ProgressChecker {
    wait: Option<CommitStall>,
    steady: Option<SteadyState>,
    /// Start time, working majority and delays of the current period under a hung leader.
    hung_leader: Option<(u64, Vec<Voter>, MaxLatencies)>,
    pub(super) has_ended: bool,
    /// The machine to which a write should be sent now.
    pub(super) probe: Option<usize>,
}

impl ProgressChecker {
    /// Resets the steady state after a fault or an operator action, which may legitimately cause an election.
    pub(super) fn note_disturbance(&mut self) {
        self.steady = None;
    }

    /// Samples progress. `revision` is the last committed one; see the availability check for `voters` and `own`.
    pub(super) fn look<'a>(
        &mut self,
        world: &World,
        revision: i64,
        voters: &Voters,
        own: impl Fn(usize) -> Option<&'a Voters>,
        waivers: &mut WaiverTimes,
    ) -> Result<(), String> {
        let now_ms = world.now_ms();
        if self.has_ended || !now_ms.is_multiple_of(LOOK_MS) {
            return Ok(());
        }
        let works = |host: &Host| host.is_intact(now_ms) && host.sync_ms_max() <= SYNC_MS_MAX;
        let round_trip_ms = world
            .net
            .round_trip_ms_max()
            .filter(|ms| *ms <= ROUND_TRIP_MS_MAX);
        let Some((round_trip_ms, majority)) =
            round_trip_ms.zip(connected_majority(world, voters, own, works))
        else {
            (self.wait, self.steady, self.hung_leader) = (None, None, None);
            waivers.waive(Waiver::NoWorkingMajority, LOOK_MS);
            return Ok(());
        };
        let syncs = || {
            majority
                .iter()
                .map(|voter| world.hosts[voter.machine].sync_ms_max())
        };
        let delays = MaxLatencies {
            sync_ms: syncs().max().unwrap_or_default(),
            round_trip_ms,
        };
        let are_all_equal = matches!(voters, [all] if all.len() == majority.len())
            && syncs().all(|sync_ms| sync_ms == delays.sync_ms);
        // A self-managed cluster transfers leadership when it is scaled.
        if are_all_equal && world.set.is_none() {
            self.check_stability(world, &majority, delays)?;
        } else {
            self.steady = None;
        }
        self.check_hung_leader(world, &majority, delays, waivers)?;
        if let Some(wait) = &mut self.wait
            && awaits_costly_entry(world, &majority, voters)
        {
            wait.costly_ms += LOOK_MS;
            waivers.waive(Waiver::CostlyEntry, LOOK_MS);
        }
        let snapshot_ms = snapshot_ms(world, &majority, voters);
        if self.wait.as_ref().is_some_and(|wait| wait.snapshot_ms > 0) {
            waivers.waive(Waiver::SlowSnapshot, LOOK_MS);
        }
        self.check_commits(now_ms, revision, majority, delays, snapshot_ms)
    }

    fn check_hung_leader(
        &mut self,
        world: &World,
        majority: &[Voter],
        delays: MaxLatencies,
        waivers: &mut WaiverTimes,
    ) -> Result<(), String> {
        let (now_ms, before) = (world.now_ms(), self.hung_leader.take());
        let leads_majority = |host: &&Host| {
            let follows = |voter: &Voter| {
                let leader = world.hosts[voter.machine]
                    .member()
                    .and_then(|member| member.standing().borrow().leader);
                let (one, other) = (host.index, voter.machine);
                leader == host.member_id() && !world.net.is_cut(one, other) && !world.net.is_cut(other, one)
            };
            host.is_awake(now_ms) && host.is_undamaged(now_ms) && majority.iter().all(follows)
        };
        let mut hung = world.hosts.iter().filter(|host| {
            (host.sync_ms_max() > SYNC_MS_MAX || host.load.state().is_hung) && host.member().is_some()
        });
        let Some(leader) = hung.find(leads_majority) else {
            return Ok(());
        };
        if majority
            .iter()
            .all(|voter| world.hosts[voter.machine].is_surplus())
        {
            waivers.waive(Waiver::NoSuccessor, LOOK_MS);
            return Ok(());
        }
        let unchanged = before.filter(|(_, voters, earlier)| voters == majority && *earlier == delays);
        let since_ms = unchanged.map_or(now_ms, |(since_ms, ..)| since_ms);
        self.hung_leader = Some((since_ms, majority.to_vec(), delays));
        match now_ms - since_ms > delays.bound_ms() {
            true => Err(format!(
                "m{} has led with a hung disk or apply thread since {since_ms} ms",
                leader.index
            )),
            false => Ok(()),
        }
    }

    fn check_commits(
        &mut self,
        now_ms: u64,
        revision: i64,
        majority: Vec<Voter>,
        delays: MaxLatencies,
        snapshot_ms: u64,
    ) -> Result<(), String> {
        let continues = |wait: &CommitStall| wait.revision == revision && wait.majority == majority;
        let wait = self.wait.take().filter(continues);
        let wait = self.wait.insert(wait.unwrap_or(CommitStall {
            since_ms: now_ms,
            revision,
            majority,
            delays,
            snapshot_ms,
            costly_ms: 0,
        }));
        wait.delays = wait.delays.max(delays);
        wait.snapshot_ms = wait.snapshot_ms.max(snapshot_ms);
        let waited_ms = now_ms - wait.since_ms;
        let machines: Vec<usize> = wait.majority.iter().map(|voter| voter.machine).collect();
        if waited_ms > wait.delays.bound_ms() + wait.snapshot_ms + wait.costly_ms {
            return Err(format!(
                "machines {machines:?} are a working majority with {:?}, and committed no write since {} ms",
                wait.delays, wait.since_ms
            ));
        }
        if waited_ms > 0 && waited_ms.is_multiple_of(PROBE_MS) {
            self.probe = Some(machines[(waited_ms / PROBE_MS) as usize % machines.len()]);
        }
        Ok(())
    }

    fn check_stability(
        &mut self,
        world: &World,
        voters: &[Voter],
        delays: MaxLatencies,
    ) -> Result<(), String> {
        let continues = |steady: &SteadyState| steady.voters == voters && steady.delays == delays;
        let steady = self.steady.take().filter(continues);
        let steady = self.steady.insert(steady.unwrap_or_else(|| SteadyState {
            since_ms: world.now_ms(),
            voters: voters.to_vec(),
            delays,
            term: None,
        }));
        let placement_ms = if world.features.has_priorities {
            PRIORITY_MS
        } else {
            0
        };
        if world.now_ms() < steady.since_ms + delays.bound_ms() + placement_ms {
            return Ok(());
        }
        for voter in voters {
            let Some(member) = world.hosts[voter.machine].member() else {
                continue;
            };
            let term = member.standing().borrow().term.0;
            let (settled_term, health) = (*steady.term.get_or_insert(term), member.health());
            if term != settled_term || !health.is_ready() {
                return Err(format!(
                    "all voters have had {delays:?} since {} ms and settled in term {settled_term}, but m{} is in term {term} with {health:?}",
                    steady.since_ms, voter.machine
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether a leader, or a voter without which the others are no majority, is applying a costly entry.
fn awaits_costly_entry(world: &World, majority: &[Voter], voters: &Voters) -> bool {
    let is_busy = |host: &Host| host.load.state().is_busy;
    let leads = |host: &Host| {
        host.member()
            .is_some_and(|member| member.standing().borrow().leading)
    };
    let idle = majority
        .iter()
        .filter(|voter| !is_busy(&world.hosts[voter.machine]));
    !is_majority(&idle.map(|voter| voter.id).collect(), voters)
        || world
            .hosts
            .iter()
            .any(|host| host.is_awake(world.now_ms()) && is_busy(host) && leads(host))
}

/// Returns the disk time allowed for the snapshot frames that a voter has received so far. It is zero on fast disks, or
/// if the other voters can commit alone.
fn snapshot_ms(world: &World, majority: &[Voter], voters: &Voters) -> u64 {
    let others = (majority.iter()).filter(|voter| world.net.snapshot_frames(voter.machine).is_none());
    if is_majority(&others.map(|voter| voter.id).collect(), voters) {
        return 0;
    }
    let machines = || majority.iter().map(|voter| voter.machine);
    let frames = machines()
        .filter_map(|machine| world.net.snapshot_frames(machine))
        .max();
    let job_ms = machines()
        .map(|machine| world.hosts[machine].pace.keeper_ms_max)
        .max();
    frames
        .zip(job_ms)
        .map_or(0, |(frames, job_ms)| (frames + SNAPSHOT_EXTRA_JOBS) * job_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::MemberId;

    /// Returns when the check fails for a majority that never commits, given each sample's snapshot allowance.
    fn fails_at_ms(snapshot_ms: impl Fn(u64) -> u64) -> Option<u64> {
        let mut progress = ProgressChecker::default();
        let voter = Voter {
            machine: 0,
            id: MemberId(1),
            life: 1,
        };
        (0..100_000).step_by(LOOK_MS as usize).find(|now_ms| {
            let (majority, delays) = (vec![voter.clone()], MaxLatencies::default());
            progress
                .check_commits(*now_ms, 1, majority, delays, snapshot_ms(*now_ms))
                .is_err()
        })
    }

    #[test]
    fn snapshot_extends_deadline_only_once() {
        assert_eq!(fails_at_ms(|_| 0), Some(BASE_MS + LOOK_MS));
        let extended = Some(BASE_MS + 5_000 + LOOK_MS);
        assert_eq!(
            fails_at_ms(|now_ms| if now_ms < 1_000 { 5_000 } else { 0 }),
            extended
        );
        // A transfer that starts again every other second.
        assert_eq!(fails_at_ms(|now_ms| now_ms / 1_000 % 2 * 5_000), extended);
    }
}

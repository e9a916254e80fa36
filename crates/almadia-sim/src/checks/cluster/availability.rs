//! Checks that writes succeed during faults while a healthy majority of voters is connected.
//!
//! Such a majority must have a leader, and each of its members must serve writes. A machine is healthy if it is
//! running, is not paused or stopping, and has no disk or clock fault. Apart from partitions, network conditions must
//! be normal, and the names of StatefulSet pods must resolve correctly.

use crate::history::{Call, Disturbance, Outcome, Refusal, Request};
use crate::waivers::{Waiver, WaiverTimes};
use crate::world::World;
use crate::world::host::Host;
use almadia_command::MemberId;
use almadia_etcd::internal::{ServerError, failure_cause};
use almadia_etcd::proto::almadia_v1::FailureCause;
use std::collections::{BTreeMap, BTreeSet};

/// Polling interval, which is shorter than any fault.
const LOOK_MS: u64 = 20;

/// Deadline for a healthy majority to elect a leader. A leader that can send but not receive notices after 1.2 s, and
/// waits as long again before it sends. Add its lease, an election timeout, and one more round for a split vote.
const LEADERLESS_MS: u64 = 6_000;

/// Time under one leader after which members of a healthy majority must serve writes. It allows for reconnecting and
/// catching up.
const SETTLED_MS: u64 = 4_000;

/// An interval in which a machine's member was required to serve writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RequiredInterval {
    machine: usize,
    from_ms: u64,
    until_ms: u64,
}

/// Tracks which machines are required to serve writes.
#[derive(Default)]
pub struct AvailabilityChecker {
    /// Start of the current period with a majority but no leader.
    leaderless_since_ms: Option<u64>,
    /// Leader, incarnation and start time of each serving machine.
    serving: BTreeMap<usize, (MemberId, u64, u64)>,
    duties: Vec<RequiredInterval>,
    /// The samples, by machine and time, in which a member was leaving the cluster and could reject its own clients.
    leaving: BTreeSet<(usize, u64)>,
    /// The periods in which no write was demanded.
    pub(super) outages: Vec<Disturbance>,
    /// Longest time for which a healthy majority had no leader.
    pub leaderless_ms_max: u64,
}

/// The voter sets that each need a majority. There are two during joint consensus.
pub(super) type Voters = [BTreeSet<MemberId>];

/// Identifies a voter and the process that runs it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Voter {
    pub(super) machine: usize,
    pub(super) id: MemberId,
    pub(super) life: u64,
}

impl AvailabilityChecker {
    /// Samples the cluster. `voters` is the latest committed membership. `own` returns the membership in a machine's
    /// own log, which may be uncommitted.
    ///
    /// # Errors
    /// Fails if no leader was elected before the deadline.
    pub fn look<'a>(
        &mut self,
        world: &World,
        voters: &Voters,
        own: impl Fn(usize) -> Option<&'a Voters>,
        waivers: &mut WaiverTimes,
    ) -> Result<(), String> {
        let now_ms = world.now_ms();
        if !now_ms.is_multiple_of(LOOK_MS) {
            return Ok(());
        }
        let majority = match sound_majority(world, voters, own) {
            Ok(majority) => majority,
            Err(waiver) => {
                self.observe(Some(waiver), now_ms, waivers);
                self.leaderless_since_ms = None;
                self.serve_no_more(|_| false, now_ms);
                return Ok(());
            }
        };
        let leader = legitimate_leader(world, voters);
        // A leader accepts no writes once it has begun a transfer, so the deadline for an election applies.
        let mut members = world.hosts.iter().filter_map(Host::member);
        let is_transferring =
            members.any(|member| Some(member.id()) == leader && member.is_transferring_leadership());
        let leader = leader.filter(|_| !is_transferring);
        self.note_serving(&majority, leader, now_ms);
        self.wait_for_quorum(&majority, voters, now_ms);
        self.note_leaving(world, waivers);
        let settled_ms = self
            .serving
            .values()
            .map(|(_, _, since_ms)| since_ms + SETTLED_MS)
            .min();
        let waiver = match (leader, settled_ms) {
            (None, _) if is_transferring => Some(Waiver::Transfer),
            (None, _) => Some(Waiver::Election),
            (Some(_), None) => Some(Waiver::UnsoundLeader),
            (Some(_), Some(settled_ms)) => (now_ms < settled_ms).then_some(Waiver::CatchUp),
        };
        self.observe(waiver, now_ms, waivers);
        if leader.is_some() {
            self.leaderless_since_ms = None;
            return Ok(());
        }
        let since_ms = *self.leaderless_since_ms.get_or_insert(now_ms);
        self.leaderless_ms_max = self.leaderless_ms_max.max(now_ms - since_ms);
        if now_ms - since_ms <= LEADERLESS_MS {
            return Ok(());
        }
        self.leaderless_since_ms = Some(now_ms);
        let machines: Vec<usize> = majority.iter().map(|voter| voter.machine).collect();
        Err(format!(
            "machines {machines:?} are a sound majority since {since_ms} ms, and nobody leads"
        ))
    }

    /// Records a sample. A revocation is a write, so a lease may expire late exactly when no write is demanded.
    fn observe(&mut self, waiver: Option<Waiver>, now_ms: u64, waivers: &mut WaiverTimes) {
        waivers.observe(waiver, LOOK_MS);
        let Some(waiver) = waiver else { return };
        waivers.waive(Waiver::LateExpiry, LOOK_MS);
        let (from_us, until_us) = (now_ms.saturating_sub(LOOK_MS) * 1000, now_ms * 1000);
        match self.outages.last_mut() {
            Some(outage) if outage.until_us == from_us => outage.until_us = until_us,
            _ => self.outages.push(Disturbance {
                from_us,
                until_us,
                what: waiver.name().to_owned(),
            }),
        }
    }

    fn note_leaving(&mut self, world: &World, waivers: &mut WaiverTimes) {
        let now_ms = world.now_ms();
        let is_leaving = |machine: &usize| {
            let host = &world.hosts[*machine];
            // A drain is irreversible, so it outlasts a scale-down that is cancelled.
            let is_draining = host.member().is_some_and(|member| member.is_stopping());
            host.is_surplus() || is_draining && self.leaving.contains(&(*machine, now_ms - LOOK_MS))
        };
        let leaving: Vec<usize> = self.serving.keys().copied().filter(is_leaving).collect();
        if !leaving.is_empty() {
            waivers.waive(Waiver::LeavingMember, LOOK_MS);
        }
        self.leaving
            .extend(leaving.into_iter().map(|machine| (machine, now_ms)));
    }

    fn was_sent_to_leaving_member(&self, call: &Call) -> bool {
        call.member.is_some_and(|machine| {
            let from = (machine as usize, (call.invoked_us / 1000).saturating_sub(LOOK_MS));
            let until = (
                machine as usize,
                (call.returned_us / 1000).saturating_add(LOOK_MS),
            );
            self.leaving.range(from..=until).next().is_some()
        })
    }

    fn note_serving(&mut self, majority: &[Voter], leader: Option<MemberId>, now_ms: u64) {
        let leader = leader.filter(|leader| majority.iter().any(|voter| voter.id == *leader));
        let stays = |(machine, was): (usize, (MemberId, u64))| {
            leader == Some(was.0)
                && majority
                    .iter()
                    .any(|voter| voter.machine == machine && voter.life == was.1)
        };
        let kept: BTreeSet<usize> = self
            .serving
            .iter()
            .filter(|(machine, (id, life, _))| stays((**machine, (*id, *life))))
            .map(|(machine, _)| *machine)
            .collect();
        self.serve_no_more(|machine| kept.contains(&machine), now_ms);
        if let Some(leader) = leader {
            for voter in majority {
                self.serving
                    .entry(voter.machine)
                    .or_insert((leader, voter.life, now_ms));
            }
        }
    }

    /// Delays the availability requirement if, after losing a voter, the quorum depends on one that is catching up.
    fn wait_for_quorum(&mut self, majority: &[Voter], voters: &Voters, now_ms: u64) {
        let serving = self.serving.clone();
        let has_quorum_since = |at_ms: &u64| {
            let has_served = |voter: &&Voter| {
                serving
                    .get(&voter.machine)
                    .is_some_and(|(_, _, since_ms)| since_ms <= at_ms)
            };
            is_majority(
                &majority.iter().filter(has_served).map(|voter| voter.id).collect(),
                voters,
            )
        };
        let starts = serving.values().map(|(_, _, since_ms)| *since_ms);
        let Some(quorum_ms) = starts.filter(has_quorum_since).min() else {
            return;
        };
        self.serve_no_more(|machine| serving[&machine].2 >= quorum_ms, now_ms);
        for (machine, (leader, life, _)) in serving {
            self.serving.entry(machine).or_insert((leader, life, quorum_ms));
        }
    }

    fn serve_no_more(&mut self, stays: impl Fn(usize) -> bool, now_ms: u64) {
        let duties = &mut self.duties;
        self.serving.retain(|machine, (_, _, since_ms)| {
            let keeps = stays(*machine);
            // The conditions last held at the previous sample.
            let until_ms = now_ms - LOOK_MS;
            if !keeps && *since_ms + SETTLED_MS < until_ms {
                duties.push(RequiredInterval {
                    machine: *machine,
                    from_ms: *since_ms + SETTLED_MS,
                    until_ms,
                });
            }
            keeps
        });
    }

    /// Checks that every write succeeded while its machine was required to serve.
    ///
    /// # Errors
    /// Reports the first write that failed.
    pub fn finish(&mut self, calls: &[Call], now_ms: u64) -> Result<(), String> {
        self.serve_no_more(|_| false, now_ms);
        let mut by_machine: BTreeMap<usize, Vec<RequiredInterval>> = BTreeMap::new();
        for duty in &self.duties {
            by_machine.entry(duty.machine).or_default().push(*duty);
        }
        for call in calls
            .iter()
            .filter(|call| has_failed(call) && !self.was_sent_to_leaving_member(call))
        {
            let duties = call
                .member
                .and_then(|machine| by_machine.get(&(machine as usize)));
            let met = duties.into_iter().flatten().find(|duty| {
                // A call that ends in the step after the last sample may have that sample's timestamp.
                duty.from_ms * 1000 <= call.invoked_us && call.returned_us < duty.until_ms * 1000
            });
            if let Some(duty) = met {
                return Err(format!(
                    "m{} was of a sound majority with one leader from {} to {} ms, and did not do {call:?}",
                    duty.machine, duty.from_ms, duty.until_ms
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether a write has an unknown outcome, or failed for a reason other than a prefix quota.
fn has_failed(call: &Call) -> bool {
    let writes = matches!(
        call.request,
        Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) | Request::LeaseGrant(_)
    );
    writes
        && match &call.outcome {
            Outcome::Unknown => true,
            // A client sees only the message: a low priority and a full disk have the same status code.
            Outcome::Refused(Refusal::Other(text)) => {
                !ServerError::PrefixQuota.matches(text) && failure_cause(text) != FailureCause::RateLimited
            }
            _ => false,
        }
}

/// Returns the majority that must serve writes, or the reason why there is none.
fn sound_majority<'a>(
    world: &World,
    voters: &Voters,
    own: impl Fn(usize) -> Option<&'a Voters>,
) -> Result<Vec<Voter>, Waiver> {
    if !world.net.is_fair() {
        return Err(Waiver::NetworkFault);
    }
    let is_sound = |host: &Host| host.is_sound(world.now_ms());
    let majority = connected_majority(world, voters, |_| None, is_sound).ok_or(Waiver::NoMajority)?;
    let ids = majority.iter().map(|voter| voter.id).collect();
    match is_quorum(
        &ids,
        voters,
        majority.iter().filter_map(|voter| own(voter.machine)),
    ) {
        true => Ok(majority),
        false => Err(Waiver::UncommittedMembership),
    }
}

/// Returns the healthy, fully connected voters, if they are a majority of each voter set.
pub(super) fn connected_majority<'a>(
    world: &World,
    voters: &Voters,
    own: impl Fn(usize) -> Option<&'a Voters>,
    is_sound: impl Fn(&Host) -> bool,
) -> Option<Vec<Voter>> {
    if voters.is_empty() {
        return None;
    }
    let now_ms = world.now_ms();
    let sound = world
        .hosts
        .iter()
        .filter(|host| host.is_awake(now_ms) && is_sound(host));
    let sound = sound.filter_map(|host| {
        let id = host.member()?.id();
        let votes = voters.iter().any(|set| set.contains(&id));
        votes.then(|| Voter {
            machine: host.index,
            id,
            life: host.life_number(),
        })
    });
    let mut sound: Vec<Voter> = sound.collect();
    let is_open = |one: usize, other: usize| {
        let reaches = |from, to| !world.net.is_cut(from, to) && is_found(world, from, to);
        one == other || reaches(one, other) && reaches(other, one)
    };
    // Voters that reach the most others go first: this finds the connected group without trying every set.
    let heard = |voter: &Voter| {
        let others = sound.iter().filter(|other| is_open(voter.machine, other.machine));
        others.count()
    };
    let mut order: Vec<(usize, usize)> = sound
        .iter()
        .enumerate()
        .map(|(place, voter)| (heard(voter), place))
        .collect();
    order.sort_by_key(|(heard, place)| (usize::MAX - heard, *place));
    let mut chosen: Vec<usize> = Vec::new();
    for (_, place) in order {
        if chosen
            .iter()
            .all(|other| is_open(sound[place].machine, sound[*other].machine))
        {
            chosen.push(place);
        }
    }
    let mut place = 0;
    sound.retain(|_| {
        place += 1;
        chosen.contains(&(place - 1))
    });
    let ids: BTreeSet<MemberId> = sound.iter().map(|voter| voter.id).collect();
    let machines = sound.iter().map(|voter| voter.machine);
    is_quorum(&ids, voters, machines.filter_map(own)).then_some(sound)
}

/// Returns whether `ids` are a majority of the committed voters and of each membership in `in_logs`. Members count
/// votes by their latest membership, even if it is uncommitted.
pub(super) fn is_quorum<'a>(
    ids: &BTreeSet<MemberId>,
    committed: &Voters,
    mut in_logs: impl Iterator<Item = &'a Voters>,
) -> bool {
    is_majority(ids, committed) && in_logs.all(|voters| is_majority(ids, voters))
}

/// Returns whether `from` resolves the name of `to` correctly. A pod's name may still point to its old machine.
fn is_found(world: &World, from: usize, to: usize) -> bool {
    let set = world.hosts[to].flags.set.as_ref();
    set.is_none_or(|set| world.net.finds(from, set.own) == Some(to))
}

/// Returns the leader of the highest term known to a running member, if it has two-way connectivity to a majority.
fn legitimate_leader(world: &World, voters: &Voters) -> Option<MemberId> {
    let now_ms = world.now_ms();
    let awake: Vec<_> = world
        .hosts
        .iter()
        .filter(|host| host.is_awake(now_ms))
        .filter_map(|host| {
            let member = host.member()?;
            let standing = *member.standing().borrow();
            Some((host.index, member.id(), standing))
        })
        .collect();
    let newest = awake.iter().map(|(_, _, standing)| standing.term).max()?;
    let (machine, id, _) = awake
        .iter()
        .find(|(_, _, standing)| standing.leading && standing.term == newest)?;
    let heard = awake
        .iter()
        .filter(|(other, _, _)| !world.net.is_cut(*machine, *other) && !world.net.is_cut(*other, *machine));
    let heard: BTreeSet<MemberId> = heard.map(|(_, id, _)| *id).collect();
    is_majority(&heard, voters).then_some(*id)
}

pub(super) fn is_majority(ids: &BTreeSet<MemberId>, voters: &Voters) -> bool {
    voters
        .iter()
        .all(|set| set.intersection(ids).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::PutRequest;

    fn put(machine: u64, invoked_ms: u64, returned_ms: u64, outcome: Outcome) -> Call {
        Call {
            client: 1,
            member: Some(machine),
            invoked_us: invoked_ms * 1000,
            returned_us: returned_ms * 1000,
            request: PutRequest::default().into(),
            outcome,
        }
    }

    fn voter(machine: usize, life: u64) -> Voter {
        Voter {
            machine,
            id: MemberId(machine as u64 + 1),
            life,
        }
    }

    /// Simulates two machines that serve from 1,000 ms to 9,000 ms. The first leads, and the second then restarts.
    fn watched() -> AvailabilityChecker {
        let mut availability = AvailabilityChecker::default();
        let leader = Some(MemberId(1));
        for now_ms in (1_000..=9_000).step_by(LOOK_MS as usize) {
            availability.note_serving(&[voter(0, 1), voter(1, 1)], leader, now_ms);
        }
        availability.note_serving(&[voter(0, 1), voter(1, 2)], leader, 9_000 + LOOK_MS);
        availability
    }

    #[test]
    fn detects_failed_write_with_healthy_majority() {
        for outcome in [
            Outcome::Unknown,
            Outcome::Refused(Refusal::Other("no leader".into())),
        ] {
            let calls = [put(1, 6_000, 7_000, outcome)];
            let found = watched().finish(&calls, 20_000).unwrap_err();
            assert!(found.starts_with("m1 was of a sound majority"), "{found}");
        }
    }

    #[test]
    fn ignores_failures_outside_serving_period_and_valid_rejections() {
        let failed = |machine, from, to| put(machine, from, to, Outcome::Unknown);
        // Before the period, across its end, after a restart, and on a machine outside the majority.
        for call in [
            failed(1, 3_000, 6_000),
            failed(1, 8_500, 9_010),
            failed(1, 9_500, 9_900),
            failed(2, 6_000, 7_000),
        ] {
            assert_eq!(watched().finish(&[call], 9_900), Ok(()));
        }
        let refused = put(1, 6_000, 6_100, Outcome::Refused(Refusal::LeaseNotFound));
        assert_eq!(watched().finish(&[refused], 20_000), Ok(()));
    }

    #[test]
    fn only_the_leaving_member_may_fail_writes() {
        for (leaving, is_found) in [((1, 6_020), false), ((0, 6_020), true), ((1, 5_900), true)] {
            let mut availability = watched();
            availability.leaving.insert(leaving);
            let calls = [put(1, 6_000, 6_010, Outcome::Unknown)];
            assert_eq!(
                availability.finish(&calls, 20_000).is_err(),
                is_found,
                "{leaving:?}"
            );
        }
    }

    #[test]
    fn quorum_with_new_voter_gets_time_to_catch_up() {
        let voters = [BTreeSet::from([1, 2, 3].map(MemberId))];
        for (at_ms, is_found) in [(9_500, true), (11_000, false), (13_500, true)] {
            let mut availability = AvailabilityChecker::default();
            for (now_ms, machines) in [(1_000, &[0, 1][..]), (9_000, &[0, 1, 2]), (10_000, &[0, 2])] {
                let majority: Vec<_> = machines.iter().map(|machine| voter(*machine, 1)).collect();
                availability.note_serving(&majority, Some(MemberId(1)), now_ms);
                availability.wait_for_quorum(&majority, &voters, now_ms);
            }
            let calls = [put(0, at_ms, at_ms + 100, Outcome::Unknown)];
            assert_eq!(availability.finish(&calls, 20_000).is_err(), is_found, "{at_ms}");
        }
    }

    #[test]
    fn joint_majority_requires_both_voter_sets() {
        let set = |ids: &[u64]| ids.iter().map(|id| MemberId(*id)).collect::<BTreeSet<_>>();
        assert!(is_majority(&set(&[1, 2]), &[set(&[1, 2, 3])]));
        assert!(!is_majority(&set(&[1, 2]), &[set(&[1, 2, 3]), set(&[1, 4, 5])]));
        assert!(is_majority(&set(&[1, 2, 4]), &[set(&[1, 2, 3]), set(&[1, 4, 5])]));
    }
}

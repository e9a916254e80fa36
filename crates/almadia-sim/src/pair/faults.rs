//! Plans a pair's faults, and aims further ones at each step of a takeover.

use super::failover::HUNG_MS;
use super::store::{SimWitness, StoreFault};
use crate::clients::Clients;
use crate::faults::{self, Applier, Fault, LEADER, ScheduledFault};
use crate::rng::SeededRng;
use crate::run::{Plan, QUIET_MS, machines};
use crate::world::World;
use crate::world::host::Host;
use almadia_command::{MemberId, Term};
use almadia_disk::PowerLossMode;
use almadia_member::{Settings, WitnessState};
use std::collections::BTreeMap;

const SIZE: usize = 2;

/// The candidate in the vote with which a member fences itself.
pub(super) const WITNESS: MemberId = MemberId(u64::MAX);

/// A member that returns over a narrow link lacks these puts, which take it five seconds.
const BACKLOG_PUTS: u64 = 20;
const BACKLOG_VALUE_BYTES: usize = 25_000;
const NARROW_BYTES_PER_MS: u64 = 100;
const NARROW_MS: u64 = 10_000;

/// A pause of the peer that the confirmation of its promotion outlasts, and the time in it at which the puts arrive.
const CONFIRMATION_MS: u64 = 500;
const CONFIRMATION_BACKLOG_MS: u64 = 400;

const STORE_FAULTS: &[(StoreFault, &str)] = &[
    (StoreFault::Down, "witness down"),
    (StoreFault::Slow, "witness slow"),
    (StoreFault::LateWrites, "witness writes late"),
    (StoreFault::LostResponses, "witness loses responses"),
    (StoreFault::FalseConflicts, "witness reports false conflicts"),
];

/// Returns a plan of failures that cause takeovers. A third of the seeds add the faults of other clusters, and a fifth
/// grow to three members and shrink again.
pub(crate) fn draw_plan(seed: u64, until_ms: u64) -> Plan {
    let mut rng = SeededRng::new(seed, "pair plan");
    let mut faults = match rng.per_mille(333) {
        true => faults::draw(seed, SIZE, machines(SIZE), QUIET_MS, until_ms),
        false => Vec::new(),
    };
    let (resizes, mut at_ms) = (rng.per_mille(200), QUIET_MS);
    while at_ms < until_ms {
        let (host, for_ms) = (rng.below(2) as usize, *rng.pick(&[900, 1_200, 2_500, 4_000]));
        let fault = match rng.below(14) {
            0..2 if resizes => Fault::Grow,
            2..6 if resizes => Fault::Shrink {
                host: rng.below(3) as usize,
            },
            6 => Fault::hung_disk(host, HUNG_MS + 2_000),
            12.. => {
                let host = *rng.pick(&[host, LEADER]);
                for _ in 0..rng.between(1, 4) {
                    let for_ms = rng.between(300, 1_500);
                    let fault = Fault::Pause { host, for_ms };
                    faults.push(ScheduledFault { at_ms, fault });
                    at_ms += for_ms + rng.between(10, 1_500);
                }
                Fault::Kill {
                    host,
                    down_ms: for_ms,
                }
            }
            _ => failure(&mut rng, host, for_ms),
        };
        // Another fault would end the wait for a hung disk before its deadline.
        let quiet_ms = if matches!(fault, Fault::SlowDisk { .. }) {
            HUNG_MS
        } else {
            0
        };
        faults.push(ScheduledFault { at_ms, fault });
        at_ms += quiet_ms + rng.between(500, 8_000);
    }
    faults.retain(|planned| planned.at_ms < until_ms);
    if let Some((fault, quiet_ms)) = first_fault(seed, &mut rng) {
        let at_ms = QUIET_MS * 3 / 2;
        faults.retain(|planned| planned.at_ms > at_ms + quiet_ms);
        faults.push(ScheduledFault { at_ms, fault });
    }
    faults::version_hold::add_restarts(&mut faults, seed, machines(SIZE), until_ms);
    faults.sort_by_key(|planned| planned.at_ms);
    Plan {
        seed,
        size: SIZE,
        is_set: false,
        theme: None,
        settings: Settings::default(),
        late: Vec::new(),
        until_ms,
        faults,
    }
}

/// Returns a fault of a healthy pair's leader that few random plans have, and the time without other faults after it.
fn first_fault(seed: u64, rng: &mut SeededRng) -> Option<(Fault, u64)> {
    match seed % 10 {
        // It ends between the leader's timeout and the follower's.
        0 => {
            let (host, for_ms) = (LEADER, rng.between(600, 1_000));
            Some((Fault::Pause { host, for_ms }, QUIET_MS / 2))
        }
        3 => Some((Fault::hung_disk(LEADER, HUNG_MS + 2_000), HUNG_MS + 2_000)),
        _ => None,
    }
}

fn failure(rng: &mut SeededRng, host: usize, for_ms: u64) -> Fault {
    let down_ms = for_ms;
    match rng.below(8) {
        0 => Fault::Kill { host, down_ms },
        1 | 2 => Fault::PowerLoss {
            host,
            loss: PowerLossMode::DropUnsynced,
            down_ms,
        },
        3 => Fault::Pause { host, for_ms },
        4 => Fault::Restart { host, down_ms },
        5 => Fault::OneWay {
            host,
            is_deaf: rng.per_mille(500),
            for_ms,
        },
        _ => Fault::Partition {
            group: 1 << host,
            resets: rng.per_mille(500),
            for_ms,
        },
    }
}

/// How far a member has come in its takeovers.
#[derive(Default)]
struct TakeoverProgress {
    fenced_in: Term,
    claimed_in: Term,
    is_degraded: bool,
    is_elected: bool,
}

/// When the link of a sole voter narrows, which happens at most once in a run.
#[derive(Clone, Copy)]
enum Narrowing {
    Never,
    /// As soon as a sole voter leads after this time.
    FromMs(u64),
    /// After the peer has caught up, while it is about to confirm that.
    AtPromotion,
}

/// Injects the faults of the witness, and those that depend on the progress of a takeover.
pub(crate) struct WitnessFaults {
    rng: SeededRng,
    until_ms: u64,
    /// The chance of a fault at each step of a takeover, and of a fault of the witness in each second.
    per_mille: (u64, u64),
    round_trip_ms: u64,
    narrowing: Narrowing,
    narrow_until_ms: u64,
    progress: BTreeMap<usize, TakeoverProgress>,
}

impl WitnessFaults {
    pub(crate) fn new(seed: u64, until_ms: u64) -> Self {
        let mut rng = SeededRng::new(seed, "witness faults");
        let per_mille = (*rng.pick(&[0, 100, 250]), *rng.pick(&[0, 100, 300]));
        Self {
            round_trip_ms: if rng.per_mille(200) {
                rng.between(200, 2_000)
            } else {
                0
            },
            narrowing: match (rng.per_mille(150), seed % 10) {
                (_, 9) => Narrowing::AtPromotion,
                (true, _) => Narrowing::FromMs(0),
                (false, _) => Narrowing::Never,
            },
            narrow_until_ms: 0,
            rng,
            until_ms,
            per_mille,
            progress: BTreeMap::new(),
        }
    }

    pub(crate) fn turn(&mut self, world: &World, applier: &mut Applier, clients: &mut Clients) {
        let now_ms = world.now_ms();
        let is_active = (QUIET_MS..self.until_ms).contains(&now_ms);
        let Some(witness) = &world.witness else { return };
        witness.state().round_trip_ms = if is_active { self.round_trip_ms } else { 0 };
        if !is_active {
            return;
        }
        let mut done = Vec::from_iter(
            self.narrow_link(world, applier, clients)
                .map(|machine| (machine, "narrow link")),
        );
        if now_ms.is_multiple_of(1_000) && self.rng.per_mille(self.per_mille.1) {
            let machine = self.rng.below(SIZE as u64) as usize;
            done.push((machine, self.disturb_store(witness, machine, now_ms)));
        }
        for host in world.hosts.iter().filter(|host| host.has_acted()) {
            let Some(step) = self
                .new_step(witness, host)
                .filter(|_| self.rng.per_mille(self.per_mille.0))
            else {
                continue;
            };
            done.push((host.index, step));
            if self.rng.per_mille(250) {
                done.push((host.index, self.disturb_store(witness, host.index, now_ms)));
            } else {
                let for_ms = *self.rng.pick(&[100, 1_500, 3_000]);
                applier.add(now_ms, failure(&mut self.rng, host.index, for_ms));
            }
        }
        for (machine, kind) in done {
            world.trace.tell(now_ms, format!("FAULT m{machine}: {kind}"));
            *applier.done.entry(kind).or_default() += 1;
        }
    }

    /// Gives a sole voter large values that its peer must fetch slowly. Returns its machine.
    fn narrow_link(&mut self, world: &World, applier: &mut Applier, clients: &mut Clients) -> Option<usize> {
        let now_ms = world.now_ms();
        world
            .net
            .throttle((now_ms < self.narrow_until_ms).then_some(NARROW_BYTES_PER_MS));
        let (&machine, _) = self.progress.iter().find(|(_, progress)| progress.is_elected)?;
        match self.narrowing {
            Narrowing::FromMs(from_ms) if now_ms >= from_ms => {
                (self.narrowing, self.narrow_until_ms) = (Narrowing::Never, now_ms + NARROW_MS);
                clients.send_burst(world, machine, BACKLOG_PUTS, BACKLOG_VALUE_BYTES);
                Some(machine)
            }
            Narrowing::AtPromotion => {
                // The chance spreads the pause over the ticks in which the leader learns of the peer's progress.
                let host = caught_up_peer(world, machine).filter(|_| self.rng.per_mille(200))?;
                let for_ms = CONFIRMATION_MS;
                applier.add(now_ms, Fault::Pause { host, for_ms });
                self.narrowing = Narrowing::FromMs(now_ms + CONFIRMATION_BACKLOG_MS);
                None
            }
            Narrowing::FromMs(_) | Narrowing::Never => None,
        }
    }

    fn disturb_store(&mut self, witness: &SimWitness, machine: usize, now_ms: u64) -> &'static str {
        if self.rng.per_mille(120) {
            witness.state().delete_records();
            return "witness record deleted";
        }
        let (fault, kind) = *self.rng.pick(STORE_FAULTS);
        let until_ms = self.until_ms.min(now_ms + self.rng.between(500, 6_000));
        witness.state().faults.insert(machine, (fault, until_ms));
        kind
    }

    /// Returns the step that the member has just reached. Its write to the WAL may not be synced yet.
    fn new_step(&mut self, witness: &SimWitness, host: &Host) -> Option<&'static str> {
        let (member, vote) = (host.member()?, host.wal()?.vote()?);
        let before = self.progress.entry(host.index).or_default();
        let is_degraded = match super::state_of(host)? {
            WitnessState::Waiting(_) => before.is_degraded,
            state => matches!(state, WitnessState::Degraded(_)),
        };
        let claim = witness.state().claim.filter(|(_, holder)| *holder == member.id());
        let now = TakeoverProgress {
            fenced_in: if vote.member == WITNESS {
                vote.term
            } else {
                Term(0)
            },
            claimed_in: claim.map_or(Term(0), |(term, _)| term),
            is_degraded,
            is_elected: is_degraded && member.standing().borrow().leading,
        };
        let steps = [
            (now.fenced_in > before.fenced_in, "aimed at the fence"),
            (now.claimed_in > before.claimed_in, "aimed at the claim"),
            (is_degraded && !before.is_degraded, "aimed at the takeover entry"),
            (now.is_elected && !before.is_elected, "aimed at the election"),
            (!is_degraded && before.is_degraded, "aimed at the promotion"),
        ];
        *before = now;
        steps
            .into_iter()
            .find_map(|(is_new, step)| is_new.then_some(step))
    }
}

/// Returns another machine whose log ends with the same entry as that of `leader`.
fn caught_up_peer(world: &World, leader: usize) -> Option<usize> {
    let last = |host: &Host| host.wal()?.last();
    let end = last(&world.hosts[leader])?;
    let mut peers = world.hosts.iter().filter(|host| host.index != leader);
    peers.find(|host| last(host) == Some(end)).map(|host| host.index)
}

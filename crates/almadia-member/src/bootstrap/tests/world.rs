//! Simulates 1 to 5 members that crash, lose disks and exchange late messages.
//!
//! Connections break at any time, and frames arrive even after their sender has died and lost its disk.

use super::*;
use crate::bootstrap::{
    Accepted, Acceptor, Ballot, Choice, ChosenCluster, PendingQuery, Prepare, Promise, Proposer,
};
use std::collections::{BTreeMap, BTreeSet};

/// An event in a schedule. Indexes are taken modulo the number of members or frames.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScheduleEvent {
    Start(usize),
    Crash(usize),
    Wipe(usize),
    /// The member crashes, loses its disk and restarts before any peer notices.
    Renew(usize),
    /// A query and its response are delivered immediately.
    Converse(usize, usize),
    /// Every running member queries every other one, with immediate delivery.
    ConverseAll,
    /// A query is sent and stays in flight.
    Ask(usize, usize),
    /// An in-flight frame is delivered.
    Deliver(usize),
    /// An in-flight frame is dropped.
    Break(usize),
    /// The member takes its next step: it creates a cluster, or starts a ballot whose frames stay in flight.
    Decide(usize),
    /// The member runs a complete ballot with immediate delivery.
    Found(usize),
    /// The member takes its next step, persists the result and crashes immediately.
    DecideAndCrash(usize),
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ModelConfig {
    /// Whether a majority may bootstrap without the unreachable members.
    pub by_majority: bool,
    /// Whether disk losses are replaced by plain crashes.
    pub keeps_disks: bool,
    /// Bitmask of the members that run an earlier release.
    pub old: usize,
    /// The planted bug, if any.
    pub mistake: Option<PlantedBug>,
}

/// Planted bugs that random schedules must find.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum PlantedBug {
    /// Promises are lost on restart.
    PromisesForgotten,
    /// A promise does not report the cluster that was accepted before.
    AcceptedUntold,
    /// An acceptor accepts a proposal even though it has promised a higher ballot.
    AcceptsLate,
    /// A proposal counts as chosen as soon as its proposer accepts it.
    NotAwaited,
    /// A member lets a peer of an earlier release bootstrap, but continues to take part in ballots.
    Unbound,
}

/// An in-flight frame. Frames to a dead process are lost, but frames *from* one are still delivered.
enum InFlightFrame {
    Question {
        ask: MembershipQuery,
        asking: PendingQuery,
        from: MemberIncarnation,
        to: MemberIncarnation,
    },
    Reply {
        answer: MembershipReply,
        offer: Option<InitialConfig>,
        asking: PendingQuery,
        to: MemberIncarnation,
    },
    Ballot(BallotMessage, ProposerLink),
}

/// A message in a ballot.
#[derive(Clone)]
enum BallotMessage {
    Prepare(Prepare),
    Promise(Promise),
    Accept(Accepted),
    Accepted(Accepted),
    Fact(Accepted),
}

/// The connection between a proposer and an acceptor.
#[derive(Clone)]
struct ProposerLink {
    proposer: MemberIncarnation,
    acceptor: MemberIncarnation,
    /// The acceptor's state when it received the prepare request.
    asking: Option<PendingQuery>,
}

/// One incarnation of a member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MemberIncarnation {
    member: usize,
    run: u64,
}

#[derive(Default)]
pub(super) struct SimulatedMember {
    pub disk: Option<Identity>,
    pub promises: Acceptor,
    pub process: Option<BootstrapState>,
    attempt: Option<BallotAttempt>,
    run: u64,
}

struct BallotAttempt {
    proposer: Proposer,
    promised_by: Vec<(String, ProposerLink)>,
    has_accepted: bool,
}

pub(super) struct BootstrapModel {
    pub machines: Vec<SimulatedMember>,
    manner: ModelConfig,
    underway: Vec<InFlightFrame>,
    /// Maps every assigned ID to its owner's member number and wipe count.
    owners: BTreeMap<u64, (usize, u64)>,
    wipes: Vec<u64>,
    next_id: u64,
    /// The acceptors of each ballot, with their wipe counts at the time they accepted.
    accepts: BTreeMap<Ballot, BTreeMap<usize, u64>>,
    /// The first cluster that a majority accepted, and its ballot.
    fact: Option<(Ballot, ClusterId)>,
    /// The first cluster that a majority joined (so it may have served clients), with each member's wipe count.
    served: Option<(ClusterId, BTreeMap<usize, u64>)>,
}

impl BootstrapModel {
    pub fn new(count: usize, manner: ModelConfig) -> Self {
        Self {
            machines: (0..count).map(|_| SimulatedMember::default()).collect(),
            manner,
            underway: Vec::new(),
            owners: BTreeMap::new(),
            wipes: vec![0; count],
            next_id: 100,
            accepts: BTreeMap::new(),
            fact: None,
            served: None,
        }
    }

    pub fn happen(&mut self, event: ScheduleEvent) {
        let count = self.machines.len();
        match event {
            ScheduleEvent::Start(member) => self.start(member % count),
            ScheduleEvent::Crash(member) => self.crash(member % count),
            ScheduleEvent::Wipe(member) => self.wipe(member % count),
            ScheduleEvent::Renew(member) => {
                self.wipe(member % count);
                self.start(member % count);
            }
            ScheduleEvent::Converse(from, to) => self.converse(from % count, to % count),
            ScheduleEvent::ConverseAll => self.converse_all(),
            ScheduleEvent::Ask(from, to) => self.ask(from % count, to % count),
            ScheduleEvent::Deliver(which) => self.deliver(which),
            ScheduleEvent::Break(which) if !self.underway.is_empty() => {
                self.underway.swap_remove(which % self.underway.len());
            }
            ScheduleEvent::Break(_) => {}
            ScheduleEvent::Decide(member) => self.decide(member % count),
            ScheduleEvent::Found(member) => self.at_once(|world| world.decide(member % count)),
            ScheduleEvent::DecideAndCrash(member) => {
                self.decide(member % count);
                self.crash(member % count);
            }
        }
        self.check();
    }

    pub fn start(&mut self, member: usize) {
        let count = self.machines.len();
        let machine = &mut self.machines[member];
        if machine.process.is_some() {
            return;
        }
        if machine.disk.is_none() {
            self.next_id += 1;
            self.owners.insert(self.next_id, (member, self.wipes[member]));
            machine.disk = Some(empty_identity(member, self.next_id));
        }
        if self.manner.mistake == Some(PlantedBug::PromisesForgotten) {
            machine.promises = Acceptor::default();
        }
        machine.run += 1;
        machine.process = machine.disk.clone().map(|identity| {
            let mut bootstrap_state = bootstrap_state(identity, count);
            bootstrap_state.take_acceptor(machine.promises.clone());
            bootstrap_state
        });
        if self.is_old(member) {
            // An earlier release reports the members that it has seen to every peer.
            self.keep(member, |promises| promises.is_bound = true);
        } else if self.manner.by_majority {
            self.bootstrap_state(member).wait_for_silent(u32::MAX);
        }
    }

    pub fn crash(&mut self, member: usize) {
        self.machines[member].process = None;
        self.machines[member].attempt = None;
    }

    fn wipe(&mut self, member: usize) {
        self.crash(member);
        if self.manner.keeps_disks {
            return;
        }
        self.machines[member].disk = None;
        self.machines[member].promises = Acceptor::default();
        self.wipes[member] += 1;
    }

    fn is_old(&self, member: usize) -> bool {
        self.manner.old >> member & 1 == 1
    }

    fn bootstrap_state(&mut self, member: usize) -> &mut BootstrapState {
        self.machines[member].process.as_mut().unwrap()
    }

    /// Persists a change to the acceptor state, then applies it to the running process.
    fn keep(&mut self, member: usize, change: impl FnOnce(&mut Acceptor)) {
        let machine = &mut self.machines[member];
        change(&mut machine.promises);
        let promises = machine.promises.clone();
        self.bootstrap_state(member).take_acceptor(promises);
    }

    fn process(&self, member: usize) -> MemberIncarnation {
        MemberIncarnation {
            member,
            run: self.machines[member].run,
        }
    }

    fn running(&mut self, process: MemberIncarnation) -> Option<&mut BootstrapState> {
        let machine = &mut self.machines[process.member];
        if machine.run == process.run {
            machine.process.as_mut()
        } else {
            None
        }
    }

    fn ask(&mut self, from: usize, to: usize) {
        let (from, to) = (self.process(from), self.process(to));
        if from.member == to.member || self.running(to).is_none() {
            return;
        }
        let Some(asker) = self.running(from) else { return };
        if asker.identity().is_founded() {
            return;
        }
        let (asking, ask) = asker.ask(&name(to.member));
        self.underway.push(InFlightFrame::Question {
            ask,
            asking,
            from,
            to,
        });
    }

    fn deliver(&mut self, which: usize) {
        if self.underway.is_empty() {
            return;
        }
        match self.underway.swap_remove(which % self.underway.len()) {
            InFlightFrame::Question {
                ask,
                asking,
                from,
                to,
            } => self.answer(&ask, asking, from, to),
            InFlightFrame::Reply {
                answer,
                offer,
                asking,
                to,
            } => self.hear(answer, offer, &asking, to),
            InFlightFrame::Ballot(message, way) => self.vote(message, way),
        }
    }

    fn answer(
        &mut self,
        ask: &MembershipQuery,
        asking: PendingQuery,
        from: MemberIncarnation,
        to: MemberIncarnation,
    ) {
        let mistake = self.manner.mistake;
        let Some(answerer) = self.running(to) else { return };
        if let Some(bound) = answerer.bind(ask) {
            self.keep(to.member, |promises| *promises = bound.clone());
        }
        let (mut answer, offer) = self.bootstrap_state(to.member).answer(ask);
        answer.ballots = !self.is_old(to.member);
        if mistake == Some(PlantedBug::Unbound) {
            self.keep(to.member, |promises| promises.is_bound = false);
        }
        self.underway.push(InFlightFrame::Reply {
            answer,
            offer,
            asking,
            to: from,
        });
    }

    fn hear(
        &mut self,
        mut answer: MembershipReply,
        offer: Option<InitialConfig>,
        asking: &PendingQuery,
        to: MemberIncarnation,
    ) {
        answer.ballots &= !self.is_old(to.member);
        let Some(asker) = self.running(to) else { return };
        let Some(found) = offer else {
            let known = asker.know(answer.cluster);
            asker.hear(asking, answer);
            if let Some(known) = known {
                self.keep(to.member, |promises| *promises = known);
            }
            return;
        };
        if let Ok(identity) = asker.accept(asking, &found) {
            self.belong(to.member, identity);
        }
    }

    fn belong(&mut self, member: usize, identity: Identity) {
        let cluster = identity.cluster;
        self.bootstrap_state(member).take_identity(identity.clone());
        self.machines[member].disk = Some(identity);
        let belongs =
            |machine: &SimulatedMember| machine.disk.as_ref().is_some_and(|disk| disk.cluster == cluster);
        let machines = self.machines.iter().zip(&self.wipes).enumerate();
        let belonging = machines.filter(|(_, (machine, _))| belongs(machine));
        let belonging: BTreeMap<usize, u64> = belonging.map(|(member, (_, lost))| (member, *lost)).collect();
        if belonging.len() > self.machines.len() / 2 {
            self.served.get_or_insert((cluster, belonging));
        }
    }

    /// Runs `begin` and immediately delivers all resulting frames.
    fn at_once(&mut self, begin: impl FnOnce(&mut Self)) {
        let before = self.underway.len();
        begin(self);
        while self.underway.len() > before {
            self.deliver(before);
        }
    }

    fn converse(&mut self, from: usize, to: usize) {
        self.at_once(|world| world.ask(from, to));
    }

    fn converse_all(&mut self) {
        for from in 0..self.machines.len() {
            for to in 0..self.machines.len() {
                self.converse(from, to);
            }
        }
    }

    fn decide(&mut self, member: usize) {
        let process = self.process(member);
        let cluster = ClusterId(self.next_id + 1);
        let Some(bootstrap_state) = self.running(process) else {
            return;
        };
        if bootstrap_state.identity().is_founded() {
            return;
        }
        match bootstrap_state.decide() {
            // The model does not grant reserved IDs.
            Step::Wait(_) | Step::Join(_) => {}
            Step::Found(members) => {
                let identity = bootstrap_state.found(&members, cluster);
                self.next_id += 1;
                self.belong(member, identity);
            }
            Step::Propose(members) => {
                let mut next = self.next_id + 1;
                let bootstrap_state = self.bootstrap_state(member);
                let (promises, proposer, prepare) = bootstrap_state.propose(&members, cluster, || {
                    next += 1;
                    MemberId(next)
                });
                self.next_id = next;
                self.keep(member, |kept| *kept = promises);
                self.machines[member].attempt = Some(BallotAttempt {
                    proposer,
                    promised_by: Vec::new(),
                    has_accepted: false,
                });
                let present = members.iter().enumerate().filter(|(_, (_, id))| id.is_some());
                for (other, _) in present.filter(|(other, _)| *other != member) {
                    let way = ProposerLink {
                        proposer: process,
                        acceptor: self.process(other),
                        asking: None,
                    };
                    let prepare = BallotMessage::Prepare(prepare.clone());
                    self.underway.push(InFlightFrame::Ballot(prepare, way));
                }
            }
        }
    }

    fn vote(&mut self, message: BallotMessage, way: ProposerLink) {
        match message {
            BallotMessage::Prepare(prepare) => self.promise(&prepare, way),
            BallotMessage::Promise(promise) => self.hear_promise(promise, way),
            BallotMessage::Accept(accepted) => self.accept(accepted, way),
            BallotMessage::Accepted(accepted) => self.count(&accepted, &way),
            BallotMessage::Fact(fact) => {
                let acceptor = self.running(way.acceptor);
                let Some(acceptor) = acceptor.filter(|one| one.stands_by(fact.ballot)) else {
                    return;
                };
                let asking = way.asking.expect("it was asked before");
                if let Ok(identity) = acceptor.accept(&asking, &fact.found) {
                    self.belong(way.acceptor.member, identity);
                }
            }
        }
    }

    fn promise(&mut self, prepare: &Prepare, mut way: ProposerLink) {
        let member = way.acceptor.member;
        if self.is_old(member) || self.running(way.acceptor).is_none() {
            return;
        }
        let acceptor = self.bootstrap_state(member);
        way.asking = Some(acceptor.ask(&prepare.name).0);
        let (promises, mut promise) = acceptor.promise(prepare);
        if let Some(promises) = promises {
            self.keep(member, |kept| *kept = promises);
        }
        if self.manner.mistake == Some(PlantedBug::AcceptedUntold) {
            promise.accepted = None;
        }
        self.underway
            .push(InFlightFrame::Ballot(BallotMessage::Promise(promise), way));
    }

    fn hear_promise(&mut self, promise: Promise, way: ProposerLink) {
        let Some(bootstrap_state) = self.running(way.proposer) else {
            return;
        };
        let name = name(way.acceptor.member);
        bootstrap_state.hear_promise(&name, &promise);
        let member = way.proposer.member;
        let is_last = self.underway.iter().all(|frame| {
            !matches!(frame, InFlightFrame::Ballot(BallotMessage::Prepare(_) | BallotMessage::Promise(_), other) if other.proposer == way.proposer)
        });
        let Some(attempt) = &mut self.machines[member].attempt else {
            return;
        };
        if promise.is_given && promise.ballot == attempt.proposer.ballot() {
            attempt.promised_by.push((name.clone(), way));
        }
        attempt.proposer.hear(&name, promise);
        // The proposer either waits for all responses or times out.
        if is_last || self.next_id.is_multiple_of(2) {
            self.have_accepted(member);
        }
    }

    /// Runs the accept phase once a majority has promised, starting with the proposer itself.
    fn have_accepted(&mut self, member: usize) {
        let Some(mut attempt) = self.machines[member].attempt.take() else {
            return;
        };
        let choice = attempt.proposer.choose();
        if let (Choice::Value(found), false) = (choice, attempt.has_accepted) {
            attempt.has_accepted = true;
            self.compare(&found, attempt.proposer.ballot());
            let accepted = Accepted {
                ballot: attempt.proposer.ballot(),
                found,
            };
            if !self.note_accepted(member, &accepted) {
                return;
            }
            attempt.proposer.count(&name(member));
            for (_, way) in &attempt.promised_by {
                let accept = BallotMessage::Accept(accepted.clone());
                self.underway.push(InFlightFrame::Ballot(accept, way.clone()));
            }
            self.machines[member].attempt = Some(attempt);
            if self.manner.mistake == Some(PlantedBug::NotAwaited) {
                self.learn(member, &accepted);
            }
        } else {
            self.machines[member].attempt = Some(attempt);
        }
    }

    /// Asserts that later ballots propose only the chosen cluster, unless disks can be lost.
    fn compare(&self, found: &InitialConfig, ballot: Ballot) {
        let other = self
            .fact
            .filter(|(before, cluster)| ballot > *before && *cluster != found.cluster);
        assert!(
            other.is_none() || !self.manner.keeps_disks,
            "a second cluster is proposed"
        );
    }

    /// Asserts that a member which both belonged to a serving cluster and accepted another one, in either order, lost
    /// its disk in between.
    fn excuse(&self, accepted: &Accepted) {
        let cluster = accepted.found.cluster;
        let Some((_, belonged)) = self.served.as_ref().filter(|(served, _)| *served != cluster) else {
            return;
        };
        for (member, lost) in &self.accepts[&accepted.ballot] {
            assert_ne!(
                belonged.get(member),
                Some(lost),
                "m{member} knew of the first cluster"
            );
        }
    }

    fn note_accepted(&mut self, member: usize, accepted: &Accepted) -> bool {
        let promises = match self.manner.mistake {
            Some(PlantedBug::AcceptsLate) => Some(Acceptor {
                accepted: Some(accepted.clone()),
                ..self.machines[member].promises.clone()
            }),
            _ => self.bootstrap_state(member).accept_ballot(accepted),
        };
        let Some(promises) = promises else { return false };
        self.keep(member, |kept| *kept = promises);
        let lost = self.wipes[member];
        let accepts = self.accepts.entry(accepted.ballot).or_default();
        accepts.insert(member, lost);
        true
    }

    fn accept(&mut self, accepted: Accepted, way: ProposerLink) {
        let member = way.acceptor.member;
        let is_there = self
            .running(way.acceptor)
            .is_some_and(|one| !one.identity().is_founded());
        if is_there && self.note_accepted(member, &accepted) {
            let answer = BallotMessage::Accepted(accepted);
            self.underway.push(InFlightFrame::Ballot(answer, way));
        }
    }

    fn count(&mut self, accepted: &Accepted, way: &ProposerLink) {
        let member = way.proposer.member;
        if self.running(way.proposer).is_none() {
            return;
        }
        let Some(attempt) = &mut self.machines[member].attempt else {
            return;
        };
        if attempt.proposer.ballot() != accepted.ballot || !attempt.proposer.count(&name(way.acceptor.member))
        {
            return;
        }
        let ways: Vec<ProposerLink> = attempt.promised_by.iter().map(|(_, way)| way.clone()).collect();
        if !self.learn(member, accepted) {
            return;
        }
        for way in ways {
            let fact = BallotMessage::Fact(accepted.clone());
            self.underway.push(InFlightFrame::Ballot(fact, way));
        }
    }

    fn learn(&mut self, member: usize, accepted: &Accepted) -> bool {
        let cluster = accepted.found.cluster;
        self.fact.get_or_insert((accepted.ballot, cluster));
        let bootstrap_state = self.bootstrap_state(member);
        if !bootstrap_state.stands_by(accepted.ballot) {
            return false;
        }
        let Some(learned) = bootstrap_state.learn(&accepted.found) else {
            return false;
        };
        self.excuse(accepted);
        match learned {
            ChosenCluster::Belongs(identity) => self.belong(member, identity),
            ChosenCluster::Knows(promises) => self.keep(member, |kept| *kept = promises),
        }
        true
    }

    pub fn clusters(&self) -> BTreeSet<ClusterId> {
        let disks = self.machines.iter().filter_map(|machine| machine.disk.as_ref());
        disks
            .filter(|identity| identity.is_founded())
            .map(|identity| identity.cluster)
            .collect()
    }

    /// Checks the invariants after every event.
    fn check(&self) {
        let may_be_two = self.manner.by_majority && self.wipes.iter().any(|lost| *lost > 0);
        assert!(
            self.clusters().len() <= 1 || may_be_two,
            "two clusters of one group: {:?}",
            self.clusters()
        );
        for (member, machine) in self.machines.iter().enumerate() {
            let Some(identity) = &machine.disk else { continue };
            let owner = self.owners[&identity.member.get()];
            assert_eq!(owner, (member, self.wipes[member]), "an id was used again");
            let named = identity
                .initial
                .iter()
                .any(|initial| initial.id == identity.member);
            assert_eq!(
                named,
                identity.is_founded(),
                "only members of a configuration have it"
            );
            if let Some(process) = &machine.process {
                assert_eq!(
                    process.identity(),
                    identity,
                    "what a member says, it has persisted"
                );
            }
        }
    }

    /// Stops the faults, runs only the members in `up`, and asserts that each joins a cluster or waits for admission.
    pub fn heal(&mut self, up: &[usize]) {
        self.underway.clear();
        for member in 0..self.machines.len() {
            match up.contains(&member) {
                true => self.start(member),
                false => self.crash(member),
            }
        }
        for _ in 0..4 {
            self.converse_all();
            for member in 0..self.machines.len() {
                self.at_once(|world| world.decide(member));
                self.check();
            }
        }
        self.converse_all();
        assert!(
            !self.clusters().is_empty(),
            "no cluster although enough members are up"
        );
        for member in up {
            let bootstrap_state = self.bootstrap_state(*member);
            if !bootstrap_state.identity().is_founded() {
                let reason = reason(bootstrap_state);
                assert!(reason.is_for_admission(), "{reason}");
            }
        }
    }
}

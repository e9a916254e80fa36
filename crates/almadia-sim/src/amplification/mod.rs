//! Runs histories of writes that cost more than their size, on small budgets and volumes.
//!
//! The store must stay within its budget, a member must start from every state that it reached, and deleting and
//! compacting must make every member writable again.

mod cluster;
mod fault;
mod plan;
mod requests;

use crate::checks::Check;
use crate::checks::cluster::Failure;
use crate::history::{CompactionRequest, History, LeaseGrantRequest, LeaseRevokeRequest, Request, range_of};
use crate::rng::SeededRng;
use crate::run::{Plan, Report};
use crate::trace::Trace;
use crate::waivers::WaiverTimes;
use almadia_disk::PowerLossMode;
use almadia_member::Settings;
use cluster::CheckedCluster;
use fault::VolumeFault;
use plan::{HistorySettings, HistoryStep};
use requests::{REQUEST_BYTES, RequestBuilder, delete_from};
use std::collections::BTreeMap;

/// The seeds that select these histories. They are beyond those that CI derives from a commit.
pub(crate) const SEEDS: std::ops::Range<u64> = 1_000_000_000_000..1_000_001_000_000;

/// Number of requests in a fill or a churn that the member does not reject. Their size exceeds every memory limit.
const REQUESTS_MAX: usize = (48 << 20) / REQUEST_BYTES;

const CONCURRENT_COPIES: usize = 12;

/// Pause before a failed request is sent again.
const RETRY_MS: u64 = 300;

/// A step ends once a request has failed for this long, which lets a checkpoint free space.
const REJECTED_MS_MAX: u64 = 1_500;

/// Deadline for a request that must succeed.
const RECOVERY_MS_MAX: u64 = 30_000;

/// Returns the plan of a seed in [`SEEDS`]. The history has its own faults and length.
pub(crate) fn draw_plan(seed: u64, until_ms: u64) -> Plan {
    Plan {
        seed,
        size: plan::draw(seed).0.member_count,
        is_set: false,
        theme: None,
        settings: Settings::default(),
        late: Vec::new(),
        until_ms,
        faults: Vec::new(),
    }
}

pub(crate) fn simulate(plan: &Plan, trace: Trace) -> (Report, WaiverTimes) {
    let (settings, steps) = plan::draw(plan.seed);
    let mut run = HistoryRun {
        cluster: CheckedCluster::new(plan, settings, trace.clone()),
        settings,
        requests: RequestBuilder::new(settings.shape, plan.seed),
        rng: SeededRng::new(plan.seed, "amplification"),
        machine: 0,
        hung_until_ms: 0,
        faults: BTreeMap::new(),
    };
    let failures = Vec::from_iter(run.run(&steps).err());
    let observer = &run.cluster.observer;
    let report = Report {
        hash: trace.hash(),
        events: trace.events(),
        simulated_ms: run.cluster.world.now_ms(),
        faults_at_once: run.faults.len(),
        faults: run.faults,
        history: History::default(),
        checked: observer.asked,
        leader_after_ms: None,
        terms: observer.terms_with_leader(),
        entries: observer.committed_len(),
        failures,
        timeline: trace.lines(),
    };
    (report, observer.waivers.clone().finish(plan.seed))
}

struct HistoryRun {
    cluster: CheckedCluster,
    settings: HistorySettings,
    requests: RequestBuilder,
    rng: SeededRng,
    /// The machine that receives the requests.
    machine: usize,
    /// The time by which the last job on a slow or hung volume has ended.
    hung_until_ms: u64,
    faults: BTreeMap<&'static str, u64>,
}

impl HistoryRun {
    fn run(&mut self, steps: &[HistoryStep]) -> Result<(), Failure> {
        self.cluster.tell(format!("{:?}", self.settings));
        self.require_read()?;
        for step in steps {
            self.cluster.tell(format!("{step:?}"));
            let result = self.perform(*step);
            let summary = self.cluster.take_summary();
            self.cluster.tell(format!("  {summary}"));
            result?;
        }
        self.cluster.check_data()
    }

    fn perform(&mut self, step: HistoryStep) -> Result<(), Failure> {
        match step {
            HistoryStep::Fill { percent } => self.fill(REQUESTS_MAX * percent / 100),
            // The transactions grow, since a member may reject large ones.
            HistoryStep::Copy { prev_kv } => [4, 24, 96].into_iter().try_for_each(|count| {
                let copy = self.requests.copy(count, prev_kv);
                self.cluster
                    .send(self.machine, &copy, CONCURRENT_COPIES)
                    .map(drop)
            }),
            HistoryStep::Churn => self.churn(),
            HistoryStep::Delete { prev_kv } => {
                let deletion = self.requests.delete_some(prev_kv);
                self.attempt(deletion).map(drop)
            }
            HistoryStep::Revoke => match self.requests.take_lease() {
                Some(id) => self.attempt(LeaseRevokeRequest { id }).map(drop),
                None => Ok(()),
            },
            HistoryStep::Compact => self.attempt(self.compaction()).map(drop),
            HistoryStep::Restart => self.restart(),
            HistoryStep::BeginFault(fault) => self.begin_fault(fault),
            HistoryStep::EndFault { crashes } => self.end_fault(crashes),
            HistoryStep::DeleteAll => self.delete_all(),
            HistoryStep::Resume => self.resume(),
        }
    }

    fn fill(&mut self, request_count: usize) -> Result<(), Failure> {
        let id = self.cluster.world.now_ms() as i64;
        self.attempt(LeaseGrantRequest { id, ttl: 86_400 })?;
        for _ in 0..request_count {
            let puts = self.requests.create(id);
            if !self.attempt(puts)? {
                break;
            }
        }
        Ok(())
    }

    fn churn(&mut self) -> Result<(), Failure> {
        let put = self.requests.overwrite();
        for count in 1..=REQUESTS_MAX {
            if !self.attempt(put.clone())? {
                break;
            }
            if !self.settings.keeps_history && count.is_multiple_of(16) {
                self.attempt(self.compaction())?;
            }
        }
        Ok(())
    }

    fn compaction(&self) -> Request {
        let revision = self.cluster.observer.reference().view().revision().0;
        Request::Compact(CompactionRequest {
            revision,
            physical: false,
        })
    }

    fn restart(&mut self) -> Result<(), Failure> {
        // The member may or may not have checkpointed the last step.
        self.cluster.wait(*self.rng.pick(&[0, 100, 2_000, 65_000]))?;
        let world = &mut self.cluster.world;
        for host in &mut world.hosts {
            match self.rng.per_mille(500) {
                true => host.kill(&world.net),
                false => host.lose_power(&world.net, PowerLossMode::Seeded(self.rng.draw())),
            }
        }
        self.cluster.wait(RETRY_MS)?;
        self.require_read()
    }

    /// Starts the fault on a random machine. Requests then go to another one, if there is one.
    fn begin_fault(&mut self, fault: VolumeFault) -> Result<(), Failure> {
        let faulty = self.rng.below(self.settings.member_count as u64) as usize;
        fault.begin(&mut self.cluster.world.hosts[faulty], &mut self.rng);
        self.faults.insert(fault.name(), 1);
        self.cluster.fault = Some((fault, faulty));
        self.machine = (faulty + 1) % self.settings.member_count;
        self.cluster.tell(format!("the fault is on m{faulty}"));
        // The member may or may not notice the fault before the next request.
        self.cluster.wait(*self.rng.pick(&[0, 5_000]))
    }

    fn end_fault(&mut self, crashes: bool) -> Result<(), Failure> {
        let (fault, faulty) = self.cluster.fault.take().expect("the fault has begun");
        let (now_ms, world) = (self.cluster.world.now_ms(), &mut self.cluster.world);
        let host = &mut world.hosts[faulty];
        if crashes || fault.is_fatal() {
            host.kill(&world.net);
        }
        self.hung_until_ms = now_ms + host.pace.keeper_ms_max;
        fault.end(host);
        self.cluster.wait(RETRY_MS)
    }

    /// Deletes all keys, or else smaller ranges with a compaction after each, as the manual advises.
    fn delete_all(&mut self) -> Result<(), Failure> {
        let all = delete_from("\0".into(), false);
        if self.attempt(all.clone())? {
            return Ok(());
        }
        let mut parts = self.requests.delete_in_parts().into_iter().chain([all]);
        parts.try_for_each(|part| {
            self.require(Check::DeletingHelps, &part)?;
            self.compact()
        })
    }

    /// Compacts to the current revision. Only the requests that depend on this are judged.
    fn compact(&mut self) -> Result<(), Failure> {
        let deadline_ms = self.recovery_deadline_ms();
        while !self.is_compacted() && self.cluster.world.now_ms() < deadline_ms {
            self.attempt(self.compaction())?;
        }
        Ok(())
    }

    fn resume(&mut self) -> Result<(), Failure> {
        self.compact()?;
        for machine in 0..self.settings.member_count {
            self.machine = machine;
            let puts = self.requests.create(0);
            self.require(Check::DeletingHelps, &puts)?;
        }
        Ok(())
    }

    fn is_compacted(&self) -> bool {
        let view = self.cluster.observer.reference().view();
        view.compacted() == view.revision()
    }

    fn require_read(&mut self) -> Result<(), Failure> {
        self.require(Check::StartsAndRuns, &range_of("absent", "").into())
    }

    fn require(&mut self, check: Check, request: &Request) -> Result<(), Failure> {
        if self.repeat_until(self.recovery_deadline_ms(), request)? {
            return Ok(());
        }
        let text = format!(
            "requests to m{} fail: {}",
            self.machine,
            self.cluster.take_summary()
        );
        self.cluster.fail(check, text)
    }

    fn recovery_deadline_ms(&self) -> u64 {
        self.cluster.world.now_ms().max(self.hung_until_ms) + RECOVERY_MS_MAX
    }

    /// Sends a request that the member may reject. Returns whether it succeeded.
    fn attempt(&mut self, request: impl Into<Request>) -> Result<bool, Failure> {
        self.repeat_until(self.cluster.world.now_ms() + REJECTED_MS_MAX, &request.into())
    }

    fn repeat_until(&mut self, deadline_ms: u64, request: &Request) -> Result<bool, Failure> {
        while self.cluster.world.now_ms() < deadline_ms {
            if self.cluster.send(self.machine, request, 1)? {
                return Ok(true);
            }
            self.cluster.wait(RETRY_MS)?;
        }
        Ok(false)
    }
}

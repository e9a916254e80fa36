//! Advances the cluster of an amplifying history, and checks it after every step.

use super::fault::VolumeFault;
use super::plan::HistorySettings;
use crate::checks::Check;
use crate::checks::cluster::{Failure, Observer};
use crate::clients::recorder::Recorder;
use crate::clients::serve::serve_as;
use crate::history::{Outcome, Request};
use crate::run::Plan;
use crate::trace::Trace;
use crate::watchdog;
use crate::world::host::{Event, Host};
use crate::world::{World, WorldConfig};
use almadia_disk::{Disk, MemDisk};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The store's part of the 64 MiB that a process may use beyond 1.25 times its budget.
const STORE_ALLOWANCE_BYTES: u64 = 16 << 20;

/// The same for a process whose checkpoints have failed. It may have to apply the puts in its log to reach a deletion.
const EMERGENCY_ALLOWANCE_BYTES: u64 = 40 << 20;

/// A cluster with small budgets and volumes.
pub(super) struct CheckedCluster {
    pub(super) world: World,
    pub(super) observer: Observer,
    /// The current fault and its machine.
    pub(super) fault: Option<(VolumeFault, usize)>,
    recorder: Recorder,
    budget_bytes: u64,
    /// The machine and incarnation of the last process whose checkpoints the fault made fail.
    emergency: Option<(usize, u64)>,
    /// The number of requests by outcome, since the last summary.
    outcomes: BTreeMap<String, u64>,
}

impl CheckedCluster {
    pub(super) fn new(plan: &Plan, settings: HistorySettings, trace: Trace) -> Self {
        let config = WorldConfig {
            seed: plan.seed,
            size: plan.size,
            spare: 0,
            request_limit: REQUEST_TIMEOUT,
            settings: plan.settings,
            late: Vec::new(),
            is_set: false,
        };
        let volume = |mib: u64| {
            let disk = MemDisk::new();
            disk.set_capacity(mib << 20);
            disk
        };
        let (mut world, budget_bytes) = (World::new(&config, trace), settings.budget_mib << 20);
        for host in &mut world.hosts {
            host.budget_bytes = Some(budget_bytes);
            (host.disk, host.wal_disk) = (volume(settings.data_mib), settings.wal_mib.map(volume));
            // The server does this when it pairs the two directories.
            if let Some(disk) = &host.wal_disk {
                let created = disk.create_dir("wal").and_then(|()| disk.sync_dir(""));
                created.expect("a new volume has no fault");
            }
        }
        Self {
            world,
            observer: Observer::new(false),
            fault: None,
            recorder: Recorder::default(),
            budget_bytes,
            emergency: None,
            outcomes: BTreeMap::new(),
        }
    }

    /// Sends `count` copies of a request at once. Returns whether any succeeded.
    pub(super) fn send(&mut self, machine: usize, request: &Request, count: usize) -> Result<bool, Failure> {
        let Some(entry) = self.world.directory.find(machine) else {
            return Ok(false);
        };
        let (invoked_us, (tx, rx)) = (self.world.now_ms() * 1000, mpsc::channel());
        let calls = Vec::from_iter((0..count).map(|_| {
            let (call, tx) = (serve_as(0, None, entry.clone(), request.clone()), tx.clone());
            entry.process.spawn(async move { tx.send(call.await).is_ok() })
        }));
        drop(entry);
        let deadline_ms = self.world.now_ms() + 4 * REQUEST_TIMEOUT.as_millis() as u64;
        while !calls.iter().all(|call| call.is_finished()) {
            if self.world.now_ms() > deadline_ms {
                return self.fail(Check::Liveness, format!("m{machine} does not time out a request"));
            }
            self.step()?;
        }
        let mut has_succeeded = false;
        for (outcome, applied) in rx.try_iter() {
            if let Some(applied) = applied {
                self.recorder
                    .applied(invoked_us, self.world.now_ms() * 1000, applied);
            }
            let text = match outcome {
                Outcome::Done(_) => {
                    has_succeeded = true;
                    "Done".to_owned()
                }
                failed => format!("{failed:?}"),
            };
            *self.outcomes.entry(text).or_default() += 1;
        }
        Ok(has_succeeded)
    }

    pub(super) fn wait(&mut self, duration_ms: u64) -> Result<(), Failure> {
        (0..duration_ms / crate::world::STEP_MS).try_for_each(|_| self.step())
    }

    /// Checks that the log has every acknowledged write, and that the members' states follow from the log.
    pub(super) fn check_data(&mut self) -> Result<(), Failure> {
        self.observer.compare_all(&self.world);
        self.step()?;
        let result = self.observer.check_acknowledged(&self.recorder.lock());
        result.or_else(|text| self.fail(Check::Acknowledged, text))
    }

    /// Describes the members' resources, and the outcomes of the requests since the last call.
    pub(super) fn take_summary(&mut self) -> String {
        let hosts = Vec::from_iter(self.world.hosts.iter().map(describe));
        format!("{:?}; {}", std::mem::take(&mut self.outcomes), hosts.join("; "))
    }

    pub(super) fn tell(&self, text: String) {
        self.world.trace.tell(self.world.now_ms(), text);
    }

    pub(super) fn fail<T>(&self, check: Check, text: String) -> Result<T, Failure> {
        let at_ms = self.world.now_ms();
        Err(check.failure(at_ms, text))
    }

    fn step(&mut self) -> Result<(), Failure> {
        watchdog::note_time(self.world.now_ms());
        if let Some((fault, machine)) = self.fault {
            let host = &self.world.hosts[machine];
            fault.sustain(host);
            self.emergency = fault.fails_checkpoints().then(|| (machine, host.life_number()));
        }
        let events = self.world.step();
        if let Some(text) = crate::panics::take().into_iter().next() {
            return self.fail(Check::NoPanic, text);
        }
        for (machine, event) in events {
            let may_exit = self
                .fault
                .is_some_and(|(fault, faulty)| faulty == machine && fault.is_fatal());
            match event {
                Event::Started => {}
                Event::Ended(_) | Event::LogFailed(_) if may_exit => {}
                event => return self.fail(Check::StartsAndRuns, format!("m{machine}: {event:?}")),
            }
        }
        for host in &self.world.hosts {
            let allowance_bytes = match self.emergency == Some((host.index, host.life_number())) {
                true => EMERGENCY_ALLOWANCE_BYTES,
                false => STORE_ALLOWANCE_BYTES,
            };
            let bytes_max = self.budget_bytes / 4 * 5 + allowance_bytes;
            if host.load.state().measure_store() > bytes_max {
                let text = format!("the limit is {} KiB: {}", bytes_max >> 10, describe(host));
                return self.fail(Check::StoreMemory, text);
            }
        }
        self.observer.observe(&self.world);
        self.observer.failures().first().cloned().map_or(Ok(()), Err)
    }
}

fn describe(host: &Host) -> String {
    let disks = std::iter::once(&host.disk).chain(&host.wal_disk);
    let free_kib = Vec::from_iter(disks.flat_map(Disk::space).map(|space| space.free_bytes >> 10));
    let state = host.member().map_or("not started".to_owned(), |member| {
        let (status, index_kib) = (member.status(), member.view().memory().index_bytes >> 10);
        format!(
            "applied {} of {}, index {index_kib} KiB, problem {:?}",
            status.applied,
            status.last_log,
            member.health().problem
        )
    });
    let peak_kib = host.load.state().measure_store() >> 10;
    format!(
        "m{} {state}, peak {peak_kib} KiB, free {free_kib:?} KiB",
        host.index
    )
}

//! Runs a cluster under load and faults, then checks the recorded history.

use super::faults::{self, Fault};
use super::recorder::Recorder;
use super::watchers;
use super::workload::{self, new_rng};
use crate::deployment::Deployment;
use almadia_sim::checks::{Finding, LeaseBounds, check_all};
use almadia_sim::history::{self, History, Outcome};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Allowed delay in revoking an expired lease on a heavily loaded machine.
const LEASE_LATE: Duration = Duration::from_secs(15);

/// Minimum rate of completed calls for a run to be meaningful.
const ANSWERED_PER_SECOND_MIN: usize = 5;

/// Returns the duration of the fault injection phase.
pub fn seconds() -> u64 {
    let configured = std::env::var("ALMADIA_SOAK_SECONDS").ok();
    configured.and_then(|text| text.parse().ok()).unwrap_or(4)
}

/// The cluster and history recorder of a soak test.
pub struct SoakHarness {
    /// The member processes.
    pub deployment: Deployment,
    /// Records what clients see.
    pub recorder: Arc<Recorder>,
}

impl SoakHarness {
    /// Configures a cluster without starting it.
    pub fn planned(members: usize) -> SoakHarness {
        SoakHarness {
            deployment: Deployment::planned(members),
            recorder: Arc::new(Recorder::new(members)),
        }
    }

    /// Starts everything, injects the faults, lets the cluster recover, and checks the history.
    pub async fn run(mut self, faults: &[Fault]) {
        self.deployment.cluster.start_all().unwrap();
        self.deployment.leader_above(0).await;
        let load = SoakLoad::begin(&self.deployment.urls, &self.recorder);
        let mut rng = new_rng();
        let end = Instant::now() + Duration::from_secs(seconds());
        while Instant::now() < end {
            let fault = faults[rng.below(faults.len() as u64) as usize];
            let begun = self.recorder.now_us();
            let what = faults::inflict(&mut self.deployment, fault, &mut rng).await;
            self.deployment.leader_above(0).await;
            self.recorder.disturbed(begun, what);
        }
        self.finish(load).await;
    }

    /// Waits until all members have reported the same revision, and checks the history.
    pub async fn finish(self, load: SoakLoad) {
        load.clients_end().await;
        let revision = self.deployment.caught_up().await;
        load.watchers_end(&self.recorder, revision).await;
        let (log_tails, history) = (self.deployment.log_tails(), self.recorder.take());
        judge(&history, &log_tails);
    }
}

/// The running clients and watchers.
pub struct SoakLoad {
    clients: JoinSet<()>,
    watchers: JoinSet<()>,
    stop_clients: tokio::sync::watch::Sender<bool>,
    stop_watchers: tokio::sync::watch::Sender<bool>,
}

impl SoakLoad {
    /// Starts clients and watchers for the members at these URLs.
    pub fn begin(urls: &[String], recorder: &Arc<Recorder>) -> SoakLoad {
        let (stop_clients, clients_stopped) = tokio::sync::watch::channel(false);
        let (stop_watchers, watchers_stopped) = tokio::sync::watch::channel(false);
        let mut load = SoakLoad {
            clients: JoinSet::new(),
            watchers: JoinSet::new(),
            stop_clients,
            stop_watchers,
        };
        for (ordinal, url) in urls.iter().enumerate() {
            let witness = watchers::witness(
                Arc::clone(recorder),
                ordinal,
                url.clone(),
                watchers_stopped.clone(),
            );
            load.watchers.spawn(witness);
            let some = watchers::some(
                Arc::clone(recorder),
                ordinal,
                url.clone(),
                watchers_stopped.clone(),
            );
            load.watchers.spawn(some);
            for kind in workload::KINDS {
                let client = workload::run(
                    *kind,
                    Arc::clone(recorder),
                    ordinal,
                    url.clone(),
                    clients_stopped.clone(),
                );
                load.clients.spawn(client);
            }
        }
        load
    }

    /// Lets the clients finish their current calls.
    pub async fn clients_end(&self) {
        self.stop_clients.send_replace(true);
        while self.stop_clients.receiver_count() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until every member's watcher has reached `revision`.
    pub async fn watchers_end(mut self, recorder: &Recorder, revision: i64) {
        let deadline = Instant::now() + crate::deployment::PATIENCE;
        while recorder.delivered_by_all() < revision {
            assert!(
                Instant::now() < deadline,
                "not every member tells of revision {revision}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.stop_watchers.send_replace(true);
        while let Some(ended) = self.watchers.join_next().await {
            ended.unwrap();
        }
        while let Some(ended) = self.clients.join_next().await {
            ended.unwrap();
        }
    }
}

/// Asserts that the history has no violations and enough operations.
pub fn judge(history: &History, log_tails: &str) {
    let answered = history
        .calls
        .iter()
        .filter(|call| matches!(call.outcome, Outcome::Done(_)));
    let unknown = history
        .calls
        .iter()
        .filter(|call| call.outcome == Outcome::Unknown);
    let (answered, unknown) = (answered.count(), unknown.count());
    let revisions = history
        .changes
        .iter()
        .map(|change| change.revision)
        .max()
        .unwrap_or(0);
    let bounds = LeaseBounds {
        late_us: LEASE_LATE.as_micros() as u64,
        ..LeaseBounds::default()
    };
    let started = Instant::now();
    let findings = check_all(history, bounds);
    println!(
        "soak: {} calls ({answered} answered, {unknown} unknown), {revisions} revisions, {} watchers, {} disturbances; checked in {:.1} s",
        history.calls.len(),
        history.watches.len(),
        history.disturbances.len(),
        started.elapsed().as_secs_f64()
    );
    if !findings.is_empty() {
        let path = keep(history);
        let list: Vec<String> = findings.iter().map(Finding::to_string).collect();
        panic!(
            "{} findings, history in {path}:\n{}\n{log_tails}",
            list.len(),
            list.join("\n")
        );
    }
    assert!(
        answered >= ANSWERED_PER_SECOND_MIN * seconds() as usize,
        "too little was asked to prove anything"
    );
}

fn keep(history: &History) -> String {
    let name = format!(
        "almadia-soak-{}-{}.jsonl",
        std::process::id(),
        history.calls.len()
    );
    let path = std::env::temp_dir().join(name);
    let file = std::fs::File::create(&path).unwrap();
    history::write(history, std::io::BufWriter::new(file)).unwrap();
    path.display().to_string()
}

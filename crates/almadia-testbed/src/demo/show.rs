//! Runs the demo step by step and prints the result of each.
//!
//! The demo stops at the first failed check.

use super::screen::DemoPrinter;
use crate::client::MemberClient;
use crate::local::LocalCluster;
use crate::remote::{Leader, RemoteCluster, agreed_leader, claimed_leader, same_revision};
use crate::writers::{WriteHistory, Writers};
use almadia_proto::mvccpb::KeyValue;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};

/// Timeouts for electing a leader and for catching up.
const LEADER_LIMIT: Duration = Duration::from_secs(20);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);

/// Number of writers during the leader kill, and how long they run before and after it.
const WRITERS: usize = 4;
const BEFORE_KILL: Duration = Duration::from_millis(700);
const AFTER_KILL: Duration = Duration::from_millis(1500);

/// Number of keys written in the first step.
const FIRST_KEYS: usize = 300;

/// The prefixes of all keys that the demo writes.
const FIRST_PREFIX: &str = "demo/first/";
const WRITER_PREFIX: &str = "demo/writer/";

/// Lines of each member's log printed after a failure.
const REPORTED_LINES_MAX: usize = 5;

/// The results so far.
#[derive(Debug, Default)]
pub struct DemoResults {
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Writes of unknown outcome when the leader was killed.
    pub unknown: usize,
    /// Acknowledged writes that were lost.
    pub lost: usize,
    /// The longest gap between acknowledged writes after the leader was killed.
    pub silence: Option<Duration>,
    /// The terms seen, in order.
    pub terms: Vec<u64>,
    /// The revision of all members at the end.
    pub revision: i64,
}

/// A running demo.
pub struct DemoRun {
    /// The demo's output.
    pub screen: DemoPrinter,
    /// The local cluster.
    pub cluster: LocalCluster,
    /// The results so far.
    pub facts: DemoResults,
    urls: Vec<String>,
    pub(super) members: RemoteCluster,
    /// The cluster that arbitrates between two members.
    pub(super) witness: Option<LocalCluster>,
}

impl DemoRun {
    /// Creates a demo without starting it.
    pub fn new(screen: DemoPrinter, cluster: LocalCluster, witness: Option<LocalCluster>) -> Self {
        let urls = cluster.client_urls();
        Self {
            members: RemoteCluster::at(&urls).expect("URLs of our own"),
            screen,
            cluster,
            facts: DemoResults::default(),
            urls,
            witness,
        }
    }

    /// Runs all steps.
    ///
    /// # Errors
    /// Fails on an error or a failed check.
    pub async fn run(&mut self) -> Result<(), String> {
        let mut leader = self.start_members().await?;
        self.write_and_read().await?;
        if self.witness.is_some() {
            self.show_protection().await?;
            // A slow machine may have caused a takeover meanwhile.
            self.facts.terms.clear();
            leader = self.wait_for_leader(0).await?;
        }
        let (history, leader) = self.kill_leader(leader).await?;
        self.prove_nothing_lost(&history, leader.ordinal).await?;
        if self.witness.is_some() {
            let survivor = 1 - leader.ordinal;
            self.restart_alone(leader.ordinal, survivor).await?;
            self.restart(survivor).await?;
            self.show_protection().await?;
        } else {
            self.restart(leader.ordinal).await?;
        }
        self.compare_members(&history).await
    }

    async fn start_members(&mut self) -> Result<Leader, String> {
        self.screen.step(format!(
            "Starting {} members as separate processes",
            self.urls.len()
        ));
        let start = Instant::now();
        self.cluster
            .start_all()
            .map_err(|error| format!("cannot start a member: {error}"))?;
        for ordinal in 0..self.urls.len() {
            let pid = self.cluster.pid(ordinal).unwrap_or_default();
            let member = &self.cluster.members()[ordinal];
            let line = format!(
                "{}  clients {}  peers {}  pid {pid}",
                member.name, member.client_url, member.peer_url
            );
            self.screen.note(line);
        }
        if let Some(witness) = &self.witness {
            self.screen.note(format!(
                "witness    {}, one record in a separate cluster",
                super::witness::url(witness)
            ));
        }
        let leader = self.wait_for_leader(0).await?;
        let elapsed = start.elapsed().as_secs_f64();
        self.screen.good(format!(
            "almadia-{} is the leader in term {} after {elapsed:.1} s",
            leader.ordinal, leader.term
        ));
        Ok(leader)
    }

    /// Waits for a leader in a term above the given one.
    async fn wait_for_leader(&mut self, above_term: u64) -> Result<Leader, String> {
        // After a takeover, no majority of the members can confirm the leader.
        let find_leader = if self.witness.is_some() {
            claimed_leader
        } else {
            agreed_leader
        };
        let (screen, cluster) = (&mut self.screen, &mut self.cluster);
        let found = self.members.wait_for(LEADER_LIMIT, |statuses| {
            let ended = (0..statuses.len()).find(|ordinal| cluster.exit_status(*ordinal).is_some());
            if let Some(ordinal) = ended {
                return Some(Err(format!("almadia-{ordinal} exited unexpectedly")));
            }
            screen.progress("waiting for a leader…");
            find_leader(statuses)
                .filter(|leader| leader.term > above_term)
                .map(Ok)
        });
        let leader = found
            .await
            .map_err(|last| format!("no leader within {LEADER_LIMIT:?}: {last}"))??;
        self.facts.terms.push(leader.term);
        Ok(leader)
    }

    /// Connects to each member.
    async fn clients(&self) -> Result<Vec<MemberClient>, String> {
        let mut clients = Vec::new();
        for ordinal in 0..self.urls.len() {
            clients.push(self.members.client(ordinal).await?);
        }
        Ok(clients)
    }

    async fn write_and_read(&mut self) -> Result<(), String> {
        self.screen.step(format!(
            "Writing {FIRST_KEYS} keys through all members in turn, reading each through another"
        ));
        let clients = self.clients().await?;
        let start = Instant::now();
        for number in 0..FIRST_KEYS {
            let (key, value) = (format!("{FIRST_PREFIX}{number:04}"), format!("value {number}"));
            clients[number % clients.len()].put(&key, &value).await?;
            let found = clients[(number + 1) % clients.len()].get(&key).await?;
            if found.as_ref().map(|pair| pair.value.as_ref()) != Some(value.as_bytes()) {
                return Err(format!(
                    "{key} was written through one member, but another member returned {found:?}"
                ));
            }
            self.screen.progress(format!("{} of {FIRST_KEYS}", number + 1));
        }
        let elapsed = start.elapsed();
        let each_ms = elapsed.as_secs_f64() * 1000.0 / FIRST_KEYS as f64;
        self.facts.acknowledged += FIRST_KEYS;
        self.screen.good(format!(
            "every read returned the preceding write; {each_ms:.1} ms per write and read, with each write \
             synced on a quorum"
        ));
        Ok(())
    }

    /// Kills the leader under load; returns the writers' history and the killed member.
    async fn kill_leader(&mut self, leader: Leader) -> Result<(WriteHistory, Leader), String> {
        let pid = self.cluster.pid(leader.ordinal).unwrap_or_default();
        self.screen.step(format!(
            "Killing the leader while {WRITERS} clients write: kill -9 {pid} (almadia-{})",
            leader.ordinal
        ));
        let prefix = WRITER_PREFIX.trim_end_matches('/');
        let writers = Writers::start(&self.urls, prefix, WRITERS).map_err(|error| error.to_string())?;
        tokio::time::sleep(BEFORE_KILL).await;
        if self.witness.is_some() {
            // Under this load, the leader of a slow machine may have become the sole voter.
            self.wait_for_state(leader.ordinal, "protected").await?;
        }
        let killed = Instant::now();
        self.cluster.kill(&[leader.ordinal]);
        let new_leader = self.wait_for_leader(leader.term).await?;
        tokio::time::sleep(AFTER_KILL).await;
        let history = writers.stop().await;
        self.facts.acknowledged += history.acknowledged.len();
        self.facts.unknown = history.unknown.len();
        self.facts.silence = history.longest_silence_after(killed);
        let silence = self
            .facts
            .silence
            .ok_or("no write was acknowledged after the leader was killed")?;
        self.screen.good(format!(
            "almadia-{} is the leader in term {}; writes were unavailable for {:.2} s",
            new_leader.ordinal,
            new_leader.term,
            silence.as_secs_f64()
        ));
        self.screen.note(format!(
            "{} writes acknowledged, {} with unknown outcome (in flight when the leader was killed)",
            history.acknowledged.len(),
            history.unknown.len()
        ));
        for (reason, count) in &history.refused {
            self.screen.note(format!("{count} rejected: {reason}"));
        }
        Ok((history, leader))
    }

    async fn prove_nothing_lost(&mut self, history: &WriteHistory, dead: usize) -> Result<(), String> {
        self.screen
            .step("Reading every acknowledged write back from each remaining member");
        if let Some(violation) = history.violations.first() {
            return Err(format!("the revision decreased: {violation}"));
        }
        for ordinal in (0..self.urls.len()).filter(|ordinal| *ordinal != dead) {
            let client = self.members.client(ordinal).await?;
            let contents = client.contents(WRITER_PREFIX).await?;
            self.check_contents(history, ordinal, &contents.pairs)?;
        }
        self.screen.good(format!(
            "all {} writes are present with their values, in the order they were acknowledged",
            history.acknowledged.len()
        ));
        Ok(())
    }

    fn check_contents(
        &mut self,
        history: &WriteHistory,
        ordinal: usize,
        pairs: &[KeyValue],
    ) -> Result<(), String> {
        let wrong = history.compare(pairs);
        self.facts.lost += wrong.len();
        for one in wrong.iter().take(REPORTED_LINES_MAX) {
            self.screen.bad(format!("{}: {one}", self.urls[ordinal]));
        }
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "{} acknowledged writes are missing or differ",
                wrong.len()
            ))
        }
    }

    async fn restart(&mut self, dead: usize) -> Result<(), String> {
        self.screen.step(format!("Restarting almadia-{dead}"));
        let start = Instant::now();
        self.cluster
            .start(dead)
            .map_err(|error| format!("cannot start almadia-{dead}: {error}"))?;
        let screen = &mut self.screen;
        let caught_up = self.members.wait_for(CATCH_UP_LIMIT, |statuses| {
            screen.progress("waiting for the member to catch up…");
            same_revision(statuses)
        });
        let revision = caught_up
            .await
            .map_err(|last| format!("the member did not catch up within {CATCH_UP_LIMIT:?}: {last}"))?;
        self.facts.revision = revision;
        let elapsed = start.elapsed().as_secs_f64();
        self.screen.good(format!(
            "the member caught up in {elapsed:.1} s: all members are at revision {revision}"
        ));
        Ok(())
    }

    async fn compare_members(&mut self, history: &WriteHistory) -> Result<(), String> {
        self.screen.step("Comparing the data of all members");
        let revision = self.facts.revision;
        let mut fingerprints = Vec::new();
        for (ordinal, client) in self.clients().await?.iter().enumerate() {
            let contents = client.contents_at("demo/", revision).await?;
            let written: Vec<_> = contents
                .pairs
                .iter()
                .filter(|pair| pair.key.starts_with(WRITER_PREFIX.as_bytes()))
                .cloned()
                .collect();
            self.check_contents(history, ordinal, &written)?;
            fingerprints.push((contents.pairs.len(), fingerprint(&contents.pairs)));
        }
        let first = fingerprints[0];
        if fingerprints.iter().any(|other| *other != first) {
            return Err(format!("the members' data differs: {fingerprints:x?}"));
        }
        self.screen.good(format!(
            "{} keys, fingerprint {:016x}, the same on all {} members",
            first.0,
            first.1,
            fingerprints.len()
        ));
        Ok(())
    }

    /// Prints the error and the members' last log lines.
    pub fn report_failure(&mut self, reason: &str) {
        self.screen.bad(reason);
        for ordinal in 0..self.urls.len() {
            let words = self.cluster.last_words(ordinal, REPORTED_LINES_MAX);
            for line in words {
                self.screen.note(format!("almadia-{ordinal}: {line}"));
            }
        }
    }

    /// Leaves the cluster running and prints how to use and how to stop it.
    pub fn hand_over(&mut self, directory: &Path) {
        let pids: Vec<String> = (0..self.urls.len())
            .filter_map(|ordinal| self.cluster.pid(ordinal))
            .chain(self.witness.as_mut().and_then(|witness| witness.pid(0)))
            .map(|pid| pid.to_string())
            .collect();
        let endpoints = self.urls.join(",");
        let lines = [
            "PASS: all checks succeeded; the cluster is still running. Try:".to_owned(),
            String::new(),
            format!("  export ALMADIA_ENDPOINTS={endpoints}"),
            "  almadia status".to_owned(),
            "  almadia put hello world && almadia get hello".to_owned(),
            "  almadia get demo/ --prefix --limit 10".to_owned(),
            "  almadia log --compare".to_owned(),
            "  almadia fault isolate 1 --for 10s".to_owned(),
            format!("  etcdctl --endpoints={endpoints} endpoint status -w table"),
            String::new(),
            format!("Web console: {}/", self.urls[0]),
            format!(
                "To stop it: kill {} && rm -r {}",
                pids.join(" "),
                directory.display()
            ),
        ];
        for line in lines {
            self.screen.line(line);
        }
        self.cluster.let_go();
        self.witness.iter_mut().for_each(LocalCluster::let_go);
    }
}

/// Computes a deterministic hash of the keys, values and revisions.
fn fingerprint(pairs: &[KeyValue]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for pair in pairs {
        (
            &pair.key,
            &pair.value,
            pair.create_revision,
            pair.mod_revision,
            pair.version,
        )
            .hash(&mut hasher);
    }
    hasher.finish()
}

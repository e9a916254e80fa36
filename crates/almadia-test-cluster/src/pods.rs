//! Runs a set of pods in one process.
//!
//! Each pod has a name, a volume and an address. As in Kubernetes, it can be started, killed, wiped, partitioned or run
//! twice. Bootstrap, admission and consensus use production code; only sockets, disks and time are simulated.

use crate::network::{Network, ProcessId, Route};
use crate::{GROUP, TestStorage, put, random};
use almadia_command::ClusterId;
use almadia_consensus::{Lane, PeerAddress};
use almadia_disk::MemDisk;
use almadia_identity::Identity;
use almadia_member::Member;
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_member::name_pattern::MemberNamePattern;
use almadia_member::node::{JoiningNode, Node, NodeOptions, PeerAcceptor, PeerIdentity, Random, StopReason};
use almadia_witness::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The timeout of every wait, in simulated time.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Ordinal offset for read replicas: pod `REPLICA + n` is replica `n`.
pub const REPLICA: u32 = 100;

#[derive(Default)]
struct ProcessTable {
    runs: BTreeMap<ProcessId, PodProcess>,
    /// Maps each peer URL to the process that it resolves to.
    dns: BTreeMap<String, ProcessId>,
    cut: BTreeSet<ProcessId>,
    next: ProcessId,
}

struct PodProcess {
    ordinal: u32,
    identity: PeerIdentity,
    acceptor: PeerAcceptor,
    process: JoinHandle<()>,
    /// The running member, and whether it has stopped accepting requests.
    serving: Option<(Member, watch::Receiver<bool>)>,
    ending: Option<StopReason>,
}

type SharedProcessTable = Arc<Mutex<ProcessTable>>;

fn lock(table: &SharedProcessTable) -> MutexGuard<'_, ProcessTable> {
    table.lock().unwrap()
}

/// Resolves the URL of a peer and performs the handshake.
fn route(table: &SharedProcessTable, run: ProcessId, to: &PeerAddress, lane: Lane) -> Option<Route> {
    let shared = lock(table);
    let target = *to.urls.iter().find_map(|url| shared.dns.get(url))?;
    if shared.cut.contains(&run) || shared.cut.contains(&target) {
        return None;
    }
    let own = shared.runs.get(&run)?.identity.clone();
    let there = shared.runs.get(&target).filter(|there| there.ending.is_none())?;
    there.identity.shake_hands(&own, to, lane).ok()?;
    let acceptor = there.acceptor.clone();
    Some(Route {
        from: (run, own.member()),
        to: (target, there.identity.member()),
        accept: Box::new(move |pipe| acceptor.accept(lane, own.member(), pipe)),
    })
}

/// The pods of one self-managed cluster.
pub struct PodCluster {
    /// The `--witness` of the pods that start from now on.
    pub witness: Option<MemoryStore>,
    table: SharedProcessTable,
    network: Network,
    /// The volume of each pod, by ordinal.
    pub disks: BTreeMap<u32, MemDisk>,
    naming: MemberNamePattern,
    founders: u32,
    target_size: watch::Sender<Option<u32>>,
    replica_count: watch::Sender<Option<u32>>,
    /// While true, members have clients to drain.
    has_clients: watch::Sender<bool>,
    random: Random,
}

impl PodCluster {
    /// Creates a cluster with the given number of initial members, without starting them.
    pub fn new(founders: u32) -> Self {
        Self {
            witness: None,
            table: SharedProcessTable::default(),
            network: Network::default(),
            disks: BTreeMap::new(),
            naming: MemberNamePattern::new("m-0", "http://m-%d.pods:2380").unwrap(),
            founders,
            target_size: watch::Sender::new(Some(founders)),
            replica_count: watch::Sender::new(Some(2)),
            has_clients: watch::Sender::new(false),
            random: random(),
        }
    }

    /// Starts a cluster and waits for a leader.
    pub async fn of(founders: u32) -> Self {
        let mut pods = Self::new(founders);
        for ordinal in 0..founders {
            pods.start(ordinal);
        }
        pods.size_is(founders).await;
        pods
    }

    /// Sets the target size.
    pub fn set_target_size(&self, size: u32) {
        self.target_size.send_replace(Some(size));
    }

    /// Sets the target number of read replicas. The default is 2.
    pub fn set_replica_count(&self, count: u32) {
        self.replica_count.send_replace(Some(count));
    }

    /// Starts a pod with its own volume.
    pub fn start(&mut self, ordinal: u32) -> ProcessId {
        let disk = self.disks.entry(ordinal).or_default().clone();
        self.start_on(ordinal, disk).expect("its volume is its own")
    }

    /// Starts a pod with the given volume.
    pub fn start_on(&mut self, ordinal: u32, disk: MemDisk) -> Result<ProcessId, String> {
        let (own, target_size) = match ordinal.checked_sub(REPLICA) {
            Some(ordinal) => (replica_peer(ordinal), &self.replica_count),
            None => (self.naming.peer(ordinal), &self.target_size),
        };
        let mut initial = self.naming.first(self.founders);
        let is_founder = ordinal < self.founders;
        if !is_founder {
            initial.push(own.clone());
        }
        let options = NodeOptions {
            state: match is_founder {
                true => InitialState::New,
                false => InitialState::Existing,
            },
            initial,
            set: Some(self.naming.clone()),
            is_unattended: true,
            ..NodeOptions::new(GROUP, own.name)
        };
        let run = {
            let mut table = lock(&self.table);
            table.next += 1;
            table.next
        };
        let opened = Node::open(options, Arc::new(disk), self.random.clone());
        let mut opened = opened.map_err(|error| error.to_string())?;
        if let Some(store) = &self.witness {
            opened = opened.with_witness(Arc::new(store.clone()));
        }
        let opened = opened.with_read_replica(ordinal >= REPLICA);
        let identity = opened.peer_identity().clone();
        let table = self.table.clone();
        let joining = opened.connect(self.network.dialer(move |to, lane| route(&table, run, to, lane)));
        let joining = joining.map_err(|error| error.to_string())?;
        let acceptor = joining.acceptor().clone();
        let clients = self.has_clients.subscribe();
        let live = live(joining, run, self.table.clone(), target_size.subscribe(), clients);
        let running = PodProcess {
            ordinal,
            identity,
            acceptor,
            process: tokio::spawn(live),
            serving: None,
            ending: None,
        };
        let mut table = lock(&self.table);
        table.runs.insert(run, running);
        table.dns.insert(own.peer_urls[0].clone(), run);
        Ok(run)
    }

    /// Kills all processes of a pod.
    pub async fn kill(&self, ordinal: u32) {
        let runs: Vec<ProcessId> = {
            let table = lock(&self.table);
            table
                .runs
                .iter()
                .filter(|(_, one)| one.ordinal == ordinal)
                .map(|(run, _)| *run)
                .collect()
        };
        for run in runs {
            self.end(run).await;
        }
    }

    /// Kills a process.
    pub async fn end(&self, run: ProcessId) {
        let running = lock(&self.table).runs.remove(&run);
        self.network.disconnect(|process, _| process == run);
        let Some(running) = running else { return };
        if let Some((member, _)) = running.serving {
            member.abandon().await;
        }
        running.process.abort();
    }

    /// Replaces a pod's volume by an empty one.
    pub fn wipe(&mut self, ordinal: u32) {
        self.disks.insert(ordinal, MemDisk::new());
    }

    /// Partitions a process from the others, or heals the partition.
    pub fn isolate(&self, run: ProcessId, cut: bool) {
        if cut {
            lock(&self.table).cut.insert(run);
            self.network.disconnect(|process, _| process == run);
        } else {
            lock(&self.table).cut.remove(&run);
        }
    }

    /// Sets whether the members have clients to drain.
    pub fn have_clients(&self, has_clients: bool) {
        self.has_clients.send_replace(has_clients);
    }

    /// Returns the exit reason of a process that has exited by itself.
    pub fn ending(&self, run: ProcessId) -> Option<StopReason> {
        lock(&self.table).runs.get(&run)?.ending.clone()
    }

    /// Waits for a process to exit by itself.
    pub async fn end_of(&self, run: ProcessId) -> StopReason {
        self.until("it has ended", |pods| pods.ending(run).is_some())
            .await;
        self.ending(run).expect("there is no way back")
    }

    /// The member of a pod's newest process, if it belongs to a cluster.
    pub fn member(&self, ordinal: u32) -> Option<Member> {
        Some(self.serving(ordinal)?.0)
    }

    /// Returns a pod's member, and whether it has stopped accepting requests.
    pub fn serving(&self, ordinal: u32) -> Option<(Member, watch::Receiver<bool>)> {
        let table = lock(&self.table);
        let mut runs = table.runs.values().rev();
        runs.find(|one| one.ordinal == ordinal)?.serving.clone()
    }

    /// Returns the leader of the latest term among the running, connected members.
    pub fn leader(&self) -> Option<Member> {
        let table = lock(&self.table);
        let up = table.runs.iter().filter(|(run, _)| !table.cut.contains(run));
        let serving = up.filter_map(|(_, one)| one.serving.clone());
        let members: Vec<Member> = serving.map(|(member, _)| member).collect();
        let newest = members
            .iter()
            .map(|member| member.standing().borrow().term)
            .max()?;
        let leads = |member: &&Member| {
            let standing = *member.standing().borrow();
            standing.leading && standing.term == newest
        };
        members.iter().find(leads).cloned()
    }

    /// Returns the cluster IDs stored on all volumes.
    pub fn clusters(&self) -> BTreeSet<ClusterId> {
        let identities = self
            .disks
            .values()
            .filter_map(|disk| Identity::load(disk).unwrap());
        identities
            .map(|one| one.cluster)
            .filter(|cluster| cluster.get() != 0)
            .collect()
    }

    /// Waits until the voters are exactly the running members of the first `size` ordinals.
    pub async fn size_is(&self, size: u32) {
        self.until(&format!("{size} voters"), |pods| {
            let Some(leader) = pods.leader() else { return false };
            let members = leader.members();
            let votes = |ordinal: u32| {
                let name = pods.naming.peer(ordinal).name;
                let mut namesakes = members.iter().filter(|one| one.info.name == name);
                let own = pods.member(ordinal).map(|member| member.id());
                let first = namesakes.next();
                namesakes.next().is_none() && first.is_some_and(|one| one.votes && Some(one.id) == own)
            };
            let others = members
                .iter()
                .filter(|one| one.votes || !one.info.name.contains("replica"));
            others.count() == size as usize && (0..size).all(votes)
        })
        .await;
    }

    /// Waits until the condition holds.
    pub async fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let so = async {
            while !is_so(self) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        if timeout(WAIT_MAX, so).await.is_err() {
            let members = self.leader().map(|leader| leader.members());
            panic!("waited in vain: {what}; the leader has {members:#?}");
        }
    }

    /// Puts a key through the current leader, retrying until the write is acknowledged.
    pub async fn put(&self, key: &str, value: &str) {
        let acknowledged = async {
            loop {
                if let Some(leader) = self.leader()
                    && leader.propose(put(key, value)).await.is_ok()
                {
                    return;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(WAIT_MAX, acknowledged).await.expect("the majority is up");
    }
}

fn replica_peer(ordinal: u32) -> InitialPeer {
    InitialPeer {
        name: format!("m-replica-{ordinal}"),
        peer_urls: vec![format!("http://m-replica-{ordinal}.replicas:2380")],
    }
}

/// Runs a pod's process, which never receives a stop signal.
async fn live(
    joining: JoiningNode,
    run: ProcessId,
    table: SharedProcessTable,
    target_size: watch::Receiver<Option<u32>>,
    mut has_clients: watch::Receiver<bool>,
) {
    let node = joining
        .start(Box::new(target_size), Box::new(TestStorage::default()))
        .await;
    let node = node.expect("its disk is good");
    let member = node.member().clone();
    let note = |serving, ending| {
        if let Some(running) = lock(&table).runs.get_mut(&run) {
            (running.serving, running.ending) = (serving, ending);
        }
    };
    let serve = |mut closing: watch::Receiver<bool>| {
        note(Some((member, closing.clone())), None);
        async move {
            let _ = closing.wait_for(|closes| *closes).await;
            let _ = has_clients.wait_for(|has_clients| !has_clients).await;
        }
    };
    let (_ask, stop) = watch::channel(false);
    let ending = node.run(stop, serve).await.expect("its disk is good");
    note(None, Some(ending));
}

//! Tests the bootstrap service with in-memory pipes and disks that lose unsynced writes.

use super::*;
use crate::bootstrap::{BootstrapError, BootstrapOptions, BootstrapService, FOUNDING_FILE};
use almadia_consensus::{DialError, DialFuture, Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_disk::{Disk, Failure, Fault, MemDisk, Operation, PowerLossMode};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The running services by name. A name that is missing here is unreachable.
#[derive(Clone, Default)]
struct TestNetwork {
    listeners: Arc<Mutex<BTreeMap<String, BootstrapService>>>,
}

impl PeerNetwork for TestNetwork {
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        assert_eq!(lane, Lane::Founding);
        let listener = self.listeners.lock().unwrap().get(&to.name).cloned();
        Box::pin(async move {
            let Some(listener) = listener else {
                return Err(DialError::Unreachable {
                    name: to.name,
                    url: String::new(),
                    reason: "down".into(),
                });
            };
            let (ours, theirs) = Pipe::pair();
            tokio::spawn(async move { listener.serve(theirs).await });
            Ok(ours)
        })
    }
}

impl TestNetwork {
    fn context(&self, member: usize, count: usize, disk: &MemDisk, seed: u64) -> BootstrapOptions {
        let mut next = seed;
        let mut random = move || {
            next += 1;
            next
        };
        let identity = Identity::open(disk, GroupId([1; 16]), &name(member), &mut random).unwrap();
        BootstrapOptions {
            disk: Arc::new(disk.clone()),
            network: Arc::new(self.clone()),
            identity,
            state: InitialState::New,
            initial: list(count),
            client_urls: vec![format!("http://{}:2379", name(member))],
            random: Box::new(random),
        }
    }

    fn start(&self, member: usize, count: usize, disk: &MemDisk, seed: u64) -> BootstrapService {
        let service = BootstrapService::new(self.context(member, count, disk, seed)).unwrap();
        self.listeners
            .lock()
            .unwrap()
            .insert(name(member), service.clone());
        service
    }
}

#[tokio::test(start_paused = true)]
async fn three_members_bootstrap_one_cluster() {
    let town = TestNetwork::default();
    let disks: Vec<MemDisk> = (0..3).map(|_| MemDisk::new()).collect();
    let mut tasks = Vec::new();
    for (member, disk) in disks.iter().enumerate() {
        let service = town.start(member, 3, disk, 100 * (member as u64 + 1));
        tasks.push(tokio::spawn(async move { service.establish().await }));
        tokio::task::yield_now().await;
    }
    let mut identities = Vec::new();
    for task in tasks {
        identities.push(task.await.unwrap().unwrap());
    }
    assert!(
        identities
            .iter()
            .all(|identity| identity.cluster == ClusterId(102)),
        "{identities:?}"
    );
    assert!(
        identities
            .iter()
            .all(|identity| identity.initial == identities[0].initial)
    );
    assert_eq!(identities[0].initial[2].client_urls, ["http://m2:2379"]);
    assert_eq!(identities[0].initial[2].peer_urls, ["http://m2:1"]);
    for (disk, identity) in disks.iter().zip(&identities) {
        let promises = disk.list("").unwrap().iter().any(|name| name == FOUNDING_FILE);
        assert!(!promises, "they mean nothing any more");
        disk.power_loss(PowerLossMode::DropUnsynced);
        assert_eq!(
            Identity::load(disk).unwrap().as_ref(),
            Some(identity),
            "persisted before it is said"
        );
    }
    // After a full restart, each member knows its cluster without querying a peer.
    let town = TestNetwork::default();
    let again = town.start(2, 3, &disks[2], 900).establish().await.unwrap();
    assert_eq!(again, identities[2]);
}

/// The first member crashes right after persisting the configuration, and sends it to the others after its restart.
#[tokio::test(start_paused = true)]
async fn crashed_proposer_sends_configuration_after_restart() {
    let town = TestNetwork::default();
    let disks: Vec<MemDisk> = (0..2).map(|_| MemDisk::new()).collect();
    let founder = town.start(0, 2, &disks[0], 100);
    let second = town.start(1, 2, &disks[1], 200);
    let members = [("m0".to_owned(), MemberId(101)), ("m1".to_owned(), MemberId(201))];
    let founded = bootstrap_state(founder.identity(), 2).found(&members, ClusterId(77));
    founded.save(&disks[0]).unwrap();
    town.listeners.lock().unwrap().remove("m0");
    let waiting = tokio::spawn({
        let second = second.clone();
        async move { second.establish().await }
    });
    tokio::time::sleep(std::time::Duration::from_secs(60)).await; // virtual time
    assert!(!waiting.is_finished(), "founds nothing without the first");
    town.start(0, 2, &disks[0], 300);
    assert_eq!(waiting.await.unwrap().unwrap().cluster, ClusterId(77));
}

/// A member with a new disk finds its old cluster and waits for admission.
#[tokio::test(start_paused = true)]
async fn wiped_member_does_not_regain_its_old_id() {
    let town = TestNetwork::default();
    let disks: Vec<MemDisk> = (0..2).map(|_| MemDisk::new()).collect();
    let services: Vec<_> = (0..2)
        .map(|member| town.start(member, 2, &disks[member], 100 * member as u64))
        .collect();
    let (first, second) = tokio::join!(services[0].establish(), services[1].establish());
    assert_eq!(first.unwrap().cluster, second.unwrap().cluster);
    let wiped = town.start(0, 2, &MemDisk::new(), 500);
    let wait = tokio::time::timeout(std::time::Duration::from_secs(600), wiped.establish());
    assert!(wait.await.is_err(), "waits for admission");
    assert!(!wiped.identity().is_founded());
}

/// A disk failure aborts the bootstrap with an error, and no unpersisted state is exposed.
#[tokio::test(start_paused = true)]
async fn disk_failure_aborts_bootstrap() {
    let town = TestNetwork::default();
    let disk = MemDisk::new();
    let alone = town.start(0, 1, &disk, 100);
    disk.inject(Fault::once(Operation::Sync, 0, Failure::Io));
    assert!(matches!(
        alone.establish().await,
        Err(BootstrapError::Identity(_))
    ));
    assert!(!alone.identity().is_founded());
    assert!(disk.list("").unwrap().contains(&"IDENT".to_owned()));
    assert!(alone.establish().await.is_ok(), "and can be tried again");
}

#[tokio::test(start_paused = true)]
async fn initial_cluster_must_include_the_member() {
    let town = TestNetwork::default();
    let context = town.context(4, 2, &MemDisk::new(), 1);
    assert!(matches!(
        crate::bootstrap::establish(context).await,
        Err(BootstrapError::NotListed { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn malformed_message_aborts_only_its_exchange() {
    let town = TestNetwork::default();
    let service = town.start(0, 1, &MemDisk::new(), 100);
    let (ours, theirs) = Pipe::pair();
    ours.send
        .send(bytes::Bytes::from_static(b"nonsense"))
        .await
        .unwrap();
    service.serve(theirs).await;
    assert!(ours.send.is_closed());
    let (ours, theirs) = Pipe::pair();
    service.serve(theirs).await; // times out without a message
    drop(ours);
    assert!(service.establish().await.is_ok());
}

/// Two of three members bootstrap without the third, and reserve an ID for it.
#[tokio::test(start_paused = true)]
async fn two_of_three_members_bootstrap_a_cluster() {
    let town = TestNetwork::default();
    let disks: Vec<MemDisk> = (0..3).map(|_| MemDisk::new()).collect();
    let services = [1, 2].map(|member| {
        let service = town.start(member, 3, &disks[member], 100 * (member as u64 + 1));
        service.found_by_majority();
        service
    });
    let begun = tokio::time::Instant::now();
    let (second, third) = tokio::join!(services[0].establish(), services[1].establish());
    let (second, third) = (second.unwrap(), third.unwrap());
    assert!(
        begun.elapsed() < std::time::Duration::from_secs(4),
        "{:?}",
        begun.elapsed()
    );
    assert_eq!((second.cluster, &second.initial), (third.cluster, &third.initial));
    let awaited: Vec<bool> = second.initial.iter().map(|member| member.is_awaited).collect();
    assert_eq!(awaited, [true, false, false]);
    assert!(second.founders()[0].1.voter_to_be && !second.founders()[1].1.voter_to_be);
    // The first member starts later, and does not create another cluster.
    let late = town.start(0, 3, &disks[0], 900);
    late.found_by_majority();
    let wait = tokio::time::timeout(std::time::Duration::from_secs(60), late.establish());
    assert!(wait.await.is_err(), "waits to be let in");
}

/// Whichever step the proposer crashes at, the other two members bootstrap a cluster or adopt its proposal. After a
/// restart, the proposer belongs to the same cluster or to none.
#[tokio::test(start_paused = true)]
async fn bootstrap_survives_proposer_crash_at_every_step() {
    let mut died_count = 0;
    for step in 0..12 {
        let town = TestNetwork::default();
        let disks: Vec<MemDisk> = (0..3).map(|_| MemDisk::new()).collect();
        let services: Vec<BootstrapService> = (0..3)
            .map(|member| town.start(member, 3, &disks[member], 1000 * (member as u64 + 1)))
            .collect();
        disks[0].inject(Fault::once(Operation::Sync, step, Failure::Io));
        services.iter().for_each(BootstrapService::found_by_majority);
        let first = async {
            let ended = services[0].establish().await;
            if ended.is_err() {
                town.listeners.lock().unwrap().remove("m0");
            }
            ended.is_err()
        };
        let (has_died, second, third) = tokio::join!(first, services[1].establish(), services[2].establish());
        died_count += usize::from(has_died);
        let cluster = second.unwrap().cluster;
        assert_eq!(cluster, third.unwrap().cluster, "step {step}");
        let again = town.start(0, 3, &disks[0], 9000);
        again.found_by_majority();
        let back = tokio::time::timeout(std::time::Duration::from_secs(60), again.establish());
        if let Ok(identity) = back.await {
            assert_eq!(identity.unwrap().cluster, cluster, "step {step}");
        }
    }
    assert_eq!(died_count, 3, "it promises, accepts and belongs");
}

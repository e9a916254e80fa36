//! Tests members whose disk is temporarily full.
//!
//! The member runs on a small image-backed or in-memory filesystem. If mounting is not permitted, the test is reported
//! as skipped.

use super::harness::{SoakHarness, SoakLoad, seconds};
use super::workload::new_rng;
use crate::deployment::{Deployment, PATIENCE};
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_test_support::skipped;
use almadia_testbed::client::MemberClient;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// Volume size, which fits the log's first segments, its spares and a checkpoint.
const VOLUME_MIB: u64 = 96;

/// The longest time that the disk stays full.
const FULL_MS_MAX: u64 = 1500;

/// The member with the small disk.
const SMALL: usize = 0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_temporarily_full_disk() {
    let mut soak = SoakHarness::planned(3);
    let data_dir = soak.deployment.cluster.members()[SMALL].data_dir.clone();
    let volume = match Volume::mount(&data_dir) {
        Ok(volume) => volume,
        Err(why) => return skipped("cluster_survives_temporarily_full_disk", why),
    };
    println!("the small disk is {}", volume.kind);
    soak.deployment.cluster.start_all().unwrap();
    soak.deployment.leader_above(0).await;
    let load = SoakLoad::begin(&soak.deployment.urls, &soak.recorder);
    let mut rng = new_rng();
    let end = Instant::now() + Duration::from_secs(seconds());
    while Instant::now() < end {
        let begun = soak.recorder.now_us();
        let filled = fill(&data_dir.join("filler"));
        super::faults::nap(&mut rng, FULL_MS_MAX).await;
        std::fs::remove_file(data_dir.join("filler")).unwrap();
        soak.deployment.leader_above(0).await;
        // The member waits for free space, and needs no restart.
        assert!(
            soak.deployment.cluster.is_running(SMALL),
            "{}",
            soak.deployment.log_tails()
        );
        soak.recorder
            .disturbed(begun, format!("disk full by {filled} bytes"));
        super::faults::nap(&mut rng, FULL_MS_MAX).await;
    }
    soak.finish(load).await;
    drop(volume);
}

/// Writes fail with etcd's error until space is freed. The cluster has one member, because a full follower would
/// forward writes while a majority has space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_writes_serves_reads_and_recovers() {
    let test = "full_disk_rejects_writes_serves_reads_and_recovers";
    let mut deployment = Deployment::planned(1);
    let data_dir = deployment.cluster.members()[SMALL].data_dir.clone();
    let volume = match Volume::mount(&data_dir) {
        Ok(volume) => volume,
        Err(why) => return skipped(test, why),
    };
    deployment.cluster.start_all().unwrap();
    deployment.all_serve().await;
    let small = deployment.client(SMALL).await;
    small.put("before", "v").await.unwrap();
    let pid = deployment.cluster.pid(SMALL);
    for round in 0..2 {
        fill(&data_dir.join("filler"));
        let refusal = until_put(&small, "during", |answer| answer.err()).await;
        assert_eq!(
            (refusal.code(), refusal.message()),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded"
            ),
            "round {round}"
        );
        let read = small.get("before").await.unwrap().expect("it was written");
        assert_eq!(read.value.as_ref(), b"v");
        std::fs::remove_file(data_dir.join("filler")).unwrap();
        until_put(&small, "after", |answer| answer.ok()).await;
        assert_eq!(
            deployment.cluster.pid(SMALL),
            pid,
            "it was started again\n{}",
            deployment.log_tails()
        );
    }
    deployment.caught_up().await;
    deployment.cluster.kill_all();
    drop(volume);
}

/// Retries a put until it has the expected result, because a member checks its free space only periodically.
async fn until_put<T>(
    member: &MemberClient,
    key: &str,
    wanted: impl Fn(Result<(), Status>) -> Option<T>,
) -> T {
    let mut client = KvClient::new(member.channel());
    let deadline = Instant::now() + PATIENCE;
    loop {
        let put = PutRequest {
            key: key.to_owned().into(),
            ..PutRequest::default()
        };
        let answer = client.put(put).await.map(|_| ());
        let description = format!("{answer:?}");
        match wanted(answer) {
            Some(found) => return found,
            None => assert!(Instant::now() < deadline, "still {description}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Fills all free space, and returns its size.
fn fill(path: &Path) -> u64 {
    let mut file = std::fs::File::create(path).unwrap();
    let mut filled = 0;
    for piece in [1 << 20, 4096, 1] {
        let bytes = vec![b'f'; piece];
        while file.write_all(&bytes).is_ok() {
            filled += piece as u64;
        }
    }
    assert!(filled > 0, "there was room to be taken");
    filled
}

/// A mounted filesystem, unmounted when it is dropped.
struct Volume {
    at: PathBuf,
    kind: &'static str,
}

impl Volume {
    fn mount(at: &Path) -> Result<Volume, String> {
        std::fs::create_dir_all(at).map_err(|error| error.to_string())?;
        let volume = |kind| Volume {
            at: at.to_owned(),
            kind,
        };
        match mount_image(at) {
            Ok(()) => Ok(volume("an image with ext4")),
            Err(of_image) => {
                let size = format!("size={VOLUME_MIB}m");
                run(
                    "mount",
                    &["-t", "tmpfs", "-o", &size, "tmpfs", &at.display().to_string()],
                )
                .map_err(|of_memory| format!("image: {of_image}; memory: {of_memory}"))?;
                Ok(volume("in memory"))
            }
        }
    }
}

fn mount_image(at: &Path) -> Result<(), String> {
    let image = at.with_extension("image");
    let file = std::fs::File::create(&image).map_err(|error| error.to_string())?;
    file.set_len(VOLUME_MIB << 20)
        .map_err(|error| error.to_string())?;
    let (image, at_text) = (image.display().to_string(), at.display().to_string());
    // No reserve for root, because root may run this test.
    run("mkfs.ext4", &["-q", "-m", "0", "-F", &image])?;
    run("mount", &["-o", "loop", &image, &at_text])?;
    std::fs::remove_dir(at.join("lost+found")).map_err(|error| error.to_string())
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Lazily: members may still have files open when a test fails.
        let _ = run("umount", &["-l", &self.at.display().to_string()]);
    }
}

/// Runs a system program, and returns its error output if it fails.
pub fn run(program: &str, words: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

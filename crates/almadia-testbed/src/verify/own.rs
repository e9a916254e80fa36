//! Starts and stops the suite's local members, and injects faults into them.
//!
//! They form a self-managed cluster, so they recover from a lost disk and follow the target size automatically, as on
//! Kubernetes.

use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use super::small_disk::{self, SmallDisk};
use crate::local::{LocalCluster, Plan, new_directory};
use almadia_client::error::CommandError;
use almadia_client::output::tell;

/// Initial number of members.
const FOUNDERS: usize = 3;
/// Maximum number of members during scaling.
const MEMBERS_MAX: usize = 5;
/// Timeout for a graceful shutdown.
const STOP_MAX: Duration = Duration::from_secs(10);

/// The local members that the suite manages, including their data and logs.
pub struct ManagedMembers {
    /// The member processes, including those used only for scaling up.
    cluster: LocalCluster,
    directory: PathBuf,
    /// The target size; ordinals count from 0.
    size: usize,
}

impl ManagedMembers {
    /// Allocates names, ports and a directory without starting any member.
    pub fn plan() -> Result<Self, CommandError> {
        let failed =
            |what: &str, error: std::io::Error| CommandError::failed(format!("cannot {what}: {error}"));
        let directory = new_directory("almadia-verify")
            .map_err(|error| failed("create a directory for the members", error))?;
        let program = std::env::current_exe().map_err(|error| failed("locate the almadia binary", error))?;
        let plan = Plan {
            program,
            directory: directory.clone(),
            members: MEMBERS_MAX,
            arguments: vec!["--enable-fault-injection".to_owned()],
        };
        Ok(Self {
            cluster: LocalCluster::of_set(plan, FOUNDERS)
                .map_err(|error| failed("configure the members", error))?,
            directory,
            size: FOUNDERS,
        })
    }

    /// The target size.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The client URLs of the members that form the cluster.
    pub fn client_urls(&self) -> Vec<String> {
        self.cluster.client_urls()[..FOUNDERS].to_vec()
    }

    /// Starts all stopped members within the target size.
    pub fn start(&mut self) -> Result<(), String> {
        for ordinal in 0..self.size {
            if !self.cluster.is_running(ordinal) {
                self.start_one(ordinal)?;
            }
        }
        Ok(())
    }

    /// Starts a stopped member.
    pub fn start_one(&mut self, ordinal: usize) -> Result<(), String> {
        let command = self.cluster.command(ordinal);
        self.start_as(ordinal, command)
    }

    fn start_as(&mut self, ordinal: usize, command: Command) -> Result<(), String> {
        let started = self.cluster.start_as(ordinal, command);
        started.map_err(|error| format!("cannot start almadia-{ordinal}: {error}"))
    }

    /// Kills a member, empties its data directory and restarts it.
    pub fn wipe(&mut self, ordinal: usize) -> Result<(), String> {
        self.empty(ordinal)?;
        self.start_one(ordinal)
    }

    /// Wipes a member and restarts it on a small disk.
    pub fn wipe_onto_small_disk(&mut self, ordinal: usize) -> Result<(), String> {
        self.empty(ordinal)?;
        let data_dir = &self.cluster.members()[ordinal].data_dir;
        let made = std::fs::create_dir_all(data_dir);
        made.map_err(|error| format!("cannot create {}: {error}", data_dir.display()))?;
        let command = SmallDisk::new(data_dir)?.around(&self.cluster.command(ordinal), data_dir);
        self.start_as(ordinal, command)
    }

    fn empty(&mut self, ordinal: usize) -> Result<(), String> {
        let emptied = self.cluster.wipe(ordinal);
        emptied.map_err(|error| format!("cannot empty the disk of almadia-{ordinal}: {error}"))
    }

    /// Fills a member's disk.
    pub fn fill_disk(&mut self, ordinal: usize) -> Result<(), String> {
        let (pid, data_dir) = self.disk_of(ordinal)?;
        small_disk::fill(pid, &data_dir).map(drop)
    }

    /// Frees the disk space again.
    pub fn free_disk(&mut self, ordinal: usize) -> Result<(), String> {
        let (pid, data_dir) = self.disk_of(ordinal)?;
        small_disk::free(pid, &data_dir)
    }

    fn disk_of(&mut self, ordinal: usize) -> Result<(u32, PathBuf), String> {
        let pid = self.cluster.pid(ordinal);
        let pid = pid.ok_or_else(|| format!("almadia-{ordinal} is not running"))?;
        Ok((pid, self.cluster.members()[ordinal].data_dir.clone()))
    }

    /// Sets the target size and starts any new members. Surplus members leave automatically.
    pub fn scale(&mut self, size: usize) -> Result<(), String> {
        let written = self.cluster.set_size(size);
        written.map_err(|error| format!("cannot write the target size: {error}"))?;
        self.size = size;
        self.start()
    }

    /// Stops members that have left, as Kubernetes does.
    pub async fn stop_surplus(&mut self) -> Result<(), String> {
        self.stop_from(self.size).await
    }

    /// Stops all members, one after the other; the error names those that failed.
    pub async fn stop(&mut self) -> Result<(), String> {
        self.stop_from(0).await
    }

    async fn stop_from(&mut self, first: usize) -> Result<(), String> {
        for ordinal in first..MEMBERS_MAX {
            self.cluster.stop_well(&[ordinal], STOP_MAX).await?;
        }
        Ok(())
    }

    /// Waits until a process has ended.
    pub async fn end_of(&mut self, ordinal: usize) -> Result<ExitStatus, String> {
        self.cluster.end_of(ordinal, STOP_MAX).await
    }

    /// Terminates the processes, and removes their data unless it is needed to diagnose a failure.
    pub fn clear(mut self, keep: bool) {
        self.cluster.kill_all();
        let directory = self.directory.display();
        if keep {
            tell(format_args!("data and logs are in {directory}"));
        } else if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            tell(format_args!("cannot remove {directory}: {error}"));
        }
    }
}

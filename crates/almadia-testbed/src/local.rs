//! Runs members as processes on this machine: starts, stops and kills them.
//!
//! This module manages processes, ports and directories, and never sends requests to a member.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use almadia_client::member_start::is_free;

/// The lowest port to allocate. Ports stay below the ephemeral range (from 32768 on Linux). Otherwise an outgoing
/// connection, even that of a peer dialing this port, could take the port while its member is down.
const PORT_MIN: u16 = 10_000;
const PORTS: u16 = 20_000;
/// Size of a block of ports that differ only in the last digit, which is the ordinal in a self-managed cluster.
const BLOCK: u16 = 10;

/// Polling interval while waiting for a process to exit.
const POLL: Duration = Duration::from_millis(5);

/// The settings of a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Path of the `almadia` binary.
    pub program: PathBuf,
    /// The directory for data and logs; it must exist.
    pub directory: PathBuf,
    /// The number of members.
    pub members: usize,
    /// Extra command-line flags for every member.
    pub arguments: Vec<String>,
}

/// A member that runs as a local process.
#[derive(Debug)]
pub struct LocalMember {
    /// The member's name, such as `almadia-0`.
    pub name: String,
    /// The client URL.
    pub client_url: String,
    /// The peer URL.
    pub peer_url: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The log file, which is appended to across restarts.
    pub log_file: PathBuf,
    process: Option<Child>,
}

/// A cluster of processes. Dropping it kills the running ones, unless [`LocalCluster::let_go`] was called.
#[derive(Debug)]
pub struct LocalCluster {
    plan: Plan,
    members: Vec<LocalMember>,
    /// The settings of a self-managed cluster. With `None`, every member gets a static member list.
    set: Option<SelfManagedConfig>,
}

/// The settings of members that join and leave like the pods of a StatefulSet.
#[derive(Debug)]
struct SelfManagedConfig {
    founders: usize,
    /// The peer URL pattern, with `%d` for the ordinal.
    pattern: String,
    /// The file with the target size.
    size_file: PathBuf,
}

impl LocalCluster {
    /// Allocates names, ports and directories without starting any member.
    ///
    /// # Errors
    /// Fails if no ports are free.
    pub fn new(plan: Plan) -> io::Result<Self> {
        let ports = free_ports(plan.members)?;
        let peer_url = |ordinal: usize| format!("http://127.0.0.1:{}", ports[ordinal]);
        Self::with_peers(plan, peer_url, None)
    }

    /// Prepares a self-managed cluster of initially `founders` members. See [`LocalCluster::set_size`].
    ///
    /// # Errors
    /// Fails if no ports are free or the size file cannot be written.
    pub fn of_set(plan: Plan, founders: usize) -> io::Result<Self> {
        assert!(plan.members <= usize::from(BLOCK), "an ordinal has one digit");
        let pattern = format!("http://127.0.0.1:{}%d", free_block()? / BLOCK);
        let set = SelfManagedConfig {
            founders,
            pattern: pattern.clone(),
            size_file: plan.directory.join("target-size"),
        };
        let peer_url = |ordinal: usize| pattern.replace("%d", &ordinal.to_string());
        let cluster = Self::with_peers(plan, peer_url, Some(set))?;
        cluster.set_size(founders)?;
        Ok(cluster)
    }

    fn with_peers(
        plan: Plan,
        peer_url: impl Fn(usize) -> String,
        set: Option<SelfManagedConfig>,
    ) -> io::Result<Self> {
        let ports = free_ports(plan.members)?;
        let member = |(ordinal, port): (usize, &u16)| {
            let name = format!("almadia-{ordinal}");
            LocalMember {
                client_url: format!("http://127.0.0.1:{port}"),
                peer_url: peer_url(ordinal),
                data_dir: plan.directory.join(&name),
                log_file: plan.directory.join(format!("{name}.log")),
                name,
                process: None,
            }
        };
        let members = ports.iter().enumerate().map(member).collect();
        Ok(Self { plan, members, set })
    }

    /// Sets the target size. The file is replaced atomically, so that a member never reads a partial number.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn set_size(&self, size: usize) -> io::Result<()> {
        let set = self.set.as_ref().expect("members of a list have no size");
        let next = set.size_file.with_extension("next");
        std::fs::write(&next, format!("{size}\n"))?;
        std::fs::rename(&next, &set.size_file)
    }

    /// The members in order of their ordinals.
    pub fn members(&self) -> &[LocalMember] {
        &self.members
    }

    /// The members' client URLs.
    pub fn client_urls(&self) -> Vec<String> {
        self.members
            .iter()
            .map(|member| member.client_url.clone())
            .collect()
    }

    /// The member's command line for its next start.
    pub fn command(&self, ordinal: usize) -> Command {
        let member = &self.members[ordinal];
        let mut command = Command::new(&self.plan.program);
        command.arg("server");
        // The name comes first: the laboratory's page finds a member by it.
        match &self.set {
            Some(_) => command.env("POD_NAME", &member.name),
            None => command.args(["--name", &member.name]),
        };
        command
            .arg("--data-dir")
            .arg(&member.data_dir)
            .args(["--listen-client-urls", &member.client_url])
            .args(["--advertise-client-urls", &member.client_url])
            .args(["--listen-peer-urls", &member.peer_url]);
        if let Some(set) = &self.set {
            command
                .args(["--peer-pattern", &set.pattern])
                .args(["--cluster-size", &set.founders.to_string()])
                .arg(format!("--target-size=file:{}", set.size_file.display()));
        } else {
            let named = |member: &LocalMember| format!("{}={}", member.name, member.peer_url);
            let all: Vec<String> = self.members.iter().map(named).collect();
            command
                .args(["--initial-advertise-peer-urls", &member.peer_url])
                .args(["--initial-cluster", &all.join(",")]);
        }
        command.args(&self.plan.arguments);
        // Variables for other servers must not reach this one.
        for (name, _) in std::env::vars_os() {
            let name_text = name.to_string_lossy();
            if name_text.starts_with("ETCD_") || name_text.starts_with("ALMADIA_") {
                command.env_remove(name);
            }
        }
        command
    }

    /// Starts a stopped member.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start(&mut self, ordinal: usize) -> io::Result<()> {
        let command = self.command(ordinal);
        self.start_as(ordinal, command)
    }

    /// Starts a member with a custom command line.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_as(&mut self, ordinal: usize, mut command: Command) -> io::Result<()> {
        assert!(
            !self.is_running(ordinal),
            "{} is already running",
            self.members[ordinal].name
        );
        let member = &mut self.members[ordinal];
        let log = File::options().create(true).append(true).open(&member.log_file)?;
        // A separate process group: Ctrl-C in a terminal then reaches only this program, and not the members.
        command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        member.process = Some(command.spawn()?);
        Ok(())
    }

    /// Starts all stopped members.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start_all(&mut self) -> io::Result<()> {
        (0..self.members.len())
            .filter(|ordinal| !self.is_running(*ordinal))
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|ordinal| self.start(ordinal))
    }

    /// Returns true if the member's process is running.
    pub fn is_running(&mut self, ordinal: usize) -> bool {
        let process = &mut self.members[ordinal].process;
        process
            .as_mut()
            .is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// The exit status of the member's process, once it has ended.
    pub fn exit_status(&mut self, ordinal: usize) -> Option<ExitStatus> {
        self.members[ordinal].process.as_mut()?.try_wait().ok().flatten()
    }

    /// The member's process ID, while it runs.
    pub fn pid(&mut self, ordinal: usize) -> Option<u32> {
        if !self.is_running(ordinal) {
            return None;
        }
        self.members[ordinal].process.as_ref().map(Child::id)
    }

    /// Sends SIGKILL to all the given members, then waits for them to exit.
    pub fn kill(&mut self, ordinals: &[usize]) {
        for ordinal in ordinals {
            if let Some(process) = &mut self.members[*ordinal].process {
                // Fails only when the process has just ended by itself.
                let _ = process.kill();
            }
        }
        for ordinal in ordinals {
            if let Some(mut process) = self.members[*ordinal].process.take() {
                let _ = process.wait();
            }
        }
    }

    /// Kills all members.
    pub fn kill_all(&mut self) {
        let all: Vec<usize> = (0..self.members.len()).collect();
        self.kill(&all);
    }

    /// Kills a member and removes its data.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn wipe(&mut self, ordinal: usize) -> io::Result<()> {
        self.kill(&[ordinal]);
        std::fs::remove_dir_all(&self.members[ordinal].data_dir)
    }

    /// Sends SIGTERM to a member.
    ///
    /// # Errors
    /// Fails if the member is not running.
    pub fn ask_to_stop(&self, ordinal: usize) -> io::Result<()> {
        let member = &self.members[ordinal];
        let Some(process) = &member.process else {
            return Err(io::Error::other(format!("{} is not running", member.name)));
        };
        let id = i32::try_from(process.id())
            .ok()
            .and_then(rustix::process::Pid::from_raw);
        let id = id.ok_or_else(|| io::Error::other("process ID out of range"))?;
        Ok(rustix::process::kill_process(id, rustix::process::Signal::TERM)?)
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the member is not running, or does not exit in time, in which case it keeps running.
    pub fn stop(&mut self, ordinal: usize, limit: Duration) -> io::Result<ExitStatus> {
        self.ask_to_stop(ordinal)?;
        let member = &mut self.members[ordinal];
        let process = member.process.as_mut().expect("it was asked to stop");
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = process.try_wait()? {
                member.process = None;
                return Ok(status);
            }
            if Instant::now() >= deadline {
                return Err(io::Error::other(format!(
                    "{} did not stop within {limit:?}",
                    member.name
                )));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits asynchronously for a member to exit.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub async fn end_of(&mut self, ordinal: usize, limit: Duration) -> Result<ExitStatus, String> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.exit_status(ordinal) {
                return Ok(status);
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "{} did not exit within {limit:?}",
                    self.members[ordinal].name
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGTERM to these members simultaneously, as Kubernetes does, and waits for them to exit.
    ///
    /// # Errors
    /// Fails if a member does not exit successfully in time.
    pub async fn stop_well(&mut self, ordinals: &[usize], limit: Duration) -> Result<(), String> {
        let running: Vec<usize> = ordinals
            .iter()
            .copied()
            .filter(|one| self.is_running(*one))
            .collect();
        for ordinal in &running {
            self.ask_to_stop(*ordinal).map_err(|error| error.to_string())?;
        }
        for ordinal in running {
            let status = self.end_of(ordinal, limit).await?;
            if !status.success() {
                let name = &self.members[ordinal].name;
                return Err(format!("{name} did not stop cleanly: {status}"));
            }
        }
        Ok(())
    }

    /// Detaches the processes, so that they keep running after the cluster is dropped.
    pub fn let_go(&mut self) {
        for member in &mut self.members {
            member.process = None;
        }
    }

    /// The last lines of a member's output.
    pub fn last_words(&self, ordinal: usize, lines: usize) -> Vec<String> {
        last_lines(&self.members[ordinal].log_file, lines)
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.kill_all();
    }
}

fn last_lines(path: &Path, count: usize) -> Vec<String> {
    let text = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..]
        .iter()
        .map(|line| (*line).to_owned())
        .collect()
}

/// Finds free ports without reserving them.
///
/// # Errors
/// Fails if not enough ports are free.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let free = (0..PORTS).map(|_| next_port(1)).filter(|port| is_free(*port));
    let ports: Vec<u16> = free.take(count).collect();
    if ports.len() < count {
        return Err(io::Error::other("no free ports on 127.0.0.1"));
    }
    Ok(ports)
}

/// Finds ten free ports that differ only in the last digit, and returns the first.
fn free_block() -> io::Result<u16> {
    (0..PORTS / (2 * BLOCK))
        .map(|_| next_port(2 * BLOCK).next_multiple_of(BLOCK))
        .find(|first| (*first..first + BLOCK).all(is_free))
        .ok_or_else(|| io::Error::other("cannot find ten consecutive free ports on 127.0.0.1"))
}

/// Returns the first of the next `count` candidate ports. A PID-based offset avoids collisions between processes.
fn next_port(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let process_offset = (std::process::id().wrapping_mul(97) % u32::from(PORTS)) as u16;
    let step = NEXT.fetch_add(count, Ordering::Relaxed) % PORTS;
    PORT_MIN + (process_offset + step) % PORTS
}

/// Creates a temporary directory for this process.
///
/// # Errors
/// Returns any I/O error.
pub fn new_directory(name: &str) -> io::Result<PathBuf> {
    let base = std::env::temp_dir();
    for attempt in 0..100 {
        let directory = base.join(format!("{name}-{}-{attempt}", std::process::id()));
        match std::fs::create_dir(&directory) {
            Ok(()) => return Ok(directory),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::other(format!(
        "{} contains too many directories named {name}-* from earlier runs; remove them",
        base.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener};

    #[test]
    fn ports_are_distinct_and_free() {
        let ports = free_ports(20).expect("20 of 20000");
        let mut distinct = ports.clone();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), 20);
        assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, ports[0])).is_ok());
    }

    #[test]
    fn listening_port_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        assert!(!is_free(listener.local_addr().expect("an address").port()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn probed_port_stays_free_while_processes_start() {
        let port = free_ports(1).expect("a port")[0];
        let spawner = std::thread::spawn(|| {
            for _ in 0..200 {
                Command::new("true").status().expect("true runs");
            }
        });
        while !spawner.is_finished() {
            assert!(is_free(port), "a child process holds an earlier probe");
        }
        spawner.join().expect("no panic");
    }

    #[test]
    fn self_managed_cluster_ports_differ_in_last_digit() {
        let directory = tempfile::tempdir().expect("a directory");
        let plan = Plan {
            program: "almadia".into(),
            directory: directory.path().to_owned(),
            members: 5,
            arguments: Vec::new(),
        };
        let cluster = LocalCluster::of_set(plan, 3).expect("ports");
        let pattern = cluster.set.as_ref().map(|set| set.pattern.as_str());
        let last = cluster.members()[4].peer_url.strip_suffix('4');
        assert_eq!(pattern.and_then(|pattern| pattern.strip_suffix("%d")), last);
    }

    #[test]
    fn command_line_lists_every_member() {
        let plan = Plan {
            program: "almadia".into(),
            directory: "/nowhere".into(),
            members: 3,
            arguments: vec!["--log-level=warn".to_owned()],
        };
        let cluster = LocalCluster::new(plan).expect("ports");
        let command = cluster.command(1);
        let arguments: Vec<&str> = command
            .get_args()
            .filter_map(|argument| argument.to_str())
            .collect();
        let initial = arguments
            .iter()
            .find(|argument| argument.contains("almadia-0=http://127.0.0.1:"));
        assert!(
            initial.is_some_and(|initial| initial.contains(",almadia-2=http://127.0.0.1:")),
            "{arguments:?}"
        );
        assert_eq!(arguments.last(), Some(&"--log-level=warn"));
    }

    #[test]
    fn detects_exited_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let plan = Plan {
            program: "/bin/false".into(),
            directory: directory.path().to_owned(),
            members: 1,
            arguments: Vec::new(),
        };
        let mut cluster = LocalCluster::new(plan).expect("ports");
        cluster.start_all().expect("/bin/false starts");
        while cluster.is_running(0) {
            std::thread::yield_now();
        }
        assert_eq!(cluster.exit_status(0).and_then(|status| status.code()), Some(1));
        assert_eq!(cluster.pid(0), None);
        cluster.kill_all();
    }
}

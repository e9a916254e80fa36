//! Injects faults unavailable through the API, using operator-supplied commands or by killing processes.
//!
//! Only processes that the suite started are killed. Commands run in a shell, with `$MEMBER`, `$ORDINAL` or `$SIZE` in
//! the environment.

use std::ffi::OsString;
use std::time::Duration;

use super::cluster::{TestCluster, TestMember};
use super::own::ManagedMembers;
use almadia_client::fault::FaultInjection;
use almadia_client::lock_command::RunningCommand;

/// Timeout for a hook command.
const COMMAND_MAX: Duration = Duration::from_secs(180);

/// Commands for changes that no call can make.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct HookArguments {
    /// Shell command that kills the process or pod $MEMBER [default: crash the member through fault
    /// injection].
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub kill_command: Option<String>,
    /// Shell command that restarts $MEMBER after it was killed, if no supervisor does.
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub start_command: Option<String>,
    /// Shell command that kills $MEMBER, empties its data directory and restarts it.
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub wipe_command: Option<String>,
    /// Shell command that scales the cluster to $SIZE members. It need not wait for them.
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub scale_command: Option<String>,
    /// Shell command that fills the disk of $MEMBER.
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub fill_command: Option<String>,
    /// Shell command that frees the disk space taken by --fill-command on $MEMBER.
    #[arg(long, value_name = "COMMAND", help_heading = "Commands for --disruptive")]
    pub free_command: Option<String>,
}

/// The hook commands, with built-in equivalents for members that the suite manages.
pub struct Hooks {
    /// The commands from the command line.
    pub arguments: HookArguments,
}

impl Hooks {
    /// Kills a member, falling back to the fault injection API if no command is configured.
    pub async fn kill(&self, cluster: &mut TestCluster, member: usize) -> Result<(), String> {
        if let Some(start) = &self.arguments.start_command {
            cluster.owe(Hook::about(start, &cluster.members[member]));
        }
        if let Some(command) = &self.arguments.kill_command {
            return Hook::about(command, &cluster.members[member]).run().await;
        }
        // The response may be lost with the process: a new leader proves the crash.
        let _ = cluster.exercise(&[member], FaultInjection::Crash).await;
        match &mut cluster.own {
            Some(own) => own.end_of(member).await.map(drop),
            None => Ok(()),
        }
    }

    /// Restarts a member. Without a command, its supervisor must restart it.
    pub async fn start(&self, cluster: &mut TestCluster, member: usize) -> Result<(), String> {
        if self.arguments.start_command.is_some() {
            return cluster.pay().await;
        }
        let own = cluster.own.as_mut();
        own.map_or(Ok(()), |own| own.start_one(member))
    }

    /// Empties a member's disk.
    pub async fn wipe(&self, cluster: &mut TestCluster, member: usize) -> Result<(), String> {
        match &self.arguments.wipe_command {
            Some(command) => Hook::about(command, &cluster.members[member]).run().await,
            None => own(cluster)?.wipe(member),
        }
    }

    /// Scales the cluster up, and registers a cleanup that restores the original size.
    pub async fn grow(&self, cluster: &mut TestCluster, size: usize) -> Result<(), String> {
        let Some(command) = &self.arguments.scale_command else {
            return own(cluster)?.scale(size);
        };
        cluster.owe(Hook::scale(command, cluster.members.len()));
        Hook::scale(command, size).run().await
    }

    /// Scales the cluster back to its original size.
    pub async fn shrink(&self, cluster: &mut TestCluster, size: usize) -> Result<(), String> {
        match self.arguments.scale_command {
            Some(_) => cluster.pay().await,
            None => own(cluster)?.scale(size),
        }
    }

    /// Moves a suite-managed member to a small disk, which wipes its data. Returns whether the member was moved.
    pub fn give_small_disk(&self, cluster: &mut TestCluster, member: usize) -> Result<bool, String> {
        if self.arguments.fill_command.is_some() {
            return Ok(false);
        }
        own(cluster)?.wipe_onto_small_disk(member).map(|()| true)
    }

    /// Fills a member's disk.
    pub async fn fill(&self, cluster: &mut TestCluster, member: usize) -> Result<(), String> {
        let (Some(fill), Some(free)) = (&self.arguments.fill_command, &self.arguments.free_command) else {
            return own(cluster)?.fill_disk(member);
        };
        cluster.owe(Hook::about(free, &cluster.members[member]));
        Hook::about(fill, &cluster.members[member]).run().await
    }

    /// Frees the disk space again.
    pub async fn free(&self, cluster: &mut TestCluster, member: usize) -> Result<(), String> {
        match self.arguments.free_command {
            Some(_) => cluster.pay().await,
            None => own(cluster)?.free_disk(member),
        }
    }
}

/// Returns the members that the suite manages. Other members require hook commands.
fn own(cluster: &mut TestCluster) -> Result<&mut ManagedMembers, String> {
    let own = cluster.own.as_mut();
    own.ok_or_else(|| {
        "this test needs --local, or a command that injects the fault (see 'almadia verify --help')"
            .to_owned()
    })
}

/// A command and its environment.
#[derive(Clone, Debug)]
pub struct Hook {
    command: String,
    environment: Vec<(&'static str, String)>,
}

impl Hook {
    /// Creates a hook that targets a member.
    pub fn about(command: &str, member: &TestMember) -> Self {
        Self {
            command: command.to_owned(),
            environment: vec![
                ("MEMBER", member.name.clone()),
                ("ORDINAL", member.ordinal.to_string()),
            ],
        }
    }

    /// Creates a hook that scales the cluster to `size`.
    pub fn scale(command: &str, size: usize) -> Self {
        Self {
            command: command.to_owned(),
            environment: vec![("SIZE", size.to_string())],
        }
    }

    /// Runs the command, redirecting its output to standard error.
    pub async fn run(&self) -> Result<(), String> {
        shell(&self.command, &self.environment).await
    }
}

async fn shell(command: &str, environment: &[(&str, String)]) -> Result<(), String> {
    let words: Vec<OsString> = ["sh", "-c", &format!("exec 1>&2\n{command}")]
        .into_iter()
        .map(OsString::from)
        .collect();
    let mut running = RunningCommand::start(&words, environment).map_err(|error| error.to_string())?;
    match tokio::time::timeout(COMMAND_MAX, running.ended()).await {
        Ok(Ok(0)) => Ok(()),
        Ok(Ok(code)) => Err(format!("'{command}' exited with code {code}")),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            running.terminate();
            Err(format!("'{command}' timed out after {} s", COMMAND_MAX.as_secs()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shell receives the variables, and a failing command is reported as an error.
    #[tokio::test]
    async fn hook_receives_member_in_environment() {
        assert_eq!(Hook::scale("test \"$SIZE\" = 5", 5).run().await, Ok(()));
        let failed = Hook::scale("exit 7", 5).run().await.expect_err("it fails");
        assert!(failed.contains("code 7"), "{failed}");
    }
}

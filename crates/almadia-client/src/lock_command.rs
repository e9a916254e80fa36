//! Runs a command while a lock is held.
//!
//! The child process is never left running: this module signals it and waits for it to exit.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::thread::JoinHandle;

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::oneshot;

use super::error::CommandError;

#[doc(hidden)]
pub use self::RunningCommand as Running;

/// The offset that shells add to the signal number to form the exit code of a killed command.
const EXIT_SIGNAL: i32 = 128;

/// A running command.
pub struct RunningCommand {
    id: Pid,
    ended: oneshot::Receiver<std::io::Result<ExitStatus>>,
    /// The task that waits for the command to exit, or `None` once it has exited.
    waiting: Option<JoinHandle<()>>,
}

impl RunningCommand {
    /// Spawns the command with additional environment variables.
    pub fn start(words: &[OsString], environment: &[(&str, String)]) -> Result<Self, CommandError> {
        let (program, arguments) = words
            .split_first()
            .ok_or_else(|| CommandError::usage("the command is missing"))?;
        let mut command = Command::new(program);
        command.args(arguments);
        for (name, value) in environment {
            command.env(name, value);
        }
        let mut child = command.spawn().map_err(|error| {
            CommandError::failed(format!("cannot start {}: {error}", program.to_string_lossy()))
        })?;
        let id = i32::try_from(child.id())
            .ok()
            .and_then(Pid::from_raw)
            .expect("a process has a number above 0");
        let (sender, ended) = oneshot::channel();
        let waiting = std::thread::spawn(move || {
            // After the lock is lost no receiver is left: then only the end matters.
            let _ = sender.send(child.wait());
        });
        Ok(Self {
            id,
            ended,
            waiting: Some(waiting),
        })
    }

    /// Waits for the exit code. As in shells, it is 128 plus the signal number if a signal killed the command.
    pub async fn ended(&mut self) -> Result<u8, CommandError> {
        let failed =
            |why: String| CommandError::failed(format!("cannot determine the command's exit status: {why}"));
        let status = (&mut self.ended)
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?;
        self.join();
        let code = status
            .code()
            .unwrap_or_else(|| EXIT_SIGNAL + status.signal().unwrap_or_default());
        Ok(u8::try_from(code).unwrap_or(u8::MAX))
    }

    /// Sends SIGTERM to the command.
    pub fn terminate(&self) {
        if self.waiting.is_some() {
            // Fails only when the command has just ended by itself.
            let _ = kill_process(self.id, Signal::TERM);
        }
    }

    fn join(&mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.join().expect("the thread only waits");
        }
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        self.terminate();
        self.join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> RunningCommand {
        let words = ["sh", "-c", script].map(OsString::from);
        RunningCommand::start(&words, &[("ETCD_LOCK_KEY", "a/5b".to_owned())]).expect("there is a shell")
    }

    #[tokio::test]
    async fn exit_code_is_propagated() {
        assert_eq!(shell("exit 7").ended().await.expect("ended"), 7);
        assert_eq!(shell("kill -TERM $$").ended().await.expect("ended"), 143);
        assert_eq!(
            shell("test \"$ETCD_LOCK_KEY\" = a/5b")
                .ended()
                .await
                .expect("ended"),
            0
        );
        let missing = RunningCommand::start(&["/no/such/program".into()], &[]).err();
        assert!(missing.is_some_and(|error| error.to_string().contains("/no/such/program")));
    }

    /// A command must not outlive the lock.
    #[tokio::test]
    async fn drop_terminates_command() {
        let running = shell("exec sleep 600");
        let id = running.id;
        drop(running);
        assert!(rustix::process::test_kill_process(id).is_err());
    }
}

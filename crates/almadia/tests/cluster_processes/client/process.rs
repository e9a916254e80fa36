//! Runs the `almadia` binary, to completion or in the background.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use almadia_testbed::local::free_ports;
use rustix::process::{Pid, Signal, kill_process};

/// An address where no member listens.
pub fn unused_address() -> String {
    format!("127.0.0.1:{}", free_ports(1).unwrap()[0])
}

/// Runs the binary to completion.
pub fn almadia(endpoints: &[&str], words: &[&str]) -> Output {
    command(endpoints, words).output().unwrap()
}

/// Builds the command. Global flags come first, because arguments after `--` are passed to a child process.
pub fn command(endpoints: &[&str], words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_almadia"));
    command
        .args(["--endpoints", &endpoints.join(",")])
        .args(words)
        .stdin(std::process::Stdio::null());
    for name in ["ALMADIA_ENDPOINTS", "ALMADIA_USER", "ALMADIA_PASSWORD"] {
        command.env_remove(name);
    }
    command
}

/// Standard output and exit code.
pub fn outcome(output: &Output) -> (String, i32) {
    (
        String::from_utf8_lossy(&output.stdout).into_owned(),
        output.status.code().unwrap(),
    )
}

/// A running `almadia`; killed when the test ends.
pub struct RunningProcess {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl RunningProcess {
    /// Spawns the process.
    pub fn start(endpoints: &[&str], words: &[&str]) -> Self {
        let mut child = command(endpoints, words)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        Self { child, lines }
    }

    /// Reads the next line of standard output, or returns an empty string at EOF.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        line
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends SIGINT, then calls [`RunningProcess::end`].
    pub fn interrupt(self) -> (String, String, i32) {
        self.signal(Signal::INT);
        self.end()
    }

    /// Waits for the process to exit. Returns the remaining standard output, standard error and the exit code.
    pub fn end(mut self) -> (String, String, i32) {
        let (mut rest, mut complaints) = (String::new(), String::new());
        self.lines.read_to_string(&mut rest).unwrap();
        let mut errors = self.child.stderr.take().unwrap();
        errors.read_to_string(&mut complaints).unwrap();
        (rest, complaints, self.child.wait().unwrap().code().unwrap())
    }
}

impl Drop for RunningProcess {
    fn drop(&mut self) {
        // After a successful test it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

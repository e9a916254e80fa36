//! Waits for Ctrl-C, a supervisor's signal or a closed terminal.
//!
//! Once it listens, none of them ends the process by itself: the command cleans up first.

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::error::CommandError;

/// The signal that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// Ctrl-C: the terminal sends it to all its processes, also to those that this one has started.
    Interrupt,
    /// A supervisor's signal, sent only to this process.
    Terminate,
    /// The terminal was closed.
    Hangup,
}

/// Listens for all of them.
pub struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
    /// `None` when the process must outlive its terminal (`nohup`).
    hangup: Option<Signal>,
}

impl Interrupt {
    /// Starts to listen.
    pub fn new() -> Result<Self, CommandError> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| CommandError::failed(format!("cannot install signal handlers: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: (!ignores_hangup())
                .then(|| listen(SignalKind::hangup()))
                .transpose()?,
        })
    }

    /// Waits for the next signal. The future may be dropped and created again without missing one.
    pub async fn wait(&mut self) -> Wish {
        tokio::select! {
            _ = self.interrupt.recv() => Wish::Interrupt,
            _ = self.terminate.recv() => Wish::Terminate,
            () = next(self.hangup.as_mut()) => Wish::Hangup,
        }
    }
}

async fn next(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether the parent process has switched this signal off. Listening would switch it on again.
fn ignores_hangup() -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else {
        // Other systems do not tell, but `nohup` also redirects the output.
        return !std::io::IsTerminal::is_terminal(&std::io::stderr());
    };
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The signal has number 1, and therefore the first bit.
    ignored.is_some_and(|mask| mask & 1 == 1)
}

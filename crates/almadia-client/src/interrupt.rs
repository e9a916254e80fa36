//! Waits for SIGINT, SIGTERM or SIGHUP.
//!
//! Once the handlers are installed, these signals no longer terminate the process, so the command can clean up.

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::error::CommandError;

#[doc(hidden)]
pub use self::ReceivedSignal as Wish;

/// The signal that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceivedSignal {
    /// SIGINT (Ctrl-C), which the terminal also sends to child processes.
    Interrupt,
    /// SIGTERM, which a supervisor sends only to this process.
    Terminate,
    /// The terminal was closed.
    Hangup,
}

/// Listens for termination signals.
pub struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
    /// `None` when the process must outlive its terminal (`nohup`).
    hangup: Option<Signal>,
}

impl Interrupt {
    /// Installs the signal handlers.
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

    /// Waits for the next signal. This method is cancel safe.
    pub async fn wait(&mut self) -> ReceivedSignal {
        tokio::select! {
            _ = self.interrupt.recv() => ReceivedSignal::Interrupt,
            _ = self.terminate.recv() => ReceivedSignal::Terminate,
            () = next(self.hangup.as_mut()) => ReceivedSignal::Hangup,
        }
    }
}

async fn next(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Returns true if the parent process set SIGHUP to be ignored. Installing a handler would override that.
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

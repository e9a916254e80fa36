//! Reads a server stream until Ctrl-C, failing over between members.
//!
//! A [`ResumableStream`] implementation opens the stream at the right position and handles its messages.

use std::time::Duration;

use almadia_pacing::Backoff;
use tonic::Streaming;

use super::cluster::Cluster;
use super::error::CommandError;
use super::interrupt::Interrupt;
use super::output::tell_line;

#[doc(hidden)]
pub use self::{NextStep as Next, ResumableStream as Followed};

/// Initial and maximum backoff between attempts to reopen a stream.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(2);

/// The next step after a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Wait for the next message.
    GoOn,
    /// Wait for the next message. This one only confirmed that the stream is open.
    Opened,
    /// Log in again and reopen the stream.
    Again,
    /// Stop: all requested messages have arrived.
    End,
}

/// A server stream that can be resumed after a failure.
pub trait ResumableStream {
    /// The stream's message type.
    type Message;

    /// Opens the stream, or resumes it where it stopped.
    fn open(
        &mut self,
        cluster: &Cluster,
    ) -> impl Future<Output = Result<Streaming<Self::Message>, CommandError>>;

    /// Handles a message.
    fn take(&mut self, message: Self::Message, cluster: &Cluster) -> Result<NextStep, CommandError>;
}

/// Follows the stream until it ends or fails. Ctrl-C counts as success. The stream must first open within the command
/// timeout. Later attempts retry indefinitely, and report an outage on standard error.
pub async fn follow<F: ResumableStream>(followed: &mut F, cluster: &Cluster) -> Result<(), CommandError> {
    let mut interrupt = Interrupt::new()?;
    tokio::select! {
        ended = follow_on(followed, cluster) => ended,
        _ = interrupt.wait() => Ok(()),
    }
}

async fn follow_on<F: ResumableStream>(followed: &mut F, cluster: &Cluster) -> Result<(), CommandError> {
    let mut was_open = false;
    let mut backoff = Backoff::new(BACK_OFF_MIN, BACK_OFF_MAX);
    let mut is_reported = false;
    loop {
        match followed.open(cluster).await {
            Ok(mut stream) => {
                was_open = true;
                match read(followed, &mut stream, cluster).await? {
                    StreamEndReason::End => return Ok(()),
                    StreamEndReason::Again => {}
                    StreamEndReason::Broken { messages, reason } => {
                        if messages > 0 {
                            is_reported = false;
                            backoff.reset();
                        }
                        tell(&mut is_reported, &reason);
                    }
                }
            }
            Err(error @ (CommandError::Unreachable { .. } | CommandError::NotServed { .. })) if was_open => {
                tell(&mut is_reported, &error.to_string());
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(backoff.advance()).await;
    }
}

/// The reason why a stream ended.
enum StreamEndReason {
    /// No more messages are needed.
    End,
    /// The stream must be reopened after a new login.
    Again,
    /// The stream must be reopened, possibly on another member.
    Broken {
        /// Number of data messages received.
        messages: usize,
        /// The reason why the stream ended.
        reason: String,
    },
}

async fn read<F: ResumableStream>(
    followed: &mut F,
    stream: &mut Streaming<F::Message>,
    cluster: &Cluster,
) -> Result<StreamEndReason, CommandError> {
    let mut messages = 0;
    let reason = loop {
        match stream.message().await {
            Ok(Some(message)) => match followed.take(message, cluster)? {
                NextStep::GoOn => messages += 1,
                NextStep::Opened => {}
                NextStep::Again => return Ok(StreamEndReason::Again),
                NextStep::End => return Ok(StreamEndReason::End),
            },
            Ok(None) => break "the member closed the stream".to_owned(),
            Err(status) => match cluster.end_of_stream(&status) {
                Some(error) => return Err(error),
                None => break status.message().to_owned(),
            },
        }
    };
    Ok(StreamEndReason::Broken { messages, reason })
}

/// Reports an outage once, however long it lasts.
fn tell(is_reported: &mut bool, reason: &str) {
    if !*is_reported {
        tell_line(&format!(
            "almadia: stream interrupted, reconnecting to resume it: {reason}"
        ));
    }
    *is_reported = true;
}

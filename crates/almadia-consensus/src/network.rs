//! Defines the connections between members: ordered pipes of frames, one for each lane and peer.
//!
//! Pipes are backed by TCP in `almadia-server` and by channels in the simulator.

use almadia_command::MemberId;
use bytes::Bytes;
use std::future::Future;
use std::pin::Pin;
use tokio::sync::mpsc;

/// Maximum number of frames queued in each direction. The sender waits while the pipe is full.
pub const PIPE_FRAMES_MAX: usize = 256;

/// Maximum frame size. A peer that announces a larger frame is disconnected.
pub const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A class of peer traffic. Each has its own connection, so that bulk transfers never delay heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Lane {
    /// Bootstrap messages, sent before the cluster exists.
    Founding = 1,
    /// Votes, pre-votes, heartbeats, transfer of leadership.
    Control = 2,
    /// Log replication, as one ordered stream.
    Append = 3,
    /// Proposals and read-index requests from a follower to the leader.
    Forward = 4,
    /// Snapshot transfers.
    Snapshot = 5,
}

impl Lane {
    /// Decodes a lane from its number on the wire.
    pub fn from_number(number: u8) -> Option<Self> {
        [
            Self::Founding,
            Self::Control,
            Self::Append,
            Self::Forward,
            Self::Snapshot,
        ]
        .into_iter()
        .find(|lane| *lane as u8 == number)
    }
}

/// The address of a peer. Host names are resolved again at every dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The peer's ID, or 0 during bootstrap, when IDs are not known yet.
    pub member: MemberId,
    /// The peer's name (`--name`, or the pod name).
    pub name: String,
    /// The peer URLs, tried in order.
    pub urls: Vec<String>,
}

/// An ordered, reliable, bidirectional stream of frames. Dropping one half closes that direction, and dropping both
/// closes the connection. `receive` yields `None` once the peer has closed.
#[derive(Debug)]
pub struct Pipe {
    /// Outgoing frames. Frames queued together may be sent in one write.
    pub send: mpsc::Sender<Bytes>,
    /// Incoming frames.
    pub receive: mpsc::Receiver<Bytes>,
}

impl Pipe {
    /// Two pipes connected to each other, for tests and simulation.
    pub fn pair() -> (Self, Self) {
        let (left_send, right_receive) = mpsc::channel(PIPE_FRAMES_MAX);
        let (right_send, left_receive) = mpsc::channel(PIPE_FRAMES_MAX);
        (
            Self {
                send: left_send,
                receive: left_receive,
            },
            Self {
                send: right_send,
                receive: right_receive,
            },
        )
    }
}

/// Why a peer could not be reached.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DialError {
    /// The name did not resolve, or the connection was refused or timed out.
    #[error("failed to connect to peer {name} at {url}: {reason}")]
    Unreachable {
        /// The peer's name.
        name: String,
        /// The URL tried last.
        url: String,
        /// The underlying OS error.
        reason: String,
    },
    /// The connection was established, but one side rejected the handshake.
    #[error("handshake with peer {name} failed: {reason}")]
    Refused {
        /// The peer's name.
        name: String,
        /// The reason for the rejection.
        reason: String,
    },
}

/// The kind of a [`DialError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DialCause {
    /// The TLS handshake failed, or one side rejected the other's certificate.
    Tls,
    /// The peer has the expected name, but another ID.
    Replaced,
    /// Any other failure.
    Other,
}

/// A future that resolves to a new connection.
pub type DialFuture = Pin<Box<dyn Future<Output = Result<Pipe, DialError>> + Send>>;

/// Connects to peers. The owner of the listener passes accepted pipes to [`Consensus::accept`](crate::Consensus::accept).
pub trait PeerNetwork: Send + Sync + 'static {
    /// Resolves `to`, connects and performs the handshake for one lane.
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture;

    /// Like [`PeerNetwork::dial`], but never takes a spare connection, which a failover may need and which would hide a
    /// broken link. Whatever only observes the cluster uses this.
    fn dial_new(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        self.dial(to, lane)
    }

    /// Returns why the last dial to `peer` failed, unless only the message tells.
    fn dial_cause(&self, _peer: MemberId) -> Option<DialCause> {
        None
    }

    /// Describes the DNS or certificate error that failed the last dial to `peer`. Such a peer may well be running.
    fn dns_or_certificate_error(&self, _peer: MemberId) -> Option<String> {
        None
    }
}

//! Performs the peer handshake by exchanging hello frames.
//!
//! The validation rules are in `almadia_member::handshake`.

use super::LocalPeer;
use super::duplicates::{DuplicateError, VerdictReceiver};
use super::frame::{FrameError, put_header, read_one};
use super::refusal::RefusalCause;
use almadia_command::MemberId;
use almadia_member::handshake::{
    FirstFrame, HELLO_BYTES_MAX, Hello, HelloError, HelloRefusal, PeerProcess, admit, check, decode,
    encode_removed, is_joining, is_offering, is_probing,
};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// The rejection message sent to an isolated peer.
const CUT_OFF: &str = "cut off by fault injection";

/// An error from the peer handshake.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The connection failed or delivered an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The first frame is invalid.
    #[error(transparent)]
    Hello(#[from] HelloError),
    /// The peer's protocol version or identity does not match.
    #[error(transparent)]
    Refused(#[from] HelloRefusal),
    /// The peer runs on a copy of a member's data directory.
    #[error(transparent)]
    Duplicate(#[from] DuplicateError),
    /// The peer rejected the connection.
    #[error("{1}")]
    RefusedByPeer(RefusalCause, String),
    /// The peer reported that this member was removed from the cluster.
    #[error("this member was removed from the cluster")]
    RemovedByPeer,
    /// This member is isolated from the peer by fault injection.
    #[error("{CUT_OFF}")]
    CutOff,
}

impl HandshakeError {
    /// Returns true if the peer closed the connection before sending a complete frame.
    pub(super) fn is_hang_up(&self) -> bool {
        matches!(self, Self::Frame(FrameError::Io(_)))
    }

    /// Returns the TLS error, if any. In TLS 1.3, a dialer learns at its first read that its certificate was rejected.
    pub(super) fn tls_error(&self) -> Option<&tokio_rustls::rustls::Error> {
        match self {
            Self::Frame(FrameError::Io(error)) => error.get_ref()?.downcast_ref(),
            _ => None,
        }
    }

    /// Returns true if either side rejected the handshake, as opposed to a connection failure.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Refused(_)
                | Self::Duplicate(_)
                | Self::RefusedByPeer(..)
                | Self::RemovedByPeer
                | Self::CutOff
        )
    }
}

/// The purpose of an outbound connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionPurpose {
    /// Carries the lane named in the hello.
    Lane,
    /// Carries the lane for a member that is joining the peer's cluster.
    Join,
    /// Provides the peer with a reverse connection.
    Offer,
    /// Identifies the process listening at an address.
    Probe,
}

/// The peer's identity, as established by the handshake.
pub(super) struct RemotePeer {
    pub(super) hello: Hello,
    /// The peer's process, or `None` if it runs an earlier release.
    pub(super) process: Option<PeerProcess>,
    pub(super) verdict: Option<VerdictReceiver>,
    /// Whether the listener confirmed an offer. Earlier releases do not, and close each offer when the next arrives.
    pub(super) keeps_several_offers: bool,
}

/// Performs the dialer's side of the handshake: sends a hello, then validates and returns the peer's.
pub(super) async fn introduce<S>(
    stream: &mut S,
    who: &LocalPeer,
    ours: &Hello,
    purpose: ConnectionPurpose,
) -> Result<RemotePeer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut ours = ours.clone();
    let hello = match purpose {
        ConnectionPurpose::Lane => ours.encode(),
        ConnectionPurpose::Join => ours.encode_joining(),
        ConnectionPurpose::Offer => ours.encode_offering(),
        ConnectionPurpose::Probe => ours.encode_probing(),
    };
    say(stream, &who.process.append_to(hello)).await?;
    let frame = read_one(stream, HELLO_BYTES_MAX).await?;
    match decode(&frame)? {
        FirstFrame::Hello(theirs) => {
            if purpose == ConnectionPurpose::Join {
                ours.join(&theirs);
            }
            check(&ours, &theirs)?;
            let process = PeerProcess::of(&frame);
            let tracked = process.filter(|_| purpose != ConnectionPurpose::Probe);
            let verdict = tracked.and_then(|process| who.processes.track(&theirs, process));
            Ok(RemotePeer {
                hello: theirs,
                process,
                verdict,
                keeps_several_offers: is_offering(&frame),
            })
        }
        FirstFrame::Refusal(reason) => Err(HandshakeError::RefusedByPeer(
            RefusalCause::decode(&frame, &reason),
            reason,
        )),
        FirstFrame::Removed(cluster) if cluster == ours.cluster => Err(HandshakeError::RemovedByPeer),
        FirstFrame::Removed(cluster) => Err(HandshakeError::RefusedByPeer(
            RefusalCause::Other,
            format!("the peer reports a removal from a different cluster ({cluster})"),
        )),
    }
}

/// Performs the listener's side of the handshake: validates the peer's hello, and responds with a hello or a rejection.
pub(super) async fn receive<S>(
    stream: &mut S,
    who: &LocalPeer,
) -> Result<(RemotePeer, ConnectionPurpose), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let frame = read_one(stream, HELLO_BYTES_MAX).await?;
    let mut theirs = match decode(&frame)? {
        FirstFrame::Hello(theirs) => theirs,
        FirstFrame::Refusal(reason) => {
            return Err(HandshakeError::RefusedByPeer(RefusalCause::Other, reason));
        }
        FirstFrame::Removed(_) => {
            return Err(HandshakeError::RefusedByPeer(
                RefusalCause::Other,
                "expected a handshake request, but received a rejection".to_owned(),
            ));
        }
    };
    if who.cut().is_from(theirs.from) {
        let _ = say(stream, &RefusalCause::Other.encode(CUT_OFF)).await;
        return Err(HandshakeError::CutOff);
    }
    let ours = who.hello(MemberId(0), "", theirs.lane);
    let purpose = if is_joining(&frame) {
        theirs.join(&ours);
        ConnectionPurpose::Join
    } else if is_offering(&frame) {
        ConnectionPurpose::Offer
    } else if is_probing(&frame) {
        ConnectionPurpose::Probe
    } else {
        ConnectionPurpose::Lane
    };
    if let Err(refusal) = admit(&ours, &theirs, |id| who.knows_removed(id)) {
        // The other side logs it better: it knows which member it wanted to reach.
        let response = rejection(&refusal, &ours, &theirs);
        let _ = say(stream, &response).await;
        return Err(refusal.into());
    }
    let process = PeerProcess::of(&frame);
    // A probe is answered at once: two members that verify each other must not wait for each other.
    let admitted = match process.filter(|_| purpose != ConnectionPurpose::Probe) {
        Some(process) => who.processes.admit(&theirs, process).await,
        None => Ok(None),
    };
    if let Err(duplicate) = &admitted {
        let cause = match duplicate {
            DuplicateError::Running { .. } => RefusalCause::Duplicate,
            _ => RefusalCause::Other,
        };
        let _ = say(stream, &cause.encode(&duplicate.to_string())).await;
    }
    let remote = RemotePeer {
        hello: theirs,
        process,
        verdict: admitted?,
        keeps_several_offers: false,
    };
    let hello = match purpose {
        ConnectionPurpose::Offer => ours.encode_offering(),
        _ => ours.encode(),
    };
    say(stream, &who.process.append_to(hello)).await?;
    Ok((remote, purpose))
}

fn rejection(refusal: &HelloRefusal, ours: &Hello, theirs: &Hello) -> Vec<u8> {
    match refusal {
        HelloRefusal::Removed { cluster, .. } => encode_removed(*cluster).to_vec(),
        HelloRefusal::Member { .. } if theirs.to.get() != 0 && theirs.to_name == ours.from_name => {
            RefusalCause::Replaced.encode(&refusal.to_string())
        }
        refusal => RefusalCause::Other.encode(&refusal.to_string()),
    }
}

/// Responds to any hello with a rejection.
pub(super) async fn refuse<S>(stream: &mut S, cause: RefusalCause, reason: &str) -> Result<(), FrameError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    read_one(stream, HELLO_BYTES_MAX).await?;
    say(stream, &cause.encode(reason)).await
}

async fn say<S: AsyncWrite + Unpin>(stream: &mut S, frame: &[u8]) -> Result<(), FrameError> {
    let mut bytes = Vec::with_capacity(frame.len() + super::frame::HEADER_BYTES);
    put_header(&mut bytes, frame)?;
    bytes.extend_from_slice(frame);
    let written: io::Result<()> = stream.write_all(&bytes).await;
    written?;
    let flushed: io::Result<()> = stream.flush().await;
    Ok(flushed?)
}

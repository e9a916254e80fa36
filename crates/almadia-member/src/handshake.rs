//! Encodes and validates the handshake that starts every peer connection.
//!
//! Each side sends a [`Hello`] that identifies itself and the member that it expects. This module encodes, decodes and
//! compares these messages, and does no I/O. A rejection frame carries the reason as text, so that the dialing member
//! can log it.

mod process;

pub use process::PeerProcess;

use almadia_command::{ClusterId, ClusterVersion, GroupId, MemberId};
use almadia_consensus::Lane;
pub use almadia_identity::NAME_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The newest supported peer protocol version. All versions use the same handshake. Version 2 adds support for log
/// entries and snapshots of [`ClusterVersion::HISTORY`], version 3 for [`ClusterVersion::QUOTA_ALLOWANCE`],
/// version 4 for [`ClusterVersion::FALLING_BASELINE`], version 5 for [`ClusterVersion::RETENTION`], and version 6 for
/// [`ClusterVersion::WITNESS`]. Version 6 also responds to diagnostic queries. Version 7 adds the messages of
/// [`ClusterVersion::FOLLOWER_COMMIT`].
pub const PROTOCOL_VERSION: u16 = 7;

/// The oldest supported peer protocol version.
pub const PROTOCOL_VERSION_MIN: u16 = 1;

/// Maximum size of a hello or rejection frame, which bounds the memory that an unknown sender can use.
pub const HELLO_BYTES_MAX: usize = 2048;

/// Maximum length of a rejection reason. Longer reasons are truncated.
const REASON_BYTES_MAX: usize = 1024;

/// Trailer byte of a sender that must join a cluster, see [`Hello::join`]. Older releases ignore the trailer.
const JOINS: u8 = 1;

/// Trailer byte of a sender that offers the connection to the listener, see [`Hello::encode_offering`].
const OFFERS: u8 = 2;

/// Trailer byte of a sender that only needs the listener's hello, see [`Hello::encode_probing`].
const PROBES: u8 = 3;

/// Trailer byte of an ordinary hello that is followed by a [`PeerProcess`].
const NO_PURPOSE: u8 = 0;

const MAGIC: [u8; 4] = *b"ALMD";
const KIND_HELLO: u8 = 1;
const KIND_REFUSAL: u8 = 2;
const KIND_REMOVED: u8 = 3;

/// The handshake message, which identifies the sender and the intended recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The newest protocol version that the sender supports.
    pub version: u16,
    /// The oldest protocol version that the sender supports.
    pub version_min: u16,
    /// The deployment that the sender is configured for.
    pub group: GroupId,
    /// The sender's cluster ID, or 0 if it has none.
    pub cluster: ClusterId,
    /// The sender's member ID, which is never 0.
    pub from: MemberId,
    /// The sender's name.
    pub from_name: String,
    /// The recipient's member ID, or 0 if the sender does not know it (bootstrap) or accepts any member (listener).
    pub to: MemberId,
    /// The recipient's name, checked only if `to` is 0. An empty name matches any member.
    pub to_name: String,
    /// The raw lane number, so that a rejection can report an unknown lane.
    pub lane: u8,
}

/// The first frame received on a peer connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FirstFrame {
    /// The peer's handshake message.
    Hello(Hello),
    /// The peer rejected the connection for the given reason.
    Refusal(String),
    /// The peer reports that this member was removed from the given cluster.
    Removed(ClusterId),
}

/// An error from decoding the first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The remote side is not an Almadia member.
    #[error("peer handshake failed: the remote side is not an Almadia member; check the peer URLs")]
    Magic,
    /// The frame is truncated, too long, or contains invalid text.
    #[error("peer handshake failed: malformed handshake message")]
    Damaged,
    /// The frame type is unknown to this release.
    #[error("peer handshake failed: unknown message type {0}; the peer may be running a newer release")]
    Kind(u8),
}

/// The reason why a handshake was rejected. The message is suitable for the log of either side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloRefusal {
    /// The two sides have no protocol version in common.
    #[error(
        "peer protocol mismatch: {name} supports versions {theirs_min} to {theirs}, but this member supports \
     {ours_min} to {ours}; upgrade the older member"
    )]
    Version {
        /// The other member's name.
        name: String,
        /// The oldest version that the peer supports.
        theirs_min: u16,
        /// The newest version that the peer supports.
        theirs: u16,
        /// The oldest version that this member supports.
        ours_min: u16,
        /// The newest version that this member supports.
        ours: u16,
    },
    /// The peer belongs to another deployment, because of a wrong address or cluster token.
    #[error(
        "cluster token mismatch: {name} is in group {theirs}, but this member is in group {ours}; check \
     --initial-cluster-token and the peer URLs"
    )]
    Group {
        /// The other member's name.
        name: String,
        /// The peer's group ID.
        theirs: GroupId,
        /// This member's group ID.
        ours: GroupId,
    },
    /// The peer is in the same deployment, but was bootstrapped separately (for example, before a data wipe).
    #[error(
        "cluster ID mismatch: {name} belongs to another cluster ({theirs}; this member belongs to {ours}); \
     check the peer URLs and data directories"
    )]
    Cluster {
        /// The other member's name.
        name: String,
        /// The peer's cluster ID.
        theirs: ClusterId,
        /// This member's cluster ID.
        ours: ClusterId,
    },
    /// A member that has not joined a cluster may use only the bootstrap lane.
    #[error("{name} does not belong to a cluster yet")]
    NotFounded {
        /// The name of the member without a cluster.
        name: String,
    },
    /// The member at the address is not the expected one.
    #[error("peer identity mismatch: expected {wanted}, found {found}")]
    Member {
        /// The expected member.
        wanted: String,
        /// The member at this address.
        found: String,
    },
    /// The member connected to itself.
    #[error(
        "{name} connected to itself: the peer URL of another member resolves to {name}; check the peer URLs"
    )]
    Myself {
        /// The member's name.
        name: String,
    },
    /// The peer was removed from the cluster.
    #[error(
        "{name} (member {member}) was removed from cluster {cluster}; it can rejoin only as a new member with \
     an empty data directory"
    )]
    Removed {
        /// The other member's name.
        name: String,
        /// The peer's member ID.
        member: MemberId,
        /// This member's cluster ID.
        cluster: ClusterId,
    },
    /// The lane is unknown, or differs from the requested one.
    #[error(
        "{name} requested an unsupported peer connection type ({lane}); it may be running a newer release"
    )]
    Lane {
        /// The other member's name.
        name: String,
        /// The lane's number.
        lane: u8,
    },
}

impl Hello {
    /// Returns the lane, or `None` if this release does not support it.
    pub fn known_lane(&self) -> Option<Lane> {
        Lane::from_number(self.lane)
    }

    /// Adapts a joining member's hello to match `member`. As in etcd, a joining member (`--initial-cluster-state
    /// existing`) is identified by address, and need not know the cluster token or the current member names.
    pub fn join(&mut self, member: &Self) {
        let is_bootstrap = self.known_lane() == Some(Lane::Founding);
        if is_bootstrap && self.cluster.get() == 0 && member.cluster.get() != 0 {
            self.group = member.group;
            self.to_name.clone_from(&member.from_name);
        }
    }

    /// Like [`Hello::encode`], for a member that must join a cluster.
    pub fn encode_joining(&self) -> Bytes {
        self.encode_with(JOINS)
    }

    /// Like [`Hello::encode`], for a connection that the listener may keep and use in reverse, with its own hello, if
    /// it cannot dial the sender. Older releases treat it as an idle connection.
    pub fn encode_offering(&self) -> Bytes {
        self.encode_with(OFFERS)
    }

    /// Like [`Hello::encode`], for a connection that is closed after the listener's hello.
    pub fn encode_probing(&self) -> Bytes {
        self.encode_with(PROBES)
    }

    fn encode_with(&self, purpose: u8) -> Bytes {
        let mut bytes = BytesMut::from(self.encode());
        bytes.put_u8(purpose);
        bytes.freeze()
    }

    /// Encodes the first frame.
    ///
    /// # Panics
    /// If a name is longer than [`NAME_BYTES_MAX`], which configuration validation rules out.
    pub fn encode(&self) -> Bytes {
        let mut bytes = start(KIND_HELLO);
        bytes.put_u16_le(self.version);
        bytes.put_u16_le(self.version_min);
        bytes.put_slice(&self.group.0);
        bytes.put_u64_le(self.cluster.get());
        bytes.put_u64_le(self.from.get());
        bytes.put_u64_le(self.to.get());
        bytes.put_u8(self.lane);
        for name in [&self.from_name, &self.to_name] {
            assert!(
                name.len() <= NAME_BYTES_MAX,
                "a configured name is longer than {NAME_BYTES_MAX} bytes"
            );
            put_text(&mut bytes, name);
        }
        assert!(bytes.len() <= HELLO_BYTES_MAX);
        bytes.freeze()
    }
}

/// Returns the oldest protocol version accepted at `cluster_version`. Older releases cannot apply the cluster's log or
/// read its snapshots, so they must not replicate or vote. They may still use the bootstrap lane, because a majority of
/// empty members that got no response would bootstrap a second cluster.
pub(crate) fn protocol_version_min(cluster_version: ClusterVersion, lane: u8) -> u16 {
    if cluster_version < ClusterVersion::HISTORY || lane == Lane::Founding as u8 {
        PROTOCOL_VERSION_MIN
    } else if cluster_version < ClusterVersion::QUOTA_ALLOWANCE {
        2
    } else if cluster_version < ClusterVersion::FALLING_BASELINE {
        3
    } else if cluster_version < ClusterVersion::RETENTION {
        4
    } else if cluster_version < ClusterVersion::WITNESS {
        5
    } else if cluster_version < ClusterVersion::FOLLOWER_COMMIT {
        6
    } else {
        7
    }
}

/// Encodes a rejection frame with the given reason.
pub fn encode_refusal(reason: &str) -> Bytes {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    let mut bytes = start(KIND_REFUSAL);
    put_text(&mut bytes, &reason[..end]);
    assert!(bytes.len() <= HELLO_BYTES_MAX);
    bytes.freeze()
}

/// Encodes the frame that notifies a member of its removal from `cluster`.
pub fn encode_removed(cluster: ClusterId) -> Bytes {
    let mut bytes = start(KIND_REMOVED);
    bytes.put_u64_le(cluster.get());
    bytes.freeze()
}

/// Returns true if the frame was encoded by [`Hello::encode_joining`].
pub fn is_joining(bytes: &[u8]) -> bool {
    has_purpose(bytes, JOINS)
}

/// Returns true if the frame was encoded by [`Hello::encode_offering`].
pub fn is_offering(bytes: &[u8]) -> bool {
    has_purpose(bytes, OFFERS)
}

/// Returns true if the frame was encoded by [`Hello::encode_probing`].
pub fn is_probing(bytes: &[u8]) -> bool {
    has_purpose(bytes, PROBES)
}

fn has_purpose(bytes: &[u8], purpose: u8) -> bool {
    trailer(bytes).and_then(<[u8]>::first) == Some(&purpose)
}

/// Returns the bytes that follow the fields of an encoded hello.
fn trailer(mut bytes: &[u8]) -> Option<&[u8]> {
    let is_hello = bytes
        .try_get_u32()
        .is_ok_and(|magic| magic.to_be_bytes() == MAGIC)
        && bytes.try_get_u8().is_ok_and(|kind| kind == KIND_HELLO);
    (is_hello && take_hello(&mut bytes).is_some()).then_some(bytes)
}

/// Decodes a first frame without panicking. Trailing bytes are ignored, so that later versions can add fields.
///
/// # Errors
/// [`HelloError`] if the frame is invalid.
pub fn decode(mut bytes: &[u8]) -> Result<FirstFrame, HelloError> {
    if bytes.len() > HELLO_BYTES_MAX {
        return Err(HelloError::Damaged);
    }
    if bytes.len() < MAGIC.len() || bytes[..MAGIC.len()] != MAGIC {
        return Err(HelloError::Magic);
    }
    bytes.advance(MAGIC.len());
    match bytes.try_get_u8().map_err(|_| HelloError::Damaged)? {
        KIND_HELLO => take_hello(&mut bytes)
            .ok_or(HelloError::Damaged)
            .map(FirstFrame::Hello),
        KIND_REFUSAL => take_text(&mut bytes)
            .ok_or(HelloError::Damaged)
            .map(FirstFrame::Refusal),
        KIND_REMOVED => bytes
            .try_get_u64_le()
            .map_err(|_| HelloError::Damaged)
            .map(|cluster| FirstFrame::Removed(ClusterId(cluster))),
        kind => Err(HelloError::Kind(kind)),
    }
}

/// Validates the received hello (`theirs`) against the local one (`ours`). Both sides get the same result for group,
/// cluster and version, and each also checks that it is the intended recipient.
///
/// # Errors
/// The first [`HelloRefusal`] that applies.
pub fn check(ours: &Hello, theirs: &Hello) -> Result<(), HelloRefusal> {
    let name = || theirs.from_name.clone();
    if theirs.version < ours.version_min || ours.version < theirs.version_min {
        return Err(HelloRefusal::Version {
            name: name(),
            theirs_min: theirs.version_min,
            theirs: theirs.version,
            ours_min: ours.version_min,
            ours: ours.version,
        });
    }
    // A cluster keeps the group of its bootstrap; a member that joined later may have another token.
    let is_same_cluster = ours.cluster.get() != 0 && ours.cluster == theirs.cluster;
    if ours.group != theirs.group && !is_same_cluster {
        return Err(HelloRefusal::Group {
            name: name(),
            theirs: theirs.group,
            ours: ours.group,
        });
    }
    let lane = match theirs.known_lane() {
        Some(lane) if lane as u8 == ours.lane => lane,
        _ => {
            return Err(HelloRefusal::Lane {
                name: name(),
                lane: theirs.lane,
            });
        }
    };
    check_members(ours, theirs, lane)?;
    check_clusters(ours, theirs, lane)
}

/// Like [`check`], for the listener. A member that was removed from this cluster is always notified, even if it dialed
/// a different member, because all members that it knew may have been replaced.
///
/// # Errors
/// [`HelloRefusal`].
pub fn admit(
    ours: &Hello,
    theirs: &Hello,
    is_removed: impl FnOnce(MemberId) -> bool,
) -> Result<(), HelloRefusal> {
    let checked = check(ours, theirs);
    let is_of_this_cluster = match &checked {
        Ok(()) | Err(HelloRefusal::Member { .. }) => {
            ours.cluster.get() != 0 && ours.cluster == theirs.cluster
        }
        Err(_) => false,
    };
    if is_of_this_cluster && is_removed(theirs.from) {
        return Err(HelloRefusal::Removed {
            name: theirs.from_name.clone(),
            member: theirs.from,
            cluster: ours.cluster,
        });
    }
    checked
}

fn check_members(ours: &Hello, theirs: &Hello, lane: Lane) -> Result<(), HelloRefusal> {
    if theirs.from == ours.from {
        return Err(HelloRefusal::Myself {
            name: theirs.from_name.clone(),
        });
    }
    if theirs.from.get() == 0 {
        return Err(mismatch("a member with an ID", theirs));
    }
    for (seeker, found) in [(ours, theirs), (theirs, ours)] {
        let right = match seeker.to.get() {
            0 => seeker.to_name.is_empty() || seeker.to_name == found.from_name,
            id => id == found.from.get(),
        };
        if !right {
            return Err(mismatch(
                &format!("member {} {}", seeker.to, seeker.to_name),
                found,
            ));
        }
    }
    // The side that dialed must have named the wanted member: by id, or during a bootstrap by name.
    let named = |hello: &Hello| hello.to.get() != 0 || (lane == Lane::Founding && !hello.to_name.is_empty());
    if !named(ours) && !named(theirs) {
        return Err(mismatch("a connection addressed to a specific member", ours));
    }
    Ok(())
}

fn check_clusters(ours: &Hello, theirs: &Hello, lane: Lane) -> Result<(), HelloRefusal> {
    let without = [theirs, ours].into_iter().find(|hello| hello.cluster.get() == 0);
    match without {
        Some(_) if lane == Lane::Founding => Ok(()),
        Some(hello) => Err(HelloRefusal::NotFounded {
            name: hello.from_name.clone(),
        }),
        None if ours.cluster == theirs.cluster => Ok(()),
        None => Err(HelloRefusal::Cluster {
            name: theirs.from_name.clone(),
            theirs: theirs.cluster,
            ours: ours.cluster,
        }),
    }
}

fn mismatch(wanted: &str, found: &Hello) -> HelloRefusal {
    HelloRefusal::Member {
        wanted: wanted.to_owned(),
        found: format!("member {} {}", found.from, found.from_name),
    }
}

fn start(kind: u8) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(128);
    bytes.put_slice(&MAGIC);
    bytes.put_u8(kind);
    bytes
}

fn put_text(bytes: &mut BytesMut, text: &str) {
    bytes.put_u16_le(u16::try_from(text.len()).expect("texts of a first frame are bounded by their callers"));
    bytes.put_slice(text.as_bytes());
}

fn take_text(bytes: &mut &[u8]) -> Option<String> {
    let len = usize::from(bytes.try_get_u16_le().ok()?);
    let text = std::str::from_utf8(bytes.get(..len)?).ok()?.to_owned();
    bytes.advance(len);
    Some(text)
}

fn take_hello(bytes: &mut &[u8]) -> Option<Hello> {
    let version = bytes.try_get_u16_le().ok()?;
    let version_min = bytes.try_get_u16_le().ok()?;
    let mut group = [0; 16];
    bytes.try_copy_to_slice(&mut group).ok()?;
    let cluster = ClusterId(bytes.try_get_u64_le().ok()?);
    let from = MemberId(bytes.try_get_u64_le().ok()?);
    let to = MemberId(bytes.try_get_u64_le().ok()?);
    let lane = bytes.try_get_u8().ok()?;
    let from_name = take_text(bytes)?;
    let to_name = take_text(bytes)?;
    if from_name.len() > NAME_BYTES_MAX || to_name.len() > NAME_BYTES_MAX {
        return None;
    }
    Some(Hello {
        version,
        version_min,
        group: GroupId(group),
        cluster,
        from,
        from_name,
        to,
        to_name,
        lane,
    })
}

#[cfg(test)]
mod tests;

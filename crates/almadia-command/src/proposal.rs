//! Wraps a command for the log, with the member that proposed it and a checksum.
//!
//! Layout, little-endian: `origin u64, ticket u64, command bytes`. The proposer computes the checksum (CRC-32C over all
//! of it) once. Log files, peers and recovery verify that same number, so corruption at any step is detected. The
//! command's bytes are never interpreted here.

use crate::{Entry, MemberId};
use bytes::{BufMut, Bytes, BytesMut};

const HEADER_BYTES: usize = 16;

/// Identifies a proposal, so that its proposer recognizes the applied entry. It is unique per member: the high 24 bits
/// are random at each start, and the low 40 are a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl Ticket {
    /// Returns the random part, which all tickets of one incarnation share.
    pub const fn life(self) -> u32 {
        (self.0 >> 40) as u32
    }
}

/// An encoded log entry payload: a command and the identity of its proposer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    bytes: Bytes,
    checksum: u32,
}

/// An error from decoding a proposal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The input is shorter than the header.
    #[error("proposal of {0} bytes is shorter than its header")]
    Short(usize),
    /// The checksum does not match the bytes.
    #[error("proposal checksum mismatch: stored {found:08x}, computed {computed:08x}")]
    Checksum {
        /// The stored checksum.
        found: u32,
        /// The computed checksum.
        computed: u32,
    },
}

impl Proposal {
    /// Wraps an encoded command. The command is copied so that the log never pins a client's receive buffer.
    pub fn new(origin: MemberId, ticket: Ticket, command: &[u8]) -> Self {
        Self::concatenate(origin, ticket, command, &[])
    }

    /// Like [`Proposal::new`], and sets [`Entry::time_ms`].
    pub fn with_time(origin: MemberId, ticket: Ticket, command: &[u8], time_ms: u64) -> Self {
        Self::concatenate(origin, ticket, command, &Entry::time_field(time_ms))
    }

    fn concatenate(origin: MemberId, ticket: Ticket, command: &[u8], suffix: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(HEADER_BYTES + command.len() + suffix.len());
        bytes.put_u64_le(origin.0);
        bytes.put_u64_le(ticket.0);
        bytes.put_slice(command);
        bytes.put_slice(suffix);
        let checksum = crc32c::crc32c(&bytes);
        Self {
            bytes: bytes.freeze(),
            checksum,
        }
    }

    /// Verifies and wraps bytes from a disk or a peer.
    ///
    /// # Errors
    /// [`ProposalError`] if they are too short or do not match `checksum`.
    pub fn from_parts(bytes: Bytes, checksum: u32) -> Result<Self, ProposalError> {
        let proposal = Self::from_verified_parts(bytes, checksum)?;
        let computed = crc32c::crc32c(&proposal.bytes);
        if computed != checksum {
            return Err(ProposalError::Checksum {
                found: checksum,
                computed,
            });
        }
        Ok(proposal)
    }

    /// Wraps bytes that are already known to match `checksum`, without verifying them again.
    ///
    /// # Errors
    /// [`ProposalError::Short`].
    pub fn from_verified_parts(bytes: Bytes, checksum: u32) -> Result<Self, ProposalError> {
        if bytes.len() < HEADER_BYTES {
            return Err(ProposalError::Short(bytes.len()));
        }
        Ok(Self { bytes, checksum })
    }

    /// Returns the ID of the proposing member.
    pub fn origin(&self) -> MemberId {
        MemberId(self.number_at(0))
    }

    /// The proposer's ticket.
    pub fn ticket(&self) -> Ticket {
        Ticket(self.number_at(8))
    }

    /// The encoded command, as a slice of the entry's bytes.
    pub fn command(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }

    /// All bytes that the checksum covers.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// CRC-32C of [`Proposal::bytes`].
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    fn number_at(&self, at: usize) -> u64 {
        let field = self.bytes[at..at + 8]
            .try_into()
            .expect("a proposal is at least its fixed part long");
        u64::from_le_bytes(field)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposal_matches_golden_bytes_and_round_trips() {
        let proposal = Proposal::new(MemberId(0x0102), Ticket(3), b"cmd");
        let golden = [2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, b'c', b'm', b'd'];
        assert_eq!(proposal.bytes().as_ref(), golden);
        let back = Proposal::from_parts(proposal.bytes().clone(), proposal.checksum()).unwrap();
        assert_eq!((back.origin(), back.ticket()), (MemberId(0x0102), Ticket(3)));
        assert_eq!(back.command().as_ref(), b"cmd");
    }

    #[test]
    fn detects_any_flipped_bit() {
        let proposal = Proposal::new(MemberId(1), Ticket(2), b"a command");
        for bit in 0..proposal.bytes().len() * 8 {
            let mut bytes = proposal.bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Proposal::from_parts(bytes.into(), proposal.checksum()).is_err(),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn rejects_short_input() {
        assert_eq!(
            Proposal::from_parts(Bytes::from_static(b"x"), 0),
            Err(ProposalError::Short(1))
        );
    }
}

//! Makes a stopped member the only voter, to recover from a lost quorum.
//!
//! This bypasses Raft's safety rules. The caller must ensure that the member never contacts its former peers again.

use crate::membership;
use crate::raft::{RaftMembership, RaftNode};
use almadia_command::membership::MemberInfo;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use almadia_store::View;
use almadia_wal::{Entry, EntryKind, LogId, Vote, Wal};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// Maximum size of one log read.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A prepared membership entry that makes this member the only voter.
#[derive(Debug)]
pub struct SoleVoter {
    own: MemberId,
    info: MemberInfo,
    /// The last entry applied to the store.
    applied: LogId,
}

impl SoleVoter {
    /// Reads the entries not yet applied to `view` and builds the membership entry without writing it. The name and
    /// addresses come from the latest membership that lists this member, or else from `configured`.
    ///
    /// # Errors
    /// When the log or a membership cannot be read.
    pub fn prepare(wal: &Wal, view: &View, own: MemberId, configured: MemberInfo) -> io::Result<Self> {
        let stored = membership::decode_stored(view.membership()).map_err(io::Error::other)?;
        let mut info = stored
            .membership()
            .get_node(&own.0)
            .map_or(configured, |node| MemberInfo::clone(&node.info));
        let (index, term) = view.applied();
        let mut next = index.next();
        while wal.last().is_some_and(|last| next <= last.index) {
            for entry in wal
                .read(next, LogIndex(u64::MAX), READ_BYTES_MAX)
                .map_err(io::Error::other)?
            {
                next = entry.index.next();
                if entry.kind == EntryKind::Membership {
                    let members =
                        membership::decode(&entry.data, entry.checksum).map_err(io::Error::other)?;
                    info = members
                        .get_node(&own.0)
                        .map_or(info, |node| MemberInfo::clone(&node.info));
                }
            }
        }
        let info = MemberInfo {
            voter_to_be: false,
            is_unattended: false,
            ..info
        };
        let applied = LogId { term, index };
        Ok(Self { own, info, applied })
    }

    /// Queues the entry in a new term and commits it with all earlier entries, since any may have been acknowledged.
    /// The caller must drive the WAL writer, which reports failures. Safe to repeat.
    pub fn append(self, wal: &Wal) {
        if Mutant::RecoveryDropsTail.is_planted() {
            let known = wal.committed().max(wal.purged()).unwrap_or(self.applied);
            wal.truncate_after(known.index.max(self.applied.index), Box::new(drop));
        }
        // The member had installed a snapshot, or applied entries that its own disk had not synced.
        if wal.last().is_none_or(|last| last.index < self.applied.index) {
            wal.purge_to(self.applied);
        }
        let last = wal.last().unwrap_or(self.applied);
        let newest = wal.vote().map_or(last.term, |vote| vote.term.max(last.term));
        let term = Term(newest.0 + 1);
        let vote = Vote {
            term,
            member: self.own,
            committed: true,
        };
        wal.save_vote(vote, Box::new(drop));
        let voters = vec![BTreeSet::from([self.own.0])];
        let members = RaftMembership::new(voters, BTreeMap::from([(self.own.0, RaftNode::from(self.info))]));
        let (data, _) = membership::encode(&members.expect("the voter is a member"));
        let entry = Entry::new(last.index.next(), term, EntryKind::Membership, data);
        let id = entry.log_id();
        wal.append(vec![entry], Box::new(drop));
        wal.save_committed(id);
    }
}

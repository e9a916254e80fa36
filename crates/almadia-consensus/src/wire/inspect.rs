//! Reads votes and terms from frames, for tests that check what members send.

use super::append::{decode_batch, decode_notice};
use super::control::{self, ControlRequest, ControlResponse, RequestKind, ResponseKind};
use crate::raft::to_position;
use almadia_command::{LogIndex, MemberId, Term};
use bytes::Bytes;

/// Returns the request number if the frame is a vote request, excluding pre-votes.
pub fn vote_question(frame: &Bytes) -> Option<u64> {
    let request: ControlRequest = control::decode(frame.clone()).ok()?;
    matches!(request.kind, Some(RequestKind::Vote(_))).then_some(request.number)
}

/// Returns the request number, term and candidate if the frame grants a vote.
pub fn vote_given(frame: &Bytes) -> Option<(u64, Term, MemberId)> {
    let response: ControlResponse = control::decode(frame.clone()).ok()?;
    match response.kind {
        Some(ResponseKind::Vote(vote)) if vote.granted => {
            Some((response.number, Term(vote.vote.term), MemberId(vote.vote.member)))
        }
        _ => None,
    }
}

/// Whether a frame that a leader sends on the append lane has an entry of its own term. A leader commits
/// earlier entries only together with such an entry.
pub fn brings_own_term(frame: &Bytes) -> bool {
    decode_batch(frame.clone()).is_ok_and(|batch| {
        let own = batch.vote.leader_id.term;
        batch
            .entries
            .iter()
            .any(|entry| entry.log_id.leader_id.term == own)
    })
}

/// Returns the position up to which a frame on the append lane lets a follower commit by itself.
pub fn announced_position(frame: &Bytes) -> Option<(LogIndex, Term)> {
    decode_notice(frame).map(|notice| to_position(Some(&notice.synced)))
}

#[cfg(test)]
mod tests {
    use super::super::append::encode_batch;
    use super::super::{WirePosition, WireVote};
    use super::*;
    use crate::raft::{RaftEntry, from_position};
    use control::{WireVoteRequest, WireVoteResponse};
    use openraft::EntryPayload;
    use openraft::raft::AppendEntriesRequest;

    const VOTE: WireVote = WireVote {
        term: 3,
        member: 7,
        committed: false,
    };

    fn last() -> WirePosition {
        WirePosition { index: 9, term: 2 }
    }

    #[test]
    fn recognizes_vote_requests_but_not_pre_votes() {
        let request = WireVoteRequest {
            vote: VOTE,
            last: last(),
            leadership_transfer: false,
        };
        let number = |request| {
            vote_question(&control::encode(&ControlRequest {
                number: 5,
                kind: Some(request),
            }))
        };
        assert_eq!(number(RequestKind::Vote(request)), Some(5));
        assert_eq!(number(RequestKind::PreVote(request)), None);
        assert_eq!(vote_question(&Bytes::from_static(&[0xff; 9])), None);
    }

    #[test]
    fn finds_current_term_entry_in_mixed_batch() {
        let entry = |(index, term)| RaftEntry {
            log_id: from_position(LogIndex(index), Term(term)).unwrap(),
            payload: EntryPayload::Blank,
        };
        let brings = |terms: &[u64]| {
            brings_own_term(&encode_batch(&AppendEntriesRequest {
                vote: VOTE.into(),
                prev_log_id: last().into(),
                entries: (10..).zip(terms.iter().copied()).map(entry).collect(),
                leader_commit: None,
            }))
        };
        assert!(!brings(&[]));
        assert!(!brings(&[1, 2]));
        assert!(brings(&[2, VOTE.term]));
    }

    #[test]
    fn recognizes_only_granted_votes() {
        let given = |granted| {
            let response = ResponseKind::Vote(WireVoteResponse {
                vote: VOTE,
                granted,
                last: last(),
            });
            vote_given(&control::encode(&ControlResponse {
                number: 5,
                kind: Some(response),
            }))
        };
        assert_eq!(given(true), Some((5, Term(3), MemberId(7))));
        assert_eq!(given(false), None);
    }
}

//! Checks that a leader lets a follower commit only where the two are a majority.
//!
//! A wrong announcement loses an entry only after a long series of failures, which `models/follower-commit` explores.

use super::commit::CommittedTerms;
use crate::world::World;
use crate::world::net::SentAnnouncement;
use almadia_consensus::read_membership_entry;
use almadia_wal::Entry;

/// The announcements of entries that are not known to be committed yet, with the sender's commit index at the time.
#[derive(Default)]
pub(super) struct AnnouncementChecker(Vec<(SentAnnouncement, u64)>);

impl AnnouncementChecker {
    /// `memberships` are the committed ones.
    pub(super) fn look(
        &mut self,
        world: &World,
        committed: &CommittedTerms,
        memberships: &[Entry],
    ) -> Result<(), String> {
        self.0
            .extend(world.net.take_announcements().into_iter().filter_map(|sent| {
                let leader = world.hosts[sent.host].member()?;
                let standing = *leader.standing().borrow();
                (standing.leading && standing.term == sent.term).then(|| (sent, leader.committed().0))
            }));
        let is_decided =
            |(sent, known): &mut (SentAnnouncement, u64)| sent.index.0.max(*known) <= committed.len();
        self.0
            .extract_if(.., is_decided)
            .filter(|(sent, _)| committed.term_at(sent.index.0) == Some(sent.term.0))
            .try_for_each(|(sent, known)| {
                let fault = fault_of(sent, known, committed, memberships);
                fault.map_or(Ok(()), |fault| Err(format!("{fault}: {sent:?}")))
            })
    }
}

fn fault_of(
    sent: SentAnnouncement,
    leader_committed: u64,
    committed: &CommittedTerms,
    memberships: &[Entry],
) -> Option<&'static str> {
    let entry = memberships.iter().rfind(|entry| entry.index <= sent.index)?;
    let voters = read_membership_entry(&entry.data, entry.checksum).ok()?.voters;
    match &voters[..] {
        _ if committed.term_at(leader_committed) < Some(sent.term.0) => {
            Some("no entry of the term was committed")
        }
        _ if entry.index.0 > leader_committed => Some("the membership was not committed"),
        [three] if three.len() == 3 && three.contains(&sent.leader) && three.contains(&sent.follower) => None,
        _ => Some("the two members are not two of three voters"),
    }
}

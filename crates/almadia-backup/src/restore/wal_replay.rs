//! Applies the committed entries of a WAL to its store, without consensus.

use std::sync::Arc;

use almadia_command::membership::{WireMembership, WireStored};
use almadia_command::{Entry, LogIndex, MemberId, Proposal, Term};
use almadia_disk::Disk;
use almadia_store::disk::{DiskStore, Options};
use almadia_store::{PagingBudget, Store};
use almadia_wal::{EntryKind, Wal};
use prost::Message;

use super::etcd_file::VALUES_BYTES_MAX;

/// Maximum size of the entries that are read at once.
const READ_BYTES_MAX: usize = 1 << 20;

/// A failure of the WAL, the store or a decoder. It is only printed.
pub(super) type RecoveryError = Box<dyn std::error::Error>;

/// A member's store after the replay. The membership in it is not updated, because an export has none.
pub(super) struct RecoveredStore {
    pub(super) files: DiskStore,
    pub(super) store: Store,
    /// The number of commands that were not applied, because they are not known to be committed.
    pub(super) omitted_count: u64,
    /// The member is one of a pair with a witness, and its peer may have continued alone.
    pub(super) may_be_stale: bool,
    /// The last entry of the log, or the checkpoint if that is more up to date.
    pub(super) last: (Term, LogIndex),
    /// The last membership that the replay has reached.
    pub(super) membership: WireMembership,
}

impl RecoveredStore {
    /// Recovers the data of the member `own`, and writes to `disk` while doing so.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        own: MemberId,
        includes_unconfirmed: bool,
    ) -> Result<Self, RecoveryError> {
        let (wal, _writer, log) = Wal::open(disk.clone(), wal_options())?;
        if log.is_blank() {
            return Err(unusable("its WAL is missing or empty"));
        }
        let (files, store) = DiskStore::open_paged(
            disk,
            Options::default(),
            Some(&PagingBudget::eager(VALUES_BYTES_MAX)),
        )?;
        let (mut read, checkpoint_term) = files.checkpointed();
        let membership = WireStored::decode(store.membership().clone())?
            .membership
            .unwrap_or_default();
        let mut recovered = Self {
            files,
            store,
            omitted_count: 0,
            may_be_stale: false,
            last: log
                .last
                .iter()
                .map(|id| (id.term, id.index))
                .fold((checkpoint_term, read), Ord::max),
            membership,
        };
        let [committed, last] = [log.committed, log.last].map(|id| id.map_or(LogIndex(0), |id| id.index));
        while read < last {
            let entries = match wal.first_last() {
                Some((first, _)) if first <= read.next() => {
                    wal.read(read.next(), last.next(), READ_BYTES_MAX)?
                }
                _ => return Err(unusable("its WAL does not reach back to a readable checkpoint")),
            };
            for entry in entries {
                read = entry.index;
                // The member crashed after installing a snapshot, and before discarding its own conflicting entries.
                if entry.term < checkpoint_term {
                    continue;
                }
                // The recorded commit index lags after a crash, but a sole voter commits whatever it has persisted.
                if read > committed && !includes_unconfirmed && !is_sole_voter(&recovered.membership, own) {
                    recovered.omitted_count += u64::from(entry.kind == EntryKind::Command);
                    continue;
                }
                if entry.kind == EntryKind::Membership {
                    recovered.membership = WireMembership::decode(entry.data.clone())?;
                }
                recovered
                    .apply(entry)
                    .map_err(|error| format!("cannot apply log entry {read}: {error}"))?;
            }
        }
        let membership = &recovered.membership;
        if membership.voters.is_empty() {
            return Err(unusable("the member has never received data from its cluster"));
        }
        let has_witness = membership.members.iter().any(|member| member.witness != 0);
        recovered.may_be_stale = has_witness && !is_sole_voter(membership, own);
        Ok(recovered)
    }

    fn apply(&mut self, entry: almadia_wal::Entry) -> Result<(), RecoveryError> {
        if entry.kind != EntryKind::Command {
            self.store.note_applied(entry.index, entry.term);
            return Ok(());
        }
        let content = Entry::decode_bytes(Proposal::from_parts(entry.data, entry.checksum)?.command())?;
        if let Some(growth) = self.store.lacks_memory_for(&content.command) {
            self.files.checkpoint(&self.store.publish())?;
            while self.store.evict_for(growth) {}
        }
        self.store
            .try_apply_entry(entry.index, entry.term, &content, false)?;
        Ok(())
    }
}

/// Nothing is appended, so the salt of new segments and the handler of write errors do not matter.
fn wal_options() -> almadia_wal::Options {
    almadia_wal::Options::new(Box::new(|| 1), Box::new(|_| {}))
}

fn is_sole_voter(membership: &WireMembership, own: MemberId) -> bool {
    matches!(&membership.voters[..], [voters] if voters.ids == [own.0])
}

fn unusable(reason: &str) -> RecoveryError {
    format!("{reason}; use another member's directory, or a backup").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::membership::WireVoters;
    use almadia_command::{Command, Kind, Put, Term, Ticket};
    use almadia_disk::MemDisk;
    use almadia_wal::LogId;

    /// Replays a log in which `p` is a put, and a digit sets that many voters. Returns the applied and omitted puts.
    fn replay(
        log: &str,
        committed: u64,
        purged: u64,
        includes_unconfirmed: bool,
    ) -> Result<(i64, u64), RecoveryError> {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let (wal, mut writer, _) = Wal::open(disk.clone(), wal_options())?;
        let put = Command::from(Kind::Put(Put {
            key: "k".into(),
            ..Put::default()
        }));
        let put = Proposal::new(MemberId(1), Ticket(1), &put.encode_to_vec());
        for (index, letter) in (1..).zip(log.chars()) {
            let (kind, data) =
                letter
                    .to_digit(10)
                    .map_or((EntryKind::Command, put.bytes().clone()), |count| {
                        let voters = vec![WireVoters {
                            ids: (1..=count.into()).collect(),
                        }];
                        (
                            EntryKind::Membership,
                            WireMembership {
                                voters,
                                members: Vec::new(),
                            }
                            .encode_to_vec()
                            .into(),
                        )
                    });
            let id = LogId {
                term: Term(1),
                index: LogIndex(index),
            };
            wal.append(
                vec![almadia_wal::Entry::new(id.index, id.term, kind, data)],
                Box::new(Result::unwrap),
            );
            while writer.step()? {}
            if index == committed {
                wal.save_committed(id);
            }
            if index == purged {
                wal.purge_to(id);
            }
        }
        let recovered = RecoveredStore::open(disk, MemberId(1), includes_unconfirmed)?;
        Ok((recovered.store.revision().get() - 1, recovered.omitted_count))
    }

    #[test]
    fn replay_ends_at_last_entry_known_to_be_committed() {
        assert_eq!(replay("3ppp", 2, 0, false).unwrap(), (1, 2));
        assert_eq!(replay("3ppp", 2, 0, true).unwrap(), (3, 0));
        assert_eq!(replay("1ppp", 2, 0, false).unwrap(), (3, 0));
        assert_eq!(replay("1pp2p", 2, 0, false).unwrap(), (2, 1));
        assert_eq!(replay("2p1p", 2, 0, false).unwrap(), (1, 1));
    }

    #[test]
    fn incomplete_log_is_rejected() {
        for (log, committed, purged, cause) in [
            ("", 0, 0, "missing"),
            ("1ppp", 3, 2, "reach back"),
            ("3p", 0, 0, "never received"),
        ] {
            let error = replay(log, committed, purged, false).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

//! Makes the data directory of a new cluster's member from a backup.
//!
//! The member starts from it as if the cluster had just been bootstrapped with everything in the backup. Every member of the new cluster
//! restores the same backup with the same list of members; they get the same ids without talking, because ids are derived from backup,
//! token and list. A backup restored twice with the same token gives the same cluster: a new cluster needs a new token.

use crate::identity::{ETCD_DIRECTORIES, Identity, IdentityError, InitialMember};
use almadia_command::membership::{BOOTSTRAP_POSITION, MemberInfo, bootstrap_membership};
use almadia_command::{ClusterId, GroupId, MemberId, Revision};
use almadia_disk::{Disk, DiskError};
use almadia_store::Store;
use almadia_store::disk::{Archive, Beginning, KeeperError, Options};
use almadia_wal::{LogId, Wal, WalError};
use std::io::Read;
use std::sync::Arc;

/// The settings of the new cluster.
pub struct Wishes<'a> {
    /// The new cluster's group, from its token.
    pub group: GroupId,
    /// The name of the member that gets this directory.
    pub name: String,
    /// All members with their peer URLs, this one included, in any order.
    pub members: Vec<(String, Vec<String>)>,
    /// Added to the revision.
    pub revisions_more: u64,
    /// Cancels watches from before the restore.
    pub mark_compacted: bool,
    /// A hash function with the same result on every machine; ids come from it.
    pub digest: &'a dyn Fn(&[u8]) -> u64,
    /// Numbers that do not repeat, for the log's files.
    pub life: Box<dyn FnMut() -> u64 + Send>,
}

/// The restored directory.
#[derive(Debug)]
pub struct Restored {
    /// The member that starts from the directory.
    pub identity: Identity,
    /// The state it starts with.
    pub store: Store,
}

/// Why the restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoringError {
    /// The directory is in use.
    #[error("the data directory is not empty (it contains {0}); empty it, or specify a new directory")]
    NotEmpty(String),
    /// The member is not one of the members.
    #[error(
        "{name} is not in the list of members ({members}); --name must match an entry of --initial-cluster"
    )]
    NotAMember {
        /// The member's name.
        name: String,
        /// The list.
        members: String,
    },
    /// The backup cannot be used.
    #[error("failed to restore the backup: {0}")]
    Backup(#[from] KeeperError),
    /// The log cannot be created.
    #[error("failed to create the WAL: {0}")]
    Log(#[from] WalError),
    /// The identity cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// Makes the directory. The identity is written last, so that the directory of an interrupted restore belongs to no member: the next
/// restore and a start both refuse it.
///
/// # Errors
/// [`RestoringError`]; the directory must then be emptied.
pub fn restore<R: Read>(
    disk: Arc<dyn Disk>,
    archive: Archive<R>,
    wishes: Wishes<'_>,
    progress: impl FnMut(u64),
) -> Result<Restored, RestoringError> {
    restore_with(&disk, archive.revision(), wishes, |beginning| {
        archive.unpack(disk.clone(), Options::default(), Some(beginning), progress)
    })
}

/// The same for any snapshot at `revision`, which `unpack` writes to the directory.
///
/// # Errors
/// As [`restore`].
pub fn restore_with(
    disk: &Arc<dyn Disk>,
    revision: Revision,
    wishes: Wishes<'_>,
    unpack: impl FnOnce(Beginning) -> Result<Store, KeeperError>,
) -> Result<Restored, RestoringError> {
    refuse_used(disk.as_ref())?;
    let identity = identity_of(&wishes, revision.get())?;
    let store = write_first_state(disk, &identity.initial, wishes.life, |beginning| {
        unpack(Beginning {
            revisions_more: wishes.revisions_more,
            mark_compacted: wishes.mark_compacted,
            ..beginning
        })
    })?;
    identity.save(disk.as_ref())?;
    Ok(Restored { identity, store })
}

/// Writes the log and the store of a new cluster of these members to an empty disk. The caller saves the identity afterwards.
///
/// # Errors
/// As [`restore`].
pub fn write_first_state(
    disk: &Arc<dyn Disk>,
    members: &[InitialMember],
    life: Box<dyn FnMut() -> u64 + Send>,
    unpack: impl FnOnce(Beginning) -> Result<Store, KeeperError>,
) -> Result<Store, RestoringError> {
    let members: Vec<(MemberId, MemberInfo)> = members
        .iter()
        .map(|member| {
            let info = MemberInfo {
                name: member.name.clone(),
                peer_urls: member.peer_urls.clone(),
                ..MemberInfo::default()
            };
            (member.id, info)
        })
        .collect();
    begin_log(disk, life)?;
    Ok(unpack(Beginning {
        applied: BOOTSTRAP_POSITION,
        membership: bootstrap_membership(&members),
        revisions_more: 0,
        mark_compacted: false,
    })?)
}

fn refuse_used(disk: &dyn Disk) -> Result<(), RestoringError> {
    for directory in ["", "wal", "seg"].into_iter().chain(ETCD_DIRECTORIES) {
        let files = disk.list(directory)?;
        // This process holds the lock.
        if let Some(name) = files.into_iter().find(|name| name != "LOCK") {
            return Err(RestoringError::NotEmpty(name));
        }
    }
    Ok(())
}

fn identity_of(wishes: &Wishes<'_>, revision: i64) -> Result<Identity, RestoringError> {
    let mut members = wishes.members.clone();
    members.sort();
    let list: Vec<String> = members
        .iter()
        .map(|(name, urls)| format!("{name}={}", urls.join(",")))
        .collect();
    let all = format!("{} {revision} {}", wishes.group, list.join(" "));
    let id_of = |what: &str| (wishes.digest)(format!("{what}\n{all}").as_bytes()).max(1);
    let initial: Vec<InitialMember> = members
        .into_iter()
        .map(|(name, peer_urls)| InitialMember {
            id: MemberId(id_of(&format!("member {name}"))),
            name,
            peer_urls,
            client_urls: Vec::new(),
            is_awaited: false,
        })
        .collect();
    let own = initial.iter().find(|member| member.name == wishes.name);
    let member = own.ok_or_else(|| RestoringError::NotAMember {
        name: wishes.name.clone(),
        members: list.join(", "),
    })?;
    Ok(Identity {
        group: wishes.group,
        cluster: ClusterId(id_of("cluster")),
        member: member.id,
        name: wishes.name.clone(),
        initial,
    })
}

/// Creates a log that says that everything up to [`BOOTSTRAP_POSITION`] is in the store.
fn begin_log(disk: &Arc<dyn Disk>, life: Box<dyn FnMut() -> u64 + Send>) -> Result<(), RestoringError> {
    // `step` returns the error of a failed write, too.
    let options = almadia_wal::Options::new(life, Box::new(|_| {}));
    let (wal, mut writer, _) = Wal::open(Arc::clone(disk), options)?;
    let (index, term) = BOOTSTRAP_POSITION;
    wal.purge_to(LogId { term, index });
    while writer.step()? {}
    wal.close();
    Ok(())
}

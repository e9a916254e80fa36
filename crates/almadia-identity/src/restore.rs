//! Restores a backup into the data directory of a new cluster's member.
//!
//! The member starts as if the cluster had just been bootstrapped with the backup's data. Every member restores the
//! same backup with the same member list. They agree on the IDs without communicating, because the IDs are derived from
//! the backup, the token and the list. Restoring twice with the same token therefore gives the same cluster, and a new
//! cluster needs a new token.

use crate::identity::{ETCD_DIRECTORIES, Identity, IdentityError, InitialMember};
use almadia_command::membership::{BOOTSTRAP_POSITION, MemberInfo, bootstrap_membership};
use almadia_command::{ClusterId, GroupId, MemberId, Revision};
use almadia_disk::{Disk, DiskError};
use almadia_store::Store;
use almadia_store::disk::{Archive, Options, RestoreOverrides, StorageError};
use almadia_wal::{LogId, Wal, WalError};
use std::io::Read;
use std::sync::Arc;

/// The settings of the new cluster.
pub struct RestoreOptions<'a> {
    /// The new cluster's group, from its token.
    pub group: GroupId,
    /// The name of the member to restore.
    pub name: String,
    /// All members with their peer URLs, this one included, in any order.
    pub members: Vec<(String, Vec<String>)>,
    /// The amount by which to bump the revision.
    pub revisions_more: u64,
    /// Whether to mark the revision as compacted, which cancels watches from before the restore.
    pub mark_compacted: bool,
    /// A deterministic, portable hash function from which the IDs are derived.
    pub digest: &'a dyn Fn(&[u8]) -> u64,
    /// Generates unique numbers for the WAL segments.
    pub life: Box<dyn FnMut() -> u64 + Send>,
}

/// The result of a restore.
#[derive(Debug)]
pub struct RestoredMember {
    /// The identity of the restored member.
    pub identity: Identity,
    /// The restored store.
    pub store: Store,
}

/// Why the restore failed.
#[derive(Debug, thiserror::Error)]
pub enum MemberRestoreError {
    /// The data directory is not empty.
    #[error("the data directory is not empty (it contains {0}); empty it, or specify a new directory")]
    NotEmpty(String),
    /// The member's name is not in the member list.
    #[error(
        "{name} is not in the list of members ({members}); --name must match an entry of --initial-cluster"
    )]
    NotAMember {
        /// The member's name.
        name: String,
        /// The member list.
        members: String,
    },
    /// The backup cannot be used.
    #[error("failed to restore the backup: {0}")]
    Backup(#[from] StorageError),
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

/// Restores a backup into a data directory. The identity is written last, so that both a start and another restore
/// reject the directory of an interrupted restore.
///
/// # Errors
/// [`MemberRestoreError`], after which the directory must be emptied.
pub fn restore<R: Read>(
    disk: Arc<dyn Disk>,
    archive: Archive<R>,
    options: RestoreOptions<'_>,
    progress: impl FnMut(u64),
) -> Result<RestoredMember, MemberRestoreError> {
    restore_with(&disk, archive.revision(), options, |beginning| {
        archive.unpack(disk.clone(), Options::default(), Some(beginning), progress)
    })
}

/// Like [`restore`], for any snapshot at `revision` that `unpack` writes to the directory.
///
/// # Errors
/// See [`restore`].
pub fn restore_with(
    disk: &Arc<dyn Disk>,
    revision: Revision,
    options: RestoreOptions<'_>,
    unpack: impl FnOnce(RestoreOverrides) -> Result<Store, StorageError>,
) -> Result<RestoredMember, MemberRestoreError> {
    refuse_used(disk.as_ref())?;
    let identity = identity_of(&options, revision.get())?;
    let store = write_first_state(disk, &identity.initial, options.life, |beginning| {
        unpack(RestoreOverrides {
            revisions_more: options.revisions_more,
            mark_compacted: options.mark_compacted,
            ..beginning
        })
    })?;
    identity.save(disk.as_ref())?;
    Ok(RestoredMember { identity, store })
}

/// Writes the initial log and store of a new cluster to an empty disk. The caller must then save the identity.
///
/// # Errors
/// As [`restore`].
pub fn write_first_state(
    disk: &Arc<dyn Disk>,
    members: &[InitialMember],
    life: Box<dyn FnMut() -> u64 + Send>,
    unpack: impl FnOnce(RestoreOverrides) -> Result<Store, StorageError>,
) -> Result<Store, MemberRestoreError> {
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
    Ok(unpack(RestoreOverrides {
        applied: BOOTSTRAP_POSITION,
        membership: bootstrap_membership(&members),
        revisions_more: 0,
        mark_compacted: false,
    })?)
}

fn refuse_used(disk: &dyn Disk) -> Result<(), MemberRestoreError> {
    for directory in ["", "wal", "seg", "retained"].into_iter().chain(ETCD_DIRECTORIES) {
        let files = disk.list(directory)?;
        // This process holds the lock.
        if let Some(name) = files.into_iter().find(|name| name != "LOCK") {
            return Err(MemberRestoreError::NotEmpty(name));
        }
    }
    Ok(())
}

fn identity_of(options: &RestoreOptions<'_>, revision: i64) -> Result<Identity, MemberRestoreError> {
    let mut members = options.members.clone();
    members.sort();
    let list: Vec<String> = members
        .iter()
        .map(|(name, urls)| format!("{name}={}", urls.join(",")))
        .collect();
    let all = format!("{} {revision} {}", options.group, list.join(" "));
    let id_of = |what: &str| (options.digest)(format!("{what}\n{all}").as_bytes()).max(1);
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
    let own = initial.iter().find(|member| member.name == options.name);
    let member = own.ok_or_else(|| MemberRestoreError::NotAMember {
        name: options.name.clone(),
        members: list.join(", "),
    })?;
    Ok(Identity {
        group: options.group,
        cluster: ClusterId(id_of("cluster")),
        member: member.id,
        name: options.name.clone(),
        initial,
    })
}

/// Creates a log in which all entries up to [`BOOTSTRAP_POSITION`] are marked as already in the store.
fn begin_log(disk: &Arc<dyn Disk>, life: Box<dyn FnMut() -> u64 + Send>) -> Result<(), MemberRestoreError> {
    // `step` returns the error of a failed write, too.
    let options = almadia_wal::Options::new(life, Box::new(|_| {}));
    let (wal, mut writer, _) = Wal::open(Arc::clone(disk), options)?;
    let (index, term) = BOOTSTRAP_POSITION;
    wal.purge_to(LogId { term, index });
    while writer.step()? {}
    wal.close();
    Ok(())
}

//! Creates a member's data directory from a snapshot file: `almadia snapshot restore`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use almadia_command::Revision;
use almadia_data_dir::rng::OsRng;
use almadia_disk::Disk;
use almadia_identity::Identity;
use almadia_identity::restore::{MemberRestoreError, RestoreOptions, restore_with};
use almadia_identity::{group_from_token, parse_group};
use almadia_net::initial_cluster;
use almadia_snapshot::internal::GuardedDisk;
use almadia_snapshot::{SnapshotFile, raise_open_files_limit, short_digest};
use almadia_store::disk::{Options, RestoreOverrides, StorageError};
use almadia_store::{Store, View};
use clap::builder::{OsStringValueParser, TypedValueParser};
use serde_json::json;

use super::unpack_progress;
use crate::dialect::Dialect;
use crate::error::CommandError;
use crate::file_argument::{reject_dash, snapshot_path};
use crate::output::{Report, tell};
use crate::parse::split_urls;

/// The arguments of `almadia snapshot restore`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Run the command once for each member of the new cluster, with the same file, --initial-cluster and
--initial-cluster-token; then start the members with those values and their --name. The file's SHA-256 is verified
first. The restored cluster has new cluster and member IDs, so it rejects members of the old cluster.

Clients that watch or cache keys, such as kube-apiserver, must not see a revision number twice. For such clients,
set --bump-revision higher than the number of writes made since the snapshot, and add --mark-compacted.

Examples:
  almadia snapshot restore backup.db --data-dir new.almadia
  almadia snapshot restore backup.db --name a --data-dir a.almadia --initial-cluster-token restored-1 \\
      --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
  almadia snapshot restore backup.db --data-dir new.almadia --bump-revision 1000000000 --mark-compacted")]
#[command(args = ignored_flags())]
pub struct RestoreArguments {
    /// Snapshot of Almadia or of etcd 3.4 to 3.7, optionally compressed with gzip, zlib, zip or zstd; a folder of
    /// snapshots; or - for standard input.
    pub file: PathBuf,
    /// Data directory to restore into; it must be empty or not exist [default: NAME.almadia, or NAME.etcd
    /// when run as etcdctl or etcdutl].
    #[arg(long, value_name = "DIR", default_value = "", hide_default_value = true, value_parser = OsStringValueParser::new().map(PathBuf::from).try_map(reject_dash))]
    pub data_dir: PathBuf,
    /// Name of the restored member.
    #[arg(long, default_value = "default")]
    pub name: String,
    /// All members of the new cluster, as NAME=PEER-URL,… [default: only this member].
    #[arg(long, value_name = "LIST")]
    pub initial_cluster: Option<String>,
    /// Token that distinguishes the new cluster from others. Pass the same value to `almadia server`.
    #[arg(long, default_value = "etcd-cluster", value_name = "TOKEN")]
    pub initial_cluster_token: String,
    /// Group ID as a UUID, instead of the one derived from --initial-cluster-token.
    #[arg(long, value_name = "UUID")]
    pub group: Option<String>,
    /// Peer URLs of the restored member. They must match its entry in --initial-cluster.
    #[arg(long, value_name = "URLS")]
    pub initial_advertise_peer_urls: Option<String>,
    /// Increase the latest revision by this amount after the restore.
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub bump_revision: u64,
    /// Mark all revisions of the snapshot as compacted, which forces watchers to resynchronize. Requires
    /// --bump-revision.
    #[arg(long, requires = "bump_revision")]
    pub mark_compacted: bool,
    /// Skip the SHA-256 check. Required for member/snap/db copied from a stopped etcd, which has no checksum.
    #[arg(long)]
    pub skip_hash_check: bool,
}

/// etcdutl flags that have no effect, because Almadia moves the WAL to `--wal-dir` on first start and does not
/// memory-map files.
fn ignored_flags() -> [clap::Arg; 2] {
    ["wal-dir", "initial-memory-map-size"].map(|name| {
        clap::Arg::new(name)
            .long(name)
            .action(clap::ArgAction::Set)
            .help("Accepted for compatibility with etcdutl; has no effect")
            .hide(true)
    })
}

impl RestoreArguments {
    /// Returns `--data-dir`, or the default data directory for the member name.
    pub fn directory(&self) -> PathBuf {
        match Dialect::of_program() {
            _ if !self.data_dir.as_os_str().is_empty() => self.data_dir.clone(),
            Dialect::Almadia => format!("{}.almadia", self.name).into(),
            Dialect::Etcd => format!("{}.etcd", self.name).into(),
        }
    }

    /// Opens the file. A compressed one is unpacked on the volume of the data directory: `TMPDIR` is often small, or in memory.
    fn open_file(&self) -> Result<SnapshotFile, CommandError> {
        let directory = self.directory();
        let nearest = directory.ancestors().find(|directory| directory.is_dir());
        SnapshotFile::open_near(
            &self.file,
            !self.skip_hash_check,
            nearest.unwrap_or(Path::new(".")),
        )
        .map_err(CommandError::failed)
    }
}

/// Runs the command.
pub fn run(arguments: &RestoreArguments) -> Result<Report, CommandError> {
    let options = restore_options(arguments)?;
    let arguments = &RestoreArguments {
        file: snapshot_path(&arguments.file)?,
        ..arguments.clone()
    };
    let file = arguments.open_file()?;
    if file.digest.is_none() && !arguments.skip_hash_check {
        return Err(CommandError::failed(format!(
            "{}: the file has no SHA-256 checksum; if it was copied from the data directory of a stopped etcd, add \
             --skip-hash-check",
            arguments.file.display()
        )));
    }
    write_directory(arguments, options, file.revision(), |disk, beginning| {
        file.unpack(disk, Options::default(), Some(beginning), unpack_progress())
    })
}

/// Restores the state at `revision` that `unpack` writes. `arguments.file` is used only in error messages.
///
/// The IDs also depend on `state_name`, so members that were restored to different states reject each other.
pub fn run_with(
    arguments: &RestoreArguments,
    revision: Revision,
    state_name: &str,
    unpack: impl FnOnce(&Arc<dyn Disk>, RestoreOverrides) -> Result<Store, StorageError>,
) -> Result<Report, CommandError> {
    raise_open_files_limit();
    let options = RestoreOptions {
        digest: &|bytes| short_digest(&[state_name.as_bytes(), b"\n", bytes].concat()),
        ..restore_options(arguments)?
    };
    write_directory(arguments, options, revision, unpack)
}

fn restore_options(arguments: &RestoreArguments) -> Result<RestoreOptions<'static>, CommandError> {
    let members = members_of(arguments)?;
    let group = match &arguments.group {
        Some(text) => parse_group(text).map_err(CommandError::usage)?,
        None => group_from_token(&arguments.initial_cluster_token),
    };
    let mut rng = OsRng::open().map_err(|error| {
        CommandError::failed(format!("cannot open the system's random number source: {error}"))
    })?;
    Ok(RestoreOptions {
        group,
        name: arguments.name.clone(),
        members,
        revisions_more: arguments.bump_revision,
        mark_compacted: arguments.mark_compacted,
        digest: &short_digest,
        life: Box::new(move || rng.draw()),
    })
}

fn write_directory(
    arguments: &RestoreArguments,
    options: RestoreOptions<'_>,
    revision: Revision,
    unpack: impl FnOnce(&Arc<dyn Disk>, RestoreOverrides) -> Result<Store, StorageError>,
) -> Result<Report, CommandError> {
    let arguments = &RestoreArguments {
        data_dir: arguments.directory(),
        ..arguments.clone()
    };
    let is_new = std::fs::symlink_metadata(&arguments.data_dir)
        .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound);
    let restored = almadia_data_dir::restore(&arguments.data_dir, |disk| {
        let guarded = GuardedDisk::wrap(Arc::clone(disk), &arguments.data_dir);
        restore_with(disk, revision, options, |beginning| unpack(&guarded, beginning))
    });
    if is_new && matches!(restored, Err(MemberRestoreError::Backup(_))) {
        almadia_data_dir::remove_if_empty(&arguments.data_dir);
    }
    let mut restored = restored.map_err(|error| match error {
        MemberRestoreError::NotEmpty(_) => {
            CommandError::failed(format!("{}: {error}", arguments.data_dir.display()))
        }
        error => CommandError::failed(format!("{}: {error}", arguments.file.display())),
    })?;
    let view = restored.store.publish();
    if view.alarms().raised().next().is_some() {
        tell(
            "almadia: the snapshot contains active alarms; the restored cluster rejects writes until you run \
             'almadia alarm disarm'",
        );
    }
    Ok(report(&restored.identity, &view, &arguments.data_dir))
}

fn report(identity: &Identity, view: &View, directory: &Path) -> Report {
    let (revision, keys) = (view.revision().get(), view.sizes().keys);
    let directory = directory.display().to_string();
    let text = format!(
        "{directory}: restored member {} ({}) of the new cluster {}, at revision {revision} with {keys} keys\n\
         start it with: almadia server --name {} --data-dir {directory} and the same --initial-cluster and \
         token\n",
        identity.name, identity.member, identity.cluster, identity.name
    );
    let json = json!({
        "data_dir": directory,
        "name": identity.name,
        "member_id": identity.member.to_string(),
        "cluster_id": identity.cluster.to_string(),
        "revision": revision,
        "keys": keys,
    });
    Report::new(text, json)
}

/// The list of members, checked against this member's settings.
fn members_of(arguments: &RestoreArguments) -> Result<Vec<(String, Vec<String>)>, CommandError> {
    let (name, given) = (&arguments.name, arguments.initial_advertise_peer_urls.as_deref());
    let urls = split_urls(given.unwrap_or("http://localhost:2380"));
    let alone: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
    let parse = |list: &str| initial_cluster::parse(list).map_err(CommandError::usage);
    let Some(list) = &arguments.initial_cluster else {
        return parse(&alone.join(","));
    };
    let members = parse(list)?;
    // Their order means nothing.
    let own_urls = |members: &[(String, Vec<String>)]| -> Option<BTreeSet<String>> {
        let (_, urls) = members.iter().find(|(listed, _)| listed == name)?;
        Some(urls.iter().cloned().collect())
    };
    if let (Some(given), Some(listed)) = (given, own_urls(&members))
        && own_urls(&parse(&alone.join(","))?).as_ref() != Some(&listed)
    {
        return Err(CommandError::usage(format!(
            "--initial-advertise-peer-urls is {given}, but --initial-cluster has {} for {name}; the two must \
             match",
            Vec::from_iter(listed).join(",")
        )));
    }
    Ok(members)
}

//! Lists a data directory and classifies its contents without modifying it.

use super::{COMPLETE, ID_FILE_PREFIX, INCOMPLETE, MEMBER, NEXT_MARKER, NEXT_WAL, PREVIOUS_WAL, WAL, failed};
use almadia_disk::DiskError;
use almadia_identity::FOUNDING_FILE;
use almadia_identity::IDENT_FILE;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Prefix of the marker line that contains the ID.
const ID_LABEL: &str = "directory-id: ";
/// A line in the marker of restored or imported data. The first start replaces that marker.
pub(super) const UNSTARTED_LINE: &str = "No member has started from this data yet.";
const TEXT_BYTES_MAX: u64 = 8192;

/// Names and name prefixes of the entries that hold member data. Other entries are left untouched, because a data
/// directory may also contain certificates, backups or `lost+found`.
pub(super) const DATA_NAMES: [&str; 9] = [
    WAL,
    NEXT_WAL,
    PREVIOUS_WAL,
    "seg",
    "retained",
    "snap-in",
    "snap-out",
    "reserve",
    "RETIRED",
];
const DATA_PREFIXES: [&str; 4] = [IDENT_FILE, FOUNDING_FILE, MANIFEST_PREFIX, "FORCING-"];
pub(super) const MANIFEST_PREFIX: &str = "MANIFEST-";

/// The lock file of a [`almadia_disk::RealDisk`].
pub(super) const LOCK: &str = "LOCK";

/// The classification of a data directory's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataDirContents {
    /// The directory is empty, or contains Almadia data that has a matching marker or never had one.
    Usable,
    /// etcd data. It is newer than any Almadia data in the directory, because it replaced the marker.
    Etcd,
    /// Both etcd data and Almadia data that never had a marker. Either may be newer.
    Ambiguous,
    /// Fully staged data that has not been moved into place yet.
    Staged,
    /// Partially staged data, with no other usable data.
    InterruptedRestore,
    MarkerRemoved,
    MarkerReplaced,
    /// Files from several data directories are mixed.
    Merged,
}

/// The kind of entry found at the marker's path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MemberEntry {
    /// Missing, an empty file, or a tree of empty directories. Scripts create the latter two for etcd's tools.
    Empty,
    /// A regular file, with its ID if it is a valid marker.
    File(Option<String>),
    /// A directory with files.
    Directory,
}

/// The entries of a data directory.
#[derive(Debug)]
pub(super) struct DataDirListing {
    /// The sorted entry names.
    names: Vec<String>,
    /// The names of the regular files.
    files: Vec<String>,
    pub(super) member: MemberEntry,
    next_marker: MemberEntry,
    is_unstarted: bool,
}

impl DataDirListing {
    /// Lists a directory, treating a missing one as empty.
    pub(super) fn read(root: &Path) -> Result<Self, DiskError> {
        let names = names_in(root)?;
        let entry = |name: &str| match names.iter().any(|found| found == name) {
            true => MemberEntry::read(&root.join(name)).map_err(failed("read", &root.join(name))),
            false => Ok(MemberEntry::Empty),
        };
        let is_file = |name: &&String| root.join(name).is_file();
        Ok(Self {
            member: entry(MEMBER)?,
            next_marker: entry(NEXT_MARKER)?,
            is_unstarted: read_small_text(&root.join(MEMBER)).is_ok_and(|text| text.contains(UNSTARTED_LINE)),
            files: names.iter().filter(is_file).cloned().collect(),
            names,
        })
    }

    pub(super) fn contents(&self) -> DataDirContents {
        let id_count = self.id_files().count();
        let is_unmarked_data = id_count == 0 && self.has_identity();
        match &self.member {
            MemberEntry::Directory if is_unmarked_data => DataDirContents::Ambiguous,
            MemberEntry::Directory => DataDirContents::Etcd,
            _ if self.has(COMPLETE) => DataDirContents::Staged,
            _ if self.is_marking_interrupted() => DataDirContents::Usable,
            MemberEntry::File(_) if id_count > 1 => DataDirContents::Merged,
            MemberEntry::File(Some(id)) if self.is_marked_with(id) => DataDirContents::Usable,
            MemberEntry::File(_) => DataDirContents::MarkerReplaced,
            MemberEntry::Empty if self.has(INCOMPLETE) && !is_unmarked_data => {
                DataDirContents::InterruptedRestore
            }
            MemberEntry::Empty if id_count > 0 => DataDirContents::MarkerRemoved,
            MemberEntry::Empty => DataDirContents::Usable,
        }
    }

    /// Whether both the marker and the only id file have this id.
    pub(super) fn is_marked_with(&self, id: &str) -> bool {
        matches!(&self.member, MemberEntry::File(Some(found)) if found == id) && self.has_only_id(id)
    }

    /// Returns whether a marker update stopped after renaming the ID file but before replacing the marker.
    pub(super) fn is_marking_interrupted(&self) -> bool {
        matches!(&self.next_marker, MemberEntry::File(Some(id)) if self.has_only_id(id))
    }

    pub(super) fn has_identity(&self) -> bool {
        self.has(IDENT_FILE)
    }

    pub(super) fn has_store(&self) -> bool {
        self.names().any(|name| name.starts_with(MANIFEST_PREFIX))
    }

    /// Whether the data was restored or imported, and no member has started from it.
    pub(super) fn is_unstarted(&self) -> bool {
        self.is_unstarted
    }

    pub(super) fn id_files(&self) -> impl Iterator<Item = &str> {
        self.names().filter(|name| name.starts_with(ID_FILE_PREFIX))
    }

    /// Returns the entries that hold member data, starting with the identity file.
    pub(super) fn data(&self) -> Vec<&str> {
        let is_data = |name: &&str| {
            DATA_NAMES.contains(name) || DATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        };
        let mut data: Vec<&str> = self.names().filter(is_data).collect();
        data.sort_by_key(|name| *name != IDENT_FILE);
        data
    }

    /// Returns whether the directory has entries, but none that a member or a restore creates.
    pub(super) fn is_unrelated(&self) -> bool {
        let is_marked = self.has(LOCK) || self.has(MEMBER) || self.id_files().next().is_some();
        !self.names.is_empty() && !is_marked && self.data().is_empty()
    }

    /// Returns an entry showing that the directory is in use. Ignores unrelated subdirectories, as on a new volume.
    pub(super) fn first_in_use(&self) -> Option<&str> {
        let file = self.files.iter().map(String::as_str).find(|name| *name != LOCK);
        file.or((self.member == MemberEntry::Directory).then_some(MEMBER))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.names().any(|found| found == name)
    }

    fn has_only_id(&self, id: &str) -> bool {
        self.id_files().eq([id_file(id).as_str()])
    }
}

impl MemberEntry {
    fn read(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        if metadata.is_dir() {
            return Ok(if has_files(path)? {
                Self::Directory
            } else {
                Self::Empty
            });
        }
        if metadata.len() == 0 {
            return Ok(Self::Empty);
        }
        let text = read_small_text(path)?;
        let id = text.lines().find_map(|line| line.strip_prefix(ID_LABEL));
        Ok(Self::File(id.map(|id| id.trim().to_owned())))
    }
}

/// Reads a small text file, up to a size limit.
pub(super) fn read_small_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn id_file(id: &str) -> String {
    format!("{ID_FILE_PREFIX}{id}")
}

pub(super) fn marker_text(id: &str) -> String {
    format!(
        "This is a data directory of Almadia. Unlike etcd's \"{MEMBER}\", this file holds no data.\n\
         Copy, move or remove the directory as a whole.\n\
         {ID_LABEL}{id}\n"
    )
}

/// Returns the sorted entry names, or none if the directory is missing. Almadia never creates non-UTF-8 names.
pub(super) fn names_in(directory: &Path) -> Result<Vec<String>, DiskError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let entries = entries.map_err(failed("list", directory))?.into_iter();
    let mut names: Vec<String> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    names.sort_unstable();
    Ok(names)
}

fn has_files(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() || has_files(&entry.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}

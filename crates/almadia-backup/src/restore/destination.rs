//! Moves a restored data directory into place with an atomic rename.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use almadia_archive::{cannot_use, sync_directory};
use almadia_client::error::CommandError;

/// Resolves the directory to replace, following symbolic links. Rejects a mount point up front, rather than after the
/// whole backup has been written to the parent file system.
pub(super) fn resolve(directory: &Path) -> Result<PathBuf, CommandError> {
    // With a trailing slash, the path would name the link's target.
    let directory = match directory.components().as_path().is_symlink() {
        true => fs::canonicalize(directory).map_err(cannot_use(directory))?,
        false => directory.to_owned(),
    };
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    match device(&directory).zip(device(&directory.join(".."))) {
        Some((own, parent)) if own != parent => Err(mount_point(&directory)),
        _ => Ok(directory),
    }
}

/// Replaces the empty or missing `directory` durably.
pub(super) fn replace(restored: &Path, directory: &Path) -> Result<(), CommandError> {
    fs::rename(restored, directory).map_err(|error| match error.kind() {
        // A bind mount has the device of its parent if both are on one file system.
        ErrorKind::ResourceBusy => mount_point(directory),
        _ => cannot_use(directory)(error),
    })?;
    sync_directory(&directory.join(".."))
}

fn mount_point(directory: &Path) -> CommandError {
    CommandError::failed(format!(
        "{} is a mount point, which a restore cannot replace: specify a directory inside it, such as --data-dir {}, and start \
         the member with that directory",
        directory.display(),
        directory.join("data").display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_point_is_rejected_with_advice() {
        let error = resolve(Path::new("/dev")).unwrap_err().to_string();
        assert!(error.contains("/dev is a mount point"), "{error}");
        assert!(error.contains("--data-dir /dev/data"), "{error}");
    }

    #[test]
    fn symlink_resolves_to_restored_directory() {
        let root = tempfile::tempdir().unwrap();
        let [link, target, restored] = ["link", "target", "restored"].map(|name| root.path().join(name));
        assert_eq!(resolve(&link).unwrap(), link);
        fs::create_dir(&target).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        fs::create_dir(&restored).unwrap();
        fs::write(restored.join("file"), "data").unwrap();

        assert_eq!(resolve(&link.join("")).unwrap(), resolve(&link).unwrap());
        replace(&restored, &resolve(&link).unwrap()).unwrap();
        assert_eq!(fs::read(link.join("file")).unwrap(), b"data");
        assert!(link.is_symlink());
    }
}

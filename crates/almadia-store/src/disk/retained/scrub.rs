//! Finds missing and corrupt files of the retained history before an undo needs them.

use super::catalog::{DIRECTORY, HistoryFile};
use super::directory::HistoryDirectory;
use super::file::HistoryReader;
use crate::disk::disk_store::DiskStore;
use crate::disk::names;

impl DiskStore {
    /// Checks that all files of the retained history exist, and verifies the next one. A bad file becomes a gap.
    pub fn scrub_retained_history(&mut self) {
        let Some(history) = &mut self.history else { return };
        history.forget_missing_files();
        let is_next = |file: &HistoryFile| file.bytes > 0 && file.last > history.scrubbed;
        let next = history.shared.state().files.iter().find(is_next);
        history.scrubbed = next.map(|file| file.last).unwrap_or_default();
        if let Some(file) = next
            && let Err(error) =
                HistoryReader::open(&*self.disk, file.name(), &file).and_then(|mut reader| reader.verify())
        {
            history.shared.note_failure(&file, &error);
        }
    }
}

impl HistoryDirectory {
    pub(super) fn forget_missing_files(&self) {
        let mut files = Vec::from_iter(self.shared.state().files.iter());
        let Some(Ok(mut found)) = (!files.is_empty()).then(|| self.shared.disk.list(DIRECTORY)) else {
            return;
        };
        found
            .iter_mut()
            .for_each(|name| *name = names::inside(DIRECTORY, name));
        files.retain(|file| found.binary_search(&file.name()).is_err());
        if !files.is_empty() {
            tracing::warn!(
                files = files.len(),
                "files of the retained history are missing; copying them from a peer. To erase the history, run 'almadia retention erase'"
            );
        }
        for file in files {
            self.shared.state().files.remove(&file);
        }
    }
}

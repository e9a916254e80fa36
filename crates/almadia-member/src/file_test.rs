//! Reads the WAL and the newest checkpoint of a running member, for `doctor --can-stop`.

use crate::member::Member;
use almadia_store::internal::checkpoint_files;
use almadia_wal::internal::verify_segments;
use tokio::task::spawn_blocking;

/// Returns the first damage, or `None` if the member is stopping. Dropping the future ends the test after one file.
pub(crate) async fn run(member: &Member) -> Option<Result<(), String>> {
    let storage = &member.inner.storage;
    let wal = storage.wal().clone();
    if let Err(error) = spawn_blocking(move || verify_segments(&wal)).await.ok()? {
        return Some(Err(error.to_string()));
    }
    let list = || storage.keeper().run(|store| checkpoint_files(store));
    for file in list().await.ok()? {
        if let (Err(error), name) = spawn_blocking(move || (file.verify(), file.name)).await.ok()?
            && list().await.ok()?.iter().any(|file| file.name == name)
        {
            return Some(Err(error.to_string()));
        }
    }
    Some(Ok(()))
}

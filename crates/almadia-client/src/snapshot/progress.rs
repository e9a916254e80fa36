//! Shows how much of a snapshot has been unpacked.

use almadia_snapshot::UnpackProgress;

use crate::output::size;
use crate::progress::ProgressReporter;

/// Returns a callback that prints the progress and the remaining time on standard error.
pub fn unpack_progress() -> impl FnMut(UnpackProgress) {
    // The estimate excludes the time before the first report.
    let mut progress = None;
    move |UnpackProgress {
              done,
              total,
              counts_bytes,
              ..
          }| {
        progress
            .get_or_insert_with(ProgressReporter::new)
            .show_share(done, total, || {
                if counts_bytes {
                    format!(
                        "{} of {} unpacked",
                        size(done.cast_signed()),
                        size(total.cast_signed())
                    )
                } else {
                    format!("{done} of {total} changes unpacked")
                }
            });
    }
}

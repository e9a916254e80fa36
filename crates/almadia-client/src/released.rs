//! Adapts the items of earlier releases to the current ones.

pub mod fan_out;
pub mod migrate;

pub use crate::parse as read;

/// The former path of [`almadia_snapshot::etcd_directory`].
pub mod etcd_directory {
    use crate::error::CommandError;
    use crate::snapshot::unpack_progress;
    use almadia_command::GroupId;
    use almadia_data_dir::rng::OsRng;
    use almadia_snapshot::etcd_directory::{self, ImportError};
    pub use almadia_snapshot::etcd_directory::{ImportSummary as Imported, is_in_use};
    use std::path::Path;

    /// Imports etcd's files, if the directory has any. `wal_dir` is etcd's `--wal-dir`.
    ///
    /// # Errors
    /// As [`etcd_directory::import`].
    pub fn import(
        directory: &Path,
        wal_dir: Option<&Path>,
        group: GroupId,
    ) -> Result<Option<Imported>, CommandError> {
        if !almadia_data_dir::needs_import(directory) {
            return Ok(None);
        }
        let mut rng =
            OsRng::open().map_err(|error| CommandError::failed(ImportError::new(directory, error)))?;
        let random = move || rng.draw();
        let imported =
            etcd_directory::import(directory, wal_dir, group, random, unpack_progress(), |write| {
                almadia_data_dir::import(directory, write)
            });
        imported.map(Some).map_err(CommandError::failed)
    }
}

pub mod make_mirror {
    use crate::cluster::Cluster;
    use crate::error::CommandError;
    use crate::global::{GlobalOptions, Output};
    use crate::make_mirror::MakeMirrorArguments;
    use crate::output::Report;

    /// Runs the command.
    pub async fn run(
        arguments: &MakeMirrorArguments,
        output: Output,
        cluster: &Cluster,
        global: &GlobalOptions,
    ) -> Result<Report, CommandError> {
        crate::internal::make_mirror(&arguments.clone().into(), output, cluster, global).await
    }
}

pub mod health {
    use crate::cluster::Cluster;
    use crate::error::CommandError;
    use crate::global::Output;
    use crate::health::{HealthArguments, run_as};
    use crate::output::Report;

    /// Runs the command.
    pub async fn run(arguments: &HealthArguments, cluster: &Cluster) -> Result<Report, CommandError> {
        run_as(arguments, Output::Text, cluster).await
    }
}

pub mod snapshot_save {
    use crate::cluster::Cluster;
    use crate::error::CommandError;
    use crate::snapshot::save::{backup_request, download_by, stream_for_backup_at};
    use std::fs::File;
    use std::io::Write;
    use std::path::Path;

    /// Writes a verified snapshot to `file` and returns its size. The member records a backup only after `ReportBackup`.
    pub async fn download_for_backup(
        file: &mut File,
        path: &Path,
        cluster: &Cluster,
    ) -> Result<u64, CommandError> {
        Ok(download_by(backup_request, file, path, cluster, None)
            .await?
            .bytes)
    }

    /// Streams a backup snapshot to a writer. Returns true if the member confirmed that it has all acknowledged writes.
    pub async fn stream_for_backup(
        out: &mut (dyn Write + Send),
        path: &Path,
        cluster: &Cluster,
    ) -> Result<bool, CommandError> {
        stream_for_backup_at(None, out, path, cluster).await
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster::Cluster;
    use crate::fan_out::EachArguments;
    use crate::global::GlobalOptions;
    use crate::snapshot::save;
    use crate::{fault, health, make_mirror, migrate, status};
    use clap::{Args, FromArgMatches};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn released_functions_report_an_unreachable_member() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let from = vec![format!("unix://{}/absent.sock", path.display())];
        let global = GlobalOptions::of(from.clone(), Duration::from_secs(5), Default::default());
        let (cluster, mut file) = (&Cluster::new(&global).unwrap(), tempfile::tempfile().unwrap());
        let mirror = make_mirror::MakeMirrorArguments::augment_args(clap::Command::new("mirror"));
        let mirror =
            FromArgMatches::from_arg_matches(&mirror.get_matches_from(["mirror", &from[0]])).unwrap();
        let each = EachArguments { cluster: false };
        let arguments = migrate::MigrateArguments {
            from,
            cut_over: false,
            from_cacert: None,
            from_cert: None,
            from_key: None,
        };
        let errors = [
            health::run(&health::HealthArguments { each }, cluster)
                .await
                .err(),
            make_mirror::run(&mirror, crate::global::Output::Text, cluster, &global)
                .await
                .err(),
            migrate::run(&arguments, cluster, &global).await.err(),
            migrate::verify::run(&arguments, cluster, &global).await.err(),
            save::download_for_backup(&mut file, path, cluster).await.err(),
            save::stream_for_backup(&mut file, path, cluster).await.err(),
        ];
        let mut errors = Vec::from_iter(errors.map(|error| error.unwrap().to_string()));
        let mut asked = status::ask(cluster.addresses().to_vec(), global.timeout).await;
        errors.push(asked.remove(0).answer.unwrap_err());
        let mut asked = fault::ask(cluster.addresses().to_vec(), fault::Exercise::Status, cluster).await;
        errors.push(asked.remove(0).answer.unwrap_err());
        assert!(
            errors.iter().all(|error| error.contains("No such file")),
            "{errors:?}"
        );
    }
}

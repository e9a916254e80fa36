//! Stores snapshots and a continuous archive in a directory or an S3 bucket: `almadia backup`.
//!
//! An old backup is deleted only after a new one is completely stored. Files with unrecognized names are never deleted.

mod create;
mod download;
mod follow;
mod inspect;
mod released;
mod restore;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use almadia_archive::encryption::{IdentityArguments, RecipientArguments};
use almadia_archive::location::BackupLocation;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::GlobalOptions;
use almadia_client::internal::named_path;
use almadia_client::interrupt::Interrupt;
use almadia_client::login::{Login, LoginArguments};
use almadia_client::output::{Report, tell_line};
use almadia_proto::almadia_v1::ReportBackupRequest;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use download::DownloadArguments;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

#[doc(hidden)]
pub use released::*;

/// The arguments of `almadia backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A backup location is a directory or s3://BUCKET/FOLDER. For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
AWS_REGION. For an object store other than AWS, also set AWS_ENDPOINT_URL.

Examples:
  almadia backup create /var/backups/almadia --keep 24
  almadia backup follow s3://backups/almadia --keep-for 7d
  almadia backup verify s3://backups/almadia
  almadia backup restore s3://backups/almadia --data-dir new.almadia
  almadia backup restore s3://backups/almadia --data-dir new.almadia --to-time 2026-03-01T09:30:00Z
  almadia backup restore s3://backups/almadia --etcd-snapshot for-etcdutl.db
  almadia backup restore /var/lib/almadia --etcd-snapshot for-etcdutl.db
  almadia backup restore copies/a copies/b --etcd-snapshot for-etcdutl.db")]
pub struct BackupArguments {
    #[command(subcommand)]
    command: Command,
    /// How long to retry each request while the object store is unreachable or busy. `follow` never gives up.
    #[arg(long, global = true, default_value = "3m", value_name = "TIME", value_parser = almadia_client::parse::duration)]
    retry_for: Duration,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Save a snapshot as a new backup, then delete the oldest backups beyond --keep.
    Create {
        /// Directory or s3://BUCKET/FOLDER to store the backup in. Use a separate location for each cluster.
        #[arg(value_name = "LOCATION", value_parser = named_path())]
        place: PathBuf,
        /// Number of backups to keep [default: all].
        #[arg(long, value_name = "COUNT")]
        keep: Option<NonZeroUsize>,
        #[command(flatten)]
        download: DownloadArguments,
        #[command(flatten)]
        recipients: RecipientArguments,
    },
    /// Archive every change of Almadia or etcd continuously, so that any point in time can be restored.
    Follow(Box<follow::FollowArguments>),
    /// List the backups in a location and the restorable intervals of its archive, oldest first.
    List {
        /// Directory or s3://BUCKET/FOLDER that contains the backups.
        #[arg(value_name = "LOCATION", value_parser = named_path())]
        place: PathBuf,
    },
    /// Verify that a backup or an archive is complete and can be restored.
    Verify {
        /// Backup file, - for standard input, or a backup location to verify its newest backup and its whole archive.
        #[arg(value_name = "LOCATION")]
        place: PathBuf,
        /// Report the result to a member, which exposes it in its metrics.
        #[arg(long)]
        report: bool,
        #[command(flatten)]
        identity: IdentityArguments,
    },
    /// Restore a backup into a new data directory, like `snapshot restore`. FILE may also be an S3 object, or
    /// a backup location to restore its newest state, or the state at --to-time or --to-revision.
    Restore(Box<restore::BackupRestoreArguments>),
}

/// The kind of job whose result the cluster exposes in its metrics.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BackupJobKind {
    Create,
    Verify,
}

/// Runs the command.
pub fn run(arguments: &BackupArguments, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
    // The S3 client logs each retry. `follow` logs its failures itself, and less often.
    let is_following = matches!(arguments.command, Command::Follow(_));
    let levels = Targets::new().with_default(Level::INFO).with_target(
        "object_store",
        if is_following { Level::ERROR } else { Level::INFO },
    );
    let log = tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_target(false);
    let _log = tracing::subscriber::set_default(log.finish().with(levels));
    let command = async {
        let output = global.print_as()?;
        let cluster = Cluster::new(global)?.with_login(Login::new(login)?);
        let report = execute(arguments, &cluster).await?;
        report.print(output).map(|()| report.exit_code)
    };
    almadia_client::finish(Foreground::new().and_then(|foreground| foreground.block_on(command)))
}

async fn execute(arguments: &BackupArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let open = |place| BackupLocation::open(place, arguments.retry_for);
    match &arguments.command {
        Command::Create {
            place,
            keep,
            download,
            recipients,
        } => {
            let create =
                async { create::run(&open(place)?, *keep, *download, &recipients.load()?, cluster).await };
            until_interrupted(reported(create, cluster, Some(BackupJobKind::Create))).await
        }
        Command::Follow(follow) => follow::run(follow, cluster).await,
        Command::Verify {
            place,
            report,
            identity,
        } => {
            let verify = async { inspect::verify(&open(place)?, identity).await };
            until_interrupted(reported(verify, cluster, report.then_some(BackupJobKind::Verify))).await
        }
        Command::List { place } => until_interrupted(inspect::list(&open(place)?)).await,
        Command::Restore(restore) => until_interrupted(restore::run(restore, arguments.retry_for)).await,
    }
}

async fn until_interrupted(
    work: impl Future<Output = Result<Report, CommandError>>,
) -> Result<Report, CommandError> {
    let mut interrupt = Interrupt::new()?;
    // Dropping the work removes its temporary files.
    tokio::select! {
        outcome = work => outcome,
        _ = interrupt.wait() => Err(CommandError::failed("interrupted")),
    }
}

async fn reported(
    work: impl Future<Output = Result<Report, CommandError>>,
    cluster: &Cluster,
    task: Option<BackupJobKind>,
) -> Result<Report, CommandError> {
    let outcome = work.await;
    if let Some(task) = task {
        report(cluster, task, outcome.is_err()).await;
    }
    outcome
}

/// Reports the result to the cluster. Errors do not fail the backup, because the stale backup alert covers them.
async fn report(cluster: &Cluster, task: BackupJobKind, has_failed: bool) {
    let result = ReportBackupRequest {
        is_drill: task == BackupJobKind::Verify,
        has_failed,
    };
    let sent = cluster.call(RetryPolicy::Freely, |channel| async move {
        AdminClient::new(channel).report_backup(result).await
    });
    // etcd has no backup metrics.
    if let Err(error) = sent.await
        && !error.is_refused(tonic::Code::Unimplemented)
    {
        tell_line(&format!(
            "almadia: failed to report the result to the cluster, so its backup metrics are not updated: {error}"
        ));
    }
}

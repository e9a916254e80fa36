//! Runs the commands that diagnose a cluster, and report and limit its usage.
//!
//! They are not variants of `ClientCommand`, because extending that exhaustive public enum would break the API.

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::GlobalOptions;
use almadia_client::login::LoginSource;
use almadia_client::{doctor, du, quota, retention, top};

/// The commands.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum UsageCommand {
    /// Show keys, live bytes and history bytes by prefix.
    Du(du::DuArguments),
    /// Show the busiest prefixes, keys and clients.
    Top(top::TopArguments),
    /// Manage the quotas and priorities of prefixes.
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Manage the history that is kept for undo after a compaction.
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Explain what is wrong with the cluster, and what to do next.
    Doctor(doctor::DoctorArguments),
}

/// Runs a command as the user that `login` returns, and returns its exit code.
pub fn run(
    command: &UsageCommand,
    global: &GlobalOptions,
    login: LoginSource<'_>,
) -> Result<u8, CommandError> {
    Foreground::new()?.block_on(async {
        let output = global.print_as()?;
        if let UsageCommand::Du(arguments) = command
            && let Some(from) = &arguments.from
        {
            let report = almadia_undo::snapshot_usage(arguments, from).await?;
            return report.print(output).map(|()| report.exit_code);
        }
        let connect = || Ok::<_, CommandError>(Cluster::new(global)?.with_login(login()?));
        let report = match command {
            UsageCommand::Doctor(arguments) => doctor::run(arguments, connect).await?,
            UsageCommand::Du(arguments) => du::run(arguments, &connect()?).await?,
            UsageCommand::Top(arguments) => top::run(arguments, output, &connect()?).await?,
            UsageCommand::Retention(command) => retention::run(command, &connect()?).await?,
            UsageCommand::Quota(command) => quota::run(command, &connect()?).await?,
        };
        report.print(output).map(|()| report.exit_code)
    })
}

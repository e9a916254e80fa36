//! Defines and dispatches the commands that connect to a cluster.

use std::process::ExitCode;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::{GlobalOptions, Output};
use almadia_client::login::{Login, LoginArguments, LoginSource};
use almadia_client::output::Report;
use almadia_client::{
    alarm, auth, check, compact, defrag, del, downgrade, elect, endpoint, fault, finish, get, hashkv, health,
    lease, lock, log, make_mirror, member, members, migrate, move_leader, put, role, snapshot, status, txn,
    user, version, watch,
};
use almadia_testbed::verify;

/// The commands that talk to a cluster.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum ClientCommand {
    /// Set the value of a key.
    Put(put::PutArguments),
    /// Read a key or a range of keys.
    Get(get::GetArguments),
    /// Delete a key or a range of keys.
    Del(del::DelArguments),
    /// Run several operations atomically, depending on conditions.
    Txn(txn::TxnArguments),
    /// Discard the history before a revision.
    #[command(visible_alias = "compaction")]
    Compact(compact::CompactArguments),
    /// Print changes to keys as they happen.
    Watch(watch::WatchArguments),
    /// Grant, renew, inspect and revoke leases.
    #[command(subcommand)]
    Lease(lease::LeaseCommand),
    /// Acquire a named lock, and hold it until interrupted or while a command runs.
    Lock(lock::LockArguments),
    /// Campaign in a named election, or observe its leader.
    Elect(elect::ElectArguments),
    /// Show the status of members: leader, term, log indexes and data size.
    Status(status::StatusArguments),
    /// Check whether members can serve requests.
    Health(health::HealthArguments),
    /// Run status, health or hashkv with etcdctl's syntax.
    Endpoint(endpoint::EndpointArguments),
    /// List the members of the cluster.
    Members(members::MembersArguments),
    /// Add, remove, update and promote members.
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Transfer leadership to another member.
    MoveLeader(move_leader::MoveLeaderArguments),
    /// List or disarm alarms.
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    /// Defragment the data files to free unused disk space.
    Defrag(defrag::DefragArguments),
    /// Compare the hashes of the members' key-value history.
    Hashkv(hashkv::HashKvArguments),
    /// Save, inspect and restore snapshot files.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Migrate the data of etcd or of kine (k3s), preserving its revisions.
    Migrate(migrate::MigrateArguments),
    /// Continuously mirror keys to another cluster.
    MakeMirror(make_mirror::MakeMirrorArguments),
    /// Run etcd's downgrade procedure (for compatibility; Almadia does not need it).
    #[command(subcommand)]
    Downgrade(downgrade::DowngradeCommand),
    /// Manage users.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// Enable or disable authentication, or show its status.
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Show a member's Raft log, or compare the logs of all members.
    Log(log::LogArguments),
    /// Check that the cluster works by writing and reading test keys.
    Check(check::CheckArguments),
    /// Run the acceptance suite for replication and fault tolerance.
    Verify(verify::VerifyArguments),
    /// Print the Almadia version and the etcd API version.
    Version,
    /// Inject faults: isolate, reconnect or kill members.
    #[command(subcommand)]
    Fault(fault::FaultCommand),
}

/// Runs a command. If it fails, prints the reason in one line on standard error.
pub fn run(command: &ClientCommand, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
    run_as(command, global, || Login::new(login))
}

/// Runs a command as the user that `login` returns, which may prompt for a password.
pub fn run_as(
    command: &ClientCommand,
    global: &GlobalOptions,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run_boxed(command, global, Box::new(login))
}

/// Runs `migrate --verify`, which [`ClientCommand`] cannot express, and returns its exit code.
pub fn verify_migration(
    arguments: &migrate::MigrateArguments,
    global: &GlobalOptions,
    login: LoginSource<'_>,
) -> Result<u8, CommandError> {
    Foreground::new()?.block_on(async {
        let (output, cluster) = (global.print_as()?, Cluster::new(global)?.with_login(login()?));
        let report = migrate::verify::run(arguments, &cluster, global).await?;
        report.print(output).map(|()| report.exit_code)
    })
}

fn run_boxed(command: &ClientCommand, global: &GlobalOptions, login: LoginSource<'_>) -> ExitCode {
    finish(Foreground::new().and_then(|foreground| foreground.block_on(execute(command, global, login))))
}

/// Runs an offline command, ignoring endpoints and users in the environment. Returns `None` for other commands.
fn run_locally(command: &ClientCommand, output: Output) -> Option<Result<Report, CommandError>> {
    use almadia_client::snapshot::{SnapshotCommand, restore, status};
    match command {
        ClientCommand::Version => Some(Ok(version::run())),
        ClientCommand::Snapshot(SnapshotCommand::Status(arguments)) => {
            Some(status::run_as(arguments, output))
        }
        ClientCommand::Snapshot(SnapshotCommand::Restore(arguments)) => Some(restore::run(arguments)),
        _ => None,
    }
}

async fn execute(
    command: &ClientCommand,
    global: &GlobalOptions,
    login: LoginSource<'_>,
) -> Result<u8, CommandError> {
    let output = global.print_as()?;
    if let Some(report) = run_locally(command, output).transpose()? {
        return report.print(output).map(|()| report.exit_code);
    }
    let cluster = Cluster::new(global)?.with_login(login()?);
    let cluster = &cluster;
    let report = match command {
        ClientCommand::Put(arguments) => put::run(arguments, cluster).await?,
        ClientCommand::Get(arguments) => get::run(arguments, output, cluster).await?,
        ClientCommand::Del(arguments) => del::run(arguments, cluster).await?,
        ClientCommand::Txn(arguments) => txn::run(arguments, cluster).await?,
        ClientCommand::Compact(arguments) => compact::run(arguments, cluster).await?,
        ClientCommand::Watch(arguments) => watch::run(arguments, output, cluster).await?,
        ClientCommand::Lease(command) => lease::run(command, output, cluster).await?,
        ClientCommand::Lock(arguments) => lock::run(arguments, output, cluster).await?,
        ClientCommand::Elect(arguments) => elect::run(arguments, output, cluster).await?,
        ClientCommand::Status(arguments) => status::run(arguments, cluster).await?,
        ClientCommand::Health(arguments) => health::run_as(arguments, output, cluster).await?,
        ClientCommand::Endpoint(arguments) => endpoint::run(arguments, output, cluster).await?,
        ClientCommand::Members(arguments) => members::run(arguments, cluster).await?,
        ClientCommand::Member(command) => member::run(command, cluster).await?,
        ClientCommand::MoveLeader(arguments) => move_leader::run(arguments, cluster).await?,
        ClientCommand::Alarm(command) => alarm::run(command, cluster).await?,
        ClientCommand::Defrag(arguments) => defrag::run(arguments, cluster).await?,
        ClientCommand::Hashkv(arguments) => hashkv::run(arguments, output, cluster).await?,
        ClientCommand::Snapshot(command) => snapshot::run(command, cluster).await?,
        ClientCommand::Migrate(arguments) => migrate::run(arguments, cluster, global).await?,
        ClientCommand::MakeMirror(arguments) => make_mirror::run(arguments, output, cluster, global).await?,
        ClientCommand::Downgrade(command) => downgrade::run(command, cluster).await?,
        ClientCommand::User(command) => user::run(command, cluster).await?,
        ClientCommand::Role(command) => role::run(command, cluster).await?,
        ClientCommand::Auth(command) => auth::run(command, cluster).await?,
        ClientCommand::Log(arguments) => log::run(arguments, cluster).await?,
        ClientCommand::Check(arguments) => check::run(arguments, output, cluster).await?,
        ClientCommand::Verify(arguments) => verify::run(arguments, output, cluster).await?,
        ClientCommand::Version => version::run(),
        ClientCommand::Fault(command) => fault::run(command, cluster).await?,
    };
    report.print(output)?;
    Ok(report.exit_code)
}

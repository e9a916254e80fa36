//! Defines and dispatches the commands that connect to a cluster.

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::{GlobalOptions, Output};
use almadia_client::internal::{MigrateArguments, MirrorArguments, make_mirror, migrate};
use almadia_client::login::LoginSource;
use almadia_client::output::Report;
use almadia_client::{
    alarm, auth, check, compact, defrag, del, doctor, downgrade, du, elect, endpoint, fault, get, hashkv,
    health, lease, lock, log, member, members, move_leader, put, quota, retention, role, snapshot, status,
    top, txn, user, version, watch,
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
    Migrate(MigrateArguments),
    /// Continuously mirror keys to another cluster.
    MakeMirror(MirrorArguments),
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

/// Runs a command as the user that `login` returns, which may prompt for a password. Returns the exit code.
pub fn run(
    command: &ClientCommand,
    global: &GlobalOptions,
    login: LoginSource<'_>,
) -> Result<u8, CommandError> {
    Foreground::new()?.block_on(async {
        let output = global.print_as()?;
        let report = execute(command, global, output, login).await?;
        report.print(output).map(|()| report.exit_code)
    })
}

async fn execute(
    command: &ClientCommand,
    global: &GlobalOptions,
    output: Output,
    login: LoginSource<'_>,
) -> Result<Report, CommandError> {
    use snapshot::SnapshotCommand::{Restore, Status};
    // Offline commands never call this, so they ignore the endpoints and users in the environment.
    let connect = || Ok::<_, CommandError>(Cluster::new(global)?.with_login(login()?));
    match command {
        ClientCommand::Put(arguments) => put::run(arguments, &connect()?).await,
        ClientCommand::Get(arguments) => get::run(arguments, output, &connect()?).await,
        ClientCommand::Del(arguments) => del::run(arguments, &connect()?).await,
        ClientCommand::Txn(arguments) => txn::run(arguments, &connect()?).await,
        ClientCommand::Compact(arguments) => compact::run(arguments, &connect()?).await,
        ClientCommand::Watch(arguments) => watch::run(arguments, output, &connect()?).await,
        ClientCommand::Lease(command) => lease::run(command, output, &connect()?).await,
        ClientCommand::Lock(arguments) => lock::run(arguments, output, &connect()?).await,
        ClientCommand::Elect(arguments) => elect::run(arguments, output, &connect()?).await,
        ClientCommand::Status(arguments) => status::run(arguments, &connect()?).await,
        ClientCommand::Health(arguments) => health::run_as(arguments, output, &connect()?).await,
        ClientCommand::Endpoint(arguments) => endpoint::run(arguments, output, &connect()?).await,
        ClientCommand::Members(arguments) => members::run(arguments, &connect()?).await,
        ClientCommand::Member(command) => member::run(command, &connect()?).await,
        ClientCommand::MoveLeader(arguments) => move_leader::run(arguments, &connect()?).await,
        ClientCommand::Alarm(command) => alarm::run(command, &connect()?).await,
        ClientCommand::Defrag(arguments) => defrag::run(arguments, &connect()?).await,
        ClientCommand::Hashkv(arguments) => hashkv::run(arguments, output, &connect()?).await,
        ClientCommand::Snapshot(Status(arguments)) => snapshot::status::run_as(arguments, output),
        ClientCommand::Snapshot(Restore(arguments)) => snapshot::restore::run(arguments),
        ClientCommand::Snapshot(command) => snapshot::run(command, &connect()?).await,
        ClientCommand::Migrate(arguments) => migrate(arguments, &connect()?, global).await,
        ClientCommand::MakeMirror(arguments) => make_mirror(arguments, output, &connect()?, global).await,
        ClientCommand::Downgrade(command) => downgrade::run(command, &connect()?).await,
        ClientCommand::User(command) => user::run(command, &connect()?).await,
        ClientCommand::Role(command) => role::run(command, &connect()?).await,
        ClientCommand::Auth(command) => auth::run(command, &connect()?).await,
        ClientCommand::Log(arguments) => log::run(arguments, &connect()?).await,
        ClientCommand::Check(arguments) => check::run(arguments, output, &connect()?).await,
        ClientCommand::Verify(arguments) => verify::run(arguments, output, &connect()?).await,
        ClientCommand::Version => Ok(version::run()),
        ClientCommand::Fault(command) => fault::run(command, &connect()?).await,
        ClientCommand::Du(arguments) => match &arguments.from {
            Some(from) => almadia_undo::snapshot_usage(arguments, from).await,
            None => du::run(arguments, &connect()?).await,
        },
        ClientCommand::Top(arguments) => top::run(arguments, output, &connect()?).await,
        ClientCommand::Quota(command) => quota::run(command, &connect()?).await,
        ClientCommand::Retention(command) => retention::run(command, &connect()?).await,
        ClientCommand::Doctor(arguments) => doctor::run(arguments, connect).await,
    }
}

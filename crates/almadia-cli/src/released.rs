//! Adapts the items of earlier releases to the current ones.

use std::process::ExitCode;

use almadia_client::error::CommandError;
use almadia_client::global::GlobalOptions;
use almadia_client::internal::MigrateArguments;
use almadia_client::login::{Login, LoginArguments, LoginSource};
use almadia_client::{
    alarm, auth, check, compact, defrag, del, downgrade, elect, endpoint, fault, finish, get, hashkv, health,
    lease, lock, log, make_mirror, member, members, migrate, move_leader, put, role, snapshot, status, txn,
    user, watch,
};
use almadia_testbed::verify;

use crate::commands as current;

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

impl From<ClientCommand> for current::ClientCommand {
    fn from(command: ClientCommand) -> Self {
        match command {
            ClientCommand::Put(arguments) => Self::Put(arguments),
            ClientCommand::Get(arguments) => Self::Get(arguments),
            ClientCommand::Del(arguments) => Self::Del(arguments),
            ClientCommand::Txn(arguments) => Self::Txn(arguments),
            ClientCommand::Compact(arguments) => Self::Compact(arguments),
            ClientCommand::Watch(arguments) => Self::Watch(arguments),
            ClientCommand::Lease(arguments) => Self::Lease(arguments),
            ClientCommand::Lock(arguments) => Self::Lock(arguments),
            ClientCommand::Elect(arguments) => Self::Elect(arguments),
            ClientCommand::Status(arguments) => Self::Status(arguments),
            ClientCommand::Health(arguments) => Self::Health(arguments),
            ClientCommand::Endpoint(arguments) => Self::Endpoint(arguments),
            ClientCommand::Members(arguments) => Self::Members(arguments),
            ClientCommand::Member(arguments) => Self::Member(arguments),
            ClientCommand::MoveLeader(arguments) => Self::MoveLeader(arguments),
            ClientCommand::Alarm(arguments) => Self::Alarm(arguments),
            ClientCommand::Defrag(arguments) => Self::Defrag(arguments),
            ClientCommand::Hashkv(arguments) => Self::Hashkv(arguments),
            ClientCommand::Snapshot(arguments) => Self::Snapshot(arguments),
            ClientCommand::Migrate(arguments) => Self::Migrate(arguments.into()),
            ClientCommand::MakeMirror(arguments) => Self::MakeMirror(arguments.into()),
            ClientCommand::Downgrade(arguments) => Self::Downgrade(arguments),
            ClientCommand::User(arguments) => Self::User(arguments),
            ClientCommand::Role(arguments) => Self::Role(arguments),
            ClientCommand::Auth(arguments) => Self::Auth(arguments),
            ClientCommand::Log(arguments) => Self::Log(arguments),
            ClientCommand::Check(arguments) => Self::Check(arguments),
            ClientCommand::Verify(arguments) => Self::Verify(arguments),
            ClientCommand::Fault(arguments) => Self::Fault(arguments),
            ClientCommand::Version => Self::Version,
        }
    }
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
    finish(current::run(&command.clone().into(), global, Box::new(login)))
}

/// Runs `migrate --verify`, which [`ClientCommand`] cannot express, and returns its exit code.
pub fn verify_migration(
    arguments: &migrate::MigrateArguments,
    global: &GlobalOptions,
    login: LoginSource<'_>,
) -> Result<u8, CommandError> {
    let arguments = MigrateArguments {
        verify: true,
        ..arguments.clone().into()
    };
    current::run(&current::ClientCommand::Migrate(arguments), global, login)
}

/// The commands that diagnose a cluster, and report and limit its usage.
pub mod usage_commands {
    use super::{CommandError, GlobalOptions, LoginSource, current};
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

    impl From<&UsageCommand> for current::ClientCommand {
        fn from(command: &UsageCommand) -> Self {
            match command {
                UsageCommand::Du(arguments) => Self::Du(arguments.clone()),
                UsageCommand::Top(arguments) => Self::Top(arguments.clone()),
                UsageCommand::Quota(arguments) => Self::Quota(arguments.clone()),
                UsageCommand::Retention(arguments) => Self::Retention(arguments.clone()),
                UsageCommand::Doctor(arguments) => Self::Doctor(arguments.clone()),
            }
        }
    }

    /// Runs a command as the user that `login` returns, and returns its exit code.
    pub fn run(
        command: &UsageCommand,
        global: &GlobalOptions,
        login: LoginSource<'_>,
    ) -> Result<u8, CommandError> {
        current::run(&command.into(), global, login)
    }
}

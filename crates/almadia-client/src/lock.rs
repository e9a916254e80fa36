//! Holds a lock until Ctrl-C, or while a command runs: `almadia lock`.
//!
//! Only one command at a time runs under the same lock in the whole cluster.
//!
//! The lock is attached to this process's lease, so if the process dies, it is released when the lease expires. It is
//! also released when the command exits for any reason.

use almadia_proto::etcdserverpb::ResponseHeader;
use almadia_proto::mvccpb::KeyValue;
use almadia_proto::v3lockpb::lock_client::LockClient;
use almadia_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::cluster::{Cluster, RetryPolicy, request};
use super::elect::key_itself;
use super::error::{CommandError, EXIT_OK};
use super::etcdctl::PrintableResponse;
use super::global::{Output, duration};
use super::interrupt::{Interrupt, ReceivedSignal};
use super::lease::lifetime;
use super::lease_keeper;
use super::lock_command::RunningCommand;
use super::output::{Report, escaped, insert_bytes, print_answer, print_on};

/// The arguments of `almadia lock`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Waits until the lock is acquired. Without COMMAND, it prints the lock's key and holds the lock until you press
Ctrl-C. With COMMAND, it runs the command while holding the lock and exits with the command's exit code. The command
receives the lock's key and revision in ETCD_LOCK_KEY and ETCD_LOCK_REV. If the lock is lost, the command receives
SIGTERM and the exit code is 1.

Examples:
  almadia lock backup                         hold the lock until Ctrl-C
  almadia lock backup -- ./backup.sh --all    only one instance runs at a time
  almadia lock backup --wait 1s -- ./backup.sh || echo 'another backup is running'")]
pub struct LockArguments {
    /// Name of the lock. It also excludes other etcd clients that use the same name.
    pub name: String,
    /// Command to run while the lock is held, with its arguments.
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<std::ffi::OsString>,
    /// TTL of the session lease. If this process crashes, the lock is released within this time.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = lifetime)]
    pub ttl: i64,
    /// Maximum time to wait for the lock [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub wait: Option<std::time::Duration>,
}

struct HeldLock {
    key: Bytes,
    header: Option<ResponseHeader>,
    lease: i64,
}

/// Runs the command.
pub async fn run(
    arguments: &LockArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let mut interrupt = Interrupt::new()?;
    let granted = lease_keeper::grant(cluster, arguments.ttl, 0).await?;
    let lease = granted.id;
    let mut held = None;
    let outcome = tokio::select! {
        lost = lease_keeper::keep(cluster, lease, Some(granted.ttl), |_| Ok(())) => Err(lost_lock(&lost)),
        outcome = lock_and_hold(arguments, output, cluster, lease, &mut interrupt, &mut held) => outcome,
    };
    let released = release(cluster, lease, held).await;
    // The first error is the one that the user needs.
    let exit_code = outcome?;
    released?;
    Ok(Report {
        exit_code,
        ..Report::printed()
    })
}

fn lost_lock(reason: &CommandError) -> CommandError {
    CommandError::failed(format!("lost the lock: {reason}; another client may now hold it"))
}

/// Acquires and holds the lock; `held` is set as soon as the lock may belong to this process.
async fn lock_and_hold(
    arguments: &LockArguments,
    output: Output,
    cluster: &Cluster,
    lease: i64,
    interrupt: &mut Interrupt,
    held: &mut Option<Bytes>,
) -> Result<u8, CommandError> {
    let locked = tokio::select! {
        locked = lock(arguments, cluster, lease) => locked?,
        _ = interrupt.wait() => return given_up(arguments),
    };
    *held = Some(locked.key.clone());
    let lock = HeldLock {
        key: locked.key,
        header: locked.header,
        lease,
    };
    if arguments.command.is_empty() {
        if let Output::Etcdctl(form) = output {
            let pair = KeyValue {
                key: lock.key,
                ..KeyValue::default()
            };
            print_answer(form, &PrintableResponse::Get(key_itself(&pair, cluster).await?))?;
        } else {
            print_on(output, &format!("{}\n", escaped(&lock.key)), &json(&lock))?;
        }
        interrupt.wait().await;
        return Ok(EXIT_OK);
    }
    let mut running = RunningCommand::start(&arguments.command, &environment(&lock))?;
    loop {
        tokio::select! {
            exit_code = running.ended() => return exit_code,
            // The terminal sends Ctrl-C to the command too; another signal may have reached only this process.
            signal = interrupt.wait() => if signal != ReceivedSignal::Interrupt { running.terminate() },
        }
    }
}

/// Handles Ctrl-C while waiting for the lock. This is a failure only if a command was supposed to run.
fn given_up(arguments: &LockArguments) -> Result<u8, CommandError> {
    if arguments.command.is_empty() {
        return Ok(EXIT_OK);
    }
    Err(CommandError::failed(format!(
        "interrupted while waiting for lock '{}'; the command was not run",
        arguments.name
    )))
}

async fn lock(
    arguments: &LockArguments,
    cluster: &Cluster,
    lease: i64,
) -> Result<LockResponse, CommandError> {
    let message = LockRequest {
        name: arguments.name.clone().into(),
        lease,
    };
    let locking = cluster.wait(|channel| {
        let message = request(message.clone());
        async move { LockClient::new(channel).lock(message).await }
    });
    let Some(limit) = arguments.wait else {
        return Ok(locking.await?.into_inner());
    };
    match tokio::time::timeout(limit, locking).await {
        Ok(locked) => Ok(locked?.into_inner()),
        Err(_) => Err(CommandError::failed(format!(
            "timed out waiting for lock '{}', which is held by another client; to see the holder, run: almadia \
             get --prefix '{0}/'",
            arguments.name
        ))),
    }
}

/// Releases the lock. Revoking the lease also removes the queue entry of a lock that was never acquired.
async fn release(cluster: &Cluster, lease: i64, key: Option<Bytes>) -> Result<(), CommandError> {
    if let Some(key) = key {
        let message = UnlockRequest { key };
        let unlocked = cluster.ask(RetryPolicy::Freely, message, LockClient::unlock);
        // Revoking the lease also releases the lock, so only that must succeed.
        let _ = unlocked.await;
    }
    match lease_keeper::revoke(cluster, lease).await {
        Err(error) if !error.is_refused(tonic::Code::NotFound) => Err(CommandError::failed(format!(
            "failed to release the lock: {error}; it is released when lease {lease:x} expires"
        ))),
        _ => Ok(()),
    }
}

fn environment(lock: &HeldLock) -> [(&'static str, String); 2] {
    let revision = lock.header.as_ref().map_or(0, |header| header.revision);
    [
        ("ETCD_LOCK_KEY", String::from_utf8_lossy(&lock.key).into_owned()),
        ("ETCD_LOCK_REV", revision.to_string()),
    ]
}

fn json(lock: &HeldLock) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", &lock.key);
    object.insert("lease".into(), format!("{:x}", lock.lease).into());
    let revision = lock.header.as_ref().map_or(0, |header| header.revision);
    object.insert("revision".into(), revision.into());
    Value::Object(object)
}

//! Blocks source writes, then enables target writes, so that at most one cluster is writable.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use almadia_command::{ImportedAuth, ImportedLease};
use futures_util::future::try_join_all;

use super::mirror::Mirror;
use super::target::MigrationTarget;
use super::{MigrationError, interruptible};
use crate::error::CommandError;
use crate::interrupt::Interrupt;
use crate::output::{escaped, tell};

/// Maximum write pause. If the clusters are not verified equal by then, the source accepts writes again.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Number of catch-up rounds before the pause. Each handles the changes made during the previous one.
const ROUNDS: usize = 5;

const LEASES_AT_ONCE: usize = 64;

/// Granted TTLs in seconds, by lease ID.
type LeaseTtls = BTreeMap<i64, i64>;

/// The state of the target at the end of a cut-over, while the source still rejects writes.
enum TargetState {
    /// The target accepts writes.
    Open,
    /// The target is known to reject writes, so the source may accept them again.
    Closed(MigrationError),
    /// The target may accept writes, so the source must keep rejecting them.
    Unknown(CommandError),
}

/// Performs the cut-over and returns the duration of the write pause. `auth` is the target's auth state.
pub(super) async fn cut_over(
    mut mirror: Mirror<'_>,
    auth: &ImportedAuth,
    interrupt: &mut Interrupt,
) -> Result<Duration, MigrationError> {
    let (source, alarm) = (mirror.source, mirror.target.alarm());
    let leases = interruptible(interrupt, prepare(&mut mirror, auth)).await?;
    let paused_at = Instant::now();
    let verified = async {
        // Never abandoned: the alarm could then arrive after the request that clears it.
        source.refuse_writes(alarm).await?;
        let late = |_| {
            CommandError::failed(
                "cut-over aborted: the final comparison timed out; etcd is still serving, so run the command again",
            )
        };
        let verifying = interruptible(interrupt, verify(&mut mirror, auth, leases));
        tokio::time::timeout(PAUSE_MAX, verifying).await.map_err(late)?
    };
    let state = match verified.await {
        Ok(leases) => open(mirror.target, source.id(), leases).await,
        Err(stop) => TargetState::Closed(stop),
    };
    match state {
        TargetState::Open => Ok(paused_at.elapsed()),
        TargetState::Closed(stop) => {
            source.allow_writes(alarm).await?;
            Err(stop)
        }
        TargetState::Unknown(error) => Err(error.into()),
    }
}

/// Performs all the work that is possible while the source still accepts writes.
async fn prepare(mirror: &mut Mirror<'_>, auth: &ImportedAuth) -> Result<LeaseTtls, MigrationError> {
    if mirror.source.auth_status().await?.is_none() {
        tell(
            "almadia: etcd 3.4 does not report changes to users and roles; changes made after this command \
             started are not copied",
        );
    }
    mirror.compare_all().await?;
    let mut leases = LeaseTtls::new();
    for _ in 0..ROUNDS {
        leases = round(mirror, auth, leases).await?;
    }
    Ok(leases)
}

async fn verify(
    mirror: &mut Mirror<'_>,
    auth: &ImportedAuth,
    leases: LeaseTtls,
) -> Result<LeaseTtls, MigrationError> {
    let (source, alarm) = (mirror.source, mirror.target.alarm());
    let leases = round(mirror, auth, leases).await?;
    let reason = match mirror.unverified().first() {
        _ if !source.cut_over_alarms().await?.contains(&alarm) => {
            "another client cleared the alarm that blocks writes to etcd; run the command again".to_owned()
        }
        Some(key) => format!(
            "{} keys differ, the first is {:.200}; migrate into a new, empty cluster",
            mirror.unverified().len(),
            escaped(key)
        ),
        None => return Ok(leases),
    };
    Err(CommandError::failed(format!("cut-over aborted, etcd is still serving: {reason}")).into())
}

/// Runs one catch-up round: checks that the auth state is unchanged, then updates leases and the key comparison.
async fn round(
    mirror: &mut Mirror<'_>,
    auth: &ImportedAuth,
    known: LeaseTtls,
) -> Result<LeaseTtls, MigrationError> {
    let source = mirror.source;
    if source
        .auth_status()
        .await?
        .is_some_and(|now| (now.enabled, now.auth_revision) != (auth.enabled, auth.revision))
    {
        return Err(MigrationError::Outdated(
            "etcd's users or roles have changed".to_owned(),
        ));
    }
    let (old, new): (Vec<i64>, _) = source
        .leases()
        .await?
        .into_iter()
        .partition(|id| known.contains_key(id));
    let mut leases: LeaseTtls = old.into_iter().map(|id| (id, known[&id])).collect();
    for ids in new.chunks(LEASES_AT_ONCE) {
        leases.extend(
            ids.iter()
                .copied()
                .zip(try_join_all(ids.iter().map(|id| source.granted_ttl(*id))).await?),
        );
        mirror.keep_up().await?;
    }
    mirror.recheck().await?;
    Ok(leases)
}

/// Opens the target for writes. If that request fails, asks the target whether it was applied.
async fn open(target: &mut MigrationTarget, source: u64, leases: LeaseTtls) -> TargetState {
    // Each lease begins anew, as after a change of etcd's leader: its client needs time to move.
    let leases = leases.into_iter().map(|(id, ttl)| ImportedLease {
        id,
        ttl,
        remaining_ttl: 0,
    });
    let Err(error) = target.finish(leases.collect()).await else {
        return TargetState::Open;
    };
    match MigrationTarget::begin(target.cluster(), source).await {
        Ok(settled) if settled.is_finished() => TargetState::Open,
        Ok(_) => TargetState::Closed(error.into()),
        Err(_) => TargetState::Unknown(CommandError::Unknown {
            reason: format!(
                "the cut-over may have completed, so etcd still rejects writes; run the same command again to \
                 resolve this: {}",
                error.into_cause()
            ),
        }),
    }
}

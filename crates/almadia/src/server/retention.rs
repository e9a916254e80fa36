//! Gives a cluster its retention policy, from the flags or because the cluster is new.

use super::ConfigError;
use super::values::RawSettings;
use almadia_client::internal::retention_duration_ms;
use almadia_command::{Actor, Control, ControlKind, Entry, RetentionChange, RetentionPolicy};
use almadia_etcd::internal::{PolicyOrigin, default_retention, kubernetes_policy, policy_origin};
use almadia_member::Member;
use almadia_member::internal::{ExpectedSetting, SettingChange, change_setting, is_cluster_new};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Has the ID of a new cluster until that has a policy, so that a restart does not look like an upgrade.
const MARKER_FILE: &str = "NEW-CLUSTER";

/// Intervals between checks, while an initial policy is due and afterwards.
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_secs(1);

/// The inputs for a cluster's first policy.
#[derive(Clone, Debug)]
pub struct InitialRetention {
    /// The policy of the flags.
    policy: Option<RetentionPolicy>,
    marker: PathBuf,
}

impl InitialRetention {
    pub(super) fn read(values: &RawSettings, data_dir: &Path) -> Result<Self, ConfigError> {
        let keys = values.parsed("initial-retention-prefixes", policy_for)?;
        let policy = values.parsed("initial-retention", |text| {
            let mut policy = keys.clone().unwrap_or_else(RetentionPolicy::initial);
            policy.duration_ms = retention_duration_ms(text)?;
            policy.check().map(|()| policy)
        })?;
        Ok(Self {
            policy: policy.or(keys),
            marker: data_dir.join(MARKER_FILE),
        })
    }

    /// Runs for as long as the member, because Kubernetes may begin to use the cluster at any time.
    pub(super) async fn run(self, member: Member) {
        let (origin, is_new) = (|| policy_origin(&member.view()), self.remember_new(&member));
        let due = || match origin() {
            PolicyOrigin::Missing => self.policy.clone().or(is_new.then(RetentionPolicy::initial)),
            PolicyOrigin::Initial => self.policy.clone(),
            PolicyOrigin::Set => None,
        };
        while due().is_some() {
            propose(&member, due).await;
            tokio::time::sleep(FIRST_INTERVAL).await;
        }
        let _ = std::fs::remove_file(&self.marker);
        let current = member.view().retention_policy();
        if self.policy.is_some_and(|policy| {
            policy.duration_ms != current.duration_ms
                || !policy.prefixes.iter().all(|prefix| current.selects(prefix))
        }) {
            tracing::warn!(
                "ignoring --initial-retention and its prefixes: another policy is set; change it with 'almadia retention set'"
            );
        }
        loop {
            if member.standing().borrow().leading {
                propose(&member, || None).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns whether the cluster is new. If the marker is lost, `doctor` reports the missing policy.
    fn remember_new(&self, member: &Member) -> bool {
        let cluster = member.cluster().to_string();
        if is_cluster_new(member)
            && let Err(error) = std::fs::write(&self.marker, &cluster)
        {
            tracing::warn!(%error, "failed to record that the cluster is new");
        }
        is_cluster_new(member) || std::fs::read_to_string(&self.marker).is_ok_and(|marked| marked == cluster)
    }
}

/// Sets the policy if it needs a change. The next check repeats a failed attempt.
async fn propose(member: &Member, initial: impl Fn() -> Option<RetentionPolicy>) -> Option<()> {
    default_retention(&member.view(), initial().as_ref())?;
    // A member that lags may not know an operator's choice.
    member.read_barrier().await.ok()?;
    let (view, mut change) = (member.view(), RetentionChange::default());
    change.policy = Some(default_retention(&view, initial().as_ref())?);
    let expected = Some(ExpectedSetting::Retention(view.retention_policy()));
    drop(view);
    let mut entry = Entry::from(Control::from(ControlKind::Retention(change.clone())));
    entry.command.actor = Some(Actor::internal());
    change_setting(member, SettingChange { entry, expected })
        .await
        .ok()??
        .outcome
        .result
        .ok()?;
    tracing::info!(policy = %change, "set the retention policy");
    Some(())
}

/// Accepts each prefix as the API server does, with or without its slashes.
fn policy_for(list: &str) -> Result<RetentionPolicy, String> {
    if list.contains('*') {
        return Err("a prefix is not a pattern: end it before the asterisk".to_owned());
    }
    let names = list
        .split(|one: char| one == ',' || one.is_whitespace())
        .filter(|name| !name.is_empty());
    let prefixes = names.map(|name| format!("/{}/", name.trim_matches('/')).replace("//", "/").into());
    let policy = kubernetes_policy(prefixes.collect());
    policy.check().map(|()| policy)
}

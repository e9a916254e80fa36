//! Treats OpenShift's two prefixes as one range, as far as permissions and retention allow.

use almadia_client::error::CommandError;
use almadia_client::internal::RangePager;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_client::output::tell_line;
use almadia_kube::Layout;
use almadia_kube::internal::{OPENSHIFT_PREFIXES, openshift_layout};
use almadia_proto::almadia_v1::RetentionPolicy;
use tonic::Code;

use super::registry;
use crate::source::HistorySource;

/// Either prefix of OpenShift stands for both, if the user may read both.
pub(super) async fn layout(prefix: &str, sources: &[&HistorySource<'_>]) -> Result<Layout, CommandError> {
    let (single, both) = (Layout::new(prefix), openshift_layout());
    if !OPENSHIFT_PREFIXES.contains(&single.prefix()) {
        return Ok(single);
    }
    let Some(HistorySource::Live(cluster)) = sources.first() else {
        return Ok(both);
    };
    match RangePager::new(cluster, &registry(&both), 0, true).next().await {
        Err(error) if error.is_refused(Code::PermissionDenied) => {
            tell_line(&format!(
                "almadia: only {} is included, because this user may not read the range from {}",
                single.prefix(),
                OPENSHIFT_PREFIXES.join(" to ")
            ));
            Ok(single)
        }
        outcome => outcome.map(|_| both),
    }
}

/// The part of `keys` that must be retained to read their state. The second prefix may be [excluded](with_exclusion).
pub(crate) fn required(keys: &KeyRange) -> KeyRange {
    match *keys == registry(&openshift_layout()) {
        true => prefix_range(&keys.key),
        false => keys.clone(),
    }
}

/// Lists the second prefix as excluded if a policy retains only the first, so that a plan names it.
pub(crate) fn with_exclusion(mut policy: RetentionPolicy) -> RetentionPolicy {
    let is_retained = |own: &str| {
        policy
            .prefixes
            .iter()
            .any(|prefix| own.as_bytes().starts_with(prefix))
    };
    if OPENSHIFT_PREFIXES.map(is_retained) == [true, false] {
        policy.exclude_prefixes.push(OPENSHIFT_PREFIXES[1].into());
    }
    policy
}

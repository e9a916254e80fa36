//! Reads the target size from a StatefulSet's `spec.replicas`.
//!
//! It uses one `get` and one `watch` on that object, with the pod's token. After an invalid response, the last known
//! size stays in effect.

use super::tell_if_new;
use crate::config::ApiObject as Source;
use crate::kubernetes::{ANSWER_MAX, ApiConnection, RbacPermission};
use almadia_identity::MEMBERS_MAX;
use almadia_pacing::Backoff;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The RBAC permission that the pod's service account requires.
const RIGHT: RbacPermission = RbacPermission {
    verbs: "get and watch",
    kind: "StatefulSet",
};

/// Server-side timeout of a watch. Restarting the watch picks up any missed change.
const WATCH_SECONDS: u64 = 30;

/// Client-side timeout of a watch.
const WATCH_MAX: Duration = Duration::from_secs(40);

/// Retry backoff bounds. The delay grows while requests fail or watches end early.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Watches the StatefulSet until the task is aborted.
pub(super) async fn follow(source: Source, tell: watch::Sender<Option<u32>>) {
    let from = from(&source);
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut complained = None;
    loop {
        let started_at = Instant::now();
        match look(&source, &tell).await {
            Ok(()) => complained = None,
            Err(reason) => {
                if complained.as_ref() != Some(&reason) {
                    tracing::warn!(
                        from,
                        reason,
                        "failed to read the target size (--target-size); keeping the \
                        previous value"
                    );
                }
                complained = Some(reason);
            }
        }
        if started_at.elapsed() >= PAUSE_MAX {
            backoff.reset();
        }
        sleep(backoff.advance()).await;
    }
}

/// Fetches the StatefulSet once and publishes its size.
pub(super) async fn get(source: &Source, tell: &watch::Sender<Option<u32>>) -> Result<(), String> {
    let Source { namespace, name, .. } = source;
    let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}");
    let mut object = ApiConnection::get(source, RIGHT, &path).await?;
    let text = timeout(ANSWER_MAX, object.whole()).await;
    let size = size_of(&text.map_err(|_| "the Kubernetes API request timed out".to_owned())??)?;
    tell_if_new(tell, size, &from(source));
    Ok(())
}

fn from(source: &Source) -> String {
    format!("StatefulSet {}/{}", source.namespace, source.name)
}

/// Fetches the StatefulSet, then publishes size changes until the watch ends.
async fn look(source: &Source, tell: &watch::Sender<Option<u32>>) -> Result<(), String> {
    // Unlike the watch, this reports a missing object.
    get(source, tell).await?;
    let Source { namespace, name, .. } = source;
    // Without a resourceVersion, the watch begins with the current state. The object's own version would be rejected as
    // expired once the API server has restarted, or has dropped that change from its watch cache.
    let path = format!(
        "/apis/apps/v1/namespaces/{namespace}/statefulsets?watch=true&fieldSelector=metadata.name%3D{name}\
         &timeoutSeconds={WATCH_SECONDS}"
    );
    let mut events = ApiConnection::get(source, RIGHT, &path).await?;
    let heard = timeout(WATCH_MAX, async {
        while let Some(line) = events.line().await? {
            match size_after(&line)? {
                Some(size) => tell_if_new(tell, size, &from(source)),
                None => return Ok(()),
            }
        }
        Ok(())
    });
    heard.await.unwrap_or(Ok(()))
}

/// Parses the size from a StatefulSet.
///
/// # Errors
/// Returns a one-line error message.
pub fn size_of(object: &[u8]) -> Result<u32, String> {
    let object: Value =
        serde_json::from_slice(object).map_err(|error| format!("cannot parse the StatefulSet: {error}"))?;
    replicas(&object)
}

/// Parses the size from a watch event, or returns `None` if the watch has ended. Deleting a StatefulSet stops its pods
/// but does not remove members.
///
/// # Errors
/// Returns a one-line error message.
pub fn size_after(line: &[u8]) -> Result<Option<u32>, String> {
    let event: Value =
        serde_json::from_slice(line).map_err(|error| format!("cannot parse the watch event: {error}"))?;
    match event["type"].as_str() {
        Some("ADDED" | "MODIFIED") => replicas(&event["object"]).map(Some),
        _ => Ok(None),
    }
}

fn replicas(object: &Value) -> Result<u32, String> {
    // Otherwise any JSON without `spec.replicas` would set the size to one.
    if !object["metadata"]["resourceVersion"].is_string() {
        return Err("the object has no resourceVersion".to_owned());
    }
    // The default is one replica.
    let size = match &object["spec"]["replicas"] {
        Value::Null => Some(1),
        size => size.as_u64(),
    };
    let size = size.ok_or("spec.replicas is not a number")?;
    let size = u32::try_from(size).ok().filter(|size| *size <= MEMBERS_MAX);
    size.ok_or_else(|| format!("spec.replicas is above {MEMBERS_MAX}, the maximum cluster size"))
}

#[cfg(test)]
mod tests;

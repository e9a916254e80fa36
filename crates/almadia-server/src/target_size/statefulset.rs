//! Reads the target size from a StatefulSet's `spec.replicas`.
//!
//! It takes one `get` and one `watch` on that one object, with the pod's own token. An unreadable answer changes nothing: the last
//! known size stays.

use super::tell_if_new;
use crate::config::ApiObject as Source;
use crate::kubernetes::{ANSWER_MAX, Conversation, Right};
use almadia_member::naming::MEMBERS_MAX;
use almadia_pacing::Backoff;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The permission that the pod's account needs.
const RIGHT: Right = Right {
    verbs: "get and watch",
    kind: "StatefulSet",
};

/// A watch is asked to end after so many seconds, and begun anew: whatever was missed is seen then.
const WATCH_SECONDS: u64 = 30;

/// One that does not end by then is given up.
const WATCH_MAX: Duration = Duration::from_secs(40);

/// Pauses after a failure, from the first to the longest.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The last known state of the object.
struct Seen {
    size: u32,
    version: String,
}

/// Follows the object until it is aborted.
pub(super) async fn follow(source: Source, tell: watch::Sender<Option<u32>>) {
    let from = from(&source);
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut complained = None;
    loop {
        match look(&source, &tell).await {
            Ok(()) => {
                backoff.reset();
                complained = None;
            }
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
                sleep(backoff.advance()).await;
            }
        }
    }
}

/// Gets the object once; the version that it has.
pub(super) async fn get(source: &Source, tell: &watch::Sender<Option<u32>>) -> Result<String, String> {
    let Source { namespace, name, .. } = source;
    let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}");
    let mut object = Conversation::get(source, RIGHT, &path).await?;
    let text = timeout(ANSWER_MAX, object.whole()).await;
    let seen = read(&text.map_err(|_| "the Kubernetes API request timed out".to_owned())??)?;
    tell_if_new(tell, seen.size, &from(source));
    Ok(seen.version)
}

fn from(source: &Source) -> String {
    format!("StatefulSet {}/{}", source.namespace, source.name)
}

/// Gets the object once, then follows its changes until the watch ends.
async fn look(source: &Source, tell: &watch::Sender<Option<u32>>) -> Result<(), String> {
    let version = get(source, tell).await?;
    let Source { namespace, name, .. } = source;
    let path = format!(
        "/apis/apps/v1/namespaces/{namespace}/statefulsets?watch=true&fieldSelector=metadata.name%3D{name}\
         &resourceVersion={version}&timeoutSeconds={WATCH_SECONDS}"
    );
    let mut events = Conversation::get(source, RIGHT, &path).await?;
    let heard = timeout(WATCH_MAX, async {
        while let Some(line) = events.line().await? {
            match event(&line)? {
                Some(seen) => tell_if_new(tell, seen.size, &from(source)),
                // Too old, or over: it is got anew.
                None => return Ok(()),
            }
        }
        Ok(())
    });
    heard.await.unwrap_or(Ok(()))
}

/// The size that an object's bytes tell.
///
/// # Errors
/// Says in one line why they tell none.
pub fn size_of(object: &[u8]) -> Result<u32, String> {
    read(object).map(|seen| seen.size)
}

/// The size that a line of a watch tells; `None` when the watch is over.
///
/// # Errors
/// Says in one line why it tells none.
pub fn size_after(line: &[u8]) -> Result<Option<u32>, String> {
    Ok(event(line)?.map(|seen| seen.size))
}

/// An object's bytes.
fn read(text: &[u8]) -> Result<Seen, String> {
    let object: Value =
        serde_json::from_slice(text).map_err(|error| format!("cannot parse the StatefulSet: {error}"))?;
    seen(&object)
}

fn seen(object: &Value) -> Result<Seen, String> {
    let version = object["metadata"]["resourceVersion"].as_str();
    let version = version.ok_or("the object has no resourceVersion")?;
    // Left out it means one.
    let size = match &object["spec"]["replicas"] {
        Value::Null => Some(1),
        size => size.as_u64(),
    };
    let size = size.ok_or("spec.replicas is not a number")?;
    let size = u32::try_from(size).ok().filter(|size| *size <= MEMBERS_MAX);
    Ok(Seen {
        size: size
            .ok_or_else(|| format!("spec.replicas is above {MEMBERS_MAX}, the maximum cluster size"))?,
        version: version.to_owned(),
    })
}

/// Reads an event of a watch; `None` when the watch is of no more use. A deleted StatefulSet stops its pods, but removes no
/// member.
fn event(line: &[u8]) -> Result<Option<Seen>, String> {
    let event: Value =
        serde_json::from_slice(line).map_err(|error| format!("cannot parse the watch event: {error}"))?;
    match event["type"].as_str() {
        Some("ADDED" | "MODIFIED") => seen(&event["object"]).map(Some),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests;

//! Finds the `--etcd-prefix` of API servers by their Namespaces, which every Kubernetes cluster has.
//!
//! A prefix has a slash at both ends. The search reads one key at a time, and skips whole directories.

use std::collections::BTreeSet;

use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{AuthRoleGetRequest, AuthUserGetRequest, RangeRequest};
use almadia_proto::mvccpb::KeyValue;
use tonic::Code;

use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::key_range::{KeyRange, prefix_end, prefix_range};
use crate::output::tell_line;

/// The default prefix. If it is in use, no other one is looked for.
pub const DEFAULT_PREFIX: &str = "/registry/";
/// Longer prefixes are not found.
const SEGMENTS_MAX: usize = 4;
/// The search ends with this many prefixes, or after this many directories.
const FOUND_MAX: usize = 10;
const DIRECTORIES_MAX: usize = 64;
/// After this many directories in a row with other data, the rest of their top-level directory is skipped.
const MISSES_MAX: usize = 4;

/// Returns the prefixes in the cluster that the user may read.
pub async fn find_prefixes(cluster: &Cluster) -> Result<BTreeSet<String>, CommandError> {
    if has_namespaces(cluster, DEFAULT_PREFIX).await? {
        return Ok([DEFAULT_PREFIX.to_owned()].into());
    }
    match walk(cluster).await {
        Err(error) if error.is_refused(Code::PermissionDenied) => {
            // The command itself reports a failed login.
            let found = permitted(cluster).await.unwrap_or_default();
            if found.is_empty() {
                tell_line(
                    "almadia: this user may not search for the prefix of Kubernetes; assuming /registry",
                );
            }
            Ok(found)
        }
        found => found,
    }
}

/// Returns the prefix that contains a key, or that the key spells.
pub async fn prefix_above(cluster: &Cluster, key: &[u8]) -> Result<Option<String>, CommandError> {
    for directory in directories(&[key, b"/"].concat()).flat_map(str::from_utf8) {
        if has_namespaces(cluster, directory).await? {
            return Ok(Some(directory.to_owned()));
        }
    }
    Ok(None)
}

/// Returns the prefix if the pair is a Namespace.
pub fn prefix_of_namespace(pair: &KeyValue) -> Option<&str> {
    let (directory, _) = str::from_utf8(&pair.key).ok()?.rsplit_once('/')?;
    let prefix = directory
        .strip_suffix("namespaces")
        .filter(|prefix| prefix.ends_with('/'))?;
    let is_namespace = pair.value.starts_with(b"k8s")
        || serde_json::from_slice::<serde_json::Value>(&pair.value)
            .is_ok_and(|object| object["kind"] == "Namespace");
    is_namespace.then_some(prefix)
}

/// Returns the only prefix, or the default if there is none. Otherwise it asks the user to choose with `flag`.
pub fn choose_prefix(found: BTreeSet<String>, flag: &str) -> Result<String, CommandError> {
    let mut found = Vec::from_iter(found);
    // A namespace or a custom resource can be called "namespaces".
    found.dedup_by(|inner, outer| inner.starts_with(&**outer));
    let shown = found
        .iter()
        .take(FOUND_MAX)
        .map(|prefix| prefix.escape_debug().to_string());
    let shown = Vec::from_iter(shown).join(", ");
    if found.len() > 1 {
        return Err(CommandError::usage(format!(
            "there are several Kubernetes clusters, including those under {shown}; select one with {flag}"
        )));
    }
    let prefix = found.pop().unwrap_or_else(|| DEFAULT_PREFIX.to_owned());
    if prefix != DEFAULT_PREFIX {
        tell_line(&format!(
            "almadia: found Kubernetes under {shown}; {flag} skips this search"
        ));
    }
    Ok(prefix)
}

async fn walk(cluster: &Cluster) -> Result<BTreeSet<String>, CommandError> {
    let (mut rest, mut found, mut miss_count) = (prefix_range(b"/"), BTreeSet::new(), 0);
    for _ in 0..DIRECTORIES_MAX {
        let Some(KeyValue { key, .. }) = first(cluster, rest.clone()).await? else {
            break;
        };
        if let Some(prefix) = prefix_above(cluster, &key).await? {
            (rest.key, miss_count) = (prefix_end(prefix.as_bytes()), 0);
            found.insert(prefix);
        } else {
            miss_count += 1;
            let depth = if miss_count % MISSES_MAX == 0 {
                1
            } else {
                SEGMENTS_MAX
            };
            let skipped = directories(&key).skip(1).take(depth).last();
            rest.key = skipped.map_or_else(|| [&key[..], &[0]].concat().into(), prefix_end);
        }
        if found.len() == FOUND_MAX || rest.key >= rest.end {
            break;
        }
    }
    Ok(found)
}

/// Looks where the user's roles point. Users may read their own roles.
async fn permitted(cluster: &Cluster) -> Result<BTreeSet<String>, CommandError> {
    let mut found = BTreeSet::new();
    let name = cluster.login().map(|login| login.user.clone());
    if let Some(name) = name
        .or_else(|| cluster.security().common_name())
        .filter(|name| !name.is_empty())
    {
        let user = cluster.ask(
            RetryPolicy::Freely,
            AuthUserGetRequest { name },
            AuthClient::user_get,
        );
        for role in user.await?.into_inner().roles {
            let role = cluster.ask(
                RetryPolicy::Freely,
                AuthRoleGetRequest { role },
                AuthClient::role_get,
            );
            for permission in role.await?.into_inner().perm.iter().take(DIRECTORIES_MAX) {
                found.extend(match permission.key.starts_with(DEFAULT_PREFIX.as_bytes()) {
                    true => Some(DEFAULT_PREFIX.to_owned()),
                    false => prefix_above(cluster, &permission.key).await?,
                });
            }
        }
    }
    Ok(found)
}

/// The directories above a key that can be a prefix, from the root.
fn directories(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..key.len()).filter(|at| key[0] == b'/' && key[*at] == b'/');
    ends.take(SEGMENTS_MAX + 1).map(|end| &key[..=end])
}

async fn has_namespaces(cluster: &Cluster, prefix: &str) -> Result<bool, CommandError> {
    match first(cluster, prefix_range(format!("{prefix}namespaces/").as_bytes())).await {
        Err(error) if error.is_refused(Code::PermissionDenied) => Ok(false),
        pair => {
            Ok(pair?
                .is_some_and(|pair| prefix == DEFAULT_PREFIX || prefix_of_namespace(&pair) == Some(prefix)))
        }
    }
}

async fn first(cluster: &Cluster, range: KeyRange) -> Result<Option<KeyValue>, CommandError> {
    let request = RangeRequest {
        key: range.key,
        range_end: range.end,
        limit: 1,
        ..RangeRequest::default()
    };
    Ok(cluster
        .ask(RetryPolicy::Freely, request, KvClient::range)
        .await?
        .into_inner()
        .kvs
        .pop())
}

//! Formats journal events as single human-readable lines without secrets.

use super::event::{EventContent, JournalEvent};
use almadia_command::{AuthChangeKind, Author, Cause, ControlKind, LeaseId, Permission, Priority, Quota};
use prost::Message;

impl JournalEvent {
    /// Describes the event, for example `grant role reader to user alice`. Control characters in names are escaped.
    pub fn description(&self) -> String {
        let text = match &self.content {
            EventContent::Auth(change) => change.kind.as_ref().map(auth).unwrap_or_default(),
            EventContent::Membership(change) => change.description.clone(),
            EventContent::LeaseGrant(grant) => {
                format!("grant lease {} with a TTL of {} s", LeaseId(grant.id), grant.ttl)
            }
            EventContent::LeaseRevoke(id) if self.is_expiry() => format!("expire lease {}", LeaseId(*id)),
            EventContent::LeaseRevoke(id) => format!("revoke lease {}", LeaseId(*id)),
            EventContent::Compact(revision) => format!("compact the history up to revision {revision}"),
            EventContent::Control(change) => change.kind.as_ref().map(control).unwrap_or_default(),
            EventContent::Import(false) => "start an import from etcd".to_owned(),
            EventContent::Import(true) => "finish an import from etcd".to_owned(),
        };
        let mut escaped = String::with_capacity(text.len());
        for character in text.chars() {
            match character {
                '"' | '\'' | '\\' => escaped.push(character),
                _ => escaped.extend(character.escape_debug()),
            }
        }
        escaped
    }

    fn is_expiry(&self) -> bool {
        Author::decode(&self.provenance.author[..]).is_ok_and(|author| author.cause() == Cause::LeaseExpiry)
    }
}

fn auth(change: &AuthChangeKind) -> String {
    match change {
        AuthChangeKind::Enable(_) => "enable authentication".to_owned(),
        AuthChangeKind::Disable(_) => "disable authentication".to_owned(),
        AuthChangeKind::UserAdd(add) if add.no_password => {
            format!("add user {} without a password", add.name)
        }
        AuthChangeKind::UserAdd(add) => format!("add user {}", add.name),
        AuthChangeKind::UserDelete(user) => format!("delete user {}", user.name),
        AuthChangeKind::UserChangePassword(change) => format!("change the password of user {}", change.name),
        AuthChangeKind::UserGrantRole(grant) => format!("grant role {} to user {}", grant.role, grant.user),
        AuthChangeKind::UserRevokeRole(revoke) => {
            format!("revoke role {} from user {}", revoke.role, revoke.user)
        }
        AuthChangeKind::RoleAdd(role) => format!("add role {}", role.name),
        AuthChangeKind::RoleDelete(role) => format!("delete role {}", role.name),
        AuthChangeKind::RoleGrantPermission(grant) => {
            let granted = grant.permission.as_ref().map(permission).unwrap_or_default();
            format!("grant {granted} to role {}", grant.role)
        }
        AuthChangeKind::RoleRevokePermission(revoke) => {
            let keys = keys(&revoke.key, &revoke.range_end);
            format!("revoke the permission on {keys} from role {}", revoke.role)
        }
        AuthChangeKind::FirstSecret(_) => "create the secret that signs tokens".to_owned(),
    }
}

fn permission(permission: &Permission) -> String {
    let kind = match permission.kind {
        0 => "read",
        1 => "write",
        2 => "readwrite",
        _ => "an unknown",
    };
    format!(
        "{kind} permission on {}",
        keys(&permission.key, &permission.range_end)
    )
}

fn keys(key: &[u8], range_end: &[u8]) -> String {
    let is_prefix = match (key.split_last(), range_end.split_last()) {
        (Some((last, stem)), Some((end, end_stem))) => stem == end_stem && last.checked_add(1) == Some(*end),
        _ => false,
    };
    match (key, range_end) {
        (_, []) => format!("key {}", quoted(key)),
        ([0], [0]) => "all keys".to_owned(),
        (_, [0]) => format!("keys from {}", quoted(key)),
        _ if is_prefix => format!("prefix {}", quoted(key)),
        _ => format!("range [{}, {})", quoted(key), quoted(range_end)),
    }
}

fn control(control: &ControlKind) -> String {
    match control {
        ControlKind::RaiseVersion(version) => format!("raise the cluster version to {version}"),
        ControlKind::SetQuota(quota) => {
            format!(
                "set the quota of prefix {}: {}",
                quoted(&quota.prefix),
                limits(quota)
            )
        }
        ControlKind::DeleteQuota(prefix) => format!("delete the quota of prefix {}", quoted(prefix)),
        ControlKind::Retention(change) => change.to_string(),
        _ => String::new(),
    }
}

fn limits(quota: &Quota) -> String {
    let priority = quota.priority.map(|_| match quota.priority() {
        Priority::Low => "low priority",
        Priority::High => "high priority",
        _ => "normal priority",
    });
    let limits = [
        quota.bytes.map(|bytes| format!("{bytes} bytes")),
        quota.keys.map(|keys| format!("{keys} keys")),
        (quota.writes_per_second).map(|rate| format!("{rate} writes per second")),
        priority.map(str::to_owned),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() {
        "no limits".to_owned()
    } else {
        limits.join(", ")
    }
}

fn quoted(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", key.escape_ascii()),
    }
}

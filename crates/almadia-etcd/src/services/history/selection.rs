//! Decides which keys a History stream includes: those requested that the caller may read.

use crate::error::ApiError;
use crate::proto::almadia_v1::ChangesRequest;
use almadia_command::Actor;
use almadia_store::internal::may_read_some;
use almadia_store::{AuthRefusal, RequiredPermission, View};

/// The keys that a request asks for.
#[derive(Debug)]
pub(super) struct KeySelection {
    range: KeyInterval,
    /// Excluded prefixes, sorted. None is a prefix of another.
    excluded: Vec<Vec<u8>>,
}

/// A half-open range of keys.
#[derive(Debug)]
struct KeyInterval {
    start: Vec<u8>,
    /// The exclusive end, or `None` if unbounded.
    end: Option<Vec<u8>>,
}

/// The caller's permissions in the member's current view.
pub(super) struct ReadAccess<'a> {
    view: &'a View,
    actor: Option<Actor>,
    is_root: bool,
}

impl KeySelection {
    pub(super) fn of(request: &ChangesRequest) -> Self {
        let mut excluded: Vec<_> = request.exclude_prefixes.iter().map(|key| key.to_vec()).collect();
        excluded.sort_unstable();
        excluded.dedup_by(|later, earlier| later.starts_with(earlier));
        let range = match (&request.key[..], &request.range_end[..]) {
            ([], []) => KeyInterval::new(&[], &[0]),
            (key, range_end) => KeyInterval::new(key, range_end),
        };
        Self { range, excluded }
    }

    /// Selects the keys with a prefix.
    pub(super) fn under(prefix: &[u8]) -> Self {
        Self {
            range: KeyInterval::new(prefix, &almadia_store::prefix_end(prefix)),
            excluded: Vec::new(),
        }
    }

    /// Whether all selected keys have this prefix.
    pub(super) fn is_under(&self, prefix: &[u8]) -> bool {
        let (own, outer) = (&self.range, Self::under(prefix).range);
        outer.contains(&own.start) && (outer.end.is_none() || own.end.is_some() && own.end <= outer.end)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let before = self.excluded.partition_point(|prefix| prefix[..] <= *key);
        let nearest = self.excluded[..before].last();
        self.range.contains(key) && !nearest.is_some_and(|prefix| key.starts_with(prefix))
    }
}

impl KeyInterval {
    /// Creates an interval from an etcd-style `key` and `range_end`.
    fn new(key: &[u8], range_end: &[u8]) -> Self {
        let end = match range_end {
            [] => Some([key, &[0]].concat()),
            [0] => None,
            end => Some(end.to_vec()),
        };
        Self {
            start: key.to_vec(),
            end,
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }
}

impl<'a> ReadAccess<'a> {
    /// Rechecks the permissions of `actor`. As with a watch, the user is authenticated only when the stream starts.
    ///
    /// # Errors
    /// The user no longer exists, may read none of the selected keys, or lacks the root role and `needs_root` is set.
    pub(super) fn check(
        view: &'a View,
        mut actor: Option<Actor>,
        selection: &KeySelection,
        needs_root: bool,
    ) -> Result<Self, ApiError> {
        if let Some(actor) = &mut actor {
            actor.auth_revision = view.auth().revision();
        }
        view.permits(actor.as_ref(), RequiredPermission::User)?;
        let is_root = view.permits(actor.as_ref(), RequiredPermission::Root).is_ok();
        let access = Self { view, actor, is_root };
        if !is_root && (needs_root || !access.may_read_some(&selection.range)) {
            return Err(ApiError::Auth(AuthRefusal::PermissionDenied));
        }
        Ok(access)
    }

    /// Returns true if the caller has the root role or authentication is disabled.
    pub(super) fn is_root(&self) -> bool {
        self.is_root
    }

    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        let need = RequiredPermission::Read { key, range_end: &[] };
        self.is_root || self.view.permits(self.actor.as_ref(), need).is_ok()
    }

    /// Returns whether any part of `range` is readable. Uses only the permissions, so it reveals nothing about keys.
    fn may_read_some(&self, range: &KeyInterval) -> bool {
        (self.actor.as_ref()).is_some_and(|actor| {
            may_read_some(self.view.auth(), &actor.user, &range.start, range.end.as_deref())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::message;

    #[track_caller]
    fn check(key: &'static str, range_end: &'static str, excluded: &[&'static str], expected: &[&str]) {
        let selection = KeySelection::of(&message!(ChangesRequest {
            key: key.into(),
            range_end: range_end.into(),
            exclude_prefixes: excluded.iter().map(|&prefix| prefix.into()).collect(),
        }));
        let keys = ["a", "a/1", "a/2", "ab", "b"].into_iter();
        let found: Vec<_> = keys.filter(|key| selection.contains(key.as_bytes())).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn keys_are_selected_by_range_and_excluded_by_prefix() {
        check("", "", &[], &["a", "a/1", "a/2", "ab", "b"]);
        check("a", "", &[], &["a"]);
        check("a/", "a0", &[], &["a/1", "a/2"]);
        check("ab", "\0", &[], &["ab", "b"]);
        check("", "a/2", &[], &["a", "a/1"]);
        check("b", "a", &[], &[]);
        check("", "", &["a/1", "b", "a/", "a/"], &["a", "ab"]);
        check("", "", &[""], &[]);
    }
}

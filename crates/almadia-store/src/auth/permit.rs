//! Authorizes commands and reads.
//!
//! The decision depends only on the state and the user. Every field that reads, writes or attaches a lease requires
//! permission, in both branches of a transaction and at any depth, whether or not the branch executes.

use super::ranges::IntervalEnd;
use super::role::KeyAccess;
use super::table::{AuthTable, User};
use crate::bounds::{KeyBounds, UpperBound};
use crate::outcome::{AuthRefusal, Refusal};
use crate::txn::NESTING_MAX;
use crate::view::View;
use almadia_command::{
    Actor, Command, DeleteRange, Kind, LeaseId, LeaseRevoke, Operation, OperationKind, Put, Txn,
};

/// A permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission<'a> {
    /// Requires any existing user.
    User,
    /// Requires the `root` role.
    Root,
    /// Read access to every key in a range.
    Read {
        /// First key.
        key: &'a [u8],
        /// End of the range, as in a range request.
        range_end: &'a [u8],
    },
    /// Write access to every key in a range.
    Write {
        /// First key.
        key: &'a [u8],
        /// End of the range, as in a range request.
        range_end: &'a [u8],
    },
    /// Read access to every key attached to a lease.
    ReadLease(LeaseId),
    /// Write access to every key attached to a lease.
    WriteLease(LeaseId),
}

impl View {
    /// Returns this view with other users and roles. The result is suitable only for permission checks.
    #[must_use]
    pub fn with_auth(&self, auth: AuthTable) -> Self {
        let mut view = self.clone();
        view.auth = auth;
        view
    }

    /// Checks that `actor` has the permission `need`, in this view. Always allowed while auth is disabled.
    ///
    /// # Errors
    /// [`Refusal::Auth`].
    pub fn permits(&self, actor: Option<&Actor>, need: RequiredPermission<'_>) -> Result<(), Refusal> {
        let Some(asking) = RequestUser::of(self, actor) else {
            return Ok(());
        };
        Ok(asking.may(need)?)
    }

    /// Checks that `actor` is authorized for every operation in a transaction, using the same rules as at apply time.
    ///
    /// # Errors
    /// [`Refusal::Auth`], or a transaction that is nested too deeply.
    pub fn permits_txn(&self, actor: Option<&Actor>, txn: &Txn) -> Result<(), Refusal> {
        match RequestUser::of(self, actor) {
            Some(asking) => asking.may_txn(txn, 0),
            None => Ok(()),
        }
    }
}

/// Returns whether the permissions of a user's roles include reading any key from `start` to before `end`.
pub fn may_read_some(auth: &AuthTable, user: &str, start: &[u8], end: Option<&[u8]>) -> bool {
    let end = end.map_or(UpperBound::Open, UpperBound::Before);
    let wanted = KeyBounds { start, end };
    let user = auth.user(user).filter(|_| wanted.contains(start));
    user.and_then(|user| auth.role_table().permitted_end(user, KeyAccess::Read, wanted))
        .is_some()
}

/// Authorizes a command before any part of it is applied.
pub(crate) fn check(state: &View, command: &Command) -> Result<(), Refusal> {
    let (Some(asking), Some(kind)) = (RequestUser::of(state, command.actor.as_ref()), &command.kind) else {
        return Ok(());
    };
    match kind {
        Kind::Put(put) => asking.may_put(put)?,
        Kind::DeleteRange(delete) => asking.may_delete(delete)?,
        Kind::Txn(txn) => asking.may_txn(txn, 0)?,
        Kind::LeaseGrant(_) => asking.may(RequiredPermission::User)?,
        Kind::LeaseRevoke(revoke) => asking.may_revoke(revoke)?,
        // Only the cluster itself proposes checkpoints, and its commands were allowed above.
        Kind::LeaseCheckpoint(_) => return Err(AuthRefusal::PermissionDenied.into()),
        // Compactions, users and roles, alarms; also the default for commands of later releases.
        _ => asking.may(RequiredPermission::Root)?,
    }
    Ok(())
}

/// The user whose permissions are being checked.
struct RequestUser<'a> {
    state: &'a View,
    actor: Option<&'a Actor>,
    /// Absent for a user that does not exist.
    user: Option<&'a User>,
}

impl<'a> RequestUser<'a> {
    /// Returns `None` if no authorization is needed: auth is disabled, or the command is internal.
    fn of(state: &'a View, actor: Option<&'a Actor>) -> Option<Self> {
        if !state.auth.is_enabled() || actor.is_some_and(|actor| actor.internal) {
            return None;
        }
        let actor = actor.filter(|actor| !actor.user.is_empty());
        let user = actor.and_then(|actor| state.auth.user(&actor.user));
        Some(Self { state, actor, user })
    }

    fn may(&self, need: RequiredPermission<'_>) -> Result<(), AuthRefusal> {
        let actor = self.actor.ok_or(AuthRefusal::UserEmpty)?;
        match need {
            RequiredPermission::User => self.user.map(|_| ()).ok_or(AuthRefusal::PermissionDenied),
            // The user's roles at the token's revision do not matter here. As in etcd.
            RequiredPermission::Root => match self.user {
                None => Err(AuthRefusal::UserNotFound),
                Some(user) if user.is_root() => Ok(()),
                Some(_) => Err(AuthRefusal::PermissionDenied),
            },
            RequiredPermission::Read { key, range_end } => {
                self.may_touch(actor, key, range_end, KeyAccess::Read)
            }
            RequiredPermission::Write { key, range_end } => {
                self.may_touch(actor, key, range_end, KeyAccess::Write)
            }
            RequiredPermission::ReadLease(lease) => self.may_touch_all(actor, lease, KeyAccess::Read),
            RequiredPermission::WriteLease(lease) => self.may_touch_all(actor, lease, KeyAccess::Write),
        }
    }

    fn may_touch(
        &self,
        actor: &Actor,
        key: &[u8],
        range_end: &[u8],
        access: KeyAccess,
    ) -> Result<(), AuthRefusal> {
        let auth = &self.state.auth;
        if actor.auth_revision < auth.revision() {
            return Err(AuthRefusal::OldRevision);
        }
        let user = self.user.ok_or(AuthRefusal::PermissionDenied)?;
        if user.is_root()
            || auth
                .role_table()
                .cover(user, access, KeyBounds::new(key, range_end))
        {
            Ok(())
        } else {
            Err(AuthRefusal::PermissionDenied)
        }
    }

    /// Checks access to every key attached to a lease. Succeeds if the lease is empty or does not exist.
    fn may_touch_all(&self, actor: &Actor, lease: LeaseId, access: KeyAccess) -> Result<(), AuthRefusal> {
        if self.user.is_some_and(User::is_root) {
            return Ok(());
        }
        // Checking one key per permitted interval makes the cost independent of the lease size.
        let mut from: &[u8] = &[];
        while let Some(mut key) = self.state.leases.keys_from(lease, from).next() {
            if self.may_touch(actor, &key, &[], access).is_err() {
                // The key may be deleted, but not yet detached.
                let Some(live) = self.state.lease_keys_from(lease, from).next() else {
                    break;
                };
                key = live;
                self.may_touch(actor, &key, &[], access)?;
            }
            let (roles, wanted) = (self.state.auth.role_table(), KeyBounds::new(&key, &[]));
            let end = self
                .user
                .and_then(|user| roles.permitted_end(user, access, wanted));
            match end.ok_or(AuthRefusal::PermissionDenied)? {
                IntervalEnd::Before(end) => from = end,
                IntervalEnd::Open => break,
            }
        }
        Ok(())
    }

    /// Requires access to the key, to its previous value if the response includes it, and to every key of the lease: a
    /// user that may not revoke the lease must not make the key depend on it.
    fn may_put(&self, put: &Put) -> Result<(), AuthRefusal> {
        let (key, range_end) = (put.key.as_ref(), &[][..]);
        self.may(RequiredPermission::Write { key, range_end })?;
        if put.lease != 0 {
            self.may(RequiredPermission::WriteLease(LeaseId(put.lease)))?;
        }
        if put.prev_kv {
            self.may(RequiredPermission::Read { key, range_end })?;
        }
        Ok(())
    }

    fn may_delete(&self, delete: &DeleteRange) -> Result<(), AuthRefusal> {
        let (key, range_end) = (delete.key.as_ref(), delete.range_end.as_ref());
        self.may(RequiredPermission::Write { key, range_end })?;
        if delete.prev_kv {
            self.may(RequiredPermission::Read { key, range_end })?;
        }
        Ok(())
    }

    fn may_revoke(&self, revoke: &LeaseRevoke) -> Result<(), AuthRefusal> {
        // Only the cluster itself expires leases, and its commands were allowed above.
        if revoke.expired_in_term != 0 {
            return Err(AuthRefusal::PermissionDenied);
        }
        self.may(RequiredPermission::User)?;
        self.may(RequiredPermission::WriteLease(LeaseId(revoke.id)))
    }

    fn may_txn(&self, txn: &Txn, depth: usize) -> Result<(), Refusal> {
        if depth > NESTING_MAX {
            return Err(Refusal::NestedTooDeeply);
        }
        // An empty transaction reveals nothing, but it still needs a known user.
        self.may(RequiredPermission::User)?;
        for compare in &txn.compares {
            self.may(RequiredPermission::Read {
                key: &compare.key,
                range_end: &compare.range_end,
            })?;
        }
        let mut operations = txn.success.iter().chain(&txn.failure);
        operations.try_for_each(|operation| self.may_operation(operation, depth))
    }

    fn may_operation(&self, operation: &Operation, depth: usize) -> Result<(), Refusal> {
        match &operation.kind {
            Some(OperationKind::Range(range)) => self.may(RequiredPermission::Read {
                key: &range.key,
                range_end: &range.range_end,
            })?,
            Some(OperationKind::Put(put)) => self.may_put(put)?,
            Some(OperationKind::DeleteRange(delete)) => self.may_delete(delete)?,
            Some(OperationKind::Txn(nested)) => self.may_txn(nested, depth + 1)?,
            None => {}
        }
        Ok(())
    }
}

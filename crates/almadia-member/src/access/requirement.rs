//! Defines the permissions that a request can require.

use almadia_command::{Actor, Txn};
use almadia_store::{Refusal, RequiredPermission, View};

/// The permissions that a request needs. An anonymous caller meets none while authentication is enabled.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Requirement<'a> {
    /// A single permission.
    Need(RequiredPermission<'a>),
    /// The permissions for all compares and operations of a transaction.
    Txn(&'a Txn),
    /// Read permission for every key that is attached to a lease.
    ReadAllLeases,
    /// The caller must be the named user or have the `root` role.
    UserOrRoot(&'a str),
    /// The caller must have the named role or the `root` role.
    RoleOrRoot(&'a str),
}

impl<'a> From<RequiredPermission<'a>> for Requirement<'a> {
    fn from(need: RequiredPermission<'a>) -> Self {
        Self::Need(need)
    }
}

impl Requirement<'_> {
    pub(super) fn check(self, view: &View, actor: Option<&Actor>) -> Result<(), Refusal> {
        if !view.auth().is_enabled() {
            return Ok(());
        }
        let user = || view.auth().user(&actor?.user);
        match self {
            Self::Need(need) => view.permits(actor, need),
            Self::Txn(txn) => view.permits_txn(actor, txn),
            Self::ReadAllLeases => {
                view.permits(actor, RequiredPermission::User)?;
                let mut leases = view.leases().iter();
                leases.try_for_each(|(lease, _)| view.permits(actor, RequiredPermission::ReadLease(lease)))
            }
            Self::UserOrRoot(name) if actor.is_some_and(|actor| actor.user == name) => Ok(()),
            Self::RoleOrRoot(role) if user().is_some_and(|user| user.has_role(role)) => Ok(()),
            Self::UserOrRoot(_) | Self::RoleOrRoot(_) => view.permits(actor, RequiredPermission::Root),
        }
    }
}

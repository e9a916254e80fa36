//! Defines the actor of a command, and the commands that change users and roles.
//!
//! The log never contains passwords, only their hashes.

use bytes::Bytes;
use prost::Message;
use std::fmt;

/// The user that sent a command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Actor {
    /// The user's name, as the member that received the request has authenticated it.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The auth revision at the time of authentication.
    #[prost(uint64, tag = "2")]
    pub auth_revision: u64,
    /// Whether the cluster issued the command, as for a lease expiry or an alarm. Never set for a client.
    #[prost(bool, tag = "3")]
    pub internal: bool,
}

impl Actor {
    /// Returns the actor for commands that the cluster issues.
    pub fn internal() -> Self {
        Self {
            internal: true,
            ..Self::default()
        }
    }
}

/// Changes users, roles, or whether auth is enabled.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuthChange {
    /// The change. `None` only if it was written by a newer release.
    #[prost(oneof = "AuthChangeKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub kind: Option<AuthChangeKind>,
}

/// The kinds of changes.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum AuthChangeKind {
    /// Enables auth.
    #[prost(message, tag = "1")]
    Enable(AuthEnable),
    /// Disables auth.
    #[prost(message, tag = "2")]
    Disable(AuthDisable),
    /// Adds a user.
    #[prost(message, tag = "3")]
    UserAdd(UserAdd),
    /// Deletes a user; its tokens become invalid.
    #[prost(message, tag = "4")]
    UserDelete(UserName),
    /// Changes a user's password; its tokens become invalid.
    #[prost(message, tag = "5")]
    UserChangePassword(UserChangePassword),
    /// Grants a role to a user.
    #[prost(message, tag = "6")]
    UserGrantRole(UserRole),
    /// Revokes a role from a user.
    #[prost(message, tag = "7")]
    UserRevokeRole(UserRole),
    /// Adds a role without permissions.
    #[prost(message, tag = "8")]
    RoleAdd(RoleName),
    /// Deletes a role and revokes it from all users.
    #[prost(message, tag = "9")]
    RoleDelete(RoleName),
    /// Grants a permission to a role, replacing any for the same key range.
    #[prost(message, tag = "10")]
    RoleGrantPermission(RoleGrantPermission),
    /// Revokes a role's permission for exactly this key range.
    #[prost(message, tag = "11")]
    RoleRevokePermission(RoleRevokePermission),
    /// Set the token secret, unless there is one. Users imported from etcd have none.
    #[prost(message, tag = "12")]
    FirstSecret(AuthEnable),
}

/// See [`AuthChangeKind::Enable`].
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct AuthEnable {
    /// The secret that signs tokens. The member that received the request generates it, so that all members verify tokens alike. Used only
    /// if there is none yet.
    #[prost(bytes = "bytes", tag = "1")]
    pub token_secret: Bytes,
}

/// Omits the secret, so that it is never logged.
impl fmt::Debug for AuthEnable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AuthEnable").finish_non_exhaustive()
    }
}

/// See [`AuthChangeKind::Disable`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthDisable {}

/// See [`AuthChangeKind::UserAdd`].
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct UserAdd {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The bcrypt hash of the password, or empty if there is none.
    #[prost(bytes = "bytes", tag = "2")]
    pub password_hash: Bytes,
    /// Whether the user has no password and can authenticate only by certificate.
    #[prost(bool, tag = "3")]
    pub no_password: bool,
}

/// Omits the hash, so that it is never logged.
impl fmt::Debug for UserAdd {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("UserAdd")
            .field("name", &self.name)
            .field("no_password", &self.no_password)
            .finish_non_exhaustive()
    }
}

/// Identifies a user.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserName {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// See [`AuthChangeKind::UserChangePassword`].
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct UserChangePassword {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The bcrypt hash of the new password.
    #[prost(bytes = "bytes", tag = "2")]
    pub password_hash: Bytes,
}

/// Omits the hash, so that it is never logged.
impl fmt::Debug for UserChangePassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("UserChangePassword")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A user and a role.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserRole {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The role's name.
    #[prost(string, tag = "2")]
    pub role: String,
}

/// Identifies a role.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RoleName {
    /// The role's name.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// A role's access to a key range.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Permission {
    /// Read, write or both, by etcd's numbers (0, 1, 2); other numbers are stored and permit nothing.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// Start of the key range.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// Empty: only `key`. One zero byte: from `key` on. Otherwise the first key after the range.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

/// See [`AuthChangeKind::RoleGrantPermission`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RoleGrantPermission {
    /// The role's name.
    #[prost(string, tag = "1")]
    pub role: String,
    /// The new permission.
    #[prost(message, optional, tag = "2")]
    pub permission: Option<Permission>,
}

/// See [`AuthChangeKind::RoleRevokePermission`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RoleRevokePermission {
    /// The role's name.
    #[prost(string, tag = "1")]
    pub role: String,
    /// Start of the granted range.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// End of the granted range.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

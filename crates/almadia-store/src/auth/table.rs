//! Holds users, roles and permissions, and encodes them for a manifest.

use super::role::{Role, RoleTable};
use crate::table::{MetadataTable, TableError};
use almadia_command::{ImportedAuth, Permission};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use prost::Message;
use std::fmt;
use std::sync::Arc;

/// The superuser role, which takes effect even if it was never created.
pub(super) const ROOT_ROLE: &str = "root";

/// The user that must exist before auth can be enabled.
pub(super) const ROOT_USER: &str = "root";

/// A sentinel greater than any real auth revision.
const NEVER: u64 = u64::MAX;

/// Users, roles and permissions. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthTable {
    content: Arc<AuthState>,
}

/// The table's data, shared with views. A change copies only the entries that it affects.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct AuthState {
    pub(super) enabled: bool,
    /// Incremented by every change except enabling auth, as in etcd.
    pub(super) revision: u64,
    /// The oldest auth revision with valid tokens. Disabling auth invalidates all earlier tokens.
    pub(super) tokens_since: u64,
    /// Empty until auth is enabled for the first time.
    pub(super) token_secret: Bytes,
    pub(super) users: OrdMap<Arc<str>, Arc<User>>,
    pub(super) roles: RoleTable,
    /// Each role with each of its users, derived from `users`.
    holders: OrdSet<(Arc<str>, Arc<str>)>,
}

/// A user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct User {
    pub(super) password_hash: Bytes,
    pub(super) no_password: bool,
    pub(super) roles: OrdSet<Arc<str>>,
    pub(super) tokens_since: u64,
}

/// Implemented manually to keep the token secret out of logs.
impl fmt::Debug for AuthState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("AuthState")
            .field("enabled", &self.enabled)
            .field("revision", &self.revision)
            .field("tokens_since", &self.tokens_since)
            .field("users", &self.users)
            .field("roles", &Vec::from_iter(self.roles.iter()))
            .finish_non_exhaustive()
    }
}

/// Implemented manually to keep password hashes out of logs.
impl fmt::Debug for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("User")
            .field("no_password", &self.no_password)
            .field("roles", &self.roles)
            .field("tokens_since", &self.tokens_since)
            .finish_non_exhaustive()
    }
}

impl AuthState {
    /// Adds or replaces a user.
    pub(super) fn insert_user(&mut self, name: &str, user: User) {
        self.remove_user(name);
        self.holders
            .extend(user.roles.iter().map(|role| (role.clone(), name.into())));
        self.users.insert(name.into(), Arc::new(user));
    }

    pub(super) fn remove_user(&mut self, name: &str) {
        for role in self.users.remove(name).iter().flat_map(|user| &user.roles) {
            self.holders.remove(&(role.clone(), name.into()));
        }
    }

    pub(super) fn user_mut(&mut self, name: &str) -> &mut User {
        Arc::make_mut(self.users.get_mut(name).expect("the user has been found"))
    }

    pub(super) fn grant_role(&mut self, user: &str, role: &str) {
        self.user_mut(user).roles.insert(role.into());
        self.holders.insert((role.into(), user.into()));
    }

    pub(super) fn revoke_role(&mut self, user: &str, role: &str) {
        self.user_mut(user).roles.remove(role);
        self.holders.remove(&(role.into(), user.into()));
    }

    pub(super) fn remove_role(&mut self, name: &str) {
        self.roles.remove(name);
        let first = (name.into(), "".into());
        while let Some((_, user)) = self.holders.get_next(&first).filter(|(role, _)| **role == *name) {
            self.revoke_role(&user.clone(), name);
        }
    }
}

impl Default for AuthTable {
    fn default() -> Self {
        let content = AuthState {
            revision: 1,
            ..AuthState::default()
        };
        Self {
            content: Arc::new(content),
        }
    }
}

impl AuthTable {
    /// Builds the table from another cluster's users. No token is valid until the first login sets a token secret.
    pub(crate) fn imported(auth: &ImportedAuth) -> Self {
        let mut content = AuthState {
            enabled: auth.enabled,
            revision: auth.revision.clamp(1, u64::MAX / 2),
            tokens_since: if auth.enabled { NEVER } else { 0 },
            ..AuthState::default()
        };
        for imported in &auth.users {
            let user = User {
                password_hash: Bytes::copy_from_slice(&imported.user.password_hash),
                no_password: imported.user.no_password,
                roles: imported.roles.iter().map(String::as_str).collect(),
                tokens_since: 0,
            };
            content.insert_user(&imported.user.name, user);
        }
        for role in &auth.roles {
            content.roles.insert(&role.name, role.permissions.clone());
        }
        Self {
            content: Arc::new(content),
        }
    }

    /// Encodes the table for a peer. The bytes contain the password hashes and the token secret.
    pub fn to_bytes(&self) -> Bytes {
        self.encode()
    }

    /// Decodes the result of [`AuthTable::to_bytes`].
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, TableError> {
        Self::decode(bytes)
    }

    /// Whether tokens can be issued only after [`AuthChangeKind::FirstSecret`](almadia_command::AuthChangeKind::FirstSecret).
    pub fn lacks_secret(&self) -> bool {
        self.content.tokens_since == NEVER
    }

    /// Whether auth is enabled.
    pub fn is_enabled(&self) -> bool {
        self.content.enabled
    }

    /// The auth revision. Starts at 1 and grows with each change of users, roles and permissions, and when auth is disabled.
    pub fn revision(&self) -> u64 {
        self.content.revision
    }

    /// The secret that signs tokens; empty until auth is enabled for the first time.
    pub fn token_secret(&self) -> &Bytes {
        &self.content.token_secret
    }

    /// Looks up a user by name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.content.users.get(name).map(Arc::as_ref)
    }

    /// Returns all users, ordered by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.content.users.iter().map(|(name, user)| (&**name, &**user))
    }

    /// Looks up a role by name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.content.roles.get(name)
    }

    /// Returns all roles, ordered by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &Role)> {
        self.content.roles.iter()
    }

    /// Whether a token of `user`, issued at a revision of this table, is still valid: the user exists, its password has not changed, and
    /// auth was not disabled in between.
    pub fn honours(&self, user: &str, issued_at: u64) -> bool {
        let since = self
            .user(user)
            .map(|user| user.tokens_since.max(self.content.tokens_since));
        since.is_some_and(|since| issued_at >= since)
    }

    pub(super) fn role_table(&self) -> &RoleTable {
        &self.content.roles
    }

    pub(super) fn content_mut(&mut self) -> &mut AuthState {
        Arc::make_mut(&mut self.content)
    }
}

impl User {
    /// The password's hash as the client sent it; meaningless for a user without a password.
    pub fn password_hash(&self) -> &Bytes {
        &self.password_hash
    }

    /// Whether the user can authenticate by certificate only.
    pub fn has_no_password(&self) -> bool {
        self.no_password
    }

    /// Returns the names of the user's roles in order.
    pub fn roles(&self) -> impl Iterator<Item = &str> + Clone {
        self.roles.iter().map(Arc::as_ref)
    }

    /// Whether the user has a role.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.contains(role)
    }

    /// Whether the user has the role `root`.
    pub fn is_root(&self) -> bool {
        self.has_role(ROOT_ROLE)
    }
}

/// The encoded auth table. Omits `Debug` because it contains the token secret.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct WireAuth {
    #[prost(bool, tag = "1")]
    enabled: bool,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, tag = "3")]
    tokens_since: u64,
    #[prost(bytes = "bytes", tag = "4")]
    token_secret: Bytes,
    #[prost(message, repeated, tag = "5")]
    users: Vec<WireUser>,
    #[prost(message, repeated, tag = "6")]
    roles: Vec<WireRole>,
}

/// An encoded user. Omits `Debug` because it contains a password hash.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct WireUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    password_hash: Bytes,
    #[prost(bool, tag = "3")]
    no_password: bool,
    #[prost(string, repeated, tag = "4")]
    roles: Vec<String>,
    #[prost(uint64, tag = "5")]
    tokens_since: u64,
}

#[derive(Clone, PartialEq, Message)]
struct WireRole {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<Permission>,
}

impl MetadataTable for AuthTable {
    const SECTION: &'static str = "auth";

    fn encode(&self) -> Bytes {
        if *self == Self::default() {
            return Bytes::new();
        }
        let users = self.users().map(|(name, user)| WireUser {
            name: name.to_owned(),
            password_hash: user.password_hash.clone(),
            no_password: user.no_password,
            roles: user.roles().map(str::to_owned).collect(),
            tokens_since: user.tokens_since,
        });
        let roles = self.roles().map(|(name, role)| WireRole {
            name: name.to_owned(),
            permissions: role.permissions().to_vec(),
        });
        let wire = WireAuth {
            enabled: self.content.enabled,
            revision: self.content.revision,
            tokens_since: self.content.tokens_since,
            token_secret: self.content.token_secret.clone(),
            users: users.collect(),
            roles: roles.collect(),
        };
        wire.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let wire = WireAuth::decode(bytes).map_err(|error| TableError::new(Self::SECTION, error))?;
        if wire.revision == 0 {
            return Err(TableError::new(Self::SECTION, "the auth revision is missing"));
        }
        let mut content = AuthState {
            enabled: wire.enabled,
            revision: wire.revision,
            tokens_since: wire.tokens_since,
            token_secret: wire.token_secret,
            ..AuthState::default()
        };
        for stored in wire.users {
            let user = User {
                password_hash: stored.password_hash,
                no_password: stored.no_password,
                roles: stored.roles.into_iter().collect(),
                tokens_since: stored.tokens_since,
            };
            content.insert_user(&stored.name, user);
        }
        for role in wire.roles {
            content.roles.insert(&role.name, role.permissions);
        }
        Ok(Self {
            content: Arc::new(content),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample() -> AuthTable {
        let mut table = AuthTable::default();
        let content = table.content_mut();
        content.enabled = true;
        content.revision = 7;
        content.tokens_since = 3;
        content.token_secret = Bytes::from_static(b"secret");
        let user = User {
            password_hash: Bytes::from_static(b"hash"),
            no_password: false,
            roles: OrdSet::from_iter(["a", "root"]),
            tokens_since: 5,
        };
        content.insert_user("ann", user);
        content.roles.insert("a", Vec::new());
        for (kind, key, range_end) in [(0, "b", "c"), (2, "a", "\0"), (1, "b", ""), (9, "x", "")] {
            content.roles.grant(
                "a",
                Permission {
                    kind,
                    key: key.into(),
                    range_end: range_end.into(),
                },
            );
        }
        table
    }

    /// Released formats must remain readable. Change these bytes only together with the format version.
    #[test]
    fn encoding_matches_golden_bytes_and_round_trips() {
        let bytes = sample().encode();
        let golden = [
            &[8, 1, 16, 7, 24, 3, 34, 6][..],
            b"secret",
            &[42, 22, 10, 3],
            b"ann",
            &[18, 4],
            b"hash",
            &[34, 1, 97, 34, 4],
            b"root",
            &[40, 5, 50, 35, 10, 1, 97],
            &[18, 8, 8, 2, 18, 1, 97, 26, 1, 0],
            &[18, 6, 18, 1, 98, 26, 1, 99],
            &[18, 5, 8, 1, 18, 1, 98],
            &[18, 5, 8, 9, 18, 1, 120],
        ];
        assert_eq!(bytes.as_ref(), golden.concat());
        assert_eq!(AuthTable::decode(bytes), Ok(sample()));
        assert!(AuthTable::default().encode().is_empty());
        assert_eq!(AuthTable::decode(Bytes::new()), Ok(AuthTable::default()));
    }

    proptest! {
        #[test]
        fn decode_does_not_panic_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = AuthTable::decode(bytes.into());
        }

        /// Decoding a corrupt table does not panic, and any table that it yields round-trips.
        #[test]
        fn decode_does_not_panic_on_corrupt_table(at in any::<usize>(), with in any::<u8>()) {
            let mut bytes = sample().encode().to_vec();
            let at = at % bytes.len();
            bytes[at] = with;
            if let Ok(table) = AuthTable::decode(bytes.into()) {
                prop_assert_eq!(AuthTable::decode(table.encode()), Ok(table));
            }
        }
    }
}

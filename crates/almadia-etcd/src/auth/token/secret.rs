//! Derives the signing key for simple tokens and supports rotating it.
//!
//! No command replaces the `AuthEnable` secret, and adding one would require a new cluster version. The key therefore
//! has a second part, stored as the password hash of a reserved user, which every release updates identically.

use almadia_store::AuthTable;

/// Adding this user, or changing its password, replaces the secret. Its hash is random bytes, which no password matches.
pub(crate) const SECRET_USER: &str = "almadia-token-secret";

/// Returns the signing key. Until the first rotation it equals the `AuthEnable` secret, as in earlier releases.
pub(super) fn signing_key(auth: &AuthTable) -> Vec<u8> {
    let replaced = auth
        .user(SECRET_USER)
        .map_or(&[][..], |user| user.password_hash());
    [auth.token_secret(), replaced].concat()
}

/// Returns whether the secret was replaced after this auth revision.
pub(super) fn is_replaced_since(auth: &AuthTable, revision: u64) -> bool {
    auth.user(SECRET_USER).is_some() && !auth.honours(SECRET_USER, revision)
}

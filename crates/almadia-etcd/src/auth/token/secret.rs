//! Derives the key that signs simple tokens, and lets an operator replace it.
//!
//! No command replaces the secret of `AuthEnable`, and a new command would need a cluster version. The key therefore has
//! a second part, which is stored as the password hash of a reserved user: every release applies changes of that alike.

use almadia_store::AuthTable;

/// Adding this user, or changing its password, replaces the secret. Its hash is random bytes, which no password matches.
pub(crate) const SECRET_USER: &str = "almadia-token-secret";

/// Equals the secret of `AuthEnable` until the first replacement, so earlier releases accept the same tokens.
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

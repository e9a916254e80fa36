//! Stores the replicated auth state: users, roles, permissions and whether auth is enabled.
//!
//! This module stores password hashes but never verifies a password. For tokens, it only tracks the oldest valid auth
//! revision. See `docs/internals/auth.md`.

mod change;
mod permit;
mod ranges;
mod role;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use change::apply_change;
pub(crate) use permit::check;
pub use permit::{RequiredPermission, may_read_some};
pub use role::Role;
pub use table::{AuthTable, User};

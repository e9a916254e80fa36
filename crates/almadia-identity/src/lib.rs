//! Defines a member's identity, and writes the initial state of a restored member.
//!
//! Members and tools share this crate. Disk and randomness are injected, because the simulator runs it.

mod group;
mod identity;
mod phase;
pub mod restore;

pub use group::{GroupError, group_from_token, parse_group};
pub use identity::{IDENT_FILE, Identity, IdentityError, InitialMember, InitialMemberBytes, draw_id};
pub use phase::{NOT_YET, Phase};

/// The file in the data directory that holds the state of the bootstrap protocol.
pub const FOUNDING_FILE: &str = "FOUNDING";

/// Maximum length of a member name. A DNS name has up to 253 bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// Maximum cluster size. More members would slow down writes without making them safer.
pub const MEMBERS_MAX: u32 = 9;

/// The value of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialState {
    /// With an empty directory, the member may take part in bootstrapping a cluster.
    New,
    /// With an empty directory, the member never bootstraps a cluster: it waits for admission.
    Existing,
}

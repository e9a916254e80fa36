//! Reads and edits Kubernetes objects as the API server stores them.
//!
//! A stored value is protobuf, JSON or CBOR, or it is encrypted. No input can cause a panic or unbounded recursion. The
//! crate does no I/O. A member never uses it to apply a command.

mod document;
mod encoding;
mod encryption;
mod export;
mod kind;
mod layout;
mod manager;
mod metadata;
mod openshift;
mod protobuf;
mod routine;
mod routine_write;
mod schema;
mod selector;
mod served;
#[cfg(test)]
mod tests;
mod view;
mod wire;
mod yaml;

pub use encoding::{DecodeError, copy_field, decode, edit, is_object};
pub use encryption::is_same_key;
pub use export::Export;
pub use kind::{DEFINITIONS, Kind, KindError, NAMESPACES};
pub use layout::{Layout, ObjectKey};
pub use manager::field_managers;
pub use metadata::{Metadata, OwnerReference, Ownership};
pub use view::{hide_bookkeeping, hide_secrets};
pub use yaml::to_yaml;

/// Exports items for the other crates of this workspace, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::encryption::kms_key_id;
    pub use crate::layout::{aggregated_kinds, openshift_layout, prefixes};
    pub use crate::openshift::OPENSHIFT_PREFIXES;
    pub use crate::routine::{is_controller, is_routine, is_routine_resource};
    pub use crate::routine_write::is_routine_write;
    pub use crate::selector::{LabelSelector, ObjectSelector, content_managers};
}

//! Saves the small tables next to the keys, each as one section of a manifest.
//!
//! A view contains every table whole. The checksum of the manifest covers them like the rest of the state.

use bytes::Bytes;
use std::collections::BTreeMap;

/// A table that a manifest stores whole.
pub(crate) trait Table: Default {
    /// The section's name. Never changed once released.
    const SECTION: &'static str;

    /// Encodes the table; empty for an empty table.
    fn encode(&self) -> Bytes;

    /// Decodes the table. Never panics on any input.
    fn decode(bytes: Bytes) -> Result<Self, TableError>;
}

/// An error from decoding a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {section} table is corrupt: {why}")]
pub struct TableError {
    section: &'static str,
    why: String,
}

impl TableError {
    pub(crate) fn new(section: &'static str, why: impl ToString) -> Self {
        Self {
            section,
            why: why.to_string(),
        }
    }
}

/// Adds a table to the sections of a manifest; an empty one is left out.
pub(crate) fn save<T: Table>(table: &T, sections: &mut BTreeMap<String, Bytes>) {
    let bytes = table.encode();
    if !bytes.is_empty() {
        sections.insert(T::SECTION.to_owned(), bytes);
    }
}

/// Reads a table from the sections; an absent one is empty.
pub(crate) fn load<T: Table>(sections: &BTreeMap<String, Bytes>) -> Result<T, TableError> {
    match sections.get(T::SECTION) {
        Some(bytes) => T::decode(bytes.clone()),
        None => Ok(T::default()),
    }
}

//! Stores each metadata table as one section of the manifest.
//!
//! A view contains every table in full. The manifest checksum covers them like the rest of the state.

use bytes::Bytes;
use std::collections::BTreeMap;

/// A metadata table that is stored in full in each manifest.
pub(crate) trait MetadataTable: Default {
    /// The section's name. Never changed once released.
    const SECTION: &'static str;

    /// Encodes the table. An empty table encodes to zero bytes.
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

/// Adds a table to a manifest's sections, unless it is empty.
pub(crate) fn save<T: MetadataTable>(table: &T, sections: &mut BTreeMap<String, Bytes>) {
    let bytes = table.encode();
    if !bytes.is_empty() {
        sections.insert(T::SECTION.to_owned(), bytes);
    }
}

/// Decodes a table from its section. A missing section yields an empty table.
pub(crate) fn load<T: MetadataTable>(sections: &BTreeMap<String, Bytes>) -> Result<T, TableError> {
    match sections.get(T::SECTION) {
        Some(bytes) => T::decode(bytes.clone()),
        None => Ok(T::default()),
    }
}

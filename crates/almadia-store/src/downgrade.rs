//! Stores the target version of a pending downgrade, for display only.

use crate::outcome::{CommandResponse, Refusal};
use crate::table::{MetadataTable, TableError};
use almadia_command::DowngradeChange;
use bytes::Bytes;
use std::sync::Arc;

/// The target version of a pending downgrade. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    target: Option<Arc<str>>,
}

impl Downgrade {
    /// Returns the target version, or an empty string if no downgrade is pending.
    pub fn target(&self) -> &str {
        self.target.as_deref().unwrap_or("")
    }

    pub(crate) fn change(&mut self, change: &DowngradeChange) -> Result<CommandResponse, Refusal> {
        match (self.target().is_empty(), change.target.is_empty()) {
            (true, true) => return Err(Refusal::NoDowngrade),
            (false, false) => return Err(Refusal::DowngradeInProgress),
            (true, false) => self.target = Some(change.target.as_str().into()),
            (false, true) => self.target = None,
        }
        Ok(CommandResponse::Downgrade)
    }
}

impl MetadataTable for Downgrade {
    const SECTION: &'static str = "downgrade";

    fn encode(&self) -> Bytes {
        Bytes::copy_from_slice(self.target().as_bytes())
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let target = std::str::from_utf8(&bytes).map_err(|error| TableError::new(Self::SECTION, error))?;
        Ok(Self {
            target: (!target.is_empty()).then(|| target.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_downgrade_can_be_pending() {
        let change = |target: &str| DowngradeChange {
            target: target.to_owned(),
        };
        let mut downgrade = Downgrade::default();
        assert_eq!(downgrade.change(&change("")), Err(Refusal::NoDowngrade));
        assert_eq!(downgrade.change(&change("3.6.0")), Ok(CommandResponse::Downgrade));
        assert_eq!(
            downgrade.change(&change("3.6.0")),
            Err(Refusal::DowngradeInProgress)
        );
        assert_eq!(Downgrade::decode(downgrade.encode()), Ok(downgrade.clone()));
        assert_eq!(downgrade.change(&change("")), Ok(CommandResponse::Downgrade));
        assert_eq!(downgrade, Downgrade::default());
    }
}

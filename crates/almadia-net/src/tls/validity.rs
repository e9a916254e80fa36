//! Finds certificate files that are expired or not valid yet.
//!
//! The results are diagnostic. The verifiers enforce validity periods in every handshake.

use super::certificate::CertificateInfo;
use super::pem::{ConfiguredFile, FileError};

/// The validity periods of the certificate files used by an acceptor or connector.
#[derive(Debug, Default)]
pub(super) struct ValidityPeriods {
    /// Each file with its certificates. A file is usable while any of them is valid.
    files: Vec<(ConfiguredFile, Vec<CertificateInfo>)>,
}

impl ValidityPeriods {
    /// Reads the validity periods of the leaf certificate and of all certificates in the CA file.
    pub(super) fn read(
        shown: Option<(&ConfiguredFile, &[u8])>,
        trusted: Option<(&ConfiguredFile, &[u8])>,
    ) -> Result<Self, FileError> {
        let mut files = Vec::new();
        for (file, count) in [(shown, 1), (trusted, usize::MAX)] {
            let Some((named, bytes)) = file else { continue };
            let certificates = named.certificates(bytes)?;
            let facts = certificates
                .iter()
                .take(count)
                .filter_map(|certificate| CertificateInfo::read(certificate).ok());
            files.push((named.clone(), facts.collect()));
        }
        Ok(Self { files })
    }

    /// Returns an error for each file that is invalid at `now`, in Unix seconds.
    pub(super) fn problems(&self, now: i64) -> Vec<FileError> {
        let problem = |(named, certificates): &(ConfiguredFile, Vec<CertificateInfo>)| {
            if certificates
                .iter()
                .any(|facts| (facts.not_before..=facts.not_after).contains(&now))
            {
                return None;
            }
            let newest = certificates.iter().max_by_key(|facts| facts.not_after)?;
            Some(named.error(if newest.not_after < now {
                format!(
                    "the certificate {} expired on {}; replace it with a valid one",
                    newest.subject,
                    newest.not_after_text()
                )
            } else {
                format!(
                    "the certificate {} is not valid before {}; check this machine's clock",
                    newest.subject,
                    newest.not_before_text()
                )
            }))
        };
        self.files.iter().filter_map(problem).collect()
    }

    /// Returns a validity error that `current` does not have, in which case reloading would break working handshakes.
    pub(super) fn regression(&self, current: &Self, now: i64) -> Option<FileError> {
        let known = current.problems(now);
        let is_new = |problem: &FileError| known.iter().all(|known| known.flag != problem.flag);
        self.problems(now).into_iter().find(is_new)
    }
}

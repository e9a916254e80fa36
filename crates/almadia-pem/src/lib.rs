//! Parses PEM files (RFC 7468) into labelled blocks.
//!
//! Every block is either parsed or rejected with its line number, because silently skipping a revocation list would let
//! a revoked client connect. Text outside blocks is ignored. Errors contain only a line number and a fixed label, never
//! file contents, which may be a private key.

mod released;
mod text;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use std::fmt;

#[doc(hidden)]
pub use released::*;

/// A decoder that accepts missing padding and nonzero trailing bits, for compatibility with Go and OpenSSL.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";

/// The type of a PEM block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// `CERTIFICATE`, and the old `X509 CERTIFICATE`.
    Certificate,
    /// `TRUSTED CERTIFICATE`: OpenSSL's form, with trust settings after the certificate.
    TrustedCertificate,
    /// `X509 CRL`.
    RevocationList,
    /// `PRIVATE KEY` (PKCS #8).
    PrivateKey,
    /// `RSA PRIVATE KEY` (PKCS #1).
    RsaPrivateKey,
    /// `EC PRIVATE KEY` (SEC 1).
    EcPrivateKey,
    /// `ENCRYPTED PRIVATE KEY`.
    EncryptedPrivateKey,
    /// `PUBLIC KEY` (SPKI).
    PublicKey,
    /// `RSA PUBLIC KEY` (PKCS #1).
    RsaPublicKey,
    /// `CERTIFICATE REQUEST`, and the old `NEW CERTIFICATE REQUEST`.
    Request,
    /// `EC PARAMETERS` and `DH PARAMETERS`, which precede some keys and are not needed.
    Parameters,
    /// `PKCS7`.
    Pkcs7,
    /// `OPENSSH PRIVATE KEY`.
    OpensshKey,
    /// Any other label.
    Other,
}

/// The known label strings.
const LABELS: [(&str, Label); 17] = [
    ("CERTIFICATE", Label::Certificate),
    ("X509 CERTIFICATE", Label::Certificate),
    ("TRUSTED CERTIFICATE", Label::TrustedCertificate),
    ("X509 CRL", Label::RevocationList),
    ("PRIVATE KEY", Label::PrivateKey),
    ("RSA PRIVATE KEY", Label::RsaPrivateKey),
    ("EC PRIVATE KEY", Label::EcPrivateKey),
    ("ENCRYPTED PRIVATE KEY", Label::EncryptedPrivateKey),
    ("PUBLIC KEY", Label::PublicKey),
    ("RSA PUBLIC KEY", Label::RsaPublicKey),
    ("CERTIFICATE REQUEST", Label::Request),
    ("NEW CERTIFICATE REQUEST", Label::Request),
    ("EC PARAMETERS", Label::Parameters),
    ("DH PARAMETERS", Label::Parameters),
    ("PKCS7", Label::Pkcs7),
    ("CMS", Label::Pkcs7),
    ("OPENSSH PRIVATE KEY", Label::OpensshKey),
];

impl Label {
    fn of(text: &[u8]) -> Self {
        let known = LABELS.iter().find(|(name, _)| name.as_bytes() == text);
        known.map_or(Self::Other, |(_, label)| *label)
    }

    /// Whether this is a private key in one of the supported forms.
    pub fn is_private_key(self) -> bool {
        matches!(self, Self::PrivateKey | Self::RsaPrivateKey | Self::EcPrivateKey)
    }
}

impl fmt::Display for Label {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = LABELS.iter().find(|(_, label)| label == self);
        formatter.write_str(known.map_or("an unrecognized PEM block", |(name, _)| name))
    }
}

/// One block of a PEM file.
#[derive(Clone, PartialEq, Eq)]
pub struct PemBlock {
    /// The block's type.
    pub label: Label,
    /// Line number of the BEGIN marker, starting at 1.
    pub line: usize,
    /// Whether the headers mark the block as encrypted with a passphrase.
    pub is_encrypted: bool,
    /// The decoded contents, which may be a private key.
    pub bytes: Vec<u8>,
}

/// Omits the contents, so that keys are never logged.
impl fmt::Debug for PemBlock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("PemBlock")
            .field("label", &self.label)
            .field("line", &self.line)
            .finish_non_exhaustive()
    }
}

/// An error from parsing a PEM block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file ends, or another block begins, before the END line.
    #[error("line {line}: {label} has no END line; the PEM file is truncated or a line is missing")]
    NoEnd {
        /// Line number of the BEGIN marker.
        line: usize,
        /// The block's type.
        label: Label,
    },
    /// An END line without a BEGIN line.
    #[error("line {line}: {label} has no BEGIN line; a line or a dash is missing from the PEM file")]
    NoBeginning {
        /// Line number of the END marker.
        line: usize,
        /// The block's type.
        label: Label,
    },
    /// An incomplete BEGIN or END line.
    #[error("line {line}: malformed BEGIN or END line; expected five dashes before and after the text")]
    Marker {
        /// Line number of the marker.
        line: usize,
    },
    /// A BEGIN marker follows other text on its line, so it is unclear whether the block is meant to be used.
    #[error(
        "line {line}: {label} starts after other text; move BEGIN to its own line, or start the line with # to ignore the block"
    )]
    BehindText {
        /// Line number of the BEGIN marker.
        line: usize,
        /// The block's type.
        label: Label,
    },
    /// The block is not valid base64.
    #[error("line {line}: {label} contains invalid base64")]
    NotBase64 {
        /// Line number of the BEGIN marker.
        line: usize,
        /// The block's type.
        label: Label,
    },
}

/// Parses all blocks of a file in order. A file without PEM data yields none.
///
/// Tolerates spaces, tabs, blank lines, a byte order mark, missing or non-Unix line endings, and escaped line endings
/// (as in JSON and environment files). Lines that begin with `#`, `;` or `//` are comments.
///
/// # Errors
/// Reports the first malformed block.
pub fn read(file: &[u8]) -> Result<Vec<PemBlock>, PemError> {
    let text = text::plain(file);
    let mut parts = Vec::new();
    let mut open: Option<OpenBlock> = None;
    let mut lines = text::LineCounter::default();
    let mut passed = 0;
    while let Some(marker) = BoundaryMarker::next(&text, passed) {
        let line = lines.number(&text, marker.start);
        let before = &text[passed.max(text::line_start(&text, marker.start))..marker.start];
        if text::is_comment(&text, marker.start) {
            passed = marker.start + DASHES.len();
            continue;
        }
        let (name, end) = marker.name(&text).ok_or(PemError::Marker { line })?;
        let label = Label::of(name);
        match (open.take(), marker.begins) {
            (Some(OpenBlock { line, label, .. }), true) => return Err(PemError::NoEnd { line, label }),
            (None, false) => return Err(PemError::NoBeginning { line, label }),
            (None, true) if !text::is_margin(before) => return Err(PemError::BehindText { line, label }),
            (None, true) => {
                open = Some(OpenBlock {
                    name,
                    label,
                    line,
                    body: end,
                })
            }
            (Some(open), false) if open.name != name => {
                return Err(PemError::NoEnd {
                    line: open.line,
                    label: open.label,
                });
            }
            (Some(open), false) => parts.push(open.close(&text[open.body..marker.start])?),
        }
        passed = end;
    }
    match open {
        Some(OpenBlock { line, label, .. }) => Err(PemError::NoEnd { line, label }),
        None => Ok(parts),
    }
}

/// A block whose END marker has not been seen yet.
struct OpenBlock<'a> {
    name: &'a [u8],
    label: Label,
    line: usize,
    /// Offset of the block's contents.
    body: usize,
}

impl OpenBlock<'_> {
    fn close(&self, body: &[u8]) -> Result<PemBlock, PemError> {
        let (headers, body) = text::headers(body);
        let digits: Vec<u8> = body
            .iter()
            .copied()
            .filter(|byte| !text::is_blank(*byte))
            .collect();
        let bytes = BASE64.decode(digits).map_err(|_| PemError::NotBase64 {
            line: self.line,
            label: self.label,
        })?;
        Ok(PemBlock {
            label: self.label,
            line: self.line,
            is_encrypted: headers.windows(9).any(|window| window == b"ENCRYPTED"),
            bytes,
        })
    }
}

/// The position of a BEGIN or END.
struct BoundaryMarker {
    start: usize,
    begins: bool,
}

impl BoundaryMarker {
    fn next(text: &[u8], from: usize) -> Option<Self> {
        let mut at = from;
        while let Some(found) = text::find(&text[at..], b"-----") {
            let start = at + found;
            let begins = text[start..].starts_with(BEGIN);
            if begins || text[start..].starts_with(END) {
                return Some(Self { start, begins });
            }
            at = start + 1;
        }
        None
    }

    /// Returns the marker's label and the offset after the marker.
    fn name<'a>(&self, text: &'a [u8]) -> Option<(&'a [u8], usize)> {
        let start = self.start + if self.begins { BEGIN.len() } else { END.len() };
        let length = text::find(&text[start..], DASHES)?;
        let name = &text[start..start + length];
        let is_whole = !name.contains(&b'\n');
        is_whole.then_some((name.trim_ascii(), start + length + DASHES.len()))
    }
}

#[cfg(test)]
mod tests;

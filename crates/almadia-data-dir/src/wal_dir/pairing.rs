//! Reads and formats the pairing file that links a data directory to its WAL directory.

use crate::failed;
use crate::listing::read_small_text;
use almadia_disk::DiskError;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const FORMAT_LABEL: &str = "format: ";
const FORMAT: &str = "1";
const ID_LABEL: &str = "pair-id: ";
const TOKENS_LABEL: &str = "tokens: ";
const DATA_DIR_LABEL: &str = "data-dir: ";
const PATH_LABEL: &str = "wal-dir: ";

/// The contents of the pairing file, which is stored in both directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WalPairing {
    /// A random ID, generated once per pair of directories.
    pub(super) id: String,
    /// The valid tokens, never empty. The data directory has two during a renewal.
    pub(super) tokens: Vec<String>,
    /// The absolute path of the data directory at the last start, escaped to one line.
    data_dir: String,
    /// The absolute path of the WAL directory at the last start.
    pub(super) path: PathBuf,
}

impl WalPairing {
    pub(super) fn new(id: String, token: String, data_dir: &Path, path: PathBuf) -> Self {
        Self {
            id,
            tokens: vec![token],
            data_dir: one_line(data_dir),
            path,
        }
    }

    /// Reads a pairing file. Returns `None` if it is missing or invalid.
    pub(super) fn read(file: &Path) -> Result<Option<Self>, DiskError> {
        match read_small_text(file) {
            Ok(text) => Ok(Self::parse(&text)),
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => Ok(None),
                _ => Err(failed("read", file)(error)),
            },
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let field = |label| text.lines().find_map(|line| line.strip_prefix(label));
        let pairing = Self {
            id: field(ID_LABEL)?.to_owned(),
            tokens: field(TOKENS_LABEL)?
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            data_dir: field(DATA_DIR_LABEL)?.to_owned(),
            path: field(PATH_LABEL)?.into(),
        };
        // The ID becomes the name of a directory.
        let is_id = u64::from_str_radix(&pairing.id, 16).is_ok();
        // The format is the last line, so that a partly written file is not a pairing.
        (field(FORMAT_LABEL)? == FORMAT && is_id && !pairing.tokens.is_empty()).then_some(pairing)
    }

    /// Returns the pairing with updated absolute paths.
    pub(super) fn located(self, data_dir: &Path, path: PathBuf) -> Self {
        Self {
            data_dir: one_line(data_dir),
            path,
            ..self
        }
    }

    pub(super) fn is_for(&self, data_dir: &Path) -> bool {
        self.data_dir == one_line(data_dir)
    }

    pub(super) fn with_tokens(&self, tokens: Vec<String>) -> Self {
        Self {
            tokens,
            ..self.clone()
        }
    }

    pub(super) fn shares_token_with(&self, other: &Self) -> bool {
        self.tokens.iter().any(|token| other.tokens.contains(token))
    }

    /// The absolute path of a file in the WAL directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl fmt::Display for WalPairing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "This file pairs a data directory of Almadia with its WAL directory."
        )?;
        writeln!(f, "Copy, move or remove the two directories together.")?;
        writeln!(f, "{ID_LABEL}{}", self.id)?;
        writeln!(f, "{TOKENS_LABEL}{}", self.tokens.join(" "))?;
        writeln!(f, "{DATA_DIR_LABEL}{}", self.data_dir)?;
        writeln!(f, "{PATH_LABEL}{}", self.path.display())?;
        writeln!(f, "{FORMAT_LABEL}{FORMAT}")
    }
}

fn one_line(path: &Path) -> String {
    path.as_os_str().as_encoded_bytes().escape_ascii().to_string()
}

//! Encrypts backups to age recipients, and decrypts them with age identities.
//!
//! Messages never include a key, because a private key may have been passed instead of a public key or file name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, IdentityFile};
use almadia_client::error::CommandError;
use almadia_client::internal::read_input;
use almadia_snapshot::internal::SpaceGuard;
use bytes::Bytes;

use crate::archive::ReadError;
use crate::cannot_use;

/// The file name suffix of encrypted files.
pub const SUFFIX: &str = ".age";

const MAGIC: &[u8] = b"age-encryption.org/";
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// Maximum number of recipients, so that the age header fits into the first request for a chunk.
const RECIPIENTS_MAX: usize = 50;

/// Maximum size of a key file. A larger one is rejected.
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

type Recipient = Box<dyn age::Recipient + Send + Sync>;

/// The public keys to encrypt to, on the command line.
#[derive(Clone, Debug, Default, clap::Args)]
#[non_exhaustive]
pub struct RecipientArguments {
    /// Encrypt to this age public key (age1…). May be repeated.
    #[arg(long, value_name = "KEY")]
    pub recipient: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line. May be repeated.
    /// Use - for standard input.
    #[arg(long, value_name = "FILE")]
    pub recipients_file: Vec<PathBuf>,
}

/// The private keys to decrypt with, on the command line.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct IdentityArguments {
    /// Decrypt with the age private keys in this file, as written by age-keygen. May be repeated.
    /// Use - for standard input.
    #[arg(long, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
    /// The files are read once, because one may be a pipe.
    #[arg(skip)]
    loaded: std::sync::OnceLock<Identities>,
}

/// Public keys, indexed by their text form. If empty, encryption is disabled.
#[derive(Default)]
pub struct Recipients(BTreeMap<String, Recipient>);

/// Private keys.
#[derive(Clone, Default)]
pub struct Identities(std::sync::Arc<[Box<dyn age::Identity + Send + Sync>]>);

impl std::fmt::Debug for Identities {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Identities").finish_non_exhaustive()
    }
}

/// A writer that encrypts if there are recipients. Call [`EncryptingWriter::finish`] to complete the output.
#[non_exhaustive]
pub enum EncryptingWriter<W> {
    /// Unencrypted, because there are no recipients.
    Plain(W),
    /// Encrypted with age.
    Encrypted(Box<StreamWriter<W>>),
}

/// A decryption error. Its message is worded to follow the file name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecryptionError {
    #[error("is encrypted: specify the file with its age private key with --identity")]
    NoIdentity,
    #[error("is encrypted to another key: no key in the --identity files matches its recipients")]
    WrongIdentity,
    #[error("is damaged: its age header is invalid")]
    InvalidHeader,
}

impl RecipientArguments {
    /// Parses the keys in the flags and files.
    pub fn load(&self) -> Result<Recipients, CommandError> {
        let mut recipients = Recipients::default();
        for text in &self.recipient {
            recipients.add("--recipient", text)?;
        }
        for path in &self.recipients_file {
            recipients.add(
                &format!("--recipients-file {}", path.display()),
                &read_keys(path)?,
            )?;
        }
        if recipients.0.len() > RECIPIENTS_MAX {
            return Err(CommandError::usage(format!(
                "too many age recipients: the limit is {RECIPIENTS_MAX}"
            )));
        }
        // age rejects a mix of post-quantum and classic keys.
        recipients.encrypt(io::sink()).map_err(CommandError::usage)?;
        Ok(recipients)
    }
}

impl Recipients {
    /// Returns true if there are no recipients, which disables encryption.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys as text, sorted.
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Wraps `out`, encrypting if there are recipients.
    pub fn encrypt<W: Write>(&self, out: W) -> io::Result<EncryptingWriter<W>> {
        if self.is_empty() {
            return Ok(EncryptingWriter::Plain(out));
        }
        let recipients = self.0.values().map(|key| key.as_ref() as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(recipients)
            .map_err(|error| io::Error::other(format!("cannot encrypt to these age recipients: {error}")))?;
        Ok(EncryptingWriter::Encrypted(Box::new(encryptor.wrap_output(out)?)))
    }

    /// Encrypts a file in memory. Each part is freed once it is encrypted, so the file is not held twice.
    pub fn encrypt_parts(&self, parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        if self.is_empty() {
            return Ok(parts);
        }
        let mut out = self.encrypt(SegmentedBuffer(Vec::new()))?;
        parts.into_iter().try_for_each(|part| out.write_all(&part))?;
        Ok(out.finish()?.0)
    }

    /// Adds recipients. An empty `text` is an error, so that an unset variable cannot disable encryption.
    fn add(&mut self, origin: &str, text: &str) -> Result<(), CommandError> {
        let invalid = |why: &str| CommandError::usage(format!("{origin} {why}"));
        let text = text.replace(',', " ");
        if text.trim().is_empty() {
            return Err(invalid("contains no age public key"));
        }
        for word in text.split_whitespace() {
            let word = word.trim_matches(['"', '\'', '\u{feff}']).to_ascii_lowercase();
            let recipient = parse_recipient(&word).ok_or_else(|| {
                invalid(if is_private_key(&word) {
                    "contains a private key; specify its public key, which 'age-keygen -y FILE' prints"
                } else if word.starts_with("ssh-") {
                    "contains an SSH key, which is not supported; generate a key with age-keygen"
                } else {
                    "is not a valid age public key: expected age1…, as printed by age-keygen"
                })
            })?;
            self.0.insert(word, recipient);
        }
        Ok(())
    }
}

impl<W: Write> EncryptingWriter<W> {
    /// Ends the stream and returns the inner writer.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(out) => Ok(out),
            Self::Encrypted(writer) => writer.finish(),
        }
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(out) => out.write(bytes),
            Self::Encrypted(writer) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(out) => out.flush(),
            Self::Encrypted(writer) => writer.flush(),
        }
    }
}

impl IdentityArguments {
    /// The paths of the identity files.
    pub fn files(&self) -> &[PathBuf] {
        &self.identity
    }

    /// Reads the identity files.
    pub fn load(&self) -> Result<Identities, CommandError> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded.clone());
        }
        let mut identities = Vec::new();
        for path in &self.identity {
            let text = read_keys(path)?;
            let keys = IdentityFile::from_buffer(text.as_bytes()).ok();
            let keys = keys.and_then(|keys| keys.into_identities().ok());
            identities.extend(keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
                CommandError::usage(format!(
                    "--identity {} is not an age identity file: expected unencrypted private keys, as written by \
                     age-keygen",
                    path.display()
                ))
            })?);
        }
        Ok(self.loaded.get_or_init(|| Identities(identities.into())).clone())
    }
}

impl Identities {
    /// Whether no identity was given.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts decryption, reading only the age header.
    pub(crate) fn decrypt<R: Read>(&self, input: R) -> Result<StreamReader<R>, DecryptionError> {
        if self.is_empty() {
            return Err(DecryptionError::NoIdentity);
        }
        let identities = self.0.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let reader = Decryptor::new(input).and_then(|decryptor| decryptor.decrypt(identities));
        reader.map_err(|error| match error {
            DecryptError::NoMatchingKeys => DecryptionError::WrongIdentity,
            _ => DecryptionError::InvalidHeader,
        })
    }

    /// Like [`Self::decrypt_file`], but the copy has no name.
    pub(crate) fn plain(&self, mut file: File, scratch: &Path) -> Result<File, ReadError> {
        file.rewind().map_err(ReadError::damaged)?;
        if !is_encrypted(&file) {
            return Ok(file);
        }
        let mut plain = self.decrypt(BufReader::new(file))?;
        let mut copy = tempfile::tempfile_in(scratch).map_err(cannot_use(scratch))?;
        match io::copy(&mut plain, &mut SpaceGuard::new(&copy, scratch)).and_then(|_| copy.rewind()) {
            Ok(()) => Ok(copy),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                Err(format!("the encrypted file is truncated or modified: {error}").into())
            }
            Err(error) => Err(cannot_use(scratch)(error).into()),
        }
    }

    /// Decrypts a file into `scratch` and returns the copy. An unencrypted file is returned unchanged.
    pub fn decrypt_file(&self, path: PathBuf, scratch: &Path) -> Result<PathBuf, CommandError> {
        let file = File::open(&path).map_err(cannot_use(&path))?;
        if !is_encrypted(&file) {
            return Ok(path);
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut plain = self
            .decrypt(BufReader::new(file))
            .map_err(|error| CommandError::failed(format!("{name} {error}")))?;
        let copy = scratch.join(format!("{name}.decrypted"));
        let out = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&copy);
        io::copy(
            &mut plain,
            &mut SpaceGuard::new(out.map_err(cannot_use(&copy))?, scratch),
        )
        .map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                CommandError::failed(format!("{name} is damaged: {error}"))
            }
            _ => cannot_use(&copy)(error),
        })?;
        Ok(copy)
    }
}

/// A writer that collects its output in separate buffers to avoid one large allocation.
struct SegmentedBuffer(Vec<Bytes>);

impl Write for SegmentedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push(Bytes::copy_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[expect(
    deprecated,
    reason = "X25519 is the kind of key that age-keygen generates by default"
)]
fn parse_recipient(text: &str) -> Option<Recipient> {
    fn parse<R: std::str::FromStr + age::Recipient + Send + Sync + 'static>(text: &str) -> Option<Recipient> {
        Some(Box::new(text.parse::<R>().ok()?))
    }
    parse::<age::x25519::Recipient>(text)
        .or_else(|| parse::<age::pq::Recipient>(text))
        .or_else(|| parse::<age::tag::Recipient>(text))
        .or_else(|| parse::<age::tagpq::Recipient>(text))
}

fn is_encrypted(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == MAGIC
}

fn is_private_key(text: &str) -> bool {
    text.to_ascii_uppercase().contains(PRIVATE_KEY_PREFIX)
}

/// The lines of a key file, without comments, byte order mark and surrounding spaces.
fn read_keys(path: &Path) -> Result<String, CommandError> {
    if is_private_key(&path.to_string_lossy()) {
        return Err(CommandError::usage(
            "a private key was given in place of a file name; save the key to a file, and specify its path",
        ));
    }
    let bytes = read_input(path, KEY_FILE_BYTES_MAX).map_err(cannot_use(path))?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    Ok(Vec::from_iter(lines.filter(|line| !line.starts_with('#'))).join("\n"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use age::secrecy::ExposeSecret;

    /// Generates a key pair, and writes the private key to a Windows-style text file in `directory`.
    #[expect(deprecated, reason = "X25519 is the usual kind of key")]
    pub(crate) fn key_pair(directory: &Path) -> (RecipientArguments, IdentityArguments) {
        let identity = age::x25519::Identity::generate();
        let (public, private) = (identity.to_public().to_string(), identity.to_string());
        let path = directory.join(&public);
        let text = format!(
            "\u{feff}# public key: {public}\r\n {}\r\n",
            private.expose_secret()
        );
        std::fs::write(&path, text).unwrap();
        (
            recipient(&public),
            IdentityArguments {
                identity: vec![path],
                ..IdentityArguments::default()
            },
        )
    }

    fn recipient(text: &str) -> RecipientArguments {
        RecipientArguments {
            recipient: vec![text.to_owned()],
            recipients_file: Vec::new(),
        }
    }

    #[test]
    fn only_the_matching_identity_decrypts() {
        let root = tempfile::tempdir().unwrap();
        let ((public, private), (_, other)) = (key_pair(root.path()), key_pair(root.path()));
        let parts = public
            .load()
            .unwrap()
            .encrypt_parts(vec!["a ".into(), "secret".into()]);
        let path = root.path().join("backup");
        std::fs::write(&path, parts.unwrap().concat()).unwrap();
        let decrypt = |keys: &IdentityArguments| keys.load().unwrap().decrypt_file(path.clone(), root.path());
        for (keys, cause) in [
            (&other, "another key"),
            (&IdentityArguments::default(), "--identity"),
        ] {
            let error = decrypt(keys).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert_eq!(std::fs::read(decrypt(&private).unwrap()).unwrap(), b"a secret");
    }

    /// An invalid key never disables encryption, and a private key is never printed.
    #[test]
    fn misplaced_keys_are_reported_without_being_printed() {
        let root = tempfile::tempdir().unwrap();
        let (_, private) = key_pair(root.path());
        let secret = read_keys(&private.identity[0]).unwrap();
        let as_file = RecipientArguments {
            recipient: Vec::new(),
            recipients_file: private.identity,
        };
        let as_path = IdentityArguments {
            identity: vec![secret.clone().into()],
            ..IdentityArguments::default()
        };
        for (error, cause) in [
            (recipient("").load().err(), "no age public key"),
            (recipient("age1abc").load().err(), "not a valid age public key"),
            (recipient("ssh-ed25519 AAAA").load().err(), "an SSH key"),
            (recipient(&secret).load().err(), "a private key"),
            (as_file.load().err(), "a private key"),
            (as_path.load().err(), "in place of a file name"),
        ] {
            let error = error.expect(cause).to_string();
            assert!(error.contains(cause) && !is_private_key(&error), "{error}");
        }
    }

    #[test]
    fn identity_file_is_read_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let (_, identity) = key_pair(directory.path());
        identity.load().unwrap();
        std::fs::write(&identity.files()[0], "").unwrap();
        assert!(!identity.load().unwrap().is_empty());
    }
}

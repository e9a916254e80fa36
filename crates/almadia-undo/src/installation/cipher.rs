//! Encrypts and decrypts values as the API server's local providers do.
//!
//! A value is `k8s:enc:PROVIDER:v1:NAME:`, a random nonce and the ciphertext:
//! <https://github.com/kubernetes/apiserver/tree/master/pkg/storage/value/encrypt>.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{
    self, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use bytes::Bytes;
use poly1305::Poly1305;
use salsa20::XSalsa20;
use salsa20::cipher::{KeyInit, KeyIvInit, StreamCipher};

const MAGIC: &str = "k8s:enc:";

/// One way to store values. It lacks `Debug`, so that a secret cannot be printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Provider {
    Identity,
    Key(EncryptionKey),
}

/// A named secret whose length suits its cipher.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncryptionKey {
    /// `PROVIDER:v1:NAME`.
    name: String,
    cipher: Cipher,
    secret: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cipher {
    Cbc(&'static cipher::Algorithm),
    Gcm(&'static aead::Algorithm),
    Secretbox,
}

pub(super) fn is_encrypted(stored: &[u8]) -> bool {
    stored.starts_with(MAGIC.as_bytes())
}

impl Provider {
    /// Returns `None` if the provider has no keys of this length.
    pub(super) fn new(provider: &str, name: &str, secret: Vec<u8>) -> Option<Self> {
        let cipher = match (provider, secret.len()) {
            ("aescbc", 16) => Cipher::Cbc(&cipher::AES_128),
            ("aescbc", 24) => Cipher::Cbc(&cipher::AES_192),
            ("aescbc", 32) => Cipher::Cbc(&cipher::AES_256),
            ("aesgcm", 16) => Cipher::Gcm(&aead::AES_128_GCM),
            ("aesgcm", 24) => Cipher::Gcm(&aead::AES_192_GCM),
            ("aesgcm", 32) => Cipher::Gcm(&aead::AES_256_GCM),
            ("secretbox", 32) => Cipher::Secretbox,
            _ => return None,
        };
        let name = format!("{provider}:v1:{name}");
        Some(Self::Key(EncryptionKey { name, cipher, secret }))
    }

    /// The name as `--assume-readable` takes it.
    pub fn name(&self) -> &str {
        match self {
            Self::Identity => "identity",
            Self::Key(own) => &own.name,
        }
    }

    /// Returns the value to store at `key`.
    pub fn encrypt(&self, key: &[u8], plain: Bytes) -> Bytes {
        let Self::Key(own) = self else { return plain };
        let mut nonce = vec![0; own.nonce_bytes()];
        aws_lc_rs::rand::fill(&mut nonce).expect("the library aborts without a source of randomness");
        let data = own
            .seal(key, &nonce, plain.into())
            .expect("the secret and the nonce have the cipher's lengths");
        [MAGIC.as_bytes(), own.name.as_bytes(), b":", &nonce, &data]
            .concat()
            .into()
    }

    /// Returns `None` unless this provider has written the value.
    pub(super) fn decrypt(&self, key: &[u8], stored: &Bytes) -> Option<Bytes> {
        let Self::Key(own) = self else {
            return (!is_encrypted(stored)).then(|| stored.clone());
        };
        let rest = [MAGIC, &own.name, ":"]
            .iter()
            .try_fold(&stored[..], |rest, part| rest.strip_prefix(part.as_bytes()))?;
        let (nonce, data) = rest.split_at_checked(own.nonce_bytes())?;
        let plain = own.open(key, nonce, data.to_vec())?;
        // CBC has no authentication, and one wrong secret in 256 yields valid padding.
        almadia_kube::is_object(&plain).then(|| plain.into())
    }
}

impl EncryptionKey {
    fn nonce_bytes(&self) -> usize {
        match self.cipher {
            Cipher::Cbc(algorithm) => algorithm.block_len(),
            Cipher::Gcm(algorithm) => algorithm.nonce_len(),
            Cipher::Secretbox => size_of::<salsa20::XNonce>(),
        }
    }

    fn seal(&self, key: &[u8], nonce: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
        match self.cipher {
            Cipher::Cbc(algorithm) => {
                let cbc = UnboundCipherKey::new(algorithm, &self.secret)
                    .and_then(PaddedBlockEncryptingKey::cbc_pkcs7);
                let context = EncryptionContext::Iv128(nonce.try_into().ok()?);
                cbc.ok()?.less_safe_encrypt(&mut data, context).ok()?;
            }
            Cipher::Gcm(algorithm) => {
                let gcm = LessSafeKey::new(UnboundKey::new(algorithm, &self.secret).ok()?);
                let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
                gcm.seal_in_place_append_tag(nonce, Aad::from(key), &mut data)
                    .ok()?;
            }
            Cipher::Secretbox => {
                let (mut stream, mac) = self.secretbox(nonce)?;
                stream.apply_keystream(&mut data);
                data = [&mac.compute_unpadded(&data)[..], &data].concat();
            }
        }
        Some(data)
    }

    fn open(&self, key: &[u8], nonce: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
        match self.cipher {
            Cipher::Cbc(algorithm) => {
                let cbc = UnboundCipherKey::new(algorithm, &self.secret)
                    .and_then(PaddedBlockDecryptingKey::cbc_pkcs7);
                let context = DecryptionContext::Iv128(nonce.try_into().ok()?);
                Some(cbc.ok()?.decrypt(&mut data, context).ok()?.to_vec())
            }
            Cipher::Gcm(algorithm) => {
                let gcm = LessSafeKey::new(UnboundKey::new(algorithm, &self.secret).ok()?);
                let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
                Some(gcm.open_in_place(nonce, Aad::from(key), &mut data).ok()?.to_vec())
            }
            Cipher::Secretbox => {
                let (mut stream, mac) = self.secretbox(nonce)?;
                let (tag, text) = data.split_at_mut_checked(poly1305::BLOCK_SIZE)?;
                verify_slices_are_equal(tag, &mac.compute_unpadded(text)).ok()?;
                stream.apply_keystream(text);
                Some(text.to_vec())
            }
        }
    }

    /// The start of the key stream is the key of the authenticator: <https://nacl.cr.yp.to/secretbox.html>.
    fn secretbox(&self, nonce: &[u8]) -> Option<(XSalsa20, Poly1305)> {
        let mut stream = XSalsa20::new_from_slices(&self.secret, nonce).ok()?;
        let mut key = poly1305::Key::default();
        stream.apply_keystream(&mut key);
        Some((stream, Poly1305::new(&key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/kubernetes/test_installation.py` checks the formats against an API server.
    #[test]
    fn only_the_whole_value_and_the_right_secret_decrypt() {
        let plain = Bytes::from_static(b"k8s\0object");
        let aes = [16, 24, 32]
            .into_iter()
            .flat_map(|bytes| [("aescbc", bytes), ("aesgcm", bytes)]);
        for (name, bytes) in aes.chain([("secretbox", 32)]) {
            let provider =
                |seed: u16| Provider::new(name, "a:b", seed.to_le_bytes().repeat(bytes / 2)).unwrap();
            let stored = provider(0).encrypt(b"/key", plain.clone());
            assert_ne!(stored, provider(0).encrypt(b"/key", plain.clone()));
            assert_eq!(provider(0).decrypt(b"/key", &stored).unwrap(), plain);
            assert!((1..2000).all(|seed| provider(seed).decrypt(b"/key", &stored).is_none()));
            assert!(
                (0..stored.len()).all(|end| provider(0).decrypt(b"/key", &stored.slice(..end)).is_none())
            );
        }
    }
}

//! Reads the name of the encryption key from an encrypted value.
//!
//! A value is `k8s:enc:PROVIDER:VERSION:NAME:CIPHERTEXT`. The name may contain colons, as it does in k3s, and only the
//! API server's configuration says where it ends.

use crate::wire;

/// Maximum length of an encryption provider and key name. Longer ones are truncated.
const PROVIDER_BYTES_MAX: usize = 256;
const CBC_BLOCK_BYTES: usize = 16;
/// The providers whose ciphertext has any length and begins with random bytes.
const NONCE_PROVIDERS: [&str; 2] = ["aesgcm:", "secretbox:"];
/// About one nonce in a million begins with more name characters than this, followed by a colon.
const NONCE_TEXT_BYTES_MAX: usize = 6;

/// Returns whether two `provider` texts of [`crate::DecodeError::Encrypted`] name the same key. One of them may end
/// with bytes of a nonce that happen to look like a part of the name.
pub fn is_same_key(one: &str, other: &str) -> bool {
    let extends = |long: &str, short: &str| {
        let rest = long.strip_prefix(short).and_then(|rest| rest.strip_prefix(':'));
        rest.is_some_and(|rest| rest.len() <= NONCE_TEXT_BYTES_MAX)
    };
    let has_nonce = NONCE_PROVIDERS.iter().any(|name| one.starts_with(name));
    one == other || has_nonce && (extends(one, other) || extends(other, one))
}

/// Returns the key ID of a value that KMS v2 has encrypted: field 2 of its `EncryptedObject`.
pub fn kms_key_id(value: &[u8]) -> Option<String> {
    // The name of such a provider has no colon.
    let mut parts = value
        .strip_prefix(b"k8s:enc:kms:v2:")?
        .splitn(2, |byte| *byte == b':');
    let [id] = wire::pick(parts.nth(1)?, [2]).ok()?;
    wire::string(Some(id?)).ok()
}

/// Returns `PROVIDER:VERSION:NAME` with the longest plausible name. `value` lacks the leading `k8s:enc:`.
pub(crate) fn provider(value: &[u8]) -> String {
    let head = &value[..value.len().min(PROVIDER_BYTES_MAX)];
    let shortest = (0..head.len())
        .filter(|at| head[*at] == b':')
        .nth(2)
        .unwrap_or(head.len());
    let ends = (shortest..head.len())
        .take_while(|at| head[*at].is_ascii_alphanumeric() || b":-_.+/=@ ".contains(&head[*at]))
        .filter(|at| head[*at] == b':' && head[at - 1] != b':');
    let leaves_blocks =
        |at: &usize| value.starts_with(b"aescbc:") && (value.len() - at - 1).is_multiple_of(CBC_BLOCK_BYTES);
    let end = ends.clone().filter(leaves_blocks).last().or(ends.last());
    String::from_utf8_lossy(&head[..end.unwrap_or(shortest)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_distinguished_whatever_the_ciphertext_begins_with() {
        let names = [
            "key",
            "key-2026-03-01T10:05:11Z",
            "key-2026-03-01T10:05:12+01:00",
            "a:1",
            "a:2",
        ];
        for kind in ["aescbc", "aesgcm", "secretbox"] {
            let read = |name, start: &str| provider(format!("{kind}:v1:{name}:{start:\0<32}").as_bytes());
            for (one, other) in names.iter().flat_map(|one| names.map(|other| (*one, other))) {
                assert_eq!(read(one, ""), format!("{kind}:v1:{one}"));
                for start in ["", ":", "x:", "12:a:"] {
                    assert_eq!(is_same_key(&read(one, start), &read(other, "")), one == other);
                    assert_eq!(is_same_key(&read(one, ""), &read(other, start)), one == other);
                }
            }
        }
    }
}

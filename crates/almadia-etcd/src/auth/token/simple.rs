//! Signs etcd's "simple" tokens, so that every member can verify them.
//!
//! The secret is replicated, so members need not store tokens. The format resembles etcd's: letters, a dot and digits.
//!
//! ```text
//! token    letters "." auth revision, decimal
//! letters  two of a..p for each byte: HMAC-SHA256 32, format 1, valid until u64 (ms since 1970, big-endian), user's name
//! ```
//!
//! The MAC also covers the auth revision. This module does not read the clock.

use super::Claims;
use aws_lc_rs::hmac;

/// Token format version. A new format must change it, so that different releases do not misread each other's tokens.
const FORMAT: u8 = 1;

/// Domain separator, in case the same secret signs other messages in the future.
const PURPOSE: &[u8] = b"almadia simple token\0";

const CODE_BYTES: usize = 32;

/// Length of the fields before the user name.
const FIXED_BYTES: usize = CODE_BYTES + 1 + 8;

/// Maximum token length, which depends on the user name. Longer tokens are rejected without parsing.
const TOKEN_CHARACTERS_MAX: usize = 16 * 1024;

/// Signs a token for these claims; members verify it with the same secret.
pub(super) fn seal(secret: &[u8], claims: &Claims) -> String {
    let body = body(claims);
    let code = hmac::sign(&key(secret), &signed(&body, claims.revision));
    let mut token = String::with_capacity(2 * (CODE_BYTES + body.len()) + 21);
    for byte in code.as_ref().iter().chain(&body) {
        token.push(letter(byte >> 4));
        token.push(letter(byte & 15));
    }
    token.push('.');
    token.push_str(&claims.revision.to_string());
    token
}

/// Returns the claims of a token, if it was signed with this secret and is valid at `now_ms`.
pub(super) fn open(secret: &[u8], token: &str, now_ms: u64) -> Option<Claims> {
    if secret.is_empty() || token.len() > TOKEN_CHARACTERS_MAX {
        return None;
    }
    let (letters, revision) = token.split_once('.')?;
    let revision = number(revision)?;
    let bytes = bytes(letters)?;
    let (code, body) = bytes.split_at_checked(CODE_BYTES)?;
    if bytes.len() < FIXED_BYTES || body[0] != FORMAT {
        return None;
    }
    hmac::verify(&key(secret), &signed(body, revision), code).ok()?;
    let until = body[1..9].try_into().expect("the range is eight bytes long");
    let claims = Claims {
        user: String::from_utf8(body[9..].to_vec()).ok()?,
        revision,
        until_ms: Some(u64::from_be_bytes(until)),
    };
    claims.holds_at(now_ms).then_some(claims)
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

fn body(claims: &Claims) -> Vec<u8> {
    let mut body = vec![FORMAT];
    body.extend_from_slice(&claims.until_ms.unwrap_or(u64::MAX).to_be_bytes());
    body.extend_from_slice(claims.user.as_bytes());
    body
}

fn signed(body: &[u8], revision: u64) -> Vec<u8> {
    [PURPOSE, &revision.to_be_bytes(), body].concat()
}

fn letter(nibble: u8) -> char {
    char::from(b'a' + nibble)
}

fn bytes(letters: &str) -> Option<Vec<u8>> {
    let nibble = |letter: u8| letter.checked_sub(b'a').filter(|nibble| *nibble < 16);
    let (pairs, rest) = letters.as_bytes().as_chunks::<2>();
    let bytes = pairs
        .iter()
        .map(|[high, low]| Some(nibble(*high)? << 4 | nibble(*low)?));
    rest.is_empty().then(|| bytes.collect())?
}

/// Parses a number in canonical form only, so that each token has a single encoding.
fn number(digits: &str) -> Option<u64> {
    let number: u64 = digits.parse().ok()?;
    (number.to_string() == digits).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn claims() -> Claims {
        Claims {
            user: "ann".to_owned(),
            revision: 7,
            until_ms: Some(5000),
        }
    }

    /// Pins the format, because the next release must accept this release's tokens.
    #[test]
    fn golden_token_round_trips() {
        let token = seal(b"secret", &claims());
        let golden = "gpgjeljpjofgpgglljpmgaldpofdknocckaekaonadlbpinogocldgdigabahika\
                      abaaaaaaaaaaaabdiigbgogo.7";
        assert_eq!(token, golden);
        assert_eq!(open(b"secret", &token, 4999), Some(claims()));
    }

    #[test]
    fn rejects_expired_token_and_wrong_secret() {
        let token = seal(b"secret", &claims());
        assert_eq!(open(b"secret", &token, 5000), None, "its time is over");
        assert_eq!(open(b"another", &token, 0), None);
        assert_eq!(
            open(b"", &seal(b"", &claims()), 0),
            None,
            "no secret signs nothing"
        );
    }

    #[test]
    fn rejects_tampered_token() {
        let token = seal(b"secret", &claims());
        for at in 0..token.len() {
            for with in ["a", "p", "q", ".", "0", "7", "8", "", "aa"] {
                let changed = format!("{}{with}{}", &token[..at], &token[at + 1..]);
                if changed != token {
                    assert_eq!(open(b"secret", &changed, 0), None, "{changed}");
                }
            }
        }
        for changed in [
            format!("{token}0"),
            format!("{token} "),
            format!("a{token}"),
            token.replace('.', ".0"),
            token.replace('.', ".+"),
        ] {
            assert_eq!(open(b"secret", &changed, 0), None, "{changed}");
        }
        let other = Claims {
            user: "root".to_owned(),
            ..claims()
        };
        assert_ne!(seal(b"secret", &other)[..2 * CODE_BYTES], token[..2 * CODE_BYTES]);
    }

    proptest! {
        #[test]
        fn arbitrary_claims_round_trip(user in ".{0,40}", revision: u64, until: u64) {
            let claims = Claims { user, revision, until_ms: Some(until) };
            let found = open(b"secret", &seal(b"secret", &claims), until.saturating_sub(1));
            prop_assert_eq!(found, (until > 0).then_some(claims));
        }

        #[test]
        fn rejects_arbitrary_text(text in ".{0,120}", letters in "[a-p]{82,100}\\.[0-9]{1,20}") {
            prop_assert_eq!(open(b"secret", &text, 0), None);
            prop_assert_eq!(open(b"secret", &letters, 0), None);
        }
    }
}

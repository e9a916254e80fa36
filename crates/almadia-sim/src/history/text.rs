//! Escapes keys and values as ASCII, reversibly.

/// Percent-encodes `%` and all bytes that are not printable ASCII.
pub fn shown(bytes: &[u8]) -> String {
    let mut shown = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b'%' | 0..=0x1f | 0x7f.. => shown.push_str(&format!("%{byte:02x}")),
            _ => shown.push(char::from(*byte)),
        }
    }
    shown
}

/// Decodes percent-encoded text. Returns `None` if it is malformed.
pub(super) fn of_shown(shown: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(shown.len());
    let mut rest = shown.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let digits = rest.get(..2)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return None;
        }
        let digits = std::str::from_utf8(digits).ok()?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        rest = &rest[2..];
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_round_trips_all_bytes() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(of_shown(&shown(&all)), Some(all));
        assert_eq!(shown(b"a/b c"), "a/b c");
        assert_eq!(shown(b"50%\0"), "50%25%00");
    }

    #[test]
    fn rejects_malformed_escapes() {
        for shown in ["%", "a%1", "%+1", "%zz"] {
            assert_eq!(of_shown(shown), None, "{shown}");
        }
    }
}

//! Decodes the Huffman code of HPACK (RFC 7541, appendix B).

use httlib_huffman::DecoderSpeed;

/// Decodes `bytes`. Returns `None` for an unknown code, or if the padding is not a prefix of the EOS symbol.
pub fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut decoded, mut encoded) = (Vec::new(), Vec::new());
    httlib_huffman::decode(bytes, &mut decoded, DecoderSpeed::FourBits).ok()?;
    // The library also accepts padding with zeros. Only unknown trailers get here, so the second pass costs nothing.
    httlib_huffman::encode(&decoded, &mut encoded).ok()?;
    (encoded == bytes).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of RFC 7541, appendix C.4 and C.6.
    #[test]
    fn decodes_rfc_examples() {
        let host = [
            0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff,
        ];
        assert_eq!(decode(&host).as_deref(), Some(&b"www.example.com"[..]));
        assert_eq!(
            decode(&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]).as_deref(),
            Some(&b"no-cache"[..])
        );
        assert_eq!(decode(&[0x64, 0x02]).as_deref(), Some(&b"302"[..]));
        assert_eq!(decode(&[]).as_deref(), Some(&b""[..]));
    }

    #[test]
    fn invalid_padding_is_rejected() {
        assert_eq!(decode(&[0x64, 0x03, 0x00]).map(|text| text.len()), None);
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff]), None);
    }

    proptest::proptest! {
        #[test]
        fn every_valid_code_is_accepted(text: Vec<u8>) {
            let mut encoded = Vec::new();
            httlib_huffman::encode(&text, &mut encoded).unwrap();
            proptest::prop_assert_eq!(decode(&encoded), Some(text));
        }
    }
}

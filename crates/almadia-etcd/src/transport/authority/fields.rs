//! Replaces unacceptable `:authority` values in HPACK header blocks (RFC 7541).
//!
//! A value that enters the dynamic table is replaced by one of the same decoded length, so the library evicts the same
//! entries as the client. Only the values of `:authority` are decoded; all other fields are skipped.

use httlib_huffman::DecoderSpeed;
use std::borrow::Cow;
use tonic::codegen::http::{HeaderValue, uri::Authority};

/// Filler character for replaced values. It is valid in a URI but never occurs in a host name.
const PLACEHOLDER: u8 = b'!';

const NAME: &[u8] = b":authority";

/// The Huffman encoding of [`NAME`]. Each string has exactly one valid encoding.
const NAME_HUFFMAN: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];

/// Static table index of `:authority`, whose value is empty.
const STATIC_INDEX: u8 = 1;

/// The index of the newest entry of the dynamic table.
const DYNAMIC_INDEX_MIN: u32 = 62;

/// Returns whether `authority` is a placeholder, which carries no information about the original host.
pub(crate) fn is_placeholder(authority: &str) -> bool {
    !authority.is_empty() && authority.bytes().all(|byte| byte == PLACEHOLDER)
}

/// The input violates the protocol.
pub(super) struct MalformedHeaderBlock;

/// Rewrites the header blocks of one connection, in their order.
#[derive(Default)]
pub(super) struct FieldRewriter {
    /// Bit `n` is set if the `n`-th newest entry of the dynamic table is named `:authority`. Eviction removes the
    /// oldest entries and changes no other index, so it needs no tracking. The table's 4096 bytes hold at most 128
    /// entries.
    authority_entries: u128,
}

impl FieldRewriter {
    /// Returns the rewritten block, or `None` if the block needs no change.
    pub(super) fn rewrite(&mut self, block: &[u8]) -> Result<Option<Vec<u8>>, MalformedHeaderBlock> {
        let mut rewritten = Vec::new();
        let mut copied = 0;
        let mut reader = HpackReader(block);
        while let Some(&first) = reader.0.first() {
            let Some(edit) = self.field(first, &mut reader)? else {
                continue;
            };
            let end = block.len() - reader.0.len();
            // One allocation for the usual block, which has one edit.
            rewritten.reserve(block.len() - copied + edit.placeholder_len + 2);
            rewritten.extend_from_slice(&block[copied..end - edit.removed_len]);
            rewritten.extend(edit.new_field);
            push_integer(&mut rewritten, 0, 7, edit.placeholder_len);
            rewritten.resize(rewritten.len() + edit.placeholder_len, PLACEHOLDER);
            copied = end;
        }
        if copied == 0 {
            return Ok(None);
        }
        rewritten.extend_from_slice(&block[copied..]);
        Ok(Some(rewritten))
    }

    /// Reads one field representation (section 6), which begins with the byte `first`.
    fn field(
        &mut self,
        first: u8,
        reader: &mut HpackReader<'_>,
    ) -> Result<Option<FieldEdit>, MalformedHeaderBlock> {
        match first {
            // An indexed field. Dynamic entries were replaced when they entered the table.
            0x80.. => Ok(
                (reader.integer(7)? == u32::from(STATIC_INDEX)).then_some(FieldEdit {
                    removed_len: 1,
                    new_field: Some(STATIC_INDEX),
                    placeholder_len: 1,
                }),
            ),
            0x40.. => self.literal(reader, true),
            // A dynamic table size update.
            0x20.. => reader.integer(5).map(|_| None),
            _ => self.literal(reader, false),
        }
    }

    fn literal(
        &mut self,
        reader: &mut HpackReader<'_>,
        enters_table: bool,
    ) -> Result<Option<FieldEdit>, MalformedHeaderBlock> {
        let is_authority = match reader.integer(if enters_table { 6 } else { 4 })? {
            0 => reader.string()?.is_authority_name(),
            index @ DYNAMIC_INDEX_MIN.. => {
                let entries = self.authority_entries.checked_shr(index - DYNAMIC_INDEX_MIN);
                entries.is_some_and(|entries| entries & 1 == 1)
            }
            index => index == u32::from(STATIC_INDEX),
        };
        let len_before = reader.0.len();
        let value = reader.string()?;
        if enters_table {
            self.authority_entries = self.authority_entries << 1 | u128::from(is_authority);
        }
        if !is_authority {
            return Ok(None);
        }
        let value = value.decode()?;
        // A placeholder cannot be empty, and a longer entry would make the library evict what the client still uses.
        // Encoders have no reason to add the empty authority: it is in the static table.
        if !needs_replacing(&value) || (value.is_empty() && enters_table) {
            return Ok(None);
        }
        Ok(Some(FieldEdit {
            removed_len: len_before - reader.0.len(),
            new_field: None,
            placeholder_len: value.len().max(1),
        }))
    }
}

/// An edit that replaces the end of the last parsed field with a string literal of placeholder characters.
struct FieldEdit {
    removed_len: usize,
    /// The first byte of the replacement, if the whole field is removed.
    new_field: Option<u8>,
    placeholder_len: usize,
}

/// Returns whether h2 rejects this authority although it is a valid field value. Control characters are not replaced.
fn needs_replacing(authority: &[u8]) -> bool {
    Authority::try_from(authority).is_err() && HeaderValue::from_bytes(authority).is_ok()
}

/// Appends an integer (section 5.1) that shares its first byte with `flags`.
pub(super) fn push_integer(into: &mut Vec<u8>, flags: u8, prefix_bits: u32, value: usize) {
    let prefix_max = (1 << prefix_bits) - 1;
    into.push(flags | value.min(prefix_max) as u8);
    let Some(mut rest) = value.checked_sub(prefix_max) else {
        return;
    };
    while rest >= 0x80 {
        into.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    into.push(rest as u8);
}

/// The unread part of a header block.
struct HpackReader<'a>(&'a [u8]);

impl<'a> HpackReader<'a> {
    fn byte(&mut self) -> Result<u8, MalformedHeaderBlock> {
        self.0.split_off_first().copied().ok_or(MalformedHeaderBlock)
    }

    /// Reads an integer (section 5.1) of at most five bytes, as h2 does.
    fn integer(&mut self, prefix_bits: u32) -> Result<u32, MalformedHeaderBlock> {
        let prefix_max = (1 << prefix_bits) - 1;
        let mut value = u32::from(self.byte()?) & prefix_max;
        if value < prefix_max {
            return Ok(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(MalformedHeaderBlock)
    }

    fn string(&mut self) -> Result<StringLiteral<'a>, MalformedHeaderBlock> {
        let is_huffman = self.0.first().is_some_and(|&first| first >= 0x80);
        let len = self.integer(7)? as usize;
        let bytes = self.0.split_off(..len).ok_or(MalformedHeaderBlock)?;
        Ok(StringLiteral { is_huffman, bytes })
    }
}

/// An encoded string literal (section 5.2).
struct StringLiteral<'a> {
    is_huffman: bool,
    bytes: &'a [u8],
}

impl<'a> StringLiteral<'a> {
    fn is_authority_name(&self) -> bool {
        self.bytes == if self.is_huffman { NAME_HUFFMAN } else { NAME }
    }

    fn decode(&self) -> Result<Cow<'a, [u8]>, MalformedHeaderBlock> {
        if !self.is_huffman {
            return Ok(Cow::Borrowed(self.bytes));
        }
        let mut decoded = Vec::with_capacity(self.bytes.len() * 2);
        httlib_huffman::decode(self.bytes, &mut decoded, DecoderSpeed::FourBits)
            .map_err(|_| MalformedHeaderBlock)?;
        Ok(Cow::Owned(decoded))
    }
}

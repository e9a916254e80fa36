//! Decodes numbers and byte strings from untrusted bytes, and encodes them.
//!
//! Fixed numbers are little-endian; small numbers are LEB128 varints. Decoding never panics and never allocates based
//! on a length in the input. It returns `None` for truncated or out-of-range input.

/// A cursor over unread bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldReader<'a>(pub(super) &'a [u8]);

impl<'a> FieldReader<'a> {
    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.take(2)
            .map(|bytes| u16::from_le_bytes(bytes.try_into().expect("two bytes were taken")))
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.take(4)
            .map(|bytes| u32::from_le_bytes(bytes.try_into().expect("four bytes were taken")))
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.take(8)
            .map(|bytes| u64::from_le_bytes(bytes.try_into().expect("eight bytes were taken")))
    }

    /// Reads a revision or revision count, which must fit the API's signed type.
    pub(super) fn i64(&mut self) -> Option<i64> {
        self.u64().and_then(|number| i64::try_from(number).ok())
    }

    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut number = 0_u64;
        for (position, byte) in self.0.iter().enumerate().take(10) {
            let low = u64::from(byte & 0x7f);
            if position == 9 && low > 1 {
                return None;
            }
            number |= low << (7 * position);
            if byte & 0x80 == 0 {
                self.0 = &self.0[position + 1..];
                return Some(number);
            }
        }
        None
    }

    pub(super) fn is_done(&self) -> bool {
        self.0.is_empty()
    }
}

/// Appends `number` as a LEB128 varint.
pub(super) fn put_varint(into: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

pub(super) fn put_u16(into: &mut Vec<u8>, number: u16) {
    into.extend_from_slice(&number.to_le_bytes());
}

pub(super) fn put_u32(into: &mut Vec<u8>, number: u32) {
    into.extend_from_slice(&number.to_le_bytes());
}

pub(super) fn put_u64(into: &mut Vec<u8>, number: u64) {
    into.extend_from_slice(&number.to_le_bytes());
}

/// Appends a revision, which is never negative.
pub(super) fn put_i64(into: &mut Vec<u8>, number: i64) {
    put_u64(into, u64::try_from(number).expect("revisions are not negative"));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Any number round-trips, and trailing bytes are not consumed.
        #[test]
        fn varint_round_trips(number: u64, tail: Vec<u8>) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, number);
            bytes.extend_from_slice(&tail);
            let mut fields = FieldReader(&bytes);
            prop_assert_eq!(fields.varint(), Some(number));
            prop_assert_eq!(fields.0, &tail[..]);
        }

        #[test]
        fn decode_does_not_panic_on_arbitrary_bytes(bytes: Vec<u8>) {
            let mut fields = FieldReader(&bytes);
            while fields.varint().is_some() {}
            let mut fields = FieldReader(&bytes);
            while fields.u64().is_some() || fields.u32().is_some() || fields.u8().is_some() {}
        }
    }
}

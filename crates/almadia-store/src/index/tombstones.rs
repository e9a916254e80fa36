//! Packs the tombstones of a leaf's deleted keys into two to four bytes each.
//!
//! A tombstone is only a key and a position, so the index needs no record for it. Deleting therefore copies no keys and
//! hardly enlarges the index, which matters most when memory is short.

use super::leaf::{LEAF_MAX, below};
use crate::record::Position;
use almadia_command::Revision;
use prost::encoding::{decode_varint, encode_varint};
use triomphe::ThinArc;

/// Fixed memory overhead of the packed positions.
const OVERHEAD_BYTES: usize = 24;

/// The position of the tombstone for each key whose newest version it is.
#[derive(Clone, Default)]
pub(super) struct LeafTombstones {
    /// Bit `i` is set if key `i` has a tombstone here.
    slots: u64,
    /// In slot order, the differences in revision and sub-revision from the preceding tombstone, as zigzag varints.
    packed: Option<ThinArc<(), u8>>,
}

impl LeafTombstones {
    pub(super) fn slots(&self) -> u64 {
        self.slots
    }

    pub(super) fn bytes(&self) -> usize {
        (self.packed.as_ref()).map_or(0, |packed| OVERHEAD_BYTES + packed.slice.len())
    }

    #[inline(always)]
    pub(super) fn get(&self, slot: usize) -> Option<Position> {
        (self.slots & 1 << slot != 0).then(|| self.unpack(slot))?
    }

    #[inline(never)]
    fn unpack(&self, slot: usize) -> Option<Position> {
        self.positions().nth(self.count_before(slot))
    }

    /// Iterates over the slots and their positions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, Position)> {
        let slots = (0..LEAF_MAX).filter(|slot| self.slots & 1 << slot != 0);
        slots.zip(self.positions())
    }

    /// Returns the slots of the tombstones up to `revision`.
    pub(super) fn slots_up_to(&self, revision: Revision) -> u64 {
        let old = self.iter().filter(|(_, position)| position.0 <= revision);
        old.fold(0, |slots, (slot, _)| slots | 1 << slot)
    }

    /// Adds the tombstone of a key that has none.
    pub(super) fn add(&mut self, slot: usize, position: Position) {
        let mut positions = Vec::with_capacity(LEAF_MAX);
        positions.extend(self.positions());
        positions.insert(self.count_before(slot), position);
        *self = Self::pack(self.slots | 1 << slot, positions);
    }

    /// Removes the tombstones of the keys whose bits are set in `slots`.
    pub(super) fn clear(&mut self, slots: u64) {
        if self.slots & slots != 0 {
            let kept = self.iter().filter(|(slot, _)| slots & 1 << slot == 0);
            *self = Self::pack(self.slots & !slots, kept.map(|(_, position)| position));
        }
    }

    /// Renumbers the slots for a new key.
    pub(super) fn insert_gap(&mut self, slot: usize) {
        self.slots = self.slots & below(slot) | (self.slots & !below(slot)) << 1;
    }

    /// Renumbers the slots for the removal of a key that has no tombstone here.
    pub(super) fn remove_gap(&mut self, slot: usize) {
        self.slots = self.slots & below(slot) | (self.slots >> 1) & !below(slot);
    }

    pub(super) fn split_off(&mut self, slot: usize) -> Self {
        let right = Self::pack(self.slots >> slot, self.positions().skip(self.count_before(slot)));
        self.clear(!below(slot));
        right
    }

    /// Appends the tombstones of a leaf whose keys begin at slot `at`.
    pub(super) fn append(&mut self, at: usize, right: &Self) {
        *self = Self::pack(
            self.slots | right.slots << at,
            self.positions().chain(right.positions()),
        );
    }

    fn count_before(&self, slot: usize) -> usize {
        (self.slots & below(slot)).count_ones() as usize
    }

    fn positions(&self) -> impl Iterator<Item = Position> {
        let mut bytes = self.packed.as_ref().map_or(&[][..], |packed| &packed.slice);
        let mut numbers = [0_i64; 2];
        std::iter::from_fn(move || {
            bytes.first()?;
            for number in &mut numbers {
                let zigzag = decode_varint(&mut bytes).expect("packed positions never leave memory");
                *number = number.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
            Some((Revision(numbers[0]), numbers[1] as u32))
        })
    }

    fn pack(slots: u64, positions: impl IntoIterator<Item = Position>) -> Self {
        if slots == 0 {
            return Self::default();
        }
        let (mut bytes, mut last) = (Vec::with_capacity(4 * LEAF_MAX), Position::default());
        for (revision, sub) in positions {
            for difference in [
                revision.0.wrapping_sub(last.0.0),
                i64::from(sub) - i64::from(last.1),
            ] {
                encode_varint((difference << 1 ^ difference >> 63).cast_unsigned(), &mut bytes);
            }
            last = (revision, sub);
        }
        let packed = Some(ThinArc::from_header_and_slice((), &bytes));
        Self { slots, packed }
    }
}

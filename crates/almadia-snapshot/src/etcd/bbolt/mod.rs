//! Reads and writes bbolt's file format, version 2, as a stream of pages.
//!
//! The layout is that of `internal/common` in <https://github.com/etcd-io/bbolt> 1.5.0, little-endian:
//!
//! ```text
//! page:           id u64, flags u16, element count u16, further pages u32, elements, their keys and values
//! branch element: offset u32, key length u32, child page u64               offsets count from the element
//! leaf element:   flags u32, offset u32, key length u32, value length u32
//! bucket's value: root page u64, sequence u64; with root 0 its only page follows
//! pages 0 and 1:  header, magic u32, version u32, page size u32, flags u32, root bucket,
//!                 freelist page u64, page count u64, transaction u64, FNV-1a from the magic on u64
//! ```

mod reader;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{BucketBuilder, FileLayout, PageWriter};

pub(super) const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

pub(super) const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;
const META_BYTES: usize = 64;

const BRANCH_PAGE: u16 = 0x01;
const LEAF_PAGE: u16 = 0x02;
const META_PAGE: u16 = 0x04;
const FREELIST_PAGE: u16 = 0x10;

/// The flag of a leaf element that holds a bucket.
const BUCKET_ELEMENT: u32 = 1;

/// Returns the 64-bit FNV-1a hash of the fields before the checksum.
fn meta_checksum(meta: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    meta[..META_BYTES - size_of::<u64>()]
        .iter()
        .fold(OFFSET_BASIS, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(PRIME)
        })
}

//! Traverses the buckets of a bbolt file, keeping one root-to-leaf path in memory.
//!
//! Each page is visited at most once and yields at most its own size, so traversal takes linear time on any input.

use super::{
    BRANCH_PAGE, BUCKET_BYTES, BUCKET_ELEMENT, ELEMENT_BYTES, HEADER_BYTES, LEAF_PAGE, MAGIC, META_BYTES,
    VERSION, meta_checksum,
};
use crate::etcd::{ReadError, damaged};
use bytes::{Buf, Bytes};
use std::io::{Read, Seek, SeekFrom};

/// Maximum size of a root-to-leaf path, beyond which the file is corrupt. A leaf holds only a few values larger than a
/// page.
const PATH_BYTES_MAX: u64 = 256 << 20;
const DEPTH_MAX: usize = 64;

/// Maximum number of top-level buckets. etcd has ten, and each walk may read the whole file.
const BUCKETS_MAX: usize = 64;

pub(crate) struct Reader<F> {
    file: F,
    meta: Meta,
}

#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    is_bucket: bool,
}

/// An iterator over a bucket's entries in key order. It stops after the first error.
pub(crate) struct Entries<'a, F> {
    reader: &'a mut Reader<F>,
    path: Vec<Node>,
    /// Bitmap of visited pages.
    visited: Vec<u8>,
    last_key: Bytes,
}

struct Node {
    page: Bytes,
    is_leaf: bool,
    elements: std::ops::Range<usize>,
    /// End offset of the previous element's data.
    consumed: usize,
}

impl<F: Read + Seek> Reader<F> {
    pub(crate) fn open(mut file: F) -> Result<Self, ReadError> {
        // bbolt falls back to the other meta page. That is an older state, which a restore must not choose silently.
        let first = Meta::read(&mut file, 0)?;
        let second = Meta::read(&mut file, first.page_bytes)?;
        let meta = std::cmp::max_by_key(first, second, |meta| meta.transaction);
        if file.seek(SeekFrom::End(0))? < meta.pages.saturating_mul(meta.page_bytes) {
            return Err(ReadError::Cut);
        }
        Ok(Self { file, meta })
    }

    /// Returns the database size in bytes, up to the last allocated page.
    pub(crate) fn bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// The names of the top-level buckets, in order.
    pub(crate) fn bucket_names(&mut self) -> Result<Vec<String>, ReadError> {
        let buckets = self.walk(self.meta.root, Bytes::new())?.take(BUCKETS_MAX + 1);
        let names: Vec<String> = buckets
            .map(|entry| entry.map(|entry| String::from_utf8_lossy(&entry.key).into_owned()))
            .collect::<Result<_, _>>()?;
        if names.len() > BUCKETS_MAX {
            return Err(damaged(format!(
                "the database has more than {BUCKETS_MAX} buckets"
            )));
        }
        Ok(names)
    }

    /// Returns an iterator over the named top-level bucket, if it exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Entries<'_, F>>, ReadError> {
        let mut buckets = self.walk(self.meta.root, Bytes::new())?;
        let found = buckets.find(|entry| entry.as_ref().map_or(true, |entry| entry.key == name));
        let Some(Entry {
            mut value, is_bucket, ..
        }) = found.transpose()?
        else {
            return Ok(None);
        };
        if !is_bucket || value.len() < BUCKET_BYTES {
            return Err(damaged(format!("\"{name}\" is not a bucket")));
        }
        let inline = value.split_off(BUCKET_BYTES);
        self.walk(value.get_u64_le(), inline).map(Some)
    }

    fn walk(&mut self, root: u64, inline: Bytes) -> Result<Entries<'_, F>, ReadError> {
        let visited = vec![0; self.meta.pages.div_ceil(8) as usize];
        let mut entries = Entries {
            reader: self,
            path: Vec::new(),
            visited,
            last_key: Bytes::new(),
        };
        let page = if root == 0 {
            inline
        } else {
            entries.read_page(root)?
        };
        entries.path.push(Node::new(page)?);
        Ok(entries)
    }
}

impl Meta {
    fn read(file: &mut (impl Read + Seek), offset: u64) -> Result<Self, ReadError> {
        let mut bytes = [0; META_BYTES];
        file.seek(SeekFrom::Start(offset + HEADER_BYTES as u64))?;
        file.read_exact(&mut bytes)?;
        let mut fields = &bytes[..];
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| fields.get_u32_le());
        let [root, _sequence, _freelist, pages, transaction, checksum] =
            [(); 6].map(|()| fields.get_u64_le());
        if magic != MAGIC || checksum != meta_checksum(&bytes) || !(512..=1 << 24).contains(&page_bytes) {
            return Err(damaged("a meta page is invalid"));
        }
        if version != VERSION {
            return Err(ReadError::Unsupported(format!("bbolt format {version}")));
        }
        Ok(Self {
            page_bytes: page_bytes.into(),
            root,
            pages,
            transaction,
        })
    }
}

impl Node {
    fn new(page: Bytes) -> Result<Self, ReadError> {
        let mut header = page
            .get(size_of::<u64>()..HEADER_BYTES)
            .ok_or_else(|| damaged("a bucket has no page"))?;
        let (flags, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
        let consumed = HEADER_BYTES + count * ELEMENT_BYTES;
        if ![BRANCH_PAGE, LEAF_PAGE].contains(&flags) || consumed > page.len() {
            return Err(damaged("a page is neither a branch nor a leaf"));
        }
        Ok(Self {
            page,
            is_leaf: flags == LEAF_PAGE,
            elements: 0..count,
            consumed,
        })
    }

    fn child(&self, at: usize) -> u64 {
        (&self.page[at + ELEMENT_BYTES - size_of::<u64>()..]).get_u64_le()
    }

    /// Returns the lower bound of the keys in a branch's child.
    fn first_key_of(&self, number: usize) -> Option<&[u8]> {
        let element = &self.page[HEADER_BYTES + number * ELEMENT_BYTES..];
        let mut fields = element;
        let [offset, len] = [(); 2].map(|()| fields.get_u32_le() as usize);
        element.get(offset..)?.get(..len)
    }

    fn entry(&mut self, at: usize) -> Result<Entry, ReadError> {
        let mut element = &self.page[at..];
        let is_bucket = element.get_u32_le() & BUCKET_ELEMENT != 0;
        let mut end = at;
        let [key, value, end] = [(); 3].map(|()| {
            end = end.saturating_add(element.get_u32_le() as usize);
            end
        });
        if key < self.consumed || end > self.page.len() {
            return Err(damaged("an entry extends past the end of its page"));
        }
        self.consumed = end;
        Ok(Entry {
            key: self.page.slice(key..value),
            value: self.page.slice(value..end),
            is_bucket,
        })
    }
}

impl<F: Read + Seek> Entries<'_, F> {
    /// Moves a new iterator to the leaf that `key` belongs in. Smaller keys of that leaf are still returned.
    pub(crate) fn descend_to(&mut self, key: &[u8]) -> Result<(), ReadError> {
        while let Some(node) = self.path.last_mut().filter(|node| !node.is_leaf) {
            let later_children = node.elements.clone().skip(1);
            let skipped = later_children
                .take_while(|number| node.first_key_of(*number).is_some_and(|first| first <= key));
            let Some(number) = node.elements.nth(skipped.count()) else {
                break;
            };
            let child = node.child(HEADER_BYTES + number * ELEMENT_BYTES);
            let page = self.read_page(child)?;
            self.path.push(Node::new(page)?);
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<Entry>, ReadError> {
        while let Some(node) = self.path.last_mut() {
            let Some(at) = node
                .elements
                .next()
                .map(|number| HEADER_BYTES + number * ELEMENT_BYTES)
            else {
                self.path.pop();
                continue;
            };
            if node.is_leaf {
                let entry = node.entry(at)?;
                if std::mem::replace(&mut self.last_key, entry.key.clone()) >= entry.key {
                    return Err(damaged("keys are out of order"));
                }
                return Ok(Some(entry));
            }
            let child = node.child(at);
            let page = self.read_page(child)?;
            self.path.push(Node::new(page)?);
        }
        Ok(None)
    }

    fn read_page(&mut self, id: u64) -> Result<Bytes, ReadError> {
        self.visit(id)?;
        let page_bytes = self.reader.meta.page_bytes;
        let mut page = vec![0; page_bytes as usize];
        self.reader.file.seek(SeekFrom::Start(id * page_bytes))?;
        self.reader.file.read_exact(&mut page)?;
        let mut header = &page[..];
        let (found, _flags_and_count, further) = (
            header.get_u64_le(),
            header.get_u32_le(),
            u64::from(header.get_u32_le()),
        );
        let (bytes, held) = (
            (1 + further) * page_bytes,
            self.path.iter().map(|node| node.page.len() as u64).sum::<u64>(),
        );
        if found != id || held + bytes > PATH_BYTES_MAX || self.path.len() == DEPTH_MAX {
            return Err(damaged(format!("page {id} is invalid")));
        }
        (id + 1..=id + further).try_for_each(|id| self.visit(id))?;
        page.resize(bytes as usize, 0);
        self.reader.file.read_exact(&mut page[page_bytes as usize..])?;
        Ok(page.into())
    }

    fn visit(&mut self, id: u64) -> Result<(), ReadError> {
        let (byte, bit) = ((id / 8) as usize, 1 << (id % 8));
        if id >= self.reader.meta.pages || self.visited[byte] & bit != 0 {
            return Err(damaged(format!("page {id} is out of range or referenced twice")));
        }
        self.visited[byte] |= bit;
        Ok(())
    }
}

impl<F: Read + Seek> Iterator for Entries<'_, F> {
    type Item = Result<Entry, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().inspect_err(|_| self.path.clear()).transpose()
    }
}

//! Builds a bbolt file from sorted entries, children before parents, without seeking.

use super::{
    BRANCH_PAGE, BUCKET_ELEMENT, ELEMENT_BYTES, FREELIST_PAGE, HEADER_BYTES, LEAF_PAGE, MAGIC, META_PAGE,
    VERSION, meta_checksum,
};
use bytes::BufMut;
use std::io::{self, Write};

const PAGE_BYTES: usize = 4096;

/// The empty freelist follows the two meta pages; the trees follow it.
const FREELIST_ID: u64 = 2;

/// Writes all pages after the meta pages and the freelist.
pub(crate) struct PageWriter<'a> {
    out: &'a mut dyn Write,
    next_id: u64,
    page: Vec<u8>,
}

/// The values for the meta pages, which are known only after the last page is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileLayout {
    root: u64,
    pages: u64,
}

/// The unfinished nodes of a bucket: its last leaf, followed by that leaf's ancestors.
#[derive(Default)]
pub(crate) struct BucketBuilder(Vec<Node>);

#[derive(Default)]
struct Node {
    elements: Vec<PageElement>,
    data: Vec<u8>,
}

#[derive(Clone, Copy)]
struct PageElement {
    key_len: usize,
    target: ElementPayload,
}

#[derive(Clone, Copy)]
enum ElementPayload {
    Value { flags: u32, len: usize },
    Child(u64),
}

impl<'a> PageWriter<'a> {
    pub(crate) fn new(out: &'a mut dyn Write) -> Self {
        Self {
            out,
            next_id: FREELIST_ID + 1,
            page: Vec::new(),
        }
    }

    /// Appends an entry. Keys must be in ascending order.
    pub(crate) fn put(&mut self, tree: &mut BucketBuilder, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.add(
            tree,
            0,
            key,
            value,
            ElementPayload::Value {
                flags: 0,
                len: value.len(),
            },
        )
    }

    /// Appends a nested bucket. Names must be in ascending order.
    pub(crate) fn put_bucket(
        &mut self,
        parent: &mut BucketBuilder,
        name: &str,
        bucket: BucketBuilder,
    ) -> io::Result<()> {
        let value = [self.close(bucket)?, 0].map(u64::to_le_bytes).concat();
        self.add(
            parent,
            0,
            name.as_bytes(),
            &value,
            ElementPayload::Value {
                flags: BUCKET_ELEMENT,
                len: value.len(),
            },
        )
    }

    pub(crate) fn finish(mut self, buckets: BucketBuilder) -> io::Result<FileLayout> {
        Ok(FileLayout {
            root: self.close(buckets)?,
            pages: self.next_id,
        })
    }

    fn add(
        &mut self,
        tree: &mut BucketBuilder,
        level: usize,
        key: &[u8],
        value: &[u8],
        target: ElementPayload,
    ) -> io::Result<()> {
        if level == tree.0.len() {
            tree.0.push(Node::default());
        }
        let node = &mut tree.0[level];
        let room = node.bytes().next_multiple_of(PAGE_BYTES) - node.bytes();
        if node.elements.len() > 2 && ELEMENT_BYTES + key.len() + value.len() > room {
            let mut next = Node::default();
            // bbolt panics when it rebalances below a branch with one child, so a new branch begins with two.
            if let Some(last) = node.elements.pop_if(|_| level > 0) {
                next = Node {
                    elements: vec![last],
                    data: node.data.split_off(node.data.len() - last.key_len),
                };
            }
            self.flush(tree, level, next)?;
        }
        let node = &mut tree.0[level];
        node.elements.push(PageElement {
            key_len: key.len(),
            target,
        });
        node.data.reserve(PAGE_BYTES.saturating_sub(node.data.len()));
        node.data.extend_from_slice(key);
        node.data.extend_from_slice(value);
        Ok(())
    }

    fn flush(&mut self, tree: &mut BucketBuilder, level: usize, next: Node) -> io::Result<()> {
        let node = std::mem::replace(&mut tree.0[level], next);
        let id = self.write(&node, level)?;
        self.add(
            tree,
            level + 1,
            &node.data[..node.elements[0].key_len],
            &[],
            ElementPayload::Child(id),
        )
    }

    /// Writes the tree's unfinished nodes and returns the root page ID.
    fn close(&mut self, mut tree: BucketBuilder) -> io::Result<u64> {
        let mut level = 0;
        while level + 1 < tree.0.len() {
            self.flush(&mut tree, level, Node::default())?;
            level += 1;
        }
        self.write(&tree.0.pop().unwrap_or_default(), level)
    }

    fn write(&mut self, node: &Node, level: usize) -> io::Result<u64> {
        let narrow = |len: usize| u32::try_from(len).expect("a node holds three requests' values at most");
        let (id, pages, page) = (self.next_id, node.bytes().div_ceil(PAGE_BYTES), &mut self.page);
        page.clear();
        put_header(
            page,
            id,
            if level == 0 { LEAF_PAGE } else { BRANCH_PAGE },
            node.elements.len(),
            narrow(pages - 1),
        );
        let mut data_at = node.bytes() - node.data.len();
        for PageElement { key_len, target } in &node.elements {
            let place = [data_at - page.len(), *key_len].map(|number| narrow(number).to_le_bytes());
            data_at += key_len;
            match *target {
                ElementPayload::Value { flags, len } => {
                    page.put_u32_le(flags);
                    page.put_slice(place.as_flattened());
                    page.put_u32_le(narrow(len));
                    data_at += len;
                }
                ElementPayload::Child(child) => {
                    page.put_slice(place.as_flattened());
                    page.put_u64_le(child);
                }
            }
        }
        page.put_slice(&node.data);
        page.resize(pages * PAGE_BYTES, 0);
        self.out.write_all(page)?;
        self.next_id += pages as u64;
        Ok(id)
    }
}

impl Node {
    fn bytes(&self) -> usize {
        HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.data.len()
    }
}

impl FileLayout {
    pub(crate) fn file_bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Encodes the meta pages and the freelist.
    pub(crate) fn front(self) -> Vec<u8> {
        let mut front = Vec::new();
        for id in 0..FREELIST_ID {
            put_header(&mut front, id, META_PAGE, 0, 0);
            let meta_at = front.len();
            front.put_slice(
                [MAGIC, VERSION, PAGE_BYTES as u32, 0]
                    .map(u32::to_le_bytes)
                    .as_flattened(),
            );
            front.put_slice(
                [self.root, 0, FREELIST_ID, self.pages, id]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            front.put_u64_le(meta_checksum(&front[meta_at..]));
            front.resize(front.len().next_multiple_of(PAGE_BYTES), 0);
        }
        put_header(&mut front, FREELIST_ID, FREELIST_PAGE, 0, 0);
        front.resize(front.len().next_multiple_of(PAGE_BYTES), 0);
        front
    }
}

fn put_header(page: &mut Vec<u8>, id: u64, flags: u16, count: usize, further_pages: u32) {
    page.put_u64_le(id);
    page.put_u16_le(flags);
    page.put_u16_le(u16::try_from(count).expect("only the first three elements add pages to a node"));
    page.put_u32_le(further_pages);
}

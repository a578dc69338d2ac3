//! [`Census`]: how full the allocator's pages are with blocks of the keyspace.
//!
//! mimalloc tells this only to the thread that owns a page, so it is counted here, from the
//! addresses of blocks and the allocator's geometry. If that geometry changes, the wrong blocks are
//! moved, which costs time but is safe.
//!
//! A moved block lands in a page that has room, usually a sparse one. The census follows each move,
//! so such a page soon counts as full and keeps its blocks, while others run empty.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use bailiwick_keyspace::Placement;

/// The largest block of each kind of page, and the size of these pages, to which they are aligned.
/// Larger blocks have a page of their own.
const PAGES: [(usize, usize); 3] = [
    (10 << 10, 64 << 10),
    (80 << 10, 512 << 10),
    (512 << 10, 4 << 20),
];
/// The part of a page that may be its header.
const HEADER_BYTES: usize = 4 << 10;
/// The allocator fills a page again if more than one block in this many is free.
const SPARSE: usize = 8;

/// The blocks that were seen in each page.
#[derive(Default)]
pub(super) struct Census {
    /// By the page's address.
    pages: HashMap<usize, PageUse, BuildHasherDefault<AddressHasher>>,
    is_moving: bool,
    moved_blocks: u64,
}

#[derive(Clone, Copy)]
struct PageUse {
    blocks: usize,
    capacity: usize,
    block_bytes: usize,
}

/// Every block is looked up, and clients do not choose addresses: so one multiplication will do.
#[derive(Default)]
struct AddressHasher(u64);

impl Hasher for AddressHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|it| self.write_usize((*it).into()));
    }

    fn write_usize(&mut self, address: usize) {
        self.0 = (self.0 ^ address as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        // The low bits of a page's address are zero, and so are those of the product.
        self.0 ^ self.0 >> 32
    }
}

impl Census {
    /// Returns the bytes of sparse pages that hold no block of the keyspace.
    pub(super) fn free_bytes(&self) -> u64 {
        let sparse = self.pages.values().filter(|page| page.is_sparse());
        let free = sparse.map(|page| (page.capacity - page.blocks) * page.block_bytes);
        free.sum::<usize>() as u64
    }

    /// Ends the counting: from now on, blocks of sparse pages are misplaced.
    pub(super) fn begin_moving(&mut self) {
        self.is_moving = true;
    }

    pub(super) fn moved_blocks(&self) -> u64 {
        self.moved_blocks
    }

    fn count(&mut self, address: usize, bytes: usize) {
        let Some((page, page_bytes)) = page_of(address, bytes) else {
            return;
        };
        let new = || {
            // SAFETY: a plain computation.
            let block_bytes = unsafe { libmimalloc_sys::mi_good_size(bytes) };
            PageUse {
                blocks: 0,
                capacity: (page_bytes - HEADER_BYTES) / block_bytes,
                block_bytes,
            }
        };
        self.pages.entry(page).or_insert_with(new).blocks += 1;
    }
}

impl Placement for Census {
    fn is_misplaced(&mut self, address: usize, bytes: usize) -> bool {
        if !self.is_moving {
            self.count(address, bytes);
            return false;
        }
        let page = page_of(address, bytes).and_then(|(page, _)| self.pages.get(&page));
        page.is_some_and(PageUse::is_sparse)
    }

    fn moved(&mut self, from: usize, to: usize, bytes: usize) {
        self.moved_blocks += 1;
        self.count(to, bytes);
        let Some((page, _)) = page_of(from, bytes) else {
            return;
        };
        if let Some(left) = self.pages.get_mut(&page) {
            left.blocks -= 1;
            if left.blocks == 0 {
                // Its memory may become a page for another size.
                self.pages.remove(&page);
            }
        }
    }
}

impl PageUse {
    fn is_sparse(&self) -> bool {
        self.blocks + self.capacity / SPARSE < self.capacity
    }
}

/// Returns the address and the size of the page that a block shares with others.
fn page_of(address: usize, bytes: usize) -> Option<(usize, usize)> {
    let (_, page_bytes) = PAGES.into_iter().find(|(most, _)| bytes <= *most)?;
    Some((address & !(page_bytes - 1), page_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = 1024;

    fn address(page: usize, block: usize) -> usize {
        (page << 16) + HEADER_BYTES + block * BLOCK
    }

    #[test]
    fn blocks_leave_a_sparse_page_until_it_has_been_filled() {
        let mut census = Census::default();
        for (page, blocks) in [(1, 60), (2, 30), (3, 50)] {
            for block in 0..blocks {
                assert!(!census.is_misplaced(address(page, block), BLOCK));
            }
        }
        assert_eq!(census.free_bytes(), (30 + 10) << 10);
        census.begin_moving();
        let misplaced = |census: &mut Census| {
            [1, 2, 3].map(|page| census.is_misplaced(address(page, 0), BLOCK))
        };
        assert_eq!(misplaced(&mut census), [false, true, true]);
        for block in 0..5 {
            census.moved(address(2, block), address(3, 50 + block), BLOCK);
        }
        assert_eq!(misplaced(&mut census), [false, true, false]);
        assert!(
            !census.is_misplaced(address(2, 0), 1 << 20),
            "a page of its own"
        );
    }
}

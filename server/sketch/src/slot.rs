//! [`Slot`]: one page of an array, as the item of a tree that can go to disk.

use bailiwick_tree::{Item, PageBytes, Pageable, Shared};

/// Size of every page of an array but the last. With its counter it nearly fills a block of the
/// allocator; the next size of blocks is a quarter larger.
pub const PAGE_BYTES: usize = 4080;
const LENGTH_BYTES: usize = size_of::<u16>();

pub(crate) static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// A page is allocated by its first write, so that a large array is created at once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slot(pub(crate) Option<Shared<[u8]>>);

impl Slot {
    pub(crate) fn from_sparse(page: &[u8]) -> Self {
        Self((!page.is_empty()).then(|| page.into()))
    }

    /// Returns the page, or nothing if all its bytes are zero.
    pub(crate) fn sparse(&self) -> &[u8] {
        let page = self.0.as_deref().filter(|it| **it != ZEROS[..it.len()]);
        page.unwrap_or_default()
    }
}

impl Item for Slot {
    type Key = ();
    const IS_ARRAY: bool = true;

    #[inline]
    fn key(&self) -> &() {
        &()
    }

    /// An unwritten page counts too, since a short request can write to very many of them.
    #[inline]
    fn heap_bytes(&self) -> usize {
        PAGE_BYTES
    }

    fn identity(&self) -> usize {
        self.0.as_ref().map_or(0, |page| page.heap_ptr().addr())
    }
}

impl Pageable for Slot {
    /// Small, because an item has its cells in several places.
    const PAGE_BYTES: usize = 8 << 10;

    fn stored_bytes(&self) -> usize {
        LENGTH_BYTES + self.loaded_bytes()
    }

    fn loaded_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |page| page.len())
    }

    fn encode(&self, page: &mut PageBytes) {
        let bytes = self.sparse();
        page.content.extend((bytes.len() as u16).to_le_bytes());
        page.content.extend_from_slice(bytes);
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut slots, mut rest) = (Vec::new(), &page.content[..]);
        while let Some((len, behind)) = rest.split_first_chunk::<LENGTH_BYTES>() {
            let len = Some(usize::from(u16::from_le_bytes(*len))).filter(|it| *it <= PAGE_BYTES)?;
            rest = behind;
            slots.push(Self::from_sparse(rest.split_off(..len)?));
        }
        rest.is_empty().then_some(slots)
    }

    fn encode_key((): &()) -> Vec<u8> {
        Vec::new()
    }

    fn decode_key(_: &[u8]) -> Option<()> {
        Some(())
    }
}

//! Chunks on disk, and the summary by which a path passes a page of them unread.
//!
//! ```text
//! content = (length | text)*
//! summary = filter of the page | (length | closes | opens | commas | decoded | filter of the chunk)*
//! filter  = count | word*
//! ```
//!
//! Numbers have four bytes. The filter of a chunk errs once in about 50 times, and cannot change,
//! since counted work and memory depend on it. So a page has a second, independent one.

use bailiwick_tree::{Item, Items, PageBytes, Pageable, Summarize};
use memchr::{memmem, memrchr};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::chunk::{self, Link, NameHash, Outline, Word};

const NUMBER_BYTES: usize = size_of::<u32>();
const NAMES_PER_WORD: usize = 2;
/// Keeps the filter of a page within an eighth of its text.
const TEXT_BYTES_PER_WORD: usize = 64;

impl Pageable for Link {
    const PAGE_BYTES: usize = 16 << 10;
    const SUMMARIZE: Option<Summarize<Self>> = Some(summarize);

    fn stored_bytes(&self) -> usize {
        NUMBER_BYTES + self.count()
    }

    fn encode(&self, page: &mut PageBytes) {
        put_number(self.count(), &mut page.content);
        page.content.extend_from_slice(&self.chunk.text);
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut links, mut rest) = (Vec::new(), &page.content[..]);
        while !rest.is_empty() {
            let len = take_number(&mut rest)?;
            links.push(Self::new(
                rest.split_off(..len).filter(|it| chunk::is_valid(it))?,
            ));
        }
        Some(links)
    }

    fn encode_key((): &()) -> Vec<u8> {
        Vec::new()
    }

    fn decode_key(_: &[u8]) -> Option<()> {
        Some(())
    }
}

/// Returns the outlines of the chunks in a page.
pub(crate) fn outlines(mut summary: &[u8]) -> impl Iterator<Item = Outline<'_>> {
    let page_names = take_filter(&mut summary);
    std::iter::from_fn(move || {
        Some(Outline {
            text_bytes: take_number(&mut summary)?,
            closes: take_number(&mut summary)?,
            opens: take_number(&mut summary)?,
            commas: take_number(&mut summary)?,
            decoded_bytes: take_number(&mut summary)?,
            names: take_filter(&mut summary)?,
            page_names,
        })
    })
}

/// False only if the chunks lack the bytes of the name's token, even within other tokens.
#[cold]
pub(crate) fn may_have(page_names: &[Word], name: &[u8]) -> bool {
    NameHash::from_hash(hash_behind_last_quote(name)).may_be_in(page_names)
}

fn hash_behind_last_quote(text: &[u8]) -> u64 {
    xxh3_64_with_seed(&text[memrchr(b'"', text).map_or(0, |at| at + 1)..], 1)
}

fn summarize(links: Items<'_, Link>) -> Vec<u8> {
    let (mut hashes, mut text_bytes) = (Vec::new(), 0);
    // Nobody searches a chunk whose own filter is empty.
    for link in links.clone().filter(|it| !it.outline().names.is_empty()) {
        let text = &*link.lend().chunk.text;
        hashes.extend(
            memmem::find_iter(text, b"\":").map(|end| hash_behind_last_quote(&text[..end])),
        );
        text_bytes += text.len();
    }
    hashes.sort_unstable();
    hashes.dedup();
    let most_words = usize::div_ceil(text_bytes, TEXT_BYTES_PER_WORD);
    let mut filter = vec![Word::default(); hashes.len().div_ceil(NAMES_PER_WORD).min(most_words)];
    for hash in hashes {
        NameHash::from_hash(hash).add_to(&mut filter);
    }
    let mut summary = Vec::new();
    put_filter(&filter, &mut summary);
    for chunk in links.map(|link| link.lend().outline()) {
        for number in [
            chunk.text_bytes,
            chunk.closes,
            chunk.opens,
            chunk.commas,
            chunk.decoded_bytes,
        ] {
            put_number(number, &mut summary);
        }
        put_filter(chunk.names, &mut summary);
    }
    summary
}

fn put_number(number: usize, out: &mut Vec<u8>) {
    out.extend((number as u32).to_le_bytes());
}

fn take_number(rest: &mut &[u8]) -> Option<usize> {
    Some(u32::from_le_bytes(rest.split_off(..NUMBER_BYTES)?.try_into().ok()?) as usize)
}

fn put_filter(filter: &[Word], out: &mut Vec<u8>) {
    put_number(filter.len(), out);
    out.extend_from_slice(filter.as_flattened());
}

fn take_filter<'a>(rest: &mut &'a [u8]) -> Option<&'a [Word]> {
    let bytes = take_number(rest)?.checked_mul(size_of::<Word>())?;
    Some(rest.split_off(..bytes)?.as_chunks().0)
}

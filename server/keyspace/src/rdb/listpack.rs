//! Listpacks: short sequences of strings and numbers in one block.
//!
//! ```text
//! listpack = bytes u32 | elements u16, or 65535 if they were not counted | entry* | 255
//! ```
//!
//! Entries have the same encoding as list elements in `keyspace::list`, so the pack of a list only
//! needs a header. Parsing checks every entry, including the length after it that Redis uses to
//! iterate backwards.

use super::{Edition, Malformed};
use crate::list::Element;
use crate::{Threshold, Thresholds};

const HEAD_BYTES: usize = 6;
const END: u8 = 0xff;
/// Stands for a number of elements that is too large for the header.
const NOT_COUNTED: u16 = u16::MAX;

/// Bytes in front of a string of more than 4,095 bytes.
const LONG_HEAD_BYTES: usize = 5;

/// Sizes of entries, without the length behind them, for which the two forms differ.
const AMBIGUOUS_BODIES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// The encoding of the length behind an *ambiguous* entry: a string of 16,378, 2,097,146 or
/// 268,435,450 bytes. No RDB version tells the forms apart, and a server that loads the other one
/// crashes when it reads the value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListpackForm {
    /// With a leading zero byte, as in Redis 7.2 and in our own lists.
    #[default]
    Old,
    /// Without it, as in Redis 8.8 and Valkey 9.1.
    New,
}

impl ListpackForm {
    /// Returns the form that the setting `rdb-listpack-form` selects.
    #[must_use]
    pub fn of(thresholds: &Thresholds) -> Self {
        match thresholds.get(Threshold::ListpackForm) {
            0 => Self::Old,
            _ => Self::New,
        }
    }
}

/// Whether the two forms encode this element differently.
pub(super) fn is_ambiguous(element: Element<'_>) -> bool {
    matches!(element, Element::Bytes(it) if AMBIGUOUS_BODIES.contains(&(LONG_HEAD_BYTES + it.len())))
}

/// Returns the form of the first ambiguous entry; `None` if there is none before the end or an error.
pub(super) fn form_of(mut entries: &[u8]) -> Option<ListpackForm> {
    while entries.len() > AMBIGUOUS_BODIES[0] {
        let entry = entries;
        let element = take_entry(&mut entries, Edition::LATEST).ok()?;
        if is_ambiguous(element) {
            return Some(match entry.len() - entries.len() == element.entry_bytes() {
                true => ListpackForm::Old,
                false => ListpackForm::New,
            });
        }
    }
    None
}

/// Returns the elements of a listpack, in order.
///
/// # Errors
/// Fails if the block is not a valid listpack.
pub(super) fn elements(block: &[u8], edition: Edition) -> Result<Vec<Element<'_>>, Malformed> {
    let (head, body) = block.split_first_chunk::<HEAD_BYTES>().ok_or(Malformed)?;
    let bytes = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let count = u16::from_le_bytes([head[4], head[5]]);
    let (&end, mut rest) = body.split_last().ok_or(Malformed)?;
    if bytes as usize != block.len() || end != END {
        return Err(Malformed);
    }
    let mut elements = Vec::new();
    while !rest.is_empty() {
        elements.push(take_entry(&mut rest, edition)?);
    }
    if count != NOT_COUNTED && usize::from(count) != elements.len() {
        return Err(Malformed);
    }
    Ok(elements)
}

/// Returns the entries of a listpack, without checking them.
pub(super) fn entries(block: &[u8]) -> &[u8] {
    block
        .get(HEAD_BYTES..block.len().saturating_sub(1))
        .unwrap_or_default()
}

/// Creates a listpack of these entries, taken from the pack of a list.
pub(super) fn around(entries: &[u8]) -> Vec<u8> {
    let (mut rest, mut count) = (entries, 0);
    while !rest.is_empty() {
        take_entry(&mut rest, Edition::LATEST)
            .expect("a list keeps its elements as entries of a listpack");
        count += 1;
    }
    wrap(entries, count)
}

fn wrap(entries: &[u8], count: usize) -> Vec<u8> {
    let len = HEAD_BYTES + entries.len() + 1;
    let mut block = Vec::with_capacity(len);
    let bytes = u32::try_from(len).expect("a pack is as long as one request at most");
    block.extend_from_slice(&bytes.to_le_bytes());
    let count = u16::try_from(count).unwrap_or(NOT_COUNTED);
    block.extend_from_slice(&count.to_le_bytes());
    block.extend_from_slice(entries);
    block.push(END);
    block
}

/// Collects elements for a listpack.
#[derive(Default)]
pub(super) struct Writer {
    entries: Vec<u8>,
    count: usize,
    form: ListpackForm,
}

impl Writer {
    pub(super) fn in_form(form: ListpackForm) -> Self {
        Self {
            form,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, element: Element<'_>) {
        let start = self.entries.len();
        element.append_entry(&mut self.entries);
        if self.form == ListpackForm::New && is_ambiguous(element) {
            let length_at = start + LONG_HEAD_BYTES + element.with_bytes(<[u8]>::len);
            self.entries.remove(length_at);
            self.entries[length_at] &= 0x7f;
        }
        self.count += 1;
    }

    /// Adds a string, or the number that it represents.
    pub(super) fn push_bytes(&mut self, bytes: &[u8]) {
        self.push(Element::of(bytes));
    }

    pub(super) fn push_int(&mut self, number: i64) {
        self.push(Element::Int(number));
    }

    pub(super) fn finish(self) -> Vec<u8> {
        wrap(&self.entries, self.count)
    }
}

fn take_entry<'a>(rest: &mut &'a [u8], edition: Edition) -> Result<Element<'a>, Malformed> {
    let start = *rest;
    let first = take::<1>(rest)?[0];
    let element = match first {
        0x00..0x80 => Element::Int(first.into()),
        0x80..0xc0 => string(rest, usize::from(first & 0x3f))?,
        0xc0..0xe0 => {
            let bits = i64::from(first & 0x1f) << 8 | i64::from(take::<1>(rest)?[0]);
            // Thirteen bits, the first of which is the sign.
            Element::Int(bits << 51 >> 51)
        }
        0xe0..0xf0 => {
            let len = usize::from(first & 0x0f) << 8 | usize::from(take::<1>(rest)?[0]);
            string(rest, len)?
        }
        0xf0 => {
            let len = u32::from_le_bytes(take(rest)?) as usize;
            string(rest, len)?
        }
        0xf1 => Element::Int(i16::from_le_bytes(take(rest)?).into()),
        0xf2 => {
            let [low, middle, high] = take(rest)?;
            Element::Int((i32::from_le_bytes([0, low, middle, high]) >> 8).into())
        }
        0xf3 => Element::Int(i32::from_le_bytes(take(rest)?).into()),
        0xf4 => Element::Int(i64::from_le_bytes(take(rest)?)),
        _ => return Err(Malformed),
    };
    take_back_length(rest, start.len() - rest.len(), edition)?;
    Ok(element)
}

/// Checks the length after an entry: seven bits per byte, the lowest in the last one.
fn take_back_length(rest: &mut &[u8], body: usize, edition: Edition) -> Result<(), Malformed> {
    let mut width = match body {
        0..=127 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    };
    if edition >= Edition::Templates && AMBIGUOUS_BODIES.contains(&body) && rest.first() != Some(&0)
    {
        width -= 1;
    }
    let (bytes, behind) = rest.split_at_checked(width).ok_or(Malformed)?;
    let mut len = 0;
    for (at, &byte) in bytes.iter().enumerate() {
        if (byte & 0x80 != 0) != (at > 0) {
            return Err(Malformed);
        }
        len = len << 7 | usize::from(byte & 0x7f);
    }
    *rest = behind;
    if len == body { Ok(()) } else { Err(Malformed) }
}

fn string<'a>(rest: &mut &'a [u8], len: usize) -> Result<Element<'a>, Malformed> {
    let (bytes, behind) = rest.split_at_checked(len).ok_or(Malformed)?;
    *rest = behind;
    Ok(Element::Bytes(bytes))
}

pub(super) fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Malformed> {
    let (bytes, behind) = rest.split_first_chunk().ok_or(Malformed)?;
    *rest = behind;
    Ok(*bytes)
}

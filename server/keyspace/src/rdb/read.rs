//! Deserialization of values, with a check of everything that their encoding guarantees.
//!
//! The resulting representation follows Redis 7.2: a small value in an encoding for large ones, or
//! the reverse, gets the representation that it would have after loading it in Redis.

use std::borrow::Cow;

use super::input::{Input, Stop};
use super::listpack::{self, elements};
use super::old::{intset, ziplist, zipmap};
use super::{Value, expiring_hash, kind, module, stream, template};
use crate::list::{Element, End, PackLimit};
use crate::{Aggregate, Hash, Layout, List, Member, Set, SortedSet};

/// Formats of a list node.
const NODE_SINGLE: u64 = 1;
const NODE_PACKED: u64 = 2;

/// Parses a value of this type.
pub(super) fn take_value(kind: u8, input: &mut Input<'_>, layout: &Layout) -> Result<Value, Stop> {
    let limit = PackLimit::of(&layout.thresholds);
    match kind {
        kind::STRING => Ok(Value::String(input.string()?.into_owned())),
        kind::LIST => whole(take_list(input, limit)?),
        kind::LIST_ZIPLIST => {
            let mut list = List::new();
            push_all(&mut list, &ziplist(&input.string()?)?, limit);
            whole(list)
        }
        kind::LIST_QUICKLIST => whole(take_old_nodes(input, limit)?),
        kind::LIST_QUICKLIST_2 => whole(take_nodes(input, limit)?),
        kind::SET => whole(take_set(input, layout)?),
        kind::SET_INTSET => whole(set_of_ints(&intset(&input.string()?)?, layout)?),
        kind::SET_LISTPACK => whole(packed_set(
            &elements(&input.string()?, input.edition)?,
            layout,
        )?),
        kind::HASH => whole(take_hash(input, layout)?),
        kind::HASH_ZIPMAP => whole(hash_of(
            &zipmap(&input.string()?)?,
            layout,
            |part, with| {
                with(part);
            },
        )?),
        kind::TEMPLATE_LISTPACK | kind::TEMPLATE_ARRAY => {
            let plain = template::take_as_unpacked_hash(kind, input)?;
            whole(take_hash(&mut Input::new(&plain), layout)?)
        }
        kind::HASH_ZIPLIST => whole(packed_hash(&ziplist(&input.string()?)?, layout)?),
        kind::HASH_LISTPACK => whole(packed_hash(
            &elements(&input.string()?, input.edition)?,
            layout,
        )?),
        kind::ZSET => whole(take_sorted_set(input, layout, 2, Input::text_double)?),
        kind::ZSET_2 => whole(take_sorted_set(input, layout, 9, Input::binary_double)?),
        kind::ZSET_ZIPLIST => whole(packed_sorted_set(&ziplist(&input.string()?)?, layout)?),
        kind::ZSET_LISTPACK => whole(packed_sorted_set(
            &elements(&input.string()?, input.edition)?,
            layout,
        )?),
        kind::MODULE_2 => module::take_value(input).map(Value::Object),
        kind::STREAM => stream::take(input, 1).map(Value::Stream),
        kind::STREAM_2 => stream::take(input, 2).map(Value::Stream),
        kind::STREAM_3 => stream::take(input, 3).map(Value::Stream),
        kind::STREAM_4 => stream::take(input, 4).map(Value::Stream),
        kind::STREAM_5 => stream::take(input, 5).map(Value::Stream),
        kind::HASH_EXPIRING_PREVIEW..=kind::HASH_LISTPACK_EXPIRING | kind::HASH_OF_VALKEY => {
            whole(expiring_hash::take(kind, input, layout)?)
        }
        _ => Err(Stop::Malformed),
    }
}

/// Rejects values without elements.
fn whole<T: Aggregate>(value: T) -> Result<Value, Stop> {
    if value.is_empty() {
        return Err(Stop::Malformed);
    }
    Ok(Value::Object(value.into_object()))
}

fn take_list(input: &mut Input<'_>, limit: PackLimit) -> Result<List, Stop> {
    let mut list = List::new();
    for _ in 0..input.count(1)? {
        push(&mut list, &input.string()?, limit);
    }
    Ok(list)
}

fn take_old_nodes(input: &mut Input<'_>, limit: PackLimit) -> Result<List, Stop> {
    let mut list = List::new();
    for _ in 0..input.count(1)? {
        push_all(&mut list, &ziplist(&input.string()?)?, limit);
    }
    Ok(list)
}

/// Parses the nodes of a quicklist, which keep their boundaries if these are possible here.
fn take_nodes(input: &mut Input<'_>, limit: PackLimit) -> Result<List, Stop> {
    let mut blocks: Vec<Cow<'_, [u8]>> = Vec::new();
    for _ in 0..input.count(2)? {
        let form = input.length()?;
        let block = input.string()?;
        match form {
            NODE_SINGLE => {
                let mut writer = listpack::Writer::default();
                writer.push_bytes(&block);
                blocks.push(Cow::Owned(writer.finish()));
            }
            NODE_PACKED if elements(&block, input.edition)?.is_empty() => {}
            NODE_PACKED => blocks.push(block),
            _ => return Err(Stop::Malformed),
        }
    }
    let is_small = |block: &[u8]| {
        let len = elements(block, input.edition).map_or(0, |elements| elements.len());
        limit.allows(block.len(), len)
    };
    let is_chunked = blocks.len() != 1 || !is_small(&blocks[0]);
    let packs = blocks.iter().map(|block| listpack::entries(block));
    if let Some(list) = List::from_packs(is_chunked, packs, limit) {
        return Ok(list);
    }
    let mut list = List::new();
    for block in &blocks {
        push_all(&mut list, &elements(block, input.edition)?, limit);
    }
    Ok(list)
}

fn push_all(list: &mut List, elements: &[Element<'_>], limit: PackLimit) {
    for element in elements {
        element.with_bytes(|bytes| push(list, bytes, limit));
    }
}

fn push(list: &mut List, bytes: &[u8], limit: PackLimit) {
    list.expect(1, bytes.len(), limit);
    list.push(End::Back, bytes, limit);
}

fn take_set(input: &mut Input<'_>, layout: &Layout) -> Result<Set, Stop> {
    let count = input.count(1)?;
    let mut set = Set::default();
    // Starts as a set of integers if one may have this number of members.
    set.prepare(b"0", count, layout);
    for _ in 0..count {
        add(&mut set, Member::Bytes(&input.string()?), layout)?;
    }
    Ok(set)
}

fn set_of_ints(numbers: &[i64], layout: &Layout) -> Result<Set, Stop> {
    let mut set = Set::default();
    for &number in numbers {
        add(&mut set, Member::Int(number), layout)?;
    }
    Ok(set)
}

fn packed_set(members: &[Element<'_>], layout: &Layout) -> Result<Set, Stop> {
    let mut set = Set::packed();
    for member in members {
        member.with_bytes(|bytes| add(&mut set, Member::Bytes(bytes), layout))?;
    }
    Ok(set)
}

fn add(set: &mut Set, member: Member<'_>, layout: &Layout) -> Result<(), Stop> {
    if set.add(member, layout) {
        Ok(())
    } else {
        Err(Stop::Malformed)
    }
}

fn take_hash(input: &mut Input<'_>, layout: &Layout) -> Result<Hash, Stop> {
    let count = input.count(2)?;
    let mut hash = Hash::default();
    hash.prepare(count, 0, layout);
    for _ in 0..count {
        let (field, value) = (input.string()?, input.string()?);
        if !hash.set(&field, &value, layout) {
            return Err(Stop::Malformed);
        }
    }
    Ok(hash)
}

fn packed_hash(parts: &[Element<'_>], layout: &Layout) -> Result<Hash, Stop> {
    hash_of(parts, layout, |part, with| part.with_bytes(with))
}

/// Creates a hash from fields and values in turn; `show` returns the bytes of one of them.
fn hash_of<P: Copy>(
    parts: &[P],
    layout: &Layout,
    show: impl Fn(P, &mut dyn FnMut(&[u8])),
) -> Result<Hash, Stop> {
    if !parts.len().is_multiple_of(2) {
        return Err(Stop::Malformed);
    }
    let mut hash = Hash::default();
    hash.prepare(parts.len() / 2, 0, layout);
    for pair in parts.as_chunks::<2>().0 {
        let mut is_new = false;
        show(pair[0], &mut |field| {
            show(pair[1], &mut |value| {
                is_new = hash.set(field, value, layout)
            });
        });
        if !is_new {
            return Err(Stop::Malformed);
        }
    }
    Ok(hash)
}

fn take_sorted_set<'a>(
    input: &mut Input<'a>,
    layout: &Layout,
    least_bytes: usize,
    take_score: fn(&mut Input<'a>) -> Result<f64, Stop>,
) -> Result<SortedSet, Stop> {
    let count = input.count(least_bytes)?;
    let mut set = SortedSet::expecting(count, 0, layout);
    for _ in 0..count {
        let member = input.string()?;
        let score = take_score(input)?;
        set_score(&mut set, &member, score, layout)?;
    }
    Ok(set)
}

fn packed_sorted_set(parts: &[Element<'_>], layout: &Layout) -> Result<SortedSet, Stop> {
    if !parts.len().is_multiple_of(2) {
        return Err(Stop::Malformed);
    }
    let mut set = SortedSet::expecting(parts.len() / 2, 0, layout);
    for pair in parts.as_chunks::<2>().0 {
        let score = match pair[1] {
            Element::Int(number) => number as f64,
            Element::Bytes(text) => parse_score(text).ok_or(Stop::Malformed)?,
        };
        pair[0].with_bytes(|member| set_score(&mut set, member, score, layout))?;
    }
    Ok(set)
}

fn set_score(set: &mut SortedSet, member: &[u8], score: f64, layout: &Layout) -> Result<(), Stop> {
    match set.set(member, score, layout) {
        None => Ok(()),
        Some(_) => Err(Stop::Malformed),
    }
}

fn parse_score(text: &[u8]) -> Option<f64> {
    let score: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!score.is_nan()).then_some(score)
}

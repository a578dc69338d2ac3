//! Parts of a key's state, as they are sent and stored.
//!
//! A delta is a context and versions from it. It says that the other dots of the context are
//! removed, and says nothing about dots outside. A whole state is a delta too.

use smallvec::SmallVec;

use super::version::{Kind, Slot, Tally, Value, Version};
use crate::codec::{Input, put_bytes, put_numbers, put_varint};
use crate::context::{Context, Dot};

const END: u8 = 0;
const EMPTY: u8 = 1;
const BYTES: u8 = 2;
const ADDED: u8 = 3;
const REMOVED: u8 = 4;
const EXPIRY: u8 = 5;

pub(crate) struct Delta<'a> {
    pub context: Context,
    /// Sorted by dot.
    pub versions: SmallVec<(Slot<'a>, Version), 1>,
}

impl<'a> Delta<'a> {
    pub(super) fn encode(
        context: &Context,
        versions: impl Iterator<Item = (Slot<'a>, &'a Version)>,
        out: &mut Vec<u8>,
    ) {
        context.encode(out);
        versions.for_each(|(slot, version)| encode_version(context, slot, version, out));
        out.push(END);
    }

    pub(crate) fn decode(input: &mut Input<'a>) -> Option<Self> {
        let mut delta = Self {
            context: Context::decode(input)?,
            versions: SmallVec::new(),
        };
        while let Some(tag) = Some(input.byte()?).filter(|tag| *tag != END) {
            delta
                .versions
                .push(decode_version(&delta.context, tag, input)?);
        }
        delta.versions.sort_unstable_by_key(|it| it.1.dot);
        delta.versions.dedup_by_key(|it| it.1.dot);
        Some(delta)
    }

    /// Leaves out the versions with a wrong checksum, as if never seen, and returns their number.
    pub(crate) fn drop_damaged(&mut self) -> usize {
        let damaged = self.versions.iter().filter(|it| it.1.is_damaged());
        let dots: Vec<Dot> = damaged.map(|it| it.1.dot).collect();
        let count = dots.len();
        if count > 0 {
            self.versions.retain(|it| !it.1.is_damaged());
            self.context = self.context.without(dots);
        }
        count
    }
}

fn encode_version(context: &Context, (kind, name): Slot<'_>, version: &Version, out: &mut Vec<u8>) {
    let tag = match &version.value {
        Value::Bytes { bytes, .. } if bytes.is_empty() => EMPTY,
        Value::Bytes { .. } => BYTES,
        Value::Added(_) => ADDED,
        Value::Removed(_) => REMOVED,
        Value::Expiry { .. } => EXPIRY,
    };
    out.push(tag << 2 | kind as u8);
    if kind != Kind::String {
        put_bytes(out, name);
    }
    let span = context
        .find(version.dot)
        .expect("a context has the dots of its versions");
    let from_end = context.spans()[span].end - version.dot.counter;
    put_numbers(out, &[span as u64, from_end, version.time_us, version.node]);
    match &version.value {
        Value::Bytes { .. } if tag == EMPTY => {}
        Value::Bytes { bytes, crc } => {
            put_bytes(out, bytes);
            out.extend_from_slice(&crc.to_le_bytes());
        }
        Value::Added(tally) | Value::Removed(tally) => tally.encode(out),
        Value::Expiry { at_ms, seen } => {
            put_varint(out, *at_ms);
            seen.encode(out);
        }
    }
}

fn decode_version<'a>(
    context: &Context,
    tag: u8,
    input: &mut Input<'a>,
) -> Option<(Slot<'a>, Version)> {
    let kind = Kind::numbered(tag & 3)?;
    let name = if kind == Kind::String {
        &[]
    } else {
        input.bytes()?
    };
    let span = context.spans().get(input.size()?)?;
    let dot = Dot {
        actor: span.actor,
        counter: span.end.checked_sub(input.number()?)?,
    };
    let (time_us, node) = (input.number()?, input.number()?);
    let value = match tag >> 2 {
        EMPTY => Value::of(b""),
        BYTES => Value::Bytes {
            bytes: input.bytes()?.into(),
            crc: u32::from_le_bytes(input.array()?),
        },
        ADDED => Value::Added(Tally::decode(input)?.into()),
        REMOVED => Value::Removed(Tally::decode(input)?.into()),
        EXPIRY => Value::Expiry {
            at_ms: input.number()?,
            seen: Context::decode(input)?.into(),
        },
        _ => return None,
    };
    span.dots().contains(&dot).then_some((
        (kind, name),
        Version {
            dot,
            time_us,
            node,
            value,
        },
    ))
}

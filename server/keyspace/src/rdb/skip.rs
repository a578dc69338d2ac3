//! Finds the length of a serialized value without decoding it.

use super::input::{Input, Stop};
use super::{kind, module, template};

/// Structure of a serialized value.
enum ValueShape {
    /// A single string, which may be a block.
    String,
    /// A number of elements with this number of strings each.
    Strings(usize),
    /// A number of elements, each with a string and a score as text.
    TextScores,
    /// A number of elements, each with a string and a score of eight bytes.
    BinaryScores,
    /// A number of nodes, each with a format and a string.
    Nodes,
    /// A stream of this version.
    Stream(u8),
    /// A number of fields, each with an expiry and a value.
    ExpiringFields,
    /// The output of a module.
    Module,
}

/// Size of the earliest expiry of a hash's fields, which precedes them.
const EARLIEST_BYTES: u64 = 8;

/// Skips a value of this type.
pub(super) fn skip_value(kind: u8, input: &mut Input<'_>) -> Result<(), Stop> {
    let shape = match kind {
        kind::STRING
        | kind::HASH_ZIPMAP
        | kind::LIST_ZIPLIST
        | kind::SET_INTSET
        | kind::ZSET_ZIPLIST
        | kind::HASH_ZIPLIST
        | kind::HASH_LISTPACK
        | kind::ZSET_LISTPACK
        | kind::SET_LISTPACK
        | kind::HASH_LISTPACK_EXPIRING_PREVIEW => ValueShape::String,
        kind::HASH_LISTPACK_EXPIRING => {
            input.bytes(EARLIEST_BYTES)?;
            ValueShape::String
        }
        kind::HASH_EXPIRING_PREVIEW => ValueShape::ExpiringFields,
        kind::HASH_EXPIRING => {
            input.bytes(EARLIEST_BYTES)?;
            ValueShape::ExpiringFields
        }
        kind::LIST | kind::SET | kind::LIST_QUICKLIST => ValueShape::Strings(1),
        kind::HASH => ValueShape::Strings(2),
        kind::ZSET => ValueShape::TextScores,
        kind::ZSET_2 => ValueShape::BinaryScores,
        kind::LIST_QUICKLIST_2 => ValueShape::Nodes,
        kind::STREAM => ValueShape::Stream(1),
        kind::STREAM_2 => ValueShape::Stream(2),
        kind::STREAM_3 => ValueShape::Stream(3),
        kind::STREAM_4 => ValueShape::Stream(4),
        kind::STREAM_5 => ValueShape::Stream(5),
        kind::HASH_OF_VALKEY => return repeat(input, skip_field_of_valkey),
        kind::TEMPLATE_LISTPACK | kind::TEMPLATE_ARRAY => return template::skip(kind, input),
        kind::ARRAY => return skip_array(input),
        kind::MODULE_2 => ValueShape::Module,
        _ => return Err(Stop::Malformed),
    };
    match shape {
        ValueShape::String => input.skip_string(),
        ValueShape::Strings(each) => repeat(input, |input| {
            (0..each).try_for_each(|_| input.skip_string())
        }),
        ValueShape::TextScores => repeat(input, |input| {
            input.skip_string()?;
            input.text_double().map(|_| ())
        }),
        ValueShape::BinaryScores => repeat(input, |input| {
            input.skip_string()?;
            input.bytes(8).map(|_| ())
        }),
        ValueShape::Nodes => repeat(input, |input| {
            input.length()?;
            input.skip_string()
        }),
        ValueShape::ExpiringFields => repeat(input, |input| {
            input.length()?;
            input.skip_string()?;
            input.skip_string()
        }),
        ValueShape::Stream(version) => {
            skip_stream(input, version)?;
            if version >= 4 {
                skip_producers(input)?;
            }
            Ok(())
        }
        ValueShape::Module => {
            input.length()?;
            module::skip_parts(input).map(|_| ())
        }
    }
}

/// Skips as many elements as the input specifies.
fn repeat(
    input: &mut Input<'_>,
    mut skip: impl FnMut(&mut Input<'_>) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let count = input.length()?;
    for _ in 0..count {
        skip(input)?;
    }
    Ok(())
}

fn skip_stream(input: &mut Input<'_>, version: u8) -> Result<(), Stop> {
    repeat(input, |input| {
        input.skip_string()?;
        input.skip_string()
    })?;
    // Length and last id; then first id, highest deleted id, and number of entries ever added.
    let numbers = if version >= 2 { 8 } else { 3 };
    skip_lengths(input, numbers)?;
    repeat(input, |input| {
        input.skip_string()?;
        skip_lengths(input, if version >= 2 { 3 } else { 2 })?;
        repeat(input, |input| {
            input.bytes(16 + 8)?;
            skip_lengths(input, 1)
        })?;
        repeat(input, |input| {
            input.skip_string()?;
            input.bytes(if version >= 3 { 16 } else { 8 })?;
            repeat(input, |input| input.bytes(16).map(|_| ()))
        })?;
        if version >= 5 {
            repeat(input, |input| input.bytes(16).map(|_| ()))?;
        }
        Ok(())
    })
}

/// Whether a serialized value is a stream with records of `XADD ... IDMP`, which need level 8.
#[must_use]
pub fn has_producers(kind: u8, value: &[u8]) -> bool {
    let version = match kind {
        kind::STREAM_4 => 4,
        kind::STREAM_5 => 5,
        _ => return false,
    };
    let input = &mut Input::new(value);
    let skipped = skip_stream(input, version).and_then(|()| skip_lengths(input, 2));
    skipped.is_ok() && input.length().is_ok_and(|producers| producers > 0)
}

/// Skips the data by which a stream recognizes duplicate additions from its producers.
pub(super) fn skip_producers(input: &mut Input<'_>) -> Result<(), Stop> {
    skip_lengths(input, 2)?;
    repeat(input, |input| {
        input.skip_string()?;
        repeat(input, |input| {
            input.skip_string()?;
            skip_lengths(input, 2)
        })
    })?;
    skip_lengths(input, 2)
}

fn skip_field_of_valkey(input: &mut Input<'_>) -> Result<(), Stop> {
    input.skip_string()?;
    input.skip_string()?;
    input.bytes(8).map(|_| ())
}

/// Skips an array of Redis 8.8: its count, an optional position for insertions, and elements with
/// an index and a tag each.
fn skip_array(input: &mut Input<'_>) -> Result<(), Stop> {
    const STRING: u64 = 0;
    const INTEGER: u64 = 1;
    const DOUBLE: u64 = 2;
    const SHORT_STRING: u64 = 3;
    let count = input.length()?;
    if input.length()? != 0 {
        input.length()?;
    }
    (0..count).try_for_each(|_| {
        input.length()?;
        match input.length()? {
            STRING | SHORT_STRING => input.skip_string(),
            INTEGER | DOUBLE => input.bytes(8).map(|_| ()),
            _ => Err(Stop::Malformed),
        }
    })
}

fn skip_lengths(input: &mut Input<'_>, count: usize) -> Result<(), Stop> {
    (0..count).try_for_each(|_| input.length().map(|_| ()))
}

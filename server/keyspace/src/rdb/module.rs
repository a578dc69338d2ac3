//! Data stored by Redis modules. They consist of parts of known types, so that they can be skipped
//! if their meaning is unknown.
//!
//! ```text
//! value = id length | part* | 0
//! part  = 1 length | 2 length | 3 f32 | 4 f64 | 5 string
//! id    = nine letters of six bits | version of ten bits
//! ```

use std::borrow::Cow;

use bailiwick_sketch::{Bloom, Sketch};

use super::input::{Input, Stop};
use super::output::put_length;
use super::sink::{PieceSink, Sink};
use super::{Edition, json, kind, sketch};
use crate::Object;
use crate::json::JSON_TYPE;

const END: u64 = 0;
const SIGNED: u64 = 1;
const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

/// Letters of a name, by number.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const NAME_LETTERS: u32 = 9;
const VERSION_BITS: u32 = 10;

/// Skips parts and their end marker; returns the number of parts other than the integer 0.
pub(super) fn skip_parts(input: &mut Input<'_>) -> Result<usize, Stop> {
    let mut count = 0;
    loop {
        let has_content = match input.length()? {
            END => return Ok(count),
            SIGNED | UNSIGNED => input.length()? != 0,
            FLOAT => input.bytes(4).map(|_| true)?,
            DOUBLE => input.bytes(8).map(|_| true)?,
            STRING => input.skip_string().map(|()| true)?,
            _ => return Err(Stop::Malformed),
        };
        count += usize::from(has_content);
    }
}

/// Returns the original text of a serialized value, if that is a JSON document stored as text.
#[must_use]
pub fn document_text(kind: u8, value: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut input = (kind == kind::MODULE_2).then(|| Input::new(value))?;
    let id = input.length().ok()?;
    if name_of(id) != JSON_TYPE || id % (1 << VERSION_BITS) >= u64::from(json::CBOR_VERSION) {
        return None;
    }
    PartReader(&mut input).take_string().ok()
}

/// Returns the name of the type of a module's value, from the id before the value.
pub(super) fn name_of(id: u64) -> String {
    let letter = |nth: u32| {
        let bits = id >> (VERSION_BITS + 6 * (NAME_LETTERS - 1 - nth));
        char::from(LETTERS[(bits & 63) as usize])
    };
    (0..NAME_LETTERS).map(letter).collect()
}

/// Parses a value of a known type.
pub(super) fn take_value(input: &mut Input<'_>) -> Result<Object, Stop> {
    let id = input.length()?;
    let version = (id % (1 << VERSION_BITS)) as u16;
    let is_early = input.edition < Edition::Templates;
    let mut parts = PartReader(input);
    let object = match name_of(id).as_str() {
        JSON_TYPE if is_early && version == json::CBOR_VERSION => return Err(Stop::Malformed),
        Bloom::VALKEY_NAME if is_early => return Err(Stop::Malformed),
        JSON_TYPE => Object::Json(json::take(version, &mut parts)?),
        name if Sketch::NAMES.contains(&name) => {
            Object::Sketch(sketch::take(name, version, &mut parts)?)
        }
        _ => return Err(Stop::Malformed),
    };
    parts.begin(END)?;
    Ok(object)
}

/// Writes a type and a value, whose parts come from `put_parts`.
pub(super) fn put_value<S: Sink>(
    name: &str,
    version: u16,
    out: &mut S,
    put_parts: impl FnOnce(&mut PartWriter<'_, S>),
) {
    let letters = name.bytes().fold(0, |id, letter| {
        let number = LETTERS.iter().position(|&known| known == letter);
        id << 6 | number.expect("the names of our types are valid") as u64
    });
    out.kind(kind::MODULE_2);
    put_length(letters << VERSION_BITS | u64::from(version), out.buffer());
    put_parts(&mut PartWriter(out));
    put_length(END, out.buffer());
}

/// Reads the parts of a value, each of which must have the type that is asked for.
pub(super) struct PartReader<'i, 'a>(&'i mut Input<'a>);

impl<'a> PartReader<'_, 'a> {
    /// Redis writes signed integers in this way, too.
    pub(super) fn take_unsigned(&mut self) -> Result<u64, Stop> {
        self.begin(UNSIGNED)?;
        self.0.length()
    }

    pub(super) fn take_double(&mut self) -> Result<f64, Stop> {
        self.begin(DOUBLE)?;
        self.0.take().map(f64::from_le_bytes)
    }

    pub(super) fn take_string(&mut self) -> Result<Cow<'a, [u8]>, Stop> {
        self.begin(STRING)?;
        self.0.string()
    }

    fn begin(&mut self, code: u64) -> Result<(), Stop> {
        match self.0.length()? == code {
            true => Ok(()),
            false => Err(Stop::Malformed),
        }
    }
}

/// Writes the parts of a value.
pub(super) struct PartWriter<'a, S>(&'a mut S);

impl<S: Sink> PartWriter<'_, S> {
    pub(super) fn put_unsigned(&mut self, number: u64) {
        put_length(UNSIGNED, self.0.buffer());
        put_length(number, self.0.buffer());
    }

    pub(super) fn put_double(&mut self, number: f64) {
        put_length(DOUBLE, self.0.buffer());
        self.0.buffer().extend(number.to_le_bytes());
    }

    pub(super) fn put_string(&mut self, bytes: &[u8]) {
        put_length(STRING, self.0.buffer());
        self.0.string(bytes);
    }

    /// Writes one string from short pieces that have `len` bytes in all.
    pub(super) fn put_pieces(&mut self, len: usize, write: impl FnOnce(PieceSink<'_>)) {
        put_length(STRING, self.0.buffer());
        put_length(len as u64, self.0.buffer());
        write(&mut |piece| self.0.buffer().extend_from_slice(piece));
    }
}

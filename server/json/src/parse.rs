//! From the JSON that a client sends to compact text, without a tree in between.
//!
//! Redis parses with `serde_json` too, so the same texts are refused, with the same words.

use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{JsonError, Result};
use crate::limits::DOCUMENT_MAX_BYTES;
use crate::number::Number;
use crate::token;

/// The compact text of one value. No object in it has a name twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    pub(crate) bytes: Vec<u8>,
    /// The largest number of arrays and objects within each other.
    pub(crate) depth: usize,
}

impl Text {
    /// Parses a value. Of equal names, the first gives the position, and the last the value.
    ///
    /// # Errors
    /// It is not JSON, or too deep or too large.
    pub fn parse(json: &[u8]) -> Result<Self> {
        let json = str::from_utf8(json).map_err(|_| JsonError::NotUtf8)?;
        let mut compactor = Compactor {
            out: Vec::with_capacity(json.len().min(DOCUMENT_MAX_BYTES) + 1),
            ..Compactor::default()
        };
        let mut parser = serde_json::Deserializer::from_str(json);
        let parsed = compactor
            .deserialize(&mut parser)
            .and_then(|()| parser.end());
        if compactor.out.len() > DOCUMENT_MAX_BYTES {
            return Err(JsonError::TooLarge);
        }
        parsed.map_err(|error| JsonError::Syntax(error.to_string().into()))?;
        Ok(Self {
            bytes: compactor.out,
            depth: compactor.deepest,
        })
    }

    pub(crate) fn number(&self) -> Option<Number> {
        Number::of_token(&self.bytes)
    }
}

#[derive(Default)]
struct Compactor {
    out: Vec<u8>,
    /// Those of all open objects.
    members: Vec<WrittenMember>,
    depth: usize,
    deepest: usize,
}

/// A member in the output, with the comma behind it.
#[derive(Clone, Copy)]
struct WrittenMember {
    name_hash: u32,
    start: u32,
    end: u32,
}

impl Compactor {
    fn open(&mut self, bracket: u8) {
        self.out.push(bracket);
        self.depth += 1;
        self.deepest = self.deepest.max(self.depth);
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
        self.depth -= 1;
    }

    /// Ends the members from number `first` on, and leaves one of each name.
    fn drop_repeated(&mut self, first: usize) {
        let (members, out) = (&mut self.members[first..], &self.out);
        let text = |it: &WrittenMember| &out[it.start as usize..it.end as usize];
        let name = |it: &WrittenMember| &text(it)[..token::first_len(text(it))];
        let order = |one: &WrittenMember, other: &WrittenMember| {
            let by_hash = one.name_hash.cmp(&other.name_hash);
            by_hash.then_with(|| name(one).cmp(name(other)))
        };
        members.sort_unstable_by(|one, other| order(one, other).then(one.start.cmp(&other.start)));
        let names = || members.chunk_by(|one, other| order(one, other).is_eq());
        if names().count() < members.len() {
            let mut kept = Vec::from_iter(names().map(|it| (it[0].start, it[it.len() - 1])));
            kept.sort_unstable_by_key(|(position, _)| *position);
            let mut rewritten = Vec::new();
            for (_, member) in &kept {
                rewritten.extend_from_slice(text(member));
            }
            self.out.truncate(kept[0].0 as usize);
            self.out.append(&mut rewritten);
        }
        self.members.truncate(first);
    }
}

type Parsed<E> = std::result::Result<(), E>;

impl<'de> DeserializeSeed<'de> for &mut Compactor {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Parsed<D::Error> {
        if self.out.len() > DOCUMENT_MAX_BYTES {
            return Err(de::Error::custom(JsonError::TooLarge));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Compactor {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Parsed<E> {
        self.out.extend_from_slice(b"null");
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Parsed<E> {
        self.out
            .extend_from_slice(if value { b"true" } else { b"false" });
        Ok(())
    }

    fn visit_i64<E>(self, value: i64) -> Parsed<E> {
        Number::Integer(value).put(&mut self.out);
        Ok(())
    }

    fn visit_u64<E>(self, value: u64) -> Parsed<E> {
        self.out
            .extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
        Ok(())
    }

    fn visit_f64<E>(self, value: f64) -> Parsed<E> {
        Number::Float(value).put(&mut self.out);
        Ok(())
    }

    fn visit_str<E>(self, value: &str) -> Parsed<E> {
        token::put_string(value, &mut self.out);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Parsed<A::Error> {
        self.open(b'[');
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.out.push(b',');
        }
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Parsed<A::Error> {
        self.open(b'{');
        let (first, mut start) = (self.members.len(), self.out.len());
        while members.next_key_seed(&mut *self)?.is_some() {
            let name_hash = xxh3_64(&self.out[start..]) as u32;
            self.out.push(b':');
            members.next_value_seed(&mut *self)?;
            self.out.push(b',');
            self.members.push(WrittenMember {
                name_hash,
                start: start as u32,
                end: self.out.len() as u32,
            });
            start = self.out.len();
        }
        self.drop_repeated(first);
        self.close(b'}');
        Ok(())
    }
}

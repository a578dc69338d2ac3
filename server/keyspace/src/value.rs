//! The values that a key can hold.
//!
//! Integers and small strings, hashes, sorted sets and documents are stored inside the
//! [`Entry`](super::Entry) itself; everything else is an [`Object`] behind an `Arc`, so that a checkpoint that shares an
//! entry does not copy a large value. This module knows no commands: it only defines the
//! representations, their names in Redis, and their memory use.

use std::mem::size_of;
use std::sync::Arc;

use bailiwick_frame::Args;
use bailiwick_json::{Document, DocumentRef};
use bailiwick_sketch::Sketch;
use bytes::Bytes;

use super::chunked_string::{ChunkedString, FLAT_MAX_BYTES, RawString};
use super::defrag::Mover;
use super::{
    ColdValue, Elements, Hash, HashRef, List, Paged, Restore, Set, SortedSet, SortedSetRef, Stream,
    parse_canonical_int,
};

/// Maximum length of a [`ValueRef::String`], in bytes; longer ones are an [`ObjectRef::String`].
/// Checkpoints and digests tell the two apart, so this is fixed.
pub const INLINE_MAX_BYTES: usize = u16::MAX as usize;

/// Maximum length of a string that Redis stores together with its object header; it only affects
/// the answer of `OBJECT ENCODING`.
const EMBSTR_MAX_BYTES: usize = 44;

/// Number of elements above which a value is released on another thread.
const HEAVY_ELEMENTS: usize = 4096;

/// The same limit for the pieces of a stream, each of which has up to a hundred entries.
const HEAVY_PIECES: usize = 64;

/// A value other than a number or a short string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    /// A string that was edited in place (APPEND, SETRANGE, SETBIT) and keeps spare capacity for
    /// the next edit.
    String(Vec<u8>),
    /// The same for a long one.
    ChunkedString(Box<ChunkedString>),
    /// A large string, whose buffer requests and replies may share. It is all of that buffer but
    /// the padding. The box keeps other objects small.
    SharedString(Box<Bytes>),
    /// A string with a fencing token; see [`Fenced`].
    Fenced(Box<Fenced>),
    /// A list.
    List(List),
    /// A set.
    Set(Set),
    /// A hash.
    Hash(Hash),
    /// A sorted set.
    SortedSet(SortedSet),
    /// A stream.
    Stream(Stream),
    /// A filter or another probabilistic value.
    Sketch(Sketch),
    /// A JSON document.
    Json(Document),
    /// A value on disk. Its entry shows what it is in its place.
    Cold(Arc<ColdValue>),
}

/// A string that was stored together with a fencing token, which is a number from
/// [`Keyspace::next_fence`](super::Keyspace::next_fence). It behaves like any other string, except
/// that its token can be queried; storing or editing the string in any other way removes the token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    pub value: Box<[u8]>,
    pub token: u64,
}

impl Object {
    /// Creates an edited string in the representation for its length.
    #[inline]
    pub(crate) fn raw_string(bytes: Vec<u8>) -> Self {
        match bytes.len() {
            ..=FLAT_MAX_BYTES => Self::String(bytes),
            _ => Self::ChunkedString(Box::new(ChunkedString::from_vec(bytes))),
        }
    }

    /// Returns the object for reading.
    #[must_use]
    #[inline]
    pub fn view(&self) -> ObjectRef<'_> {
        match self {
            Self::String(bytes) => ObjectRef::String(RawString::Flat(bytes)),
            Self::ChunkedString(string) => ObjectRef::String(RawString::Chunked(string)),
            Self::SharedString(bytes) => ObjectRef::String(RawString::Flat(bytes)),
            Self::Fenced(fenced) => ObjectRef::Fenced(fenced),
            Self::List(list) => ObjectRef::List(list),
            Self::Set(set) => ObjectRef::Set(set),
            Self::Hash(hash) => ObjectRef::Hash(hash.view()),
            Self::SortedSet(set) => ObjectRef::SortedSet(set.view()),
            Self::Stream(stream) => ObjectRef::Stream(stream),
            Self::Sketch(sketch) => ObjectRef::Sketch(sketch),
            Self::Json(document) => ObjectRef::Json(document.view()),
            Self::Cold(_) => unreachable!("a stub hands out the object that it has read"),
        }
    }

    /// Whether releasing the object takes so long that it should not delay a command. The removal of
    /// expired fields needs the same answer on every replica, so pages do not count.
    #[must_use]
    pub fn is_heavy(&self) -> bool {
        let most = match self {
            Self::Stream(_) => HEAVY_PIECES,
            Self::ChunkedString(string) => return string.chunk_count() > HEAVY_ELEMENTS,
            Self::Cold(cold) => return matches!(cold.outcome(), Some(Ok(it)) if it.is_heavy()),
            _ => HEAVY_ELEMENTS,
        };
        self.view()
            .elements()
            .is_some_and(|elements| elements.len() > most)
    }

    /// Returns the heap memory owned by this object in bytes, including its own allocation.
    /// Constant time.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        // The two counters of the Arc precede the object.
        2 * size_of::<usize>()
            + size_of::<Self>()
            + match self {
                Self::String(bytes) => bytes.capacity(),
                Self::ChunkedString(string) => string.heap_bytes(),
                Self::SharedString(bytes) => size_of::<Bytes>() + bytes.len(),
                Self::Fenced(fenced) => size_of::<Fenced>() + fenced.value.len(),
                Self::List(list) => list.heap_bytes(),
                Self::Set(set) => set.heap_bytes(),
                Self::Hash(hash) => hash.heap_bytes(),
                Self::SortedSet(set) => set.heap_bytes(),
                Self::Stream(stream) => stream.heap_bytes(),
                Self::Sketch(sketch) => sketch.heap_bytes(),
                Self::Json(document) => document.heap_bytes(),
                Self::Cold(_) => 0,
            }
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match self {
            Self::String(bytes) => mover.vec(bytes),
            Self::ChunkedString(string) => return string.defragment(piece, mover),
            Self::SharedString(bytes) if bytes.is_unique() => mover.large(bytes),
            Self::SharedString(_) | Self::Cold(_) => {}
            Self::Fenced(fenced) => mover.slice(&mut fenced.value),
            Self::List(list) => return list.defragment(piece, mover),
            Self::Set(set) => return set.defragment(piece, mover),
            Self::Hash(hash) => return hash.defragment(piece, mover),
            Self::SortedSet(set) => return set.defragment(piece, mover),
            Self::Stream(stream) => return stream.defragment(piece, mover),
            Self::Sketch(sketch) => return super::sketch::defragment(sketch, piece, mover),
            Self::Json(document) => return super::json::defragment(document, piece, mover),
        }
        false
    }
}

macro_rules! as_paged {
    ($object:expr) => {
        match $object {
            Object::List(list) => Some(list),
            Object::Set(set) => Some(set),
            Object::Hash(hash) => Some(hash),
            Object::SortedSet(set) => Some(set),
            Object::Stream(stream) => Some(stream),
            Object::Sketch(sketch) => Some(sketch),
            Object::Json(document) => Some(document),
            Object::String(_)
            | Object::ChunkedString(_)
            | Object::SharedString(_)
            | Object::Fenced(_)
            | Object::Cold(_) => None,
        }
    };
}

impl Object {
    /// Returns the value, if its type can have pages.
    #[must_use]
    #[inline]
    pub fn paged(&self) -> Option<&dyn Paged> {
        as_paged!(self)
    }

    /// Like [`Object::paged`], for changing it.
    pub fn paged_mut(&mut self) -> Option<&mut dyn Paged> {
        as_paged!(self)
    }
}

/// An [`Object`] for reading, whether it has an allocation of its own or is embedded in an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectRef<'a> {
    String(RawString<'a>),
    Fenced(&'a Fenced),
    List(&'a List),
    Set(&'a Set),
    Hash(HashRef<'a>),
    SortedSet(SortedSetRef<'a>),
    Stream(&'a Stream),
    Sketch(&'a Sketch),
    Json(DocumentRef<'a>),
}

impl<'a> ObjectRef<'a> {
    /// Returns the bytes, if the object is a string.
    #[must_use]
    pub fn as_string(self) -> Option<RawString<'a>> {
        match self {
            Self::String(bytes) => Some(bytes),
            Self::Fenced(fenced) => Some(RawString::Flat(&fenced.value)),
            _ => None,
        }
    }

    /// Returns the value as a collection of elements; `None` for a string.
    #[must_use]
    pub fn elements(&self) -> Option<&dyn Elements> {
        match self {
            Self::String(_) | Self::Fenced(_) => None,
            Self::List(list) => Some(*list),
            Self::Set(set) => Some(*set),
            Self::Hash(hash) => Some(hash),
            Self::SortedSet(set) => Some(set),
            Self::Stream(stream) => Some(*stream),
            Self::Sketch(sketch) => Some(*sketch),
            Self::Json(document) => Some(document),
        }
    }
}

/// A type of values. `default` returns an empty value in the representation of a new key.
pub trait Aggregate: Elements + Restore + Clone + Default {
    /// A value of this type for reading.
    type Ref<'a>;

    /// Returns the value in `object`, if it is of this type.
    fn of(object: ObjectRef<'_>) -> Option<Self::Ref<'_>>;

    /// Returns the value in `object` for editing, if it is of this type.
    fn of_mut(object: &mut Object) -> Option<&mut Self>;

    /// Creates an object that holds the value.
    fn into_object(self) -> Object;
}

/// Implements [`Aggregate`] for the types in these variants of [`Object`].
macro_rules! aggregates {
    ($($variant:ident($owned:ty): $view:ty),*) => {$(
        impl Aggregate for $owned {
            type Ref<'a> = $view;

            #[inline]
            fn of(object: ObjectRef<'_>) -> Option<Self::Ref<'_>> {
                match object {
                    ObjectRef::$variant(held) => Some(held),
                    _ => None,
                }
            }

            #[inline]
            fn of_mut(object: &mut Object) -> Option<&mut Self> {
                match object {
                    Object::$variant(held) => Some(held),
                    _ => None,
                }
            }

            fn into_object(self) -> Object {
                Object::$variant(self)
            }
        }
    )*};
}
aggregates!(
    List(List): &'a List,
    Set(Set): &'a Set,
    Hash(Hash): HashRef<'a>,
    SortedSet(SortedSet): SortedSetRef<'a>,
    Stream(Stream): &'a Stream,
    Sketch(Sketch): &'a Sketch,
    Json(Document): DocumentRef<'a>
);

/// A borrowed view of an entry's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueRef<'a> {
    /// A string that is the decimal form of this number.
    Int(i64),
    /// A string of up to [`INLINE_MAX_BYTES`] that has not been edited.
    String(&'a [u8]),
    /// Anything else.
    Object(ObjectRef<'a>),
}

impl ValueRef<'_> {
    /// Returns the value as a collection of elements; `None` for a string.
    #[must_use]
    pub fn elements(&self) -> Option<&dyn Elements> {
        match self {
            Self::Object(object) => object.elements(),
            Self::Int(_) | Self::String(_) => None,
        }
    }

    /// Returns the name of the type for `TYPE`.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Int(_) | Self::String(_) => "string",
            Self::Object(ObjectRef::String(_) | ObjectRef::Fenced(_)) => "string",
            Self::Object(ObjectRef::List(_)) => "list",
            Self::Object(ObjectRef::Set(_)) => "set",
            Self::Object(ObjectRef::Hash(_)) => "hash",
            Self::Object(ObjectRef::SortedSet(_)) => "zset",
            Self::Object(ObjectRef::Stream(_)) => "stream",
            Self::Object(ObjectRef::Sketch(sketch)) => sketch.type_name(),
            Self::Object(ObjectRef::Json(_)) => super::json::JSON_TYPE,
        }
    }

    /// Returns the name of the encoding for `OBJECT ENCODING`.
    #[must_use]
    pub fn encoding(&self) -> &'static str {
        match self {
            Self::Int(_) => "int",
            Self::String(bytes) if bytes.len() <= EMBSTR_MAX_BYTES => "embstr",
            Self::String(_) => "raw",
            Self::Object(ObjectRef::Fenced(fenced)) => {
                NewValue::from_bytes(&fenced.value).encoding()
            }
            Self::Object(object) => object.elements().map_or("raw", Elements::encoding),
        }
    }
}

/// A value to be stored.
#[derive(Clone, Debug)]
pub enum NewValue<'a> {
    /// A string that is the decimal form of this number.
    Int(i64),
    /// A string sent by a client, which is copied.
    String(&'a [u8]),
    /// An object, or a string that has been edited in place.
    Object(Object),
    /// The value of an existing entry, shared if possible.
    Same(&'a super::Entry),
}

impl<'a> NewValue<'a> {
    /// Creates a value from a string. It is stored as a number if it is the canonical decimal form
    /// of an `i64` (no sign but `-`, no leading zeros), which Redis reports as encoding `int`.
    #[must_use]
    pub fn from_bytes(bytes: &'a [u8]) -> Self {
        parse_canonical_int(bytes).map_or(Self::String(bytes), Self::Int)
    }

    /// Like [`NewValue::from_bytes`] for an argument, which is not copied if it can be shared.
    #[must_use]
    #[inline]
    pub fn from_arg(args: Args<'a>, index: usize) -> Self {
        match args.own_buffer(index) {
            Some(bytes) => Self::Object(Object::SharedString(Box::new(bytes.clone()))),
            None => Self::from_bytes(args.arg(index)),
        }
    }

    /// Creates a value from a string that is an [`ObjectRef::String`].
    #[must_use]
    pub fn raw(bytes: &'a [u8]) -> Self {
        match bytes.len() {
            ..=INLINE_MAX_BYTES => Self::Object(Object::String(bytes.to_vec())),
            _ => Self::String(bytes),
        }
    }

    /// Returns the name that `OBJECT ENCODING` will report for the stored value.
    fn encoding(&self) -> &'static str {
        match self {
            Self::Int(number) => ValueRef::Int(*number).encoding(),
            Self::String(bytes) => ValueRef::String(bytes).encoding(),
            Self::Object(object) => ValueRef::Object(object.view()).encoding(),
            Self::Same(entry) => entry.value().encoding(),
        }
    }
}

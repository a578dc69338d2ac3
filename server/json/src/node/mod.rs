//! [`Node`]: a value within a document, and the ways to its parts.

mod stretch;

use std::borrow::Cow;
use std::ops::Range;

use crate::chunk::NameHash;
use crate::document::{DocumentRef, first_token};
use crate::number::Number;
use crate::token;
use crate::work::{STEP, Work};

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// Where a value is; the default is the root. It stays right while only the value itself and the
/// text behind it change. Places are ordered like the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    value: u32,
    /// The offset of its name, or else of the value.
    start: u32,
    /// Number of containers around it.
    depth: u32,
}

impl Place {
    pub(crate) fn start(self) -> usize {
        self.start as usize
    }

    pub(crate) fn depth(self) -> usize {
        self.depth as usize
    }
}

/// A value of a document. Its methods count their work, and loops over nodes check the budget.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    document: DocumentRef<'a>,
    work: &'a Work,
    place: Place,
    /// From the value to the end of its chunk.
    rest: &'a [u8],
}

impl<'a> Node<'a> {
    /// The whole document.
    #[must_use]
    pub fn root(document: DocumentRef<'a>, work: &'a Work) -> Self {
        Self::new(document, work, Place::default())
    }

    #[inline]
    pub(crate) fn new(document: DocumentRef<'a>, work: &'a Work, place: Place) -> Self {
        let rest = document.rest(place.value as usize);
        Self {
            document,
            work,
            place,
            rest,
        }
    }

    /// Another value of the same document.
    #[must_use]
    #[inline]
    pub fn at(self, place: Place) -> Self {
        Self::new(self.document, self.work, place)
    }

    pub(crate) fn place(self) -> Place {
        self.place
    }

    /// The budget that it uses.
    #[must_use]
    pub fn work(self) -> &'a Work {
        self.work
    }

    /// Its type.
    #[must_use]
    #[inline]
    pub fn kind(self) -> Kind {
        match self.rest.first() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b't' | b'f') => Kind::Boolean,
            Some(b'-' | b'0'..=b'9') => Kind::Number,
            _ => Kind::Null,
        }
    }

    /// The name of its type in Redis, which tells integers from other numbers.
    #[must_use]
    pub fn type_name(self) -> &'static str {
        match self.kind() {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Number if self.token().iter().any(|it| b".e".contains(it)) => "number",
            Kind::Number => "integer",
            Kind::String => "string",
            Kind::Array => "array",
            Kind::Object => "object",
        }
    }

    #[inline]
    pub(crate) fn is_container(self) -> bool {
        matches!(self.kind(), Kind::Array | Kind::Object)
    }

    /// Whether it is `true`.
    #[must_use]
    pub fn is_true(self) -> bool {
        self.rest.starts_with(b"t")
    }

    /// The value, if it is a number.
    #[must_use]
    pub fn number(self) -> Option<Number> {
        Number::of_token(self.token())
    }

    /// The UTF-8 bytes of a string.
    #[must_use]
    pub fn string(self) -> Cow<'a, [u8]> {
        self.decode(self.token())
    }

    /// The UTF-8 bytes of a member's name.
    #[must_use]
    pub fn name(self) -> Cow<'a, [u8]> {
        self.decode(self.name_token())
    }

    fn decode(self, token: &'a [u8]) -> Cow<'a, [u8]> {
        self.work.count(token.len());
        token::decode(token)
    }

    /// A member's name as it is spelled.
    pub(crate) fn escaped_name(self) -> &'a [u8] {
        token::as_name(self.name_token()).unwrap_or_default()
    }

    pub(crate) fn name_token(self) -> &'a [u8] {
        &self.document.rest(self.place.start())[..self.offset() - self.place.start()]
    }

    /// The text of a scalar.
    pub(crate) fn token(self) -> &'a [u8] {
        first_token(self.rest, self.work)
    }

    fn offset(self) -> usize {
        self.place.value as usize
    }

    /// [`DocumentRef::rest`] behind the value's start, which needs no search within its chunk.
    #[inline]
    fn rest_at(self, at: usize) -> &'a [u8] {
        match self.rest.get(at - self.offset()..) {
            Some(rest @ [_, ..]) => rest,
            _ => self.document.rest(at),
        }
    }

    /// Where its text is in the document's.
    pub(crate) fn span(self) -> Range<usize> {
        let end = match self.offset() {
            0 => None,
            _ if self.is_container() => self.stretches().after(|_, _| true).map(|it| it.end()),
            start => Some(start + self.token().len()),
        };
        self.offset()..end.unwrap_or(self.document.text_len())
    }

    /// Its share of the document's memory.
    #[must_use]
    pub fn memory_bytes(self) -> usize {
        let all = self.span().len() as u64 * self.document.memory_bytes() as u64;
        (all / self.document.text_len().max(1) as u64) as usize
    }

    pub(crate) fn text(self) -> impl Iterator<Item = &'a [u8]> {
        self.document.slices(self.span())
    }

    /// Whether it is an array or an object with nothing in it.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.is_container() && matches!(self.rest_at(self.offset() + 1), [b']' | b'}', ..])
    }

    /// Number of elements of an array, or members of an object.
    #[must_use]
    pub fn len(self) -> usize {
        if self.first_child().is_none() {
            return 0;
        }
        let mut len = 1;
        let last = self.stretches().after(|commas, _| {
            len += commas;
            true
        });
        len + last.map_or(0, |it| it.count_commas())
    }

    /// The values in an array or an object.
    pub fn children(self) -> impl Iterator<Item = Self> {
        self.children_from(0)
    }

    /// The same from this index on.
    pub fn children_from(self, index: usize) -> impl Iterator<Item = Self> {
        std::iter::successors(self.child(index), move |child| {
            let end = child.span().end;
            (child.rest_at(end).first() == Some(&b',')).then(|| self.child_at(end + 1))
        })
    }

    pub(crate) fn child(self, index: usize) -> Option<Self> {
        let first = self.first_child()?;
        let Some(mut to_pass) = index.checked_sub(1) else {
            return Some(first);
        };
        let stretch = self.stretches().after(|commas, _| {
            let rest = to_pass.checked_sub(commas);
            to_pass = rest.unwrap_or(to_pass);
            rest.is_some()
        })?;
        stretch.nth_comma(to_pass).map(|at| self.child_at(at + 1))
    }

    /// The member whose name is spelled like this.
    pub(crate) fn member(self, name: &[u8]) -> Option<Self> {
        if self.kind() != Kind::Object {
            return None;
        }
        self.work.count(name.len());
        let hash = NameHash::of(name);
        let mut stretches = self.stretches();
        std::iter::from_fn(|| stretches.after(|_, chunk| !chunk.may_have(hash)))
            .filter(|it| it.may_have(hash))
            .find_map(|it| it.find_name(name))
            .map(|at| self.child_at(at))
    }

    fn first_child(self) -> Option<Self> {
        (self.is_container() && !self.is_empty()).then(|| self.child_at(self.offset() + 1))
    }

    fn child_at(self, start: usize) -> Self {
        self.work.count(STEP);
        let rest = self.rest_at(start);
        let place = Place {
            value: start as u32,
            start: start as u32,
            depth: self.place.depth + 1,
        };
        let mut child = Self {
            place,
            rest,
            ..self
        };
        if self.kind() == Kind::Object {
            let value = start + first_token(rest, self.work).len();
            child.rest = child.rest_at(value);
            child.place.value = value as u32;
        }
        child
    }
}

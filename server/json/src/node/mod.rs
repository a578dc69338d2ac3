//! [`Node`]: a value within a document, and the ways to its parts.

mod cursor;
mod stretch;
mod string;

use std::borrow::Cow;
use std::ops::Range;

pub use self::cursor::{Children, Cursor};
use crate::document::{DocumentRef, first_token, is_one_token};
use crate::error::{JsonError, Result};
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
        let rest = document.rest_for(place.value as usize, work);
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
        Self {
            place,
            rest: self.rest_at(place.value as usize),
            ..self
        }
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
        let rest = self.rest_at(self.place.start());
        // A probe may lack it.
        rest.get(..self.offset() - self.place.start())
            .unwrap_or_default()
    }

    /// The text of a scalar; of a divided string, only the first fragment.
    pub(crate) fn token(self) -> &'a [u8] {
        first_token(self.rest, self.work)
    }

    fn offset(self) -> usize {
        self.place.value as usize
    }

    /// [`DocumentRef::rest_for`], which needs no search from the value to the end of its chunk.
    #[inline]
    fn rest_at(self, at: usize) -> &'a [u8] {
        match self.rest.get(at.wrapping_sub(self.offset())..) {
            Some(rest @ [_, ..]) => rest,
            _ => self.document.rest_for(at, self.work),
        }
    }

    /// Where its text is in the document's.
    pub(crate) fn span(self) -> Range<usize> {
        let end = match self.offset() {
            0 => None,
            _ if self.is_container() => {
                self.stretches().after(self, |_, _| true).map(|it| it.end())
            }
            start => match self.divided() {
                Some(string) => Some(string.span.end),
                None => Some(start + self.token().len()),
            },
        };
        self.offset()..end.unwrap_or(self.document.text_len())
    }

    /// Its share of the document's memory.
    #[must_use]
    pub fn memory_bytes(self) -> usize {
        let all = self.span().len() as u64 * self.document.memory_bytes() as u64;
        (all / self.document.text_len().max(1) as u64) as usize
    }

    /// Calls `visit` with its text, in pieces of whole tokens and in fragments.
    #[inline]
    pub(crate) fn each_piece(self, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let (mut span, mut cursor) = (self.span(), self.cursor());
        while !span.is_empty() {
            let rest = cursor.origin().rest_at(span.start);
            if rest.is_empty() {
                // Its page is damaged, which has ended the budget.
                return Err(JsonError::TooMuchWork);
            }
            visit(&rest[..rest.len().min(span.len())])?;
            span.start += rest.len();
        }
        Ok(())
    }

    /// In a probe, adds the pages of these bytes of the document.
    pub(crate) fn need(self, bytes: Range<usize>) {
        if let DocumentRef::Large(rope) = self.document {
            self.work.may_read(rope.tree(), bytes);
        }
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
        let last = self.stretches().after(self, |_, _| true);
        1 + last.map_or(0, |it| it.commas_before + it.count_commas())
    }

    pub(crate) fn child(self, index: usize) -> Option<Self> {
        let first = self.first_child()?;
        let Some(to_pass) = index.checked_sub(1) else {
            return Some(first);
        };
        let stretch = self
            .stretches()
            .after(self, move |commas, _| commas <= to_pass)?;
        let comma = stretch.nth_comma(to_pass - stretch.commas_before)?;
        Some(self.child_at(comma + 1))
    }

    /// The member whose name is spelled like this.
    pub(crate) fn member(self, name: &[u8]) -> Option<Place> {
        if self.kind() != Kind::Object {
            return None;
        }
        self.work.count(name.len());
        let (start, token_bytes) = (self.find_name(name)?, name.len() + r#""":"#.len());
        // The same work as for reading the token.
        self.work.count(
            STEP + if is_one_token(token_bytes) {
                0
            } else {
                token_bytes
            },
        );
        Some(Place {
            value: (start + token_bytes) as u32,
            start: start as u32,
            depth: self.place.depth + 1,
        })
    }

    fn first_child(self) -> Option<Self> {
        (self.is_container() && !self.is_empty()).then(|| self.child_at(self.offset() + 1))
    }

    /// The next value in its container.
    #[inline]
    fn sibling(self) -> Option<Self> {
        let (end, is_member) = (self.span().end, self.place.start < self.place.value);
        let has_more = self.rest_at(end).starts_with(b",");
        has_more.then(|| self.starting_at(end + 1, self.place.depth, is_member))
    }

    fn child_at(self, start: usize) -> Self {
        self.starting_at(start, self.place.depth + 1, self.kind() == Kind::Object)
    }

    fn starting_at(self, start: usize, depth: u32, is_member: bool) -> Self {
        self.work.count(STEP);
        let mut place = Place {
            value: start as u32,
            start: start as u32,
            depth,
        };
        let node = self.at(place);
        if !is_member {
            return node;
        }
        place.value += first_token(node.rest, self.work).len() as u32;
        node.at(place)
    }
}

//! The syntax of paths. Spaces may stand between any two of its parts.
//!
//! ```text
//! path     = "$" segment*
//! segment  = ("." | "..") (name | "*" | bracket) | bracket
//! bracket  = "[" ("*" | "?" any | slice | integer ("," integer)* | string ("," string)*) "]"
//! slice    = integer? ":" integer? (":" integer?)?
//! any      = all ("||" all)*
//! all      = test ("&&" test)*
//! test     = "(" any ")" | operand (comparison operand)?
//! operand  = ("@" | "$") (name | "*")? segment* | number | string | "true" | "false" | "null"
//! ```
//!
//! A legacy path lacks the `$`, and may lack the first dot.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::filter::{Comparison, Filter, Operand};
use super::{Path, Segment, Selector};
use crate::document::Document;
use crate::error::{JsonError, Result};
use crate::limits::{FILTER_DEPTH_MAX, PATH_MAX_BYTES};
use crate::token;

impl<'a> Path<'a> {
    /// Parses a path of either kind.
    ///
    /// # Errors
    /// It is invalid, or too long.
    pub fn parse(text: &'a [u8]) -> Result<Self> {
        let mut segments = Vec::new();
        if Self::is_root(text) {
            return Ok(Self {
                segments,
                is_portable: true,
            });
        }
        if text.len() > PATH_MAX_BYTES {
            let (at, expected) = (PATH_MAX_BYTES, "the end, since no path may be longer");
            return Err(JsonError::PathSyntax { at, expected });
        }
        let mut parser = PathParser {
            text: str::from_utf8(text).map_err(|_| JsonError::NotUtf8)?,
            at: usize::from(!Self::is_legacy(text)),
            depth: 0,
            is_portable: true,
        };
        if Self::is_legacy(text) && !text.starts_with(b".") {
            segments.push(parser.segment(false)?);
        }
        parser.segments(&mut segments)?;
        match parser.peek() {
            None => Ok(Self {
                segments,
                is_portable: parser.is_portable,
            }),
            Some(_) => parser.fail("'.' or '['; write a name with other characters as [\"name\"]"),
        }
    }
}

struct PathParser<'a> {
    text: &'a str,
    at: usize,
    /// Number of open filters and parentheses.
    depth: usize,
    is_portable: bool,
}

impl<'a> PathParser<'a> {
    fn segments(&mut self, segments: &mut Vec<Segment<'a>>) -> Result<()> {
        while matches!(self.peek(), Some(b'.' | b'[')) {
            let is_recursive = self.take("..");
            if !is_recursive {
                self.take(".");
            }
            segments.push(self.segment(is_recursive)?);
        }
        Ok(())
    }

    /// Parses what follows the dots.
    fn segment(&mut self, is_recursive: bool) -> Result<Segment<'a>> {
        self.is_portable &= !is_recursive;
        let selector = if self.take("*") {
            Selector::Wildcard
        } else if self.take("[") {
            let selector = self.bracket()?;
            self.expect("]")?;
            selector
        } else {
            match self.take_while(is_in_name) {
                "" => return self.fail("a name, '*' or '['"),
                name => Selector::Name(name.as_bytes().into()),
            }
        };
        Ok(Segment {
            is_recursive,
            selector,
        })
    }

    fn bracket(&mut self) -> Result<Selector<'a>> {
        if self.take("*") {
            return Ok(Selector::Wildcard);
        }
        if self.take("?") {
            return Ok(Selector::Filter(Box::new(self.any()?)));
        }
        let start = self.at;
        let first = self.integer();
        if self.take(":") {
            return self.slice(first.unwrap_or(0));
        }
        self.at = start;
        let one = |parser: &mut Self| match first {
            None => parser.string().map(Selector::Name),
            Some(_) => match parser.integer() {
                Some(index) => Ok(Selector::Index(index)),
                None => parser.fail("an index"),
            },
        };
        let selector = self.list(",", one, Selector::Union)?;
        self.is_portable &= !matches!(selector, Selector::Union(_));
        Ok(selector)
    }

    fn slice(&mut self, start: i64) -> Result<Selector<'a>> {
        let end = self.integer().unwrap_or(i64::MAX);
        let step = self.take(":").then(|| self.integer()).flatten();
        match usize::try_from(step.unwrap_or(1)) {
            Ok(step @ 1..) => Ok(Selector::Slice { start, end, step }),
            _ => self.fail("a step above 0"),
        }
    }

    fn any(&mut self) -> Result<Filter<'a>> {
        if self.depth == FILTER_DEPTH_MAX {
            return self.fail("fewer filters and parentheses within each other");
        }
        self.depth += 1;
        let all = |parser: &mut Self| parser.list("&&", Self::test, Filter::All);
        let filter = self.list("||", all, Filter::Any);
        self.depth -= 1;
        filter
    }

    fn test(&mut self) -> Result<Filter<'a>> {
        if self.take("(") {
            let filter = self.any()?;
            self.expect(")")?;
            return Ok(filter);
        }
        let left = self.operand()?;
        let is_negated = self.take("!=");
        let comparison = match () {
            () if is_negated || self.take("==") => Comparison::Equal,
            () if self.take("=~") => Comparison::Matches(Default::default()),
            () if self.take("<=") => Comparison::Ordered(Ordering::is_le),
            () if self.take(">=") => Comparison::Ordered(Ordering::is_ge),
            () if self.take("<") => Comparison::Ordered(Ordering::is_lt),
            () if self.take(">") => Comparison::Ordered(Ordering::is_gt),
            () => return Ok(Filter::Exists(left)),
        };
        let filter = Filter::Compare(left, comparison, self.operand()?);
        Ok(match is_negated {
            true => Filter::Not(Box::new(filter)),
            false => filter,
        })
    }

    fn operand(&mut self) -> Result<Operand<'a>> {
        let literal = match self.peek() {
            Some(b'@') => return self.query().map(Operand::Current),
            Some(b'$') => return self.query().map(Operand::Root),
            Some(b'"' | b'\'') => [b"\"", &*self.string()?, b"\""].concat(),
            _ => self.word_or_number()?.into(),
        };
        Ok(Operand::Literal(Document::from_compact(literal, false)))
    }

    fn query(&mut self) -> Result<Vec<Segment<'a>>> {
        self.at += 1;
        let mut segments = Vec::new();
        if self.peek().is_some_and(|it| it == b'*' || is_in_name(it)) {
            segments.push(self.segment(false)?);
        }
        self.segments(&mut segments)?;
        Ok(segments)
    }

    fn word_or_number(&mut self) -> Result<&'a str> {
        let start = self.at;
        if self.integer().is_some() {
            if let [b'.', b'0'..=b'9', ..] = self.rest() {
                self.at += 1;
                self.take_while(|it| it.is_ascii_digit());
            }
        } else if !["true", "false", "null"].iter().any(|it| self.take(it)) {
            return self.fail("'@', '$', a number, a string, true, false or null");
        }
        Ok(&self.text[start..self.at])
    }

    /// One that is too large counts as the largest.
    fn integer(&mut self) -> Option<i64> {
        let is_negative = self.peek()? == b'-';
        let (start, sign) = (self.at, usize::from(is_negative));
        let first = *self.rest().get(sign).filter(|it| it.is_ascii_digit())?;
        self.at += sign + 1;
        self.take_while(|it| first != b'0' && it.is_ascii_digit());
        let largest = if is_negative { i64::MIN } else { i64::MAX };
        Some(self.text[start..self.at].parse().unwrap_or(largest))
    }

    /// Returns a quoted string as documents spell it.
    fn string(&mut self) -> Result<Cow<'a, [u8]>> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else {
            return self.fail("a name in quotes, an index, a slice, '*' or '?'");
        };
        self.at += 1;
        let is_ordinary = |it| it != quote && it != b'\\';
        let first = self.take_while(is_ordinary);
        self.is_portable &= !first.starts_with(' ') && !first.contains(['"', '\'']);
        let mut string = token::escape(first);
        while self.rest().first() != Some(&quote) {
            if !matches!(self.rest(), [b'\\', next, ..] if !is_ordinary(*next)) {
                return self.fail("the closing quote; a backslash escapes only that and itself");
            }
            let start = self.at + 1;
            (self.at, self.is_portable) = (start + 1, false);
            self.take_while(is_ordinary);
            string
                .to_mut()
                .extend_from_slice(&token::escape(&self.text[start..self.at]));
        }
        self.at += 1;
        Ok(string)
    }

    /// Parses one item, or joins several.
    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T>,
        join: fn(Vec<T>) -> T,
    ) -> Result<T> {
        let first = item(self)?;
        if !self.take(separator) {
            return Ok(first);
        }
        let mut items = vec![first, item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(join(items))
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    /// Passes spaces, and returns the byte behind them.
    fn peek(&mut self) -> Option<u8> {
        while self.rest().first() == Some(&b' ') {
            self.at += 1;
        }
        self.rest().first().copied()
    }

    #[inline]
    fn take(&mut self, word: &str) -> bool {
        let is_next = self.peek().is_some() && self.rest().starts_with(word.as_bytes());
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    /// `belongs` must treat all bytes beyond ASCII alike.
    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a str {
        let start = self.at;
        self.at += self.rest().iter().take_while(|it| belongs(**it)).count();
        &self.text[start..self.at]
    }

    fn expect(&mut self, word: &'static str) -> Result<()> {
        if self.take(word) {
            Ok(())
        } else {
            self.fail(word)
        }
    }

    fn fail<T>(&self, expected: &'static str) -> Result<T> {
        Err(JsonError::PathSyntax {
            at: self.at,
            expected,
        })
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"#$%+-/:^_`~".contains(&byte)
}

//! [`Printer`]: writes values as text, with or without white space.

use crate::error::Result;
use crate::fragment::is_fragment;
use crate::node::{Node, Place};
use crate::token;
use crate::work::Work;

/// The cost of handing over a piece, apart from its bytes.
const PIECE: usize = 4;

/// What is put between tokens. The default is nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style<'a> {
    /// At the start of a line, once for each level.
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    /// Behind a colon.
    pub space: &'a [u8],
}

/// Hands a text over in pieces, so that it needs no memory of its own. Its methods fail when the
/// budget is used up.
pub struct Printer<'a> {
    style: Style<'a>,
    work: &'a Work,
    out: &'a mut dyn FnMut(&[u8]),
    depth: usize,
    has_just_opened: bool,
}

impl<'a> Printer<'a> {
    /// Begins a text.
    pub fn new(style: Style<'a>, work: &'a Work, out: &'a mut dyn FnMut(&[u8])) -> Self {
        Self {
            style,
            work,
            out,
            depth: 0,
            has_just_opened: false,
        }
    }

    /// Writes a value.
    pub fn value(&mut self, node: Node<'_>) -> Result<()> {
        let Style {
            indent,
            newline,
            space,
        } = self.style;
        if indent.is_empty() && newline.is_empty() && space.is_empty() {
            return node.each_piece(|piece| self.put(piece));
        }
        node.each_piece(|piece| match is_fragment(piece) {
            true => self.fragment(piece),
            false => token::all(piece).try_for_each(|(_, token)| self.token(token)),
        })
    }

    /// Writes an array of the values at these places.
    pub fn array(&mut self, root: Node<'_>, places: &[Place]) -> Result<()> {
        let mut cursor = root.cursor();
        self.token(b"[")?;
        for (index, place) in places.iter().enumerate() {
            if index > 0 {
                self.token(b",")?;
            }
            self.value(cursor.at(*place))?;
        }
        self.token(b"]")
    }

    /// Writes an object, whose values `write` adds.
    pub fn object<T>(
        &mut self,
        members: &[(&str, T)],
        mut write: impl FnMut(&mut Self, &T) -> Result<()>,
    ) -> Result<()> {
        self.token(b"{")?;
        for (index, (name, value)) in members.iter().enumerate() {
            if index > 0 {
                self.token(b",")?;
            }
            self.token(&token::name(&token::escape(name)))?;
            write(self, value)?;
        }
        self.token(b"}")
    }

    fn token(&mut self, token: &[u8]) -> Result<()> {
        let is_closing = matches!(token, b"]" | b"}");
        self.depth = self.depth.saturating_sub(is_closing.into());
        // An empty container stays on its line.
        if is_closing != self.has_just_opened {
            self.begin_line()?;
        }
        self.put(token)?;
        self.has_just_opened = matches!(token, b"[" | b"{");
        self.depth += usize::from(self.has_just_opened);
        match token.last() {
            Some(b',') => self.begin_line(),
            Some(b':') => self.put(self.style.space),
            _ => Ok(()),
        }
    }

    fn fragment(&mut self, text: &[u8]) -> Result<()> {
        if std::mem::take(&mut self.has_just_opened) {
            self.begin_line()?;
        }
        self.put(text)
    }

    fn begin_line(&mut self) -> Result<()> {
        self.put(self.style.newline)?;
        (0..self.depth).try_for_each(|_| self.put(self.style.indent))
    }

    fn put(&mut self, piece: &[u8]) -> Result<()> {
        self.work.spend(PIECE + piece.len())?;
        if !piece.is_empty() {
            (self.out)(piece);
        }
        Ok(())
    }
}

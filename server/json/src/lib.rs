//! JSON documents, and the paths that select their parts. `docs/internals/json.md` has the design.
//!
//! A [`Document`] is its compact text, so it takes hardly more memory than that, and reading all of
//! it is a copy. A long text is a [`Rope`] of chunks, whose summaries let a [`Node`] pass them
//! unread. An [`Editor`] rewrites only the chunks that it touches.
//!
//! The crate knows no keys and no protocol. All results, also refusals for too much [`Work`], follow
//! from the document and the arguments alone.

#![forbid(unsafe_code)]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod cbor;
mod chunk;
mod compare;
mod document;
mod edit;
mod error;
mod fragment;
mod limits;
mod node;
mod number;
mod page;
mod parse;
mod path;
mod precision;
mod print;
mod rope;
#[cfg(test)]
mod tests;
mod token;
mod work;

pub use document::{Document, DocumentRef};
pub use edit::{Condition, Editor, Results};
pub use error::{JsonError, Result};
pub use limits::{DEPTH_MAX, DOCUMENT_MAX_BYTES};
pub use node::{Children, Cursor, Kind, Node, Place};
pub use number::{Arithmetic, Number};
pub use parse::Text;
pub use path::{Matches, Path, Reach};
pub use precision::Precision;
pub use print::{Printer, Style};
pub use rope::Rope;
pub use token::put_string;
pub use work::Work;

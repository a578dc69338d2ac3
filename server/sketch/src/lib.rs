//! Probabilistic types, with the hashes and layouts of Redis's module for them.
//!
//! Each is a short *header* and some *arrays* of bytes, whose lengths follow from the header.
//! Checkpoints and patches see no more than that; see [`Sketch`].
//!
//! Invariants:
//!
//! * A header is checked when it is read. Arrays may hold any bytes: that gives wrong answers, but
//!   no panic. So a sketch can be filled page by page.
//! * Results are the same on all machines. Logarithms and powers come from `libm`, and randomness
//!   is an argument.
//! * Arrays are taken from a [`Room`] before they are made.
//! * All arrays of a sketch are [converted](Sketch::convert), or none.
//!
//! This crate knows no keys, commands or replies.

#![forbid(unsafe_code)]

mod bloom;
mod count_min;
mod cuckoo;
mod format;
mod grid;
mod murmur;
mod pages;
mod room;
mod row;
mod sketch;
mod slot;
mod t_digest;
#[cfg(test)]
mod tests;
mod top_k;

pub use bloom::{Bloom, BloomOptions, Layer, ValkeyOptions};
pub use count_min::CountMin;
pub use cuckoo::{Cuckoo, CuckooOptions};
pub use format::{PartSink, PartSource, Stored};
pub use grid::Grid;
pub use pages::Pages;
pub use room::{MAX_BYTES, Refusal, Room};
pub use sketch::{Kind, Sketch};
pub use slot::PAGE_BYTES;
pub use t_digest::{Distribution, Nodes, TDigest};
pub use top_k::TopK;

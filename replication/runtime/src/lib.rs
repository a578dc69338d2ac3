//! The threads of a node.

#![forbid(unsafe_code)]

pub mod threads;

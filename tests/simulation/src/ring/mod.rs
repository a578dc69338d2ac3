//! The ring's code with thousands of nodes, on a simulated clock and network.
//!
//! [`World`] runs the nodes, [`experiments`] measures them as the Chord paper does, and [`report`]
//! prints the results beside the paper's. A seed determines everything.
//!
//! The nodes have no groups, links or signatures here, and do not repair missed broadcasts.

pub mod experiments;
mod picture;
pub mod report;
mod samples;
#[cfg(test)]
mod tests;
mod world;

pub use samples::Samples;
pub use world::{Answer, World};

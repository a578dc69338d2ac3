//! The data of near reads: what a group exports to a reader, the copy that the reader keeps, reads of
//! it, and the keys that a proposal may change. `docs/internals/near-reads.md` has the protocol.
//!
//! Not here: how old a copy is, and leases. These need time, and are in the crate `cluster`.

mod checksums;
mod copy;
mod export;
mod footprint;
mod read;
#[cfg(test)]
mod tests;
mod waiter_writes;

pub use checksums::KeyChecksums;
pub use copy::{CopyChanges, CopyHead, CopyPoint, ReaderCopy};
pub use export::CopyExport;
pub use footprint::Footprint;
pub use read::CopyView;

//! [`DiskRead`]: what one thread of the tier reads for a request.

use std::sync::{Arc, OnceLock};

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::{Entry, PageNeeds, Unreadable};
use parking_lot::Mutex;

use crate::commands::pages::{Consumed, PageRequest};

/// A read and its outcome, which its clones share. What was read stays in memory while it is held.
#[derive(Clone)]
pub enum DiskRead {
    /// The value of a stub.
    Value(Entry),
    Pages(Arc<PageRead>),
}

/// The pages of one value for one command. Some are only known once others are read.
pub struct PageRead {
    /// Detached, and dropped by the read, since a write would have to copy what it shares.
    pub(super) entry: Mutex<Option<Entry>>,
    pub(super) name: &'static str,
    pub(super) args: Arc<RequestBuf>,
    pub(super) key_at: usize,
    pub(super) consumed: Consumed,
    /// The size of the pages that it may hold. The others are only verified.
    pub(super) max_bytes: usize,
    pub(super) outcome: OnceLock<Result<Option<PageNeeds>, Unreadable>>,
}

impl DiskRead {
    /// Reads, unless that has been done. Blocks.
    pub fn run(&self) {
        match self {
            Self::Value(stub) => drop(stub.load()),
            Self::Pages(read) => {
                read.outcome.get_or_init(|| read.hold());
            }
        }
    }

    /// `None` until it has run.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<(), &Unreadable>> {
        Some(match self {
            Self::Value(stub) => stub.cold_value()?.outcome()?.as_ref().map(|_| ()),
            Self::Pages(read) => read.outcome.get()?.as_ref().map(|_| ()),
        })
    }
}

impl From<&Entry> for DiskRead {
    fn from(stub: &Entry) -> Self {
        Self::Value(stub.clone())
    }
}

impl PageRead {
    fn hold(&self) -> Result<Option<PageNeeds>, Unreadable> {
        let entry = self.entry.lock().take().expect("it runs once");
        let request = PageRequest {
            name: self.name,
            args: self.args.get(0),
            key_at: self.key_at,
        };
        let pages = request.hold(&entry, self.consumed, self.max_bytes)?;
        Ok((self.max_bytes > 0).then_some(pages))
    }
}

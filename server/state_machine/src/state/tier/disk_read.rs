//! [`DiskRead`]: what one thread of the tier reads for a request.

use std::sync::{Arc, OnceLock};

use bailiwick_keyspace::{Entry, PageNeeds, Unreadable};
use parking_lot::Mutex;

/// The pages that stay held, if any.
type PageOutcome = Result<Option<PageNeeds>, Unreadable>;
type PageJob = Box<dyn FnOnce() -> PageOutcome + Send>;

/// A read and its outcome, which its clones share. What was read stays in memory while it is held.
#[derive(Clone)]
pub enum DiskRead {
    /// The value of a stub.
    Value(Entry),
    Pages(Arc<PageRead>),
}

/// Pages for one command. Some are only known once others are read.
pub struct PageRead {
    /// Its entries are dropped by the read, since a write would have to copy what they share.
    job: Mutex<Option<PageJob>>,
    outcome: OnceLock<PageOutcome>,
}

impl DiskRead {
    pub(super) fn of_pages(job: impl FnOnce() -> PageOutcome + Send + 'static) -> Self {
        let job: PageJob = Box::new(job);
        Self::Pages(Arc::new(PageRead {
            job: Mutex::new(Some(job)),
            outcome: OnceLock::new(),
        }))
    }

    /// Reads, unless that has been done. Blocks.
    pub fn run(&self) {
        match self {
            Self::Value(stub) => drop(stub.load()),
            Self::Pages(read) => {
                read.outcome
                    .get_or_init(|| read.job.lock().take().expect("it runs once")());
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

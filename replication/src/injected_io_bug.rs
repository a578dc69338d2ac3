//! Bugs of links and files that a test can inject into a real node, to show that the chaos run finds
//! them. Without debug assertions, the compiler removes the guarded code.
//!
//! The other bugs of a node are in `bailiwick-keyspace`, which this crate cannot use.

use std::sync::OnceLock;

static OF_PROCESS: OnceLock<InjectedIoBug> = OnceLock::new();

/// An injected bug, named after the rule it breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedIoBug {
    /// Each attempt to connect needs an answer of a name server within the connect timeout.
    LookupWithinConnectTimeout,
    /// A node that has had a log and finds none starts with an empty one.
    MissingLogAccepted,
}

impl InjectedIoBug {
    /// Finds a bug by the name of its variant.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "LookupWithinConnectTimeout" => Some(Self::LookupWithinConnectTimeout),
            "MissingLogAccepted" => Some(Self::MissingLogAccepted),
            _ => None,
        }
    }

    /// Injects the bug for all threads, until the process ends. Only the first call counts.
    pub fn inject_into_process(self) {
        OF_PROCESS.get_or_init(|| self);
    }

    pub(crate) fn is_on(self) -> bool {
        cfg!(debug_assertions) && OF_PROCESS.get() == Some(&self)
    }
}

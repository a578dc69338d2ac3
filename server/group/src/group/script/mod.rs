//! Long scripts: the threads that run them, and the requests that wait meanwhile.

pub(crate) mod monitor;
pub(crate) mod reader;
pub(crate) mod scheduling;

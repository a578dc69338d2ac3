//! Backups: their format, their targets, and the way back to a moment.

#![forbid(unsafe_code)]

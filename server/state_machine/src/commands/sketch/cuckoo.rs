//! The table of one type.

pub(in crate::commands) static COMMANDS: &[super::Command] = &[];

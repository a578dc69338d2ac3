//! The replicated state machine of a group.
//!
//! [`commands`] has the table of all commands and runs those that read or write keys, scripts
//! included; [`state`] applies the entries of the group's log; [`acl`] has the users and their
//! permissions; [`withhold`] keeps the keys of other groups out of the log. [`copies`] and
//! [`waiters`] are parts of the state that commands use as well. `bailiwick-authority` records which
//! prefixes the group owns.
//!
//! Modules use each other without circles, with one exception: the rules of [`acl`] name commands,
//! and a command in the table of [`commands`] runs a script under such rules.
//!
//! Commands and state are pure: no sockets, no files, no clock. Time and randomness come from the
//! log.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

pub mod acl;
pub mod author;
pub mod commands;
pub mod copies;
pub mod node_numbers;
pub mod removals;
pub mod state;
pub mod upstream;
pub mod waiters;
pub mod withhold;

//! What an operator configures, and what the node finds on its machine.
//!
//! [`config`] reads flags and configuration files, and keeps the settings that change at run time. [`tls`]
//! loads certificates, and [`logging`] sets up the process log.

pub mod clock;
pub mod config;
pub mod logging;
pub mod open_files;
pub mod system;
pub mod tls;

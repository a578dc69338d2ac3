//! Log lines for the commands that an operator may have to undo.

use std::time::Duration;

use bailiwick_services::backup::undo_moment;
use bailiwick_state_machine::commands::{self, CommandRef, FanOut};

use super::Node;
use crate::clients::Client;
use bailiwick_state_machine::commands::{Flag, is_stage_commit};

impl Node {
    /// Logs who is about to run a command, and the moment that a restore needs to undo it.
    #[cold]
    pub(crate) fn audit(&self, client: &Client, command: CommandRef, subject: &str) {
        let (user, name) = (client.user_name(), client.own_name());
        tracing::warn!(
            client = client.address,
            user,
            name,
            subject,
            restore_at = undo_moment(&self.core).to_string(),
            "{} was ordered",
            command.full_name().to_uppercase().replace('|', " ")
        );
    }

    /// Like [`Node::audit`], if the command is FLUSHALL, FLUSHDB or the commit of a restore.
    #[inline]
    pub(crate) fn audit_flush(&self, client: &Client, command: CommandRef, database: usize) {
        match command.fan_out {
            FanOut::Flush if command.has(Flag::CrossesDatabases) => {
                self.audit(client, command, "all keys")
            }
            FanOut::Flush => self.audit(client, command, &format!("database {database}")),
            FanOut::Stage if is_stage_commit(&command) => {
                self.audit(client, command, "the keys of a restore")
            }
            _ => {}
        }
    }

    /// The same for the number of a command that a script has called. That is known only afterwards.
    pub(super) fn audit_script(&self, command: usize) {
        let command = commands::by_id(command);
        if command.fan_out == FanOut::Flush {
            let restore_at = undo_moment(&self.core)
                .before(Duration::from_secs(1))
                .to_string();
            tracing::warn!(
                restore_at,
                "{} was called by a script",
                command.name.to_uppercase()
            );
        }
    }
}

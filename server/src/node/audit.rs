//! Log lines and events for the commands that an operator may have to undo, and for denials.

use std::time::Duration;

use bailiwick_services::acl::AclLogEntry;
use bailiwick_services::backup::undo_moment;
use bailiwick_state_machine::acl::Reason;
use bailiwick_state_machine::commands::{self, CommandRef, FanOut};

use super::Node;
use super::events::{Event, EventKind};
use crate::clients::Client;

/// What events show for a name that no user has, since it may be a password.
pub(crate) const UNKNOWN_USER: &str = "(unknown)";

impl Node {
    /// Logs who is about to run a command, and the moment that a restore needs to undo it, which it
    /// also returns.
    #[cold]
    pub(crate) fn audit(&self, client: &Client, command: CommandRef, subject: &str) -> String {
        let (user, name) = (client.user_name(), client.own_name());
        let restore_at = undo_moment(&self.core).to_string();
        tracing::warn!(
            client = client.address,
            user,
            name,
            subject,
            restore_at,
            "{} was ordered",
            spelled(&command.full_name())
        );
        restore_at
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
            let text = format!("{}, called by a script", spelled(command.name));
            self.events.record(Event {
                restore_at,
                result: "OK".to_owned(),
                ..Event::new(EventKind::Flush, text)
            });
        }
    }

    /// Adds a denial to `ACL LOG` and to the events. `means` is the command that the client has sent, or
    /// how else it has tried to log in.
    pub(crate) fn note_denial(&self, entry: AclLogEntry, client: &Client, means: &str) {
        let (means, object) = (spelled(means), String::from_utf8_lossy(&entry.object));
        let (kind, text) = match entry.reason {
            Reason::Auth | Reason::TlsCertificate => {
                (EventKind::Login, format!("login by {means}"))
            }
            Reason::Command => (EventKind::Denial, spelled(&object)),
            Reason::Key => (EventKind::Denial, format!("{means} on a key")),
            Reason::Channel => (EventKind::Denial, format!("{means} on a channel")),
        };
        let mut event = Event::of_client(kind, client, text);
        event.user = match self.users.get(&entry.username) {
            Some(_) => entry.username.clone(),
            None => UNKNOWN_USER.to_owned(),
        };
        if matches!(entry.reason, Reason::Key | Reason::Channel) {
            event.set_key(&entry.object);
        }
        event.result = "refused".to_owned();
        self.events.record(event);
        self.users.log.lock().add(entry);
    }
}

/// Writes the name of a command as it is sent: `CONFIG SET` for `config|set`.
pub(crate) fn spelled(full_name: &str) -> String {
    full_name.to_uppercase().replace('|', " ")
}

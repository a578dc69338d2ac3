//! Access control: Redis's users and their rules (access control lists).
//!
//! The node that a client is connected to checks the client's permissions before it forwards a
//! request; other nodes trust it. The commands that a script calls are known only when it runs, so
//! the scripts of a restricted user carry the user's rules with them
//! (`commands/script/limited.rs`).
//!
//! A [`User`] outlives its name: connections hold a reference to it and see changes of its rules at
//! once. Most users may do everything; checking that costs a request one load of a flag.

mod channels;
mod selector;
#[cfg(test)]
mod tests;
mod user;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use bailiwick_frame::{Args, Encoder};

pub use channels::DefaultChannels;
pub use selector::Denied;
pub use user::{RuleError, Rules, RulesError};

use crate::commands::{CommandError, CommandRef};
use selector::Selector;

/// Name of the user of connections that have not authenticated as another one.
pub const DEFAULT_USER: &str = "default";

/// Kind of thing that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A command.
    Command,
    /// A key.
    Key,
    /// A channel.
    Channel,
    /// Authentication as the user.
    Auth,
    /// Use of a TLS certificate that names no user.
    TlsCertificate,
}

impl Reason {
    /// Number of reasons.
    pub const COUNT: usize = 5;
}

/// A user, as shared by its connections.
pub struct User {
    pub name: String,
    rules: ArcSwap<Rules>,
    /// True if the user may do everything.
    is_free: AtomicBool,
}

impl User {
    /// Creates a user with these rules.
    #[must_use]
    pub fn new(name: &str, rules: Rules) -> Self {
        let user = Self {
            name: name.to_owned(),
            rules: ArcSwap::from_pointee(Rules::default()),
            is_free: AtomicBool::new(false),
        };
        user.set_rules(rules);
        user
    }

    /// Returns the current rules.
    #[must_use]
    pub fn rules(&self) -> Arc<Rules> {
        self.rules.load_full()
    }

    /// Replaces the rules, also for connections that already use this user.
    pub fn set_rules(&self, rules: Rules) {
        // In this order, a user who loses unrestricted access is never treated as unrestricted
        // meanwhile.
        self.is_free.store(false, Ordering::Release);
        let is_free = rules.allows_all();
        self.rules.store(Arc::new(rules));
        self.is_free.store(is_free, Ordering::Release);
    }

    /// Whether the user may do everything.
    #[must_use]
    #[inline]
    pub fn is_free(&self) -> bool {
        self.is_free.load(Ordering::Acquire)
    }

    /// Whether new connections are this user without authenticating.
    #[must_use]
    pub fn needs_no_password(&self) -> bool {
        let rules = self.rules.load();
        rules.is_on && rules.needs_no_password
    }

    /// Returns what the user's rules deny of a request, if anything.
    #[must_use]
    #[inline]
    pub fn denies(&self, command: CommandRef, args: Args<'_>) -> Option<Denied> {
        match self.is_free() {
            true => None,
            false => self.rules.load().denies(command, args),
        }
    }

    /// Writes the reply to `ACL GETUSER` for this user.
    pub fn write(&self, out: &mut Encoder<'_>) {
        let rules = self.rules.load();
        let (own, added) = rules.selectors();
        out.map(6);
        out.bulk(b"flags");
        out.set(rules.flags().count());
        rules.flags().for_each(|flag| out.bulk(flag.as_bytes()));
        out.bulk(b"passwords");
        out.array(rules.password_hashes().len());
        rules
            .password_hashes()
            .for_each(|hash| out.bulk(hash.as_bytes()));
        write_selector(own, out);
        out.bulk(b"selectors");
        out.array(added.len());
        for selector in added {
            out.map(3);
            write_selector(selector, out);
        }
    }
}

fn write_selector(selector: &Selector, out: &mut Encoder<'_>) {
    for (name, rules) in [
        ("commands", selector.command_rules()),
        ("keys", selector.key_rules()),
        ("channels", selector.channel_rules()),
    ] {
        out.bulk(name.as_bytes());
        out.bulk(rules.as_bytes());
    }
}

impl Denied {
    /// Returns the reason as `ACL LOG` names it, and the command, key or channel.
    #[must_use]
    pub fn describe(self, command: CommandRef, args: Args<'_>) -> (Reason, Vec<u8>) {
        match self {
            Self::Command => (Reason::Command, command.full_name().into_bytes()),
            Self::Key(at) => (Reason::Key, args.arg(at).to_vec()),
            Self::Channel(at) => (Reason::Channel, args.arg(at).to_vec()),
        }
    }
}

/// Returns the error for a user who is denied something.
#[must_use]
pub fn refusal(name: &str, denied: Denied, command: CommandRef) -> CommandError {
    CommandError::composed(match denied {
        Denied::Command => format!(
            "NOPERM User {name} has no permissions to run the '{}' command",
            command.full_name()
        ),
        Denied::Key(_) => "NOPERM No permissions to access a key".to_owned(),
        Denied::Channel(_) => "NOPERM No permissions to access a channel".to_owned(),
    })
}

//! The name by which an operator refers to a log entry, and what the entry holds.
//!
//! A name is the entry's index and its random seed. So it is the same on all replicas, and fits no
//! entry of another group or cluster, nor one that has yet to be written.

use std::fmt;
use std::str::FromStr;

use bailiwick_frame::{Args, Protocol};
use bailiwick_replication::{ConfigurationId, GroupId, LogIndex};

use super::{EntryVisitor, Member, Origin, ProxiedStep, Watched, decode, decode_head};
use crate::commands;

/// The name of a log entry, written as `4711-9f3ac0de12345678`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryName {
    pub index: LogIndex,
    pub seed: u64,
}

impl EntryName {
    /// The name of the entry at `index`; `None` if it is malformed.
    #[must_use]
    pub fn of(index: LogIndex, entry: &[u8]) -> Option<Self> {
        let seed = decode_head(entry).ok()?.seed;
        Some(Self { index, seed })
    }
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.index.0, self.seed)
    }
}

impl FromStr for EntryName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let parts = text.split_once('-').filter(|(_, seed)| seed.len() == 16);
        let (index, seed) = parts.ok_or(())?;
        Ok(Self {
            index: LogIndex(index.parse().map_err(drop)?),
            seed: u64::from_str_radix(seed, 16).map_err(drop)?,
        })
    }
}

/// The names of the commands in an entry, each once, separated by spaces. Keys and values are left
/// out, since this is for the node's log.
#[must_use]
pub fn commands_of(entry: &[u8]) -> String {
    let mut names = CommandNames::default();
    // What precedes an error is still of use.
    let _ = decode(entry, &mut names);
    names.0.join(" ")
}

#[derive(Default)]
struct CommandNames(Vec<&'static str>);

impl EntryVisitor for CommandNames {
    fn proposal(&mut self, _: Origin, _: u64, _: u64) -> bool {
        true
    }

    fn command(&mut self, _: usize, args: Args<'_>) {
        let known = (!args.is_empty()).then(|| commands::lookup_logged(args).ok());
        let name = known.flatten().map_or("unknown", |command| command.name);
        if !self.0.contains(&name) {
            self.0.push(name);
        }
    }

    fn transaction(&mut self, _: &[Watched], commands: &[(usize, Args<'_>)]) {
        for &(database, args) in commands {
            self.command(database, args);
        }
    }

    fn proxied(&mut self, _: Protocol, database: usize, args: Args<'_>) {
        self.command(database, args);
    }

    fn proxied_transaction(&mut self, _: Protocol, _: &[Watched], steps: &[ProxiedStep<'_>]) {
        for step in steps {
            if let ProxiedStep::Command(database, args) = *step {
                self.command(database, args);
            }
        }
    }

    fn refuse_growth(&mut self) {}

    fn author(&mut self, _: u64) {}

    fn expire(&mut self, _: u64) {}

    fn evict(&mut self, _: usize, _: &[u8]) {}

    fn genesis(&mut self, _: usize, _: u64, _: GroupId) {}

    fn seal(&mut self, _: ConfigurationId, _: &[Member]) {}

    fn digest(&mut self, _: LogIndex, _: u64) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_reads_back_and_a_cut_one_is_refused() {
        let (index, seed) = (LogIndex(12), 0xab);
        let name = EntryName { index, seed };
        assert_eq!(name.to_string(), "12-00000000000000ab");
        assert_eq!(name.to_string().parse(), Ok(name));
        for wrong in ["", "12", "12-00000000000000a", "x-00000000000000ab"] {
            assert_eq!(wrong.parse::<EntryName>(), Err(()), "{wrong}");
        }
    }
}

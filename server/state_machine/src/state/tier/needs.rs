//! [`NeededValues`]: the cold values that some commands will look at, so that they can be read first.
//!
//! This only saves waiting. A value that is missed here is read when its command runs.

use bailiwick_frame::Args;
use bailiwick_keyspace::{Entry, Keyspace, Unreadable};

use crate::commands::{self, Command};
use crate::state::entry::ItemReader;

/// So much is read ahead at a time, and beyond that only the rest of one command's keys.
const MAX_VALUES: usize = 512;
const MAX_BYTES: usize = 1 << 20;
/// Of these, this much.
const COMMAND_MAX_BYTES: usize = 64 << 20;

/// Stubs. What is read through them stays in memory while they are held.
#[derive(Default)]
pub struct NeededValues {
    pub stubs: Vec<Entry>,
    /// The number of values that were in memory.
    pub hits: u64,
    bytes: usize,
}

impl NeededValues {
    /// Whether no more commands should be added.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.stubs.len() >= MAX_VALUES || self.bytes >= MAX_BYTES
    }

    /// The size of the values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds what a command needs.
    pub fn add(&mut self, keyspace: &Keyspace, database: usize, command: &Command, args: Args<'_>) {
        if looks_at_values(command, args) {
            let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
            for entry in keys.filter_map(|key| keyspace.entry(database, key)) {
                self.hits += u64::from(entry.cold_value().is_none_or(|it| it.is_loaded()));
                entry.cold_value().inspect(|it| it.count_fetch());
                self.add_value(entry);
            }
        }
    }

    /// Adds the value of an entry that a lookup has returned, if that is a stub.
    pub(crate) fn add_value(&mut self, entry: &Entry) {
        let Some(value) = entry
            .cold_value()
            .filter(|_| self.bytes < COMMAND_MAX_BYTES)
        else {
            return;
        };
        let bytes = value.locator().bytes as usize;
        // Otherwise a pipeline on one large key would be cut into single requests.
        let mut recent = self.stubs.iter().rev().take(MAX_VALUES);
        if bytes <= MAX_BYTES / MAX_VALUES || !recent.any(|it| it.cold_value() == Some(value)) {
            self.bytes += bytes;
            self.stubs.push(entry.clone());
        }
    }

    /// Adds what a log entry needs. Applying it reports if it is malformed.
    pub fn add_entry(&mut self, keyspace: &Keyspace, entry: &[u8]) {
        if let Ok((_, mut reader)) = ItemReader::of_entry(entry) {
            while let Ok(Some(_)) = reader.next_proposal() {
                self.add_items(keyspace, &mut reader);
            }
        }
    }

    /// The same for an encoded proposal.
    pub fn add_proposal(&mut self, keyspace: &Keyspace, proposal: &[u8]) {
        if let Ok((_, mut reader)) = ItemReader::of_proposal(proposal) {
            self.add_items(keyspace, &mut reader);
        }
    }

    fn add_items(&mut self, keyspace: &Keyspace, reader: &mut ItemReader<'_>) {
        while let Ok(Some(item)) = reader.next_item() {
            for call in item.calls() {
                let args = reader.args(call);
                if !args.is_empty()
                    && let Ok(command) = commands::lookup_logged(args)
                {
                    self.add(keyspace, call.database, &command, args);
                }
            }
            reader.forget_args();
        }
    }

    /// The stubs whose values have not been read.
    pub fn unread(&self) -> impl Iterator<Item = &Entry> {
        self.stubs
            .iter()
            .filter(|it| it.cold_value().is_some_and(|it| it.outcome().is_none()))
    }

    /// The number of the first stub that lacks its value, and the reason if its read has ended.
    #[must_use]
    pub fn first_missing(&self) -> Option<(usize, Option<&Unreadable>)> {
        self.stubs
            .iter()
            .enumerate()
            .find_map(|(at, it)| match it.cold_value()?.outcome() {
                Some(Ok(_)) => None,
                Some(Err(error)) => Some((at, Some(error))),
                None => Some((at, None)),
            })
    }
}

fn looks_at_values(command: &Command, args: Args<'_>) -> bool {
    let has_option = || {
        let mut starts = (3..args.len()).filter_map(|at| args.arg(at).get(..2));
        // GET, and the comparisons.
        starts.any(|it| it.eq_ignore_ascii_case(b"ge") || it.eq_ignore_ascii_case(b"if"))
    };
    match command.name {
        "set" => has_option(),
        "setex" | "psetex" | "setnx" | "mset" | "msetex" | "msetnx" | "restore" | "stagekey"
        | "del" | "unlink" | "exists" | "type" | "watch" | "ttl" | "pttl" | "expiretime"
        | "pexpiretime" | "expire" | "pexpire" | "expireat" | "pexpireat" | "persist"
        | "_reserve" => false,
        _ => true,
    }
}

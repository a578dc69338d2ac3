//! The keys that a part only replaces or removes. Their cold values stay on disk: the scratch keyspace
//! gets their stubs, which such steps never leave in a write set.

use std::collections::HashSet;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::Keyspace;

use super::finds_keys;
use super::pages::has_steps;
use super::part::{ParsedPart, PartStep};
use crate::commands::{Command, Flag, Pages};

/// These keys of a request; none unless it is a part.
pub(crate) fn overwritten_keys<'a>(
    keyspace: &Keyspace,
    command: &Command,
    args: Args<'a>,
) -> HashSet<&'a [u8]> {
    match has_steps(command).then(|| ParsedPart::parse(args, keyspace, Level::CURRENT)) {
        Some(Ok(part)) => part.overwritten_keys(),
        _ => HashSet::new(),
    }
}

impl<'a> ParsedPart<'a> {
    pub(super) fn overwritten_keys(&self) -> HashSet<&'a [u8]> {
        let [mut overwritten, mut read]: [HashSet<&[u8]>; 2] = Default::default();
        for step in &self.steps {
            let (command, args) = (step.command, step.args);
            if command.runs_script() || command.concerns_all_keys() || finds_keys(&command, args) {
                return HashSet::new();
            }
            let keys = command.keys.indexes(args).map(|at| args.arg(at));
            match overwrites(step) {
                true => overwritten.extend(keys),
                false => read.extend(keys),
            }
        }
        &overwritten - &read
    }
}

fn overwrites(step: &PartStep<'_>) -> bool {
    let is_lifetime = |it: &[u8]| it.eq_ignore_ascii_case(b"ex") || it.eq_ignore_ascii_case(b"px");
    let (command, args) = (step.command, step.args);
    command.has(Flag::Overwrites)
        && match command.pages {
            Pages::UnreadUnless(_) => args.len() <= 5 && args.get(3).is_none_or(is_lifetime),
            _ => true,
        }
}

//! Which log entries must be synced even if `fsync` allows recent writes to be lost.
//!
//! **Invariant: nothing acts on a step of a protocol between groups while a power cut can still undo
//! that step alone.** A member syncs such an entry before it accepts it, so the entry and all before
//! it are on the disks of a majority when its reply is produced.
//!
//! Every internal write counts as such a step unless its row says that it may be lost,
//! so a new command is safe by default.

use std::sync::LazyLock;

use bailiwick_keyspace::codec::DecodeError;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use memchr::memmem::Finder;

use super::{ItemReader, is_seal, proposals_of};
use crate::commands::{self, Command, CommandRef, Flag};
use crate::commands::{CrossGroupStep, Group};

/// Average size of items from which decoding an entry is faster than searching its bytes.
const LARGE_ITEM_BYTES: usize = 1024;

const STAGE_KEY: &str = "stagekey";
/// What precedes that name in an entry: the number of arguments, and the length of the first.
const STAGE_KEY_HEAD: &[u8] = &[5, STAGE_KEY.len() as u8];

/// The commands that may be steps, indexed by the length of their names.
static CANDIDATES: LazyLock<Vec<Vec<CommandRef>>> = LazyLock::new(|| {
    let mut by_length = Vec::new();
    for command in (0..commands::count()).map(commands::by_id) {
        if command.has(Flag::Ordered) || command.has(Flag::Internal) && command.is_write() {
            by_length.resize(by_length.len().max(command.name.len() + 1), Vec::new());
            by_length[command.name.len()].push(command);
        }
    }
    by_length
});

/// What a power cut may do to a log entry, from the weakest requirement to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// The setting `fsync` decides.
    Configured,
    /// It may only be lost together with everything that other groups have logged since. The groups
    /// of a single node share one log, which ensures that without a sync.
    Ordered,
    /// It must not be lost.
    Synced,
}

impl Durability {
    /// Returns the requirement of an entry. It depends only on the commands, never on keys or values.
    #[must_use]
    pub fn of(entry: &[u8]) -> Self {
        if is_seal(entry) {
            Self::Synced
        } else if has_large_items(entry) || may_name_step(entry) {
            Self::of_items(entry).unwrap_or(Self::Synced)
        } else {
            Self::Configured
        }
    }

    fn of_items(entry: &[u8]) -> Result<Self, DecodeError> {
        let (_, mut reader) = ItemReader::of_entry(entry)?;
        let mut strongest = Self::Configured;
        while reader.next_proposal()?.is_some() {
            while let Some(item) = reader.next_item()? {
                let names = item.calls().filter_map(|call| reader.args(call).get(0));
                strongest = names.map(Self::of_name).fold(strongest, Ord::max);
                reader.forget_args();
            }
        }
        Ok(strongest)
    }

    fn of_name(name: &[u8]) -> Self {
        let found = CANDIDATES
            .get(name.len())
            .into_iter()
            .flatten()
            .find(|it| it.name.as_bytes().eq_ignore_ascii_case(name));
        found.map_or(Self::Configured, |command| Self::of_command(command))
    }

    fn of_command(command: &Command) -> Self {
        let is_broken = match CrossGroupStep::of(command) {
            Some(CrossGroupStep::Prepare) => injected_bug::is_on(InjectedBug::PrepareNotSynced),
            Some(CrossGroupStep::Decide) => injected_bug::is_on(InjectedBug::DecisionNotSynced),
            Some(CrossGroupStep::Release) => injected_bug::is_on(InjectedBug::ReleaseNotSynced),
            _ => false,
        } || (command.group == Group::Transactions || command.runs_script())
            && injected_bug::is_on(InjectedBug::TransactionsNotSynced);
        match () {
            () if command.has(Flag::Ordered) && !is_broken => Self::Ordered,
            () if command.has(Flag::Ordered) || command.has(Flag::Unsynced) => Self::Configured,
            () => Self::Synced,
        }
    }
}

fn has_large_items(entry: &[u8]) -> bool {
    let items = || {
        proposals_of(entry)
            .map(|it| it.items as usize)
            .sum::<usize>()
    };
    entry.len() >= LARGE_ITEM_BYTES && entry.len() / LARGE_ITEM_BYTES >= items()
}

/// Searches for the name of a step, so that entries of ordinary writes need not be decoded.
fn may_name_step(entry: &[u8]) -> bool {
    static STAGED: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(STAGE_KEY_HEAD));
    // Nodes write the names of internal commands in upper case.
    let internal = memchr::memchr_iter(b'_', entry)
        .filter(|at| entry.get(at + 1).is_some_and(u8::is_ascii_uppercase));
    let staged = STAGED.find_iter(entry).map(|at| at + STAGE_KEY_HEAD.len());
    let mut names = internal.chain(staged).filter_map(|at| {
        let len = usize::from(*entry[..at].last()?);
        entry.get(at..at + len)
    });
    names.any(|name| Durability::of_name(name) != Durability::Configured)
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::{Protocol, RequestBuf};
    use bailiwick_ids::Level;

    use super::*;
    use crate::state::{EntryHead, EntryWriter, Origin};

    /// Checks a command that follows an ordinary write, as logged for members and for other nodes.
    fn check(line: &str, expected: Durability) {
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: 1,
            seed: 2,
        };
        let origin = Origin {
            node: 1,
            incarnation: 1,
        };
        let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
        for value in [vec![b'v'], vec![b'v'; 4 * LARGE_ITEM_BYTES]] {
            for is_proxied in [false, true] {
                let mut entry = Vec::new();
                let mut writer = EntryWriter::new(&mut entry, head);
                let mut proposal = writer.proposal(origin, 1, 0);
                proposal.command(0, RequestBuf::of([&b"SET"[..], b"k", &value]).get(0));
                match is_proxied {
                    true => proposal.proxied(Protocol::Resp2, 0, request.get(0)),
                    false => proposal.command(0, request.get(0)),
                }
                proposal.finish();
                assert_eq!(Durability::of(&entry), expected, "{line}");
            }
        }
    }

    #[test]
    fn steps_that_other_groups_rely_on_are_recognized() {
        for line in [
            "_PREPARE p 0",
            "_DECIDESCRIPT p 0",
            "_RELEASE i v",
            "_RESOLVE i 1",
            "_FOLLOW",
            "StageKey 2 k 0 v",
        ] {
            check(line, Durability::Ordered);
        }
        for line in [
            "_COMMIT",
            "_STEPS",
            "_ARRIVALS",
            "_CARVE",
            "_EACH",
            "_OPEN",
            "_DISOWN",
            "_SETUSERS",
        ] {
            check(line, Durability::Synced);
        }
    }

    #[test]
    fn ordinary_requests_cause_no_sync_whatever_their_arguments() {
        for line in [
            "SET USER_GROUP _COMMIT",
            "SET k \x05\x08STAGEKEY",
            "_AS user EVAL _PREPARE 0",
            "_BLOCK",
            "_PEEK p 0",
        ] {
            check(line, Durability::Configured);
        }
    }
}

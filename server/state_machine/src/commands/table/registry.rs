//! The command table, with lookup by name.

use std::ops::Deref;
use std::sync::LazyLock;

use bailiwick_frame::Args;

use crate::commands::{Command, CommandError, FanOut, Flag, Handler, Split, Timeout};

/// The tables of the modules, in the order in which COMMAND lists them.
static TABLES: &[&[Command]] = &[
    crate::commands::redis::string::COMMANDS,
    crate::commands::redis::fence::COMMANDS,
    crate::commands::redis::string_multi::COMMANDS,
    crate::commands::redis::comparison::COMMANDS,
    crate::commands::redis::increx::COMMANDS,
    crate::commands::redis::range::COMMANDS,
    crate::commands::redis::number::COMMANDS,
    crate::commands::redis::lcs::COMMANDS,
    crate::commands::redis::bit::COMMANDS,
    crate::commands::redis::bitop::COMMANDS,
    crate::commands::redis::bitfield::COMMANDS,
    crate::commands::redis::list::COMMANDS,
    crate::commands::redis::list_edit::COMMANDS,
    crate::commands::redis::list_move::COMMANDS,
    crate::commands::redis::block_list::COMMANDS,
    crate::commands::redis::hash::COMMANDS,
    crate::commands::redis::hash_number::COMMANDS,
    crate::commands::redis::hash_expiry::ttl::COMMANDS,
    crate::commands::redis::hash_expiry::access::COMMANDS,
    crate::commands::redis::hash_walk::COMMANDS,
    crate::commands::redis::set::COMMANDS,
    crate::commands::redis::set_algebra::COMMANDS,
    crate::commands::redis::set_random::COMMANDS,
    crate::commands::redis::sorted_set::add::COMMANDS,
    crate::commands::redis::sorted_set::member::COMMANDS,
    crate::commands::redis::sorted_set::range::COMMANDS,
    crate::commands::redis::sorted_set::remove::COMMANDS,
    crate::commands::redis::sorted_set::block::COMMANDS,
    crate::commands::redis::sorted_set::combine::COMMANDS,
    crate::commands::redis::sorted_set::sample::COMMANDS,
    crate::commands::redis::geo::place::COMMANDS,
    crate::commands::redis::geo::search::COMMANDS,
    crate::commands::redis::hyperloglog::COMMANDS,
    crate::commands::redis::stream::add::COMMANDS,
    crate::commands::redis::stream::edit::COMMANDS,
    crate::commands::redis::stream::delete::COMMANDS,
    crate::commands::redis::stream::nack::COMMANDS,
    crate::commands::redis::stream::producers::COMMANDS,
    crate::commands::redis::stream::idle::COMMANDS,
    crate::commands::redis::stream::range::COMMANDS,
    crate::commands::redis::stream::read::COMMANDS,
    crate::commands::redis::stream::group::COMMANDS,
    crate::commands::redis::stream::pending::COMMANDS,
    crate::commands::redis::stream::claim::COMMANDS,
    crate::commands::redis::stream::info::COMMANDS,
    crate::commands::redis::json::set::COMMANDS,
    crate::commands::redis::json::get::COMMANDS,
    crate::commands::redis::json::inspect::COMMANDS,
    crate::commands::redis::json::scalar::COMMANDS,
    crate::commands::redis::json::array::COMMANDS,
    crate::commands::redis::sketch::bloom::COMMANDS,
    crate::commands::redis::sketch::cuckoo::COMMANDS,
    crate::commands::redis::sketch::count_min::COMMANDS,
    crate::commands::redis::sketch::top_k::COMMANDS,
    crate::commands::redis::sketch::t_digest::COMMANDS,
    crate::commands::redis::keys::COMMANDS,
    crate::commands::redis::rename::COMMANDS,
    crate::commands::redis::dump::COMMANDS,
    crate::commands::redis::migrate::COMMANDS,
    crate::commands::redis::sort::COMMANDS,
    crate::commands::redis::expire::COMMANDS,
    crate::commands::redis::listing::COMMANDS,
    crate::commands::internal::feeds::COMMANDS,
    crate::commands::internal::limits::COMMANDS,
    crate::commands::redis::flush::COMMANDS,
    crate::commands::redis::staging::COMMANDS,
    crate::commands::internal::follow::COMMANDS,
    crate::commands::redis::object::COMMANDS,
    crate::commands::redis::connection::COMMANDS,
    crate::commands::redis::client::COMMANDS,
    crate::commands::redis::transaction::COMMANDS,
    crate::commands::internal::cross_group::COMMANDS,
    crate::commands::internal::cross_group::lost::COMMANDS,
    crate::commands::redis::wait::COMMANDS,
    crate::commands::redis::pubsub::COMMANDS,
    crate::commands::redis::cluster::COMMANDS,
    crate::commands::internal::share::COMMANDS,
    crate::commands::redis::prefix::COMMANDS,
    crate::commands::redis::snapshot::COMMANDS,
    crate::commands::internal::open::COMMANDS,
    crate::commands::redis::script::eval::COMMANDS,
    crate::commands::redis::script::functions::COMMANDS,
    crate::commands::redis::script::limited::COMMANDS,
    crate::commands::redis::script::answers::COMMANDS,
    crate::commands::redis::script::sharing::COMMANDS,
    crate::commands::redis::script::generations::COMMANDS,
    crate::commands::redis::acl::COMMANDS,
    crate::commands::redis::server::COMMANDS,
    crate::commands::redis::introspection::COMMANDS,
    crate::commands::redis::diagnostics::COMMANDS,
    crate::commands::internal::authority::COMMANDS,
    crate::commands::internal::authority_reads::COMMANDS,
    crate::commands::internal::dropping::COMMANDS,
    crate::commands::internal::residency::COMMANDS,
    crate::commands::internal::thresholds::COMMANDS,
    crate::commands::internal::nodes::COMMANDS,
    crate::commands::internal::placement::COMMANDS,
    crate::commands::internal::spread::COMMANDS,
    crate::commands::internal::children::COMMANDS,
    crate::commands::internal::steps::COMMANDS,
    crate::commands::internal::cluster_tables::COMMANDS,
    super::levels::COMMANDS,
    crate::commands::internal::block::COMMANDS,
    crate::commands::internal::supplied::COMMANDS,
];

// A command with several keys does not compile unless its row has `split`.
const _: () = {
    let (mut table, mut at) = (0, 0);
    while table < TABLES.len() {
        let row = &TABLES[table][at];
        let is_of_clients =
            row.flags & Flag::Internal as u64 == 0 && !matches!(row.handler, Handler::Node(_));
        if is_of_clients && row.keys.may_be_several() && matches!(row.split, Split::OneKey) {
            panic!("{}", row.name);
        }
        at = (at + 1) % TABLES[table].len();
        table += (at == 0) as usize;
    }
};

/// Maximum length of the arguments repeated in the error about an unknown command.
const UNKNOWN_ARGS_MAX_BYTES: usize = 128;

/// A command in the table with its number. Numbers are dense and do not change while the process
/// runs; they are used as keys of statistics.
#[derive(Clone, Copy)]
pub struct CommandRef {
    command: &'static Command,
    id: u16,
}

impl CommandRef {
    /// Returns the command's number, which is below [`count`].
    #[must_use]
    pub fn id(self) -> usize {
        usize::from(self.id)
    }
}

impl Deref for CommandRef {
    type Target = Command;

    #[inline]
    fn deref(&self) -> &Command {
        self.command
    }
}

/// Index of the table for lookups.
struct Index {
    /// Hash table by name with open addressing. It is at most a quarter full, so that a lookup
    /// takes one hash, nearly always one probe, and one comparison.
    slots: Vec<Option<Slot>>,
    /// All commands and subcommands by number; subcommands follow their container.
    known: Vec<CommandRef>,
}

#[derive(Clone, Copy)]
struct Slot {
    /// The [`folded`] name.
    folded: u64,
    /// Length of the name if `folded` identifies it among all names of that length; otherwise 0.
    exact_len: u8,
    /// See [`lookup_simple`].
    is_simple: bool,
    known: CommandRef,
}

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let mut index = Index {
        slots: vec![None; (rows().count() * 4).next_power_of_two()],
        known: Vec::new(),
    };
    let mask = index.slots.len() - 1;
    for command in rows() {
        let name = command.name.as_bytes();
        let folded = folded(name);
        let mut slot = name_hash(folded, name.len()) & mask;
        while let Some(other) = index.slots[slot] {
            assert_ne!(
                other.known.name, command.name,
                "a command stands in the table twice"
            );
            slot = (slot + 1) & mask;
        }
        for command in std::iter::once(command).chain(command.subcommands) {
            let id = index.known.len() as u16;
            index.known.push(CommandRef { command, id });
        }
        let is_exact = name.len() <= 8 && name.iter().all(u8::is_ascii_alphabetic);
        index.slots[slot] = Some(Slot {
            folded,
            exact_len: if is_exact { name.len() as u8 } else { 0 },
            is_simple: is_simple(command),
            known: index.known[index.known.len() - 1 - command.subcommands.len()],
        });
    }
    index
});

/// Returns all commands that clients can use, with containers but without their subcommands.
pub fn all() -> impl Iterator<Item = &'static Command> + Clone {
    rows().filter(|command| !command.has(Flag::Internal))
}

/// Returns the number of commands and subcommands, including internal ones.
#[must_use]
pub fn count() -> usize {
    INDEX.known.len()
}

/// Returns the command or subcommand with this number.
#[must_use]
pub fn by_id(id: usize) -> CommandRef {
    INDEX.known[id]
}

/// Returns the command with this name, ignoring case, if clients can use it. Does not find
/// subcommands.
#[must_use]
#[inline]
pub fn find(name: &[u8]) -> Option<CommandRef> {
    find_row(name).filter(|known| !known.has(Flag::Internal))
}

#[inline(always)]
pub(crate) fn find_row(name: &[u8]) -> Option<CommandRef> {
    find_slot(name).map(|slot| slot.known)
}

#[inline(always)]
fn find_slot(name: &[u8]) -> Option<&'static Slot> {
    let slots = &INDEX.slots;
    let folded = folded(name);
    let mut at = name_hash(folded, name.len()) & (slots.len() - 1);
    while let Some(slot) = &slots[at] {
        if slot.folded == folded
            && (usize::from(slot.exact_len) == name.len() || has_name(&slot.known, name))
        {
            return Some(slot);
        }
        at = (at + 1) & (slots.len() - 1);
    }
    None
}

#[inline(never)]
fn has_name(command: &Command, name: &[u8]) -> bool {
    let known = command.name.as_bytes();
    let ends = |it: &[u8]| {
        Some(
            u128::from(u64::from_ne_bytes(*it.first_chunk()?)) << 64
                | u128::from(u64::from_ne_bytes(*it.last_chunk()?)),
        )
    };
    match (ends(known), ends(name)) {
        (Some(wanted), Some(given)) if known.len() <= 16 => {
            // Of the characters in known names, only letters have both of these bits.
            let case_bits = wanted & wanted >> 1 & u128::from_ne_bytes([0x20; 16]);
            known.len() == name.len() && given | case_bits == wanted
        }
        _ => known.eq_ignore_ascii_case(name),
    }
}

/// Like [`lookup`], but only finds *simple* commands: those that read or write the keys of one group
/// at once, and neither wait nor run a script. `None` for all others, and in place of an error.
#[inline(always)]
#[must_use]
pub fn lookup_simple(args: Args<'_>) -> Option<CommandRef> {
    let slot = find_slot(args.get(0)?)?;
    (slot.is_simple && fits_arity(&slot.known, args.len())).then_some(slot.known)
}

fn is_simple(command: &Command) -> bool {
    matches!(command.handler, Handler::Read(_) | Handler::Write(_))
        && command.subcommands.is_empty()
        && command.timeout == Timeout::Never
        && command.fan_out != FanOut::Flush
        && !command.runs_script()
        && !command.has(Flag::Internal)
}

/// Returns the command of a client's request after checking its arity.
#[inline]
pub fn lookup(args: Args<'_>) -> Result<CommandRef, CommandError> {
    resolve(find(args.arg(0)), args)
}

/// Like [`lookup`], for requests in a log: finds internal commands, too.
#[inline(always)]
pub fn lookup_logged(args: Args<'_>) -> Result<CommandRef, CommandError> {
    resolve(find_row(args.arg(0)), args)
}

#[inline]
fn resolve(found: Option<CommandRef>, args: Args<'_>) -> Result<CommandRef, CommandError> {
    let known = found.ok_or_else(|| unknown_command(args))?;
    if known.subcommands.is_empty() || args.len() == 1 {
        check_arity(&known, args.len())?;
        return Ok(known);
    }
    resolve_subcommand(known, args)
}

#[inline(never)]
fn resolve_subcommand(known: CommandRef, args: Args<'_>) -> Result<CommandRef, CommandError> {
    let name = args.arg(1);
    let mut subcommands = known.subcommands.iter();
    let at = subcommands.position(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name));
    let at = at.ok_or_else(|| unknown_subcommand(&known, name))?;
    let sub = by_id(known.id() + 1 + at);
    check_arity(&sub, args.len())?;
    Ok(sub)
}

fn rows() -> impl Iterator<Item = &'static Command> + Clone {
    TABLES.iter().flat_map(|table| table.iter())
}

/// Refuses a wrong number of arguments.
#[inline]
pub fn check_arity(command: &Command, len: usize) -> Result<(), CommandError> {
    match fits_arity(command, len) {
        true => Ok(()),
        false => Err(wrong_arity(command)),
    }
}

#[inline]
fn fits_arity(command: &Command, len: usize) -> bool {
    let wanted = usize::from(command.arity.unsigned_abs());
    len == wanted || (command.arity < 0 && len > wanted)
}

#[cold]
fn wrong_arity(command: &Command) -> CommandError {
    CommandError::arity(&command.full_name())
}

/// Returns the first and the last four bytes of a name as a number, ignoring case. For a name of up
/// to eight letters this contains everything but its length.
#[inline]
fn folded(name: &[u8]) -> u64 {
    let word = match (name.first_chunk(), name.last_chunk()) {
        (Some(first), Some(last)) => {
            u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << 32
        }
        _ => {
            let byte = |at: usize| name.get(at).map_or(0, |byte| u64::from(*byte));
            byte(0) | byte(1) << 8 | byte(2) << 16
        }
    };
    word | 0x2020_2020_2020_2020
}

#[inline]
fn name_hash(folded: u64, len: usize) -> usize {
    let hash = (folded ^ len as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (hash >> 32) as usize
}

#[cold]
fn unknown_command(args: Args<'_>) -> CommandError {
    let shorten = |bytes: &[u8], room: usize| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(room)]).into_owned()
    };
    let mut shown = String::new();
    for arg in args.iter().skip(1) {
        if shown.len() >= UNKNOWN_ARGS_MAX_BYTES {
            break;
        }
        shown += &format!("'{}' ", shorten(arg, UNKNOWN_ARGS_MAX_BYTES - shown.len()));
    }
    let name = shorten(args.arg(0), UNKNOWN_ARGS_MAX_BYTES);
    if let Some(feature) = super::modules::missing_feature(&name) {
        shown += &format!("({feature} not available in Bailiwick)");
    }
    CommandError::composed(format!(
        "ERR unknown command '{name}', with args beginning with: {shown}"
    ))
}

fn unknown_subcommand(command: &Command, name: &[u8]) -> CommandError {
    let name = String::from_utf8_lossy(&name[..name.len().min(UNKNOWN_ARGS_MAX_BYTES)]);
    let container = command.name.to_ascii_uppercase();
    CommandError::composed(format!(
        "ERR unknown subcommand '{name}'. Try {container} HELP."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_in_any_letter_case_and_in_no_other_spelling() {
        for command in rows() {
            for (at, bit) in (0..command.name.len()).flat_map(|at| (0..8).map(move |bit| (at, bit)))
            {
                let mut name = command.name.as_bytes().to_vec();
                name[at] ^= 1 << bit;
                assert_eq!(
                    has_name(command, &name),
                    name.eq_ignore_ascii_case(command.name.as_bytes()),
                    "{}",
                    command.name
                );
            }
        }
    }

    #[test]
    fn names_are_found_in_any_case_and_no_others() {
        let names: Vec<&str> = rows().map(|command| command.name).collect();
        for name in &names {
            let upper = name.to_ascii_uppercase();
            for known in [find_row(name.as_bytes()), find_row(upper.as_bytes())] {
                assert_eq!(known.map(|known| known.name), Some(*name));
            }
            // One byte less, one more, and each of them another that looks alike without its case.
            let mut others = vec![name[1..].to_owned(), format!("{name}x"), format!("{name} ")];
            others.extend((0..name.len()).map(|at| format!("{}!{}", &name[..at], &name[at + 1..])));
            for other in others.iter().filter(|other| !names.contains(&&***other)) {
                assert!(find_row(other.as_bytes()).is_none(), "{other}");
            }
        }
        assert!(find_row(b"").is_none());
    }
}

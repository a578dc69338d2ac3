//! The pages that a command will read, so that they can be loaded while no lock is held.
//!
//! This changes no result. A page that is missed here is read when its command runs.

mod calls;
mod hash;
mod json;
mod list;
mod operands;
mod set;
mod sketch;
mod sorted_set;
mod stream;

use bailiwick_authority::transactions::SMALL_VALUE_BYTES;
use bailiwick_frame::Args;
use bailiwick_keyspace::{Entry, Keyspace, Object, Page, PageNeeds};

pub use self::calls::{answer_read, damage_refusal};
pub(crate) use self::calls::{end_loans, hold_for_write, load_for_read, run_read};
pub(crate) use self::operands::SetOperands;
use super::{Command, Keys, cross_group, lookup_logged};

/// The size of the pages that are held for the commands of one batch.
pub(crate) const HELD_BYTES: usize = 16 << 20;

/// Beyond those, this much of a value is verified for a command. The rest is left to the command,
/// which would otherwise always time out, even if it stops early.
pub(crate) const VERIFIED_BYTES: usize = 64 << 20;

/// A reader that goes through a value in order has about this much loaded ahead of it.
const AHEAD_BYTES: usize = 512 << 10;

/// A command that names a paged value. Only its number of arguments has been checked.
#[derive(Clone, Copy)]
pub(crate) struct PageRequest<'a> {
    /// The name in the command table.
    pub(crate) name: &'static str,
    pub(crate) args: Args<'a>,
    /// The index of the argument that is the value's key.
    pub(crate) key_at: usize,
}

/// The numbers of elements that earlier commands of a batch will have taken from a value.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Consumed {
    pub(crate) front: usize,
    pub(crate) back: usize,
    /// The elements at each end of a list whose pages those commands have added.
    pub(crate) probed_front: usize,
    pub(crate) probed_back: usize,
    /// The entries of a stream that its groups will have read.
    pub(crate) delivered: usize,
    /// The entries that a stream will have gained.
    pub(crate) added: usize,
}

impl PageRequest<'_> {
    /// Stands for the check whether a value is small enough to be lent.
    pub(crate) const SIZE_CHECK: &'static str = "_prepare";

    /// Adds the pages that it reads. Reads only pages that `needs` holds.
    pub(crate) fn need(self, entry: &Entry, consumed: &mut Consumed, needs: &mut PageNeeds) {
        let Some(value) = entry.resident_object() else {
            return;
        };
        let reads_all = match self.name {
            "dump" | "_dumped" | "_deldumped" | "_recreate" => true,
            "sort" | "sort_ro" => self.key_at == 1 && super::sort::reads_all(self.args),
            _ => false,
        };
        match value.paged() {
            Some(value) if reads_all => value.need_pieces(0..usize::MAX, needs),
            Some(value) if self.name == Self::SIZE_CHECK => {
                if let Some(elements) = entry.value().elements()
                    && elements.least_bytes() <= SMALL_VALUE_BYTES
                {
                    // Each piece takes at least a byte.
                    value.need_pieces(0..SMALL_VALUE_BYTES + elements.pieces_at_once(), needs);
                }
            }
            _ => need_by_type(value, self, consumed, needs),
        }
    }

    /// Like [`PageRequest::need`], for a write that can still be refused. Adds the pages that are known
    /// to be damaged, and that it might get to: by chance, or because other writes come first.
    pub(crate) fn need_warily(self, entry: &Entry, consumed: &mut Consumed, needs: &mut PageNeeds) {
        let first = needs.ahead.len();
        self.need(entry, consumed, needs);
        if !Page::any_has_failed() {
            return;
        }
        let failed = needs.ahead[first..].iter().find(|it| it.has_failed());
        if let Some(page) = failed.cloned() {
            needs.add(&page);
        }
        let is_unforeseen = matches!(self.name, "spop" | "eval" | "evalsha" | "fcall" | "sort");
        if is_unforeseen && let Some(value) = entry.resident_object().and_then(Object::paged) {
            value.trees(&mut |tree| tree.need_damaged(needs));
        }
    }
}

/// Calls `visit` with each paged value that a command names, or the commands that it carries.
pub(crate) fn visit_requests(
    keyspace: &Keyspace,
    database: usize,
    command: &Command,
    args: Args<'_>,
    visit: &mut dyn FnMut(&Entry, PageRequest<'_>),
) {
    if let Keys::Inner { at } = command.keys {
        let args = args.from(at.into());
        if !args.is_empty()
            && let Ok(inner) = lookup_logged(args)
        {
            visit_requests(keyspace, database, &inner, args, visit);
        }
    } else if cross_group::pages::has_steps(command) {
        cross_group::pages::visit_part(keyspace, args, visit);
    } else if command.name == "_try" {
        cross_group::pages::visit_try(keyspace, args, visit);
    } else if command.name == "_calls" {
        cross_group::visit_logged_calls(keyspace, args, visit);
    } else {
        let name = command.name;
        for (key_at, entry) in paged_entries(keyspace, database, command, args) {
            visit(entry, PageRequest { name, args, key_at });
        }
    }
}

/// Whether a command needs the cold values of its keys.
pub(crate) fn looks_at_values(command: &Command, args: Args<'_>) -> bool {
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
        | "_reserve" | "_hold" => false,
        _ => true,
    }
}

/// Returns the paged values that a command names, with the indexes of their keys.
fn paged_entries<'k>(
    keyspace: &'k Keyspace,
    database: usize,
    command: &Command,
    args: Args<'_>,
) -> impl Iterator<Item = (usize, &'k Entry)> {
    let keys = command.keys.indexes(args);
    keys.filter_map(move |at| Some((at, keyspace.entry(database, args.get(at)?)?)))
        .filter(|(_, entry)| entry.is_paged())
}

/// Adds the pages that a command of the value's own type reads. Reads only pages that `needs` holds.
fn need_by_type(
    value: &Object,
    request: PageRequest<'_>,
    consumed: &mut Consumed,
    needs: &mut PageNeeds,
) {
    match value {
        Object::List(list) => list::need(list, request, consumed, needs),
        Object::Stream(stream) => stream::need(stream, request, consumed, needs),
        Object::SortedSet(set) => sorted_set::need(set, request, consumed, needs),
        Object::Hash(hash) => hash::need(hash, request, needs),
        Object::Set(set) => set::need(set, request, needs),
        Object::Sketch(sketch) => sketch::need(sketch, request, needs),
        Object::Json(document) => json::need(document, request, needs),
        _ => {}
    }
}

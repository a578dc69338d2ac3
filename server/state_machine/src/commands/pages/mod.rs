//! The pages that a command will read, so that they can be loaded while no lock is held.
//!
//! The row of each command names its [`Pages`]. This changes no result: a page that is missed here is
//! read when its command runs.

mod calls;
mod hash;
mod json;
mod list;
mod operands;
mod sketch;
mod sorted_set;
mod stream;

use bailiwick_authority::transactions::SMALL_VALUE_BYTES;
use bailiwick_frame::Args;
use bailiwick_keyspace::{Entry, Keyspace, Object, Page, PageNeeds, Sketch};

pub use self::calls::{answer_read, damage_refusal};
pub(crate) use self::calls::{end_loans, hold_for_write, load_for_read, run_read};
pub(crate) use self::hash::counted_fields;
pub(crate) use self::operands::SetOperands;
pub(crate) use self::sorted_set::SortedSetProbe;
use super::pop::Pop;
use super::{Command, Group, Keys, lookup_logged};

/// The size of the pages that are held for the commands of one batch.
pub(crate) const HELD_BYTES: usize = 16 << 20;

/// Beyond those, this much of a value is verified for a command. The rest is left to the command,
/// which would otherwise always time out, even if it stops early.
pub(crate) const VERIFIED_BYTES: usize = 64 << 20;

/// A reader that goes through a value in order has about this much loaded ahead of it.
const AHEAD_BYTES: usize = 512 << 10;

/// Gets each paged value that a command names.
pub(crate) type PageVisitor<'v> = &'v mut dyn FnMut(&Entry, PageRequest<'_>);

/// What a command reads of the values of its keys. The constants are with the probes of their types.
#[derive(Clone, Copy)]
pub(crate) enum Pages {
    /// Nothing, so even a cold value stays on disk.
    Unread,
    /// The same, unless this holds for its options.
    UnreadUnless(fn(Args<'_>) -> bool),
    /// Only what a value keeps in memory.
    None,
    /// Everything, of any type.
    All,
    /// Everything of a value that is small enough to be lent.
    IfSmall,
    /// What SORT needs of its first key.
    Sorted,
    /// Not known before it runs.
    Unknown,
    /// Those of the request at [`Keys::Inner`].
    Inner,
    /// Those of the requests that it carries in another form.
    Carried(fn(&Keyspace, Args<'_>, PageVisitor<'_>)),
    /// The elements that it pops.
    Pop(fn(Args<'_>) -> Option<Pop>),
    /// All members of the keys from this argument on.
    Union(usize),
    /// All members of the key at this argument. What it reads of the others depends on those.
    Difference(usize),
    /// What it reads of each set depends on the others. It may be a single page, so none is loaded
    /// beforehand; `operands` verifies those of a write.
    Intersection,
    // A probe returns `None` where nothing further can be known: an argument is invalid, a page is
    // missing, or there is no such element.
    List(fn(&mut list::ListProbe<'_>) -> Option<()>),
    Hash(fn(&mut hash::TableProbe<'_>)),
    Set(fn(&mut hash::TableProbe<'_>)),
    SortedSet(fn(&mut SortedSetProbe<'_>) -> Option<()>),
    Stream(fn(&mut stream::StreamProbe<'_>) -> Option<()>),
    Json(fn(&mut json::JsonProbe<'_>)),
    Sketch(fn(&Sketch, PageRequest<'_>, &mut PageNeeds)),
}

impl Pages {
    /// Returns what a request pops, if it does.
    pub(crate) fn pop(self, args: Args<'_>) -> Option<Pop> {
        match self {
            Self::Pop(pop) => pop(args),
            _ => None,
        }
    }
}

/// A command that names a paged value. Only its number of arguments has been checked.
#[derive(Clone, Copy)]
pub(crate) struct PageRequest<'a> {
    pub(crate) pages: Pages,
    pub(crate) is_write: bool,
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

impl<'a> PageRequest<'a> {
    /// The request for the key at this argument.
    pub(crate) fn of(command: &Command, args: Args<'a>, key_at: usize) -> Self {
        Self {
            pages: command.pages,
            is_write: command.is_write(),
            args,
            key_at,
        }
    }

    /// The same request with a copy of its arguments.
    pub(crate) fn with_args(self, args: Args<'_>) -> PageRequest<'_> {
        PageRequest { args, ..self }
    }

    /// Adds the pages that it reads. Reads only pages that `needs` holds.
    pub(crate) fn need(self, entry: &Entry, consumed: &mut Consumed, needs: &mut PageNeeds) {
        let Some(value) = entry.resident_object() else {
            return;
        };
        let reads_all = match self.pages {
            Pages::Sorted => self.key_at == 1 && super::redis::sort::reads_all(self.args),
            pages => matches!(pages, Pages::All),
        };
        match (value.paged(), value) {
            (Some(value), _) if reads_all => value.need_pieces(0..usize::MAX, needs),
            (Some(value), _) if matches!(self.pages, Pages::IfSmall) => {
                if let Some(elements) = entry.value().elements()
                    && elements.least_bytes() <= SMALL_VALUE_BYTES
                {
                    // Each piece takes at least a byte.
                    value.need_pieces(0..SMALL_VALUE_BYTES + elements.pieces_at_once(), needs);
                }
            }
            (_, Object::List(list)) => list::need(list, self, consumed, needs),
            (_, Object::Stream(stream)) => stream::need(stream, self, consumed, needs),
            (_, Object::SortedSet(set)) => sorted_set::need(set, self, consumed, needs),
            (_, Object::Hash(hash)) => hash::need(hash, self, needs),
            (_, Object::Set(set)) => hash::need_of_set(set, self, needs),
            (_, Object::Sketch(sketch)) => sketch::need(sketch, self, needs),
            (_, Object::Json(document)) => json::need(document, self, needs),
            _ => {}
        }
    }

    /// What it pops from this key, if that is of this type.
    fn pop(self, of: Group) -> Option<Pop> {
        let pop = self.pages.pop(self.args);
        pop.filter(|it| it.of == of && (it.to.is_none() || self.key_at == 1))
    }

    /// Whether it reads all members of this key, as an operand.
    fn reads_members(self) -> bool {
        match self.pages {
            Pages::Union(first) => self.key_at >= first,
            Pages::Difference(at) => self.key_at == at,
            _ => false,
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
        let is_unforeseen = self.pop(Group::Set).is_some()
            || self.is_write && matches!(self.pages, Pages::Unknown | Pages::Sorted);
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
    visit: PageVisitor<'_>,
) {
    match (command.pages, command.keys) {
        (Pages::Inner, Keys::Inner { at }) => {
            let args = args.from(at.into());
            if !args.is_empty()
                && let Ok(inner) = lookup_logged(args)
            {
                visit_requests(keyspace, database, &inner, args, visit);
            }
        }
        (Pages::Carried(visit_carried), _) => visit_carried(keyspace, args, visit),
        _ => {
            for (key_at, entry) in paged_entries(keyspace, database, command, args) {
                visit(entry, PageRequest::of(command, args, key_at));
            }
        }
    }
}

/// Whether a command needs the cold values of its keys.
pub(crate) fn looks_at_values(command: &Command, args: Args<'_>) -> bool {
    match command.pages {
        Pages::Unread => false,
        Pages::UnreadUnless(reads) => reads(args),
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

//! [`Pop`]: the elements that a request takes from the end of a value. Its pages, the size of its reply,
//! its events and its division among groups all follow from that.

use bailiwick_frame::Args;
use bailiwick_keyspace::list::End::{self, Back, Front};

use super::parse::non_negative;
use super::redis::list_move::{ListMultiPop, end};
use super::redis::sorted_set::remove::{self, SortedSetMultiPop};
use super::{Command, Group, Pages};

/// The elements that a request pops from the first of its keys that exists.
#[derive(Clone, Copy)]
pub(crate) struct Pop {
    /// The type of the value.
    pub(crate) of: Group,
    /// The front of a sorted set has the lowest scores.
    pub(crate) from: End,
    pub(crate) count: u64,
    /// The end of its second key to which it moves the element.
    pub(crate) to: Option<End>,
}

impl Pages {
    pub(crate) const LIST_FIRST: Self = Self::Pop(|_| Pop::new(Group::List, Front, 1));
    pub(crate) const LIST_LAST: Self = Self::Pop(|_| Pop::new(Group::List, Back, 1));
    pub(crate) const LIST_POP_FRONT: Self = Self::Pop(|it| Pop::counted(Group::List, Front, it));
    pub(crate) const LIST_POP_BACK: Self = Self::Pop(|it| Pop::counted(Group::List, Back, it));
    pub(crate) const LIST_MULTI_POP: Self = Self::Pop(|it| Pop::of_lists(it, 1));
    pub(crate) const LIST_BLOCKING_MULTI_POP: Self = Self::Pop(|it| Pop::of_lists(it, 2));
    pub(crate) const LIST_ROTATE: Self = Self::Pop(|_| Pop::moving(Back, Front));
    pub(crate) const LIST_MOVE: Self =
        Self::Pop(|it| Pop::moving(end(it, 3).ok()?, end(it, 4).ok()?));

    pub(crate) const LOWEST: Self = Self::Pop(|_| Pop::new(Group::SortedSet, Front, 1));
    pub(crate) const HIGHEST: Self = Self::Pop(|_| Pop::new(Group::SortedSet, Back, 1));
    pub(crate) const POP_LOWEST: Self = Self::Pop(|it| Pop::counted(Group::SortedSet, Front, it));
    pub(crate) const POP_HIGHEST: Self = Self::Pop(|it| Pop::counted(Group::SortedSet, Back, it));
    pub(crate) const ZSET_MULTI_POP: Self = Self::Pop(|it| Pop::of_sorted_sets(it, 1));
    pub(crate) const ZSET_BLOCKING_MULTI_POP: Self = Self::Pop(|it| Pop::of_sorted_sets(it, 2));

    /// For sizes, the first members in hash order are a random sample.
    pub(crate) const SET_POP: Self = Self::Pop(|it| Pop::counted(Group::Set, Front, it));
}

impl Pop {
    /// `None` for other commands, and for invalid options.
    pub(crate) fn of(command: &Command, args: Args<'_>) -> Option<Self> {
        command.pages.pop(args)
    }

    #[expect(clippy::unnecessary_wraps, reason = "all rows need this type")]
    fn new(of: Group, from: End, count: u64) -> Option<Self> {
        let to = None;
        Some(Self {
            of,
            from,
            count,
            to,
        })
    }

    /// With an optional count behind the key.
    fn counted(of: Group, from: End, args: Args<'_>) -> Option<Self> {
        Self::new(of, from, args.get(2).map_or(Ok(1), non_negative).ok()?)
    }

    fn moving(from: End, to: End) -> Option<Self> {
        let to = Some(to);
        Self::new(Group::List, from, 1).map(|it| Self { to, ..it })
    }

    fn of_lists(args: Args<'_>, numkeys_at: usize) -> Option<Self> {
        let pop = ListMultiPop::parse(args, numkeys_at).ok()?;
        Self::new(Group::List, pop.from, pop.count)
    }

    fn of_sorted_sets(args: Args<'_>, numkeys_at: usize) -> Option<Self> {
        let pop = SortedSetMultiPop::parse(args, numkeys_at).ok()?;
        let from = if pop.end == remove::End::Lowest {
            Front
        } else {
            Back
        };
        Self::new(Group::SortedSet, from, pop.count as u64)
    }
}

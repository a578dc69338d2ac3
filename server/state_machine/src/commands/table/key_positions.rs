//! Positions of a command's keys among its arguments.

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};

use crate::commands::parse::int32;
use crate::commands::{MigrateOptions, is_option, lookup_logged};

/// Positions of the keys among the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// The command has no keys.
    None,
    /// Every `step`-th argument from `first` to `last`, where negative numbers count from the end
    /// and -1 is the last argument.
    Range {
        /// Index of the first key; the command's name is 0.
        first: u8,
        /// Index of the last key.
        last: i8,
        /// Distance between keys.
        step: u8,
    },
    /// The arguments after the one at `count`, which contains their number; before them the key at
    /// `target`, unless that is 0.
    Counted {
        /// Index of a separate key, or 0.
        target: u8,
        /// Index of the number of keys.
        count: u8,
    },
    /// Keys with a value each, after the first argument, which contains their number.
    CountedPairs,
    /// The first argument, and the one after STORE among the options of SORT; also keys that are
    /// known only when the command runs.
    Sorted {
        /// True if STORE is an option.
        stores: bool,
    },
    /// The first argument, and the one after STORE or STOREDIST.
    Stored {
        /// Index from which on these words are options.
        from: u8,
    },
    /// The third argument of MIGRATE, or those after KEYS.
    Migrated,
    /// Keys of the inner request that begins at `at`.
    Inner {
        /// Index of the inner request's command.
        at: u8,
    },
    /// The first half of the arguments after STREAMS.
    Streams {
        /// Lowest possible index of the word STREAMS.
        from: u8,
    },
}

impl Keys {
    /// Whether builds of this level find no keys in a request, because of an option in front of them
    /// that they lack. Entries of that level must not be refused for those keys.
    #[must_use]
    #[inline]
    pub fn are_hidden_at(self, level: Level, args: Args<'_>) -> bool {
        level.lacks(Feature::REDIS_8_OPTIONS)
            && matches!(self, Self::Streams { .. })
            && stream_keys(args, level).is_empty()
    }

    /// Whether a request can have more than one key.
    #[must_use]
    pub const fn may_be_several(self) -> bool {
        match self {
            Self::None => false,
            Self::Range { first, last, .. } => first.cast_signed() != last,
            _ => true,
        }
    }

    /// The first argument is the only key.
    pub const FIRST: Self = Self::Range {
        first: 1,
        last: 1,
        step: 1,
    };
    /// All arguments are keys.
    pub const ALL: Self = Self::Range {
        first: 1,
        last: -1,
        step: 1,
    };

    /// The arguments after the one at `count`, which contains their number.
    pub const fn counted(count: u8) -> Self {
        Self::Counted { target: 0, count }
    }

    /// Returns the indexes of the keys in a request; none if the request has fewer than it
    /// specifies.
    #[inline]
    pub fn indexes(self, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
        // A request is asked several times on its way, and most have one key.
        let (apart, range, step) = match self == Self::FIRST {
            true => ((args.len() > 1).then_some(1), 0..0, 1),
            false => self.find(args),
        };
        apart.into_iter().chain(range.step_by(step))
    }

    /// Returns the arguments behind the keys, which each part of a divided request gets.
    #[must_use]
    pub fn trailing(self, args: Args<'_>) -> Args<'_> {
        args.from(self.find(args).1.end)
    }

    /// Returns the index of a separate key, the range of the other keys, and their distance.
    fn find(self, args: Args<'_>) -> (Option<usize>, Range<usize>, usize) {
        match self {
            Self::None => (None, 0..0, 1),
            Self::Stored { from } => {
                let stored = stored_key(args, from.into());
                (Some(1), stored.map_or(0..0, |at| at..at + 1), 1)
            }
            Self::Sorted { stores } => {
                let stored = sorted_into(args).filter(|_| stores);
                (Some(1), stored.map_or(0..0, |at| at..at + 1), 1)
            }
            Self::Migrated => {
                let options = MigrateOptions::parse(args);
                (None, options.map_or(0..0, |options| options.keys), 1)
            }
            Self::Streams { .. } => (None, stream_keys(args, Level::CURRENT), 1),
            Self::Range { first, last, step } => {
                let last = if last < 0 {
                    args.len() as isize + last as isize
                } else {
                    last as isize
                };
                let end = ((last + 1).max(0) as usize).min(args.len());
                (None, first as usize..end, step as usize)
            }
            Self::Counted { target, count } => {
                let behind = args.len().saturating_sub(count as usize + 1);
                let keys = args.get(count as usize).and_then(|arg| int32(arg).ok());
                let keys = keys.and_then(|keys| usize::try_from(keys).ok());
                let first = count as usize + 1;
                match keys.filter(|keys| (1..=behind).contains(keys)) {
                    None => (None, 0..0, 1),
                    Some(keys) => (
                        (target > 0).then_some(target as usize),
                        first..first + keys,
                        1,
                    ),
                }
            }
            Self::CountedPairs => {
                let end = 2 + 2 * Self::counted(1).find(args).1.len();
                (None, if end <= args.len() { 2..end } else { 0..0 }, 2)
            }
            Self::Inner { at } => {
                let (inner, at) = (args.from(at.into()), usize::from(at));
                let found = Some(inner).filter(|inner| !inner.is_empty());
                match found.map(lookup_logged) {
                    Some(Ok(command)) => {
                        let (apart, range, step) = command.keys.find(inner);
                        let range = range.start + at..range.end + at;
                        (apart.map(|apart| apart + at), range, step)
                    }
                    _ => (None, 0..0, 1),
                }
            }
        }
    }
}

/// Finds the key after STORE or STOREDIST among the options from argument `at` on. The last one
/// counts.
fn stored_key(args: Args<'_>, mut at: usize) -> Option<usize> {
    let mut found = None;
    while at + 1 < args.len() {
        if is_option(args, at, "store") || is_option(args, at, "storedist") {
            found = Some(at + 1);
            at += 1;
        }
        at += 1;
    }
    found
}

/// Finds the key after STORE among the options of SORT. The last one counts.
fn sorted_into(args: Args<'_>) -> Option<usize> {
    let mut found = None;
    for_sort_options(args, |option, at| {
        if option == SortOption::Store {
            found = Some(at);
        }
    });
    found
}

/// Finds the patterns among the options of SORT that refer to keys.
pub fn sort_patterns(args: Args<'_>) -> Vec<usize> {
    let mut found = Vec::new();
    for_sort_options(args, |option, at| {
        if option == SortOption::Pattern && args.arg(at).contains(&b'*') {
            found.push(at);
        }
    });
    found
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SortOption {
    /// BY or GET.
    Pattern,
    Store,
}

/// Calls `look` for each option of SORT whose argument concerns keys, with the argument's position.
/// Arguments of other options are skipped.
fn for_sort_options(args: Args<'_>, mut look: impl FnMut(SortOption, usize)) {
    let mut at = 2;
    while at < args.len() {
        let option = match () {
            () if is_option(args, at, "by") || is_option(args, at, "get") => {
                Some(SortOption::Pattern)
            }
            () if is_option(args, at, "store") => Some(SortOption::Store),
            () => None,
        };
        if let Some(option) = option.filter(|_| at + 1 < args.len()) {
            look(option, at + 1);
            at += 1;
        } else if is_option(args, at, "limit") {
            at += 2;
        }
        at += 1;
    }
}

/// Returns the keys of XREAD and XREADGROUP; none if there is not one ID for each.
fn stream_keys(args: Args<'_>, level: Level) -> Range<usize> {
    let mut at = 1;
    while at < args.len() {
        at += match () {
            () if is_option(args, at, "block") || is_option(args, at, "count") => 2,
            () if is_option(args, at, "claim") && level.has(Feature::REDIS_8_OPTIONS) => 2,
            () if is_option(args, at, "group") => 3,
            () if is_option(args, at, "noack") => 1,
            () if is_option(args, at, "streams") => {
                let words = args.len() - at - 1;
                let keys = if words % 2 == 1 { 0 } else { words / 2 };
                return at + 1..at + 1 + keys;
            }
            () => return 0..0,
        };
    }
    0..0
}

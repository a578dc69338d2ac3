//! SORT and SORT_RO: sort the elements of a list, set or sorted set, or values that they refer to.
//!
//! There are four steps: options, elements, order, output. The keys of BY and GET are looked up in
//! the state in which the command runs, so SORT with STORE has the same result on every replica.
//! Elements with equal numbers are ordered by the element itself, as in Redis; where Redis leaves
//! the order undefined (equal weights of ALPHA BY), elements keep their order.
//!
//! Keys generated from patterns are not known before the command runs. They must belong to the
//! group that serves the sorted key; Redis, in cluster mode, refuses such patterns altogether. Each
//! key is checked before it is looked up, so a refused command has changed nothing.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::list::{Element, End};
use bailiwick_keyspace::{
    Elements, Entry, List, Member, ObjectRef, Set, SortedSetRef, ValueRef, catch_damage,
};

use crate::commands::double::sort_weight;
use crate::commands::flags::{CLAIMS, DENYOOM, READONLY, REPEATS_VALUES, WRITE};
use crate::commands::growth::ELEMENT_BYTES;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, Event, Family, Keys, Outcome,
    Pages, ReadContext, Returns, Split, StringRef, WriteContext, is_option, key_uses, parse,
};

const NO_NUMBER: CommandError =
    CommandError::text("ERR One or more scores can't be converted into double");

const CROSSSLOT: CommandError = CommandError::text(
    "CROSSSLOT Keys that BY or GET of SORT name don't hash to the same slot: they belong to \
     different groups, and cannot run atomically; see ROUTE EXPLAIN",
);

/// A paged value may not fit into memory, so it is read in batches of this many elements.
const PAGED_BATCH: usize = 256;

const ROW: Family = Family {
    arity: -2,
    categories: Category::Set as u32
        | Category::Sortedset as u32
        | Category::List as u32
        | Category::Dangerous as u32,
    complexity: "O(N+M*log(M)) where N is the number of elements and M the number of those returned",
    split: Split::Never,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "sort",
        flags: WRITE | DENYOOM | CLAIMS | REPEATS_VALUES,
        keys: Keys::Sorted { stores: true },
        summary: "Sorts a list, set or sorted set, and replies with the result or stores it.",
        syntax: "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] \
                 [ASC | DESC] [ALPHA] [STORE destination]",
        key_uses: &[key_uses::READ, key_uses::READ, key_uses::OVERWRITE],
        effects: EffectRule::STORED_VALUE,
        event: Event::As("sortstore"),
        actual_key_uses: Some(|_| &[key_uses::READ, key_uses::OVERWRITE]),
        ..ROW.write(Change::Any, Returns::Part, Pages::Sorted, sort)
    },
    Command {
        name: "sort_ro",
        flags: READONLY,
        keys: Keys::Sorted { stores: false },
        since: "7.0.0",
        summary: "Sorts a list, set or sorted set, and replies with the result.",
        syntax: "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] \
                 [ASC | DESC] [ALPHA]",
        key_uses: &[key_uses::READ, key_uses::READ],
        ..ROW.read(Returns::Part, Pages::Sorted, sort_ro)
    },
];

/// Whether the command is sure to read all elements of its key.
pub(crate) fn reads_all(args: Args<'_>) -> bool {
    SortOptions::parse(args, true)
        .is_ok_and(|it| !matches!(it.order, SortOrder::Kept) || (it.offset <= 0 && it.count < 0))
}

fn sort_ro(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = SortOptions::parse(args, false)?;
    write(ctx, &options, args.arg(1), out)
}

fn sort(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = SortOptions::parse(args, true)?;
    let Some(target) = options.store else {
        return write(&ctx.reader(), &options, args.arg(1), out);
    };
    let (mut list, limit, mut tally) = (List::new(), ctx.pack_limit(), ctx.tally());
    output(&ctx.reader(), &options, args.arg(1), |shown| {
        let element = shown.unwrap_or_default();
        if tally.add(element.len() + ELEMENT_BYTES) {
            list.expect(1, element.len(), limit);
            list.push(End::Back, &element, limit);
        }
    })?;
    ctx.claim(tally.bytes)?;
    out.integer(list.len() as i64);
    ctx.store(target, list);
    Ok(())
}

fn write(
    ctx: &ReadContext<'_>,
    options: &SortOptions<'_>,
    key: &[u8],
    out: &mut Encoder<'_>,
) -> Outcome {
    let (list, mut len) = (out.deferred_array(), 0);
    output(ctx, options, key, |element| {
        len += 1;
        match element {
            Some(bytes) => out.bulk(&bytes),
            None => out.null(),
        }
    })?;
    out.finish_array(list, len);
    Ok(())
}

/// Calls `show` with all values that the command outputs, in order; null stands for a missing one.
fn output<'a>(
    ctx: &ReadContext<'a>,
    options: &SortOptions<'_>,
    key: &[u8],
    show: impl FnMut(Option<Cow<'a, [u8]>>),
) -> Outcome {
    // No probe knows the pages that limits and patterns lead to.
    let run = || show_sorted(ctx, options, key, show);
    match ctx.may_fail() {
        true => catch_damage(run).map_err(|error| ctx.counters.damage.fail(error))?,
        false => run(),
    }
}

fn show_sorted<'a>(
    ctx: &ReadContext<'a>,
    options: &SortOptions<'_>,
    key: &[u8],
    mut show: impl FnMut(Option<Cow<'a, [u8]>>),
) -> Outcome {
    let entry = ctx.get(key);
    let (source, is_paged) = (SortSource::of(entry)?, entry.is_some_and(Entry::is_paged));
    let range = options.range(source.len());
    // A stored result must not depend on the internal order of a set, nor must the result seen by a
    // script, nor the key at which the command is not served.
    let checks_keys = ctx.script.scope.is_some() || !ctx.authority.serves_all();
    let is_ordered = options.store.is_some()
        || ctx.level.has(Feature::SCRIPT_API_7_2) && ctx.is_scripted
        || ctx.level.has(Feature::TRANSACTIONS_ACROSS_GROUPS)
            && checks_keys
            && !options.get.is_empty();
    let order = match options.order {
        SortOrder::Kept if is_ordered && matches!(source, SortSource::Set(_)) => {
            SortOrder::Elements { alpha: true }
        }
        order => order,
    };
    let mut show_all = |elements: &[Cow<'a, [u8]>]| -> Outcome {
        for element in elements {
            if options.get.is_empty() {
                show(Some(element.clone()));
            }
            for pattern in &options.get {
                show(look_up(ctx, pattern, element)?);
            }
        }
        Ok(())
    };
    if let SortOrder::Kept = order {
        return source
            .batches(range, options.desc, is_paged)
            .try_for_each(|it| show_all(&it));
    }
    let all = source.batches(0..source.len(), false, is_paged);
    let sorted = options.sort(ctx, order, all, range.end)?;
    // Damage ends the batches early.
    show_all(sorted.get(range.start..).unwrap_or_default())
}

/// Sort order.
#[derive(Clone, Copy)]
enum SortOrder<'a> {
    /// Elements keep their order.
    Kept,
    /// Elements are compared themselves, as text or as numbers.
    Elements { alpha: bool },
    /// Elements are compared by the values that this pattern refers to.
    Named { pattern: &'a [u8], alpha: bool },
}

/// The options after the key.
struct SortOptions<'a> {
    order: SortOrder<'a>,
    get: Vec<&'a [u8]>,
    desc: bool,
    offset: i64,
    /// Maximum number of elements; negative for all.
    count: i64,
    store: Option<&'a [u8]>,
}

impl<'a> SortOptions<'a> {
    fn parse(args: Args<'a>, stores: bool) -> Result<Self, CommandError> {
        let mut options = Self {
            order: SortOrder::Kept,
            get: Vec::new(),
            desc: false,
            offset: 0,
            count: -1,
            store: None,
        };
        let (mut alpha, mut by, mut is_kept) = (false, None, false);
        let mut at = 2;
        while at < args.len() {
            let value = args.get(at + 1);
            let is = |name| is_option(args, at, name);
            match value {
                _ if is("asc") => options.desc = false,
                _ if is("desc") => options.desc = true,
                _ if is("alpha") => alpha = true,
                Some(offset) if is("limit") && at + 2 < args.len() => {
                    options.offset = parse::integer(offset)?;
                    options.count = parse::integer(args.arg(at + 2))?;
                    at += 2;
                }
                Some(target) if stores && is("store") => {
                    options.store = Some(target);
                    at += 1;
                }
                Some(pattern) if is("by") => {
                    by = Some(pattern);
                    is_kept |= !pattern.contains(&b'*');
                    at += 1;
                }
                Some(pattern) if is("get") => {
                    options.get.push(pattern);
                    at += 1;
                }
                _ => return Err(CommandError::Syntax),
            }
            at += 1;
        }
        options.order = match by {
            _ if is_kept => SortOrder::Kept,
            Some(pattern) => SortOrder::Named { pattern, alpha },
            None => SortOrder::Elements { alpha },
        };
        Ok(options)
    }

    /// Returns the part of `len` elements selected by LIMIT.
    fn range(&self, len: usize) -> Range<usize> {
        let bounded = |number: i64| usize::try_from(number.max(0)).map_or(len, |n| n.min(len));
        let start = bounded(self.offset);
        let end = match self.count {
            ..0 => len,
            count => (start + bounded(count)).min(len),
        };
        start..end
    }

    /// Returns the first `kept` elements of the order.
    fn sort<'e>(
        &self,
        ctx: &ReadContext<'e>,
        order: SortOrder<'_>,
        batches: impl Iterator<Item = Vec<Cow<'e, [u8]>>>,
        kept: usize,
    ) -> Result<Vec<Cow<'e, [u8]>>, CommandError> {
        let select = |rows: &mut Vec<(Weight<'e>, Cow<'e, [u8]>)>| {
            rows.sort_by(|one, other| {
                let ordering = compare(one, other);
                if self.desc {
                    ordering.reverse()
                } else {
                    ordering
                }
            });
            rows.truncate(kept);
        };
        let (mut rows, mut has_no_number) = (Vec::new(), false);
        for batch in batches {
            if rows.len() > 2 * kept {
                select(&mut rows);
            }
            rows.reserve(batch.len());
            for element in batch {
                match weight(ctx, order, &element)? {
                    // A later key that is not served takes precedence.
                    Weight::Number(number) if number.is_nan() => has_no_number = true,
                    weight => rows.push((weight, element)),
                }
            }
        }
        if has_no_number {
            return Err(NO_NUMBER);
        }
        select(&mut rows);
        Ok(rows.into_iter().map(|(_, element)| element).collect())
    }
}

/// The value by which an element is sorted.
enum Weight<'a> {
    /// A number; NaN if the value is not a number.
    Number(f64),
    Text(Option<Cow<'a, [u8]>>),
    /// The element itself.
    Itself,
}

fn weight<'a>(
    ctx: &ReadContext<'a>,
    order: SortOrder<'_>,
    element: &Cow<'a, [u8]>,
) -> Result<Weight<'a>, CommandError> {
    let number = |bytes: &[u8]| Weight::Number(sort_weight(bytes).unwrap_or(f64::NAN));
    Ok(match order {
        SortOrder::Kept | SortOrder::Elements { alpha: true } => Weight::Itself,
        SortOrder::Elements { alpha: false } => number(element),
        SortOrder::Named {
            pattern,
            alpha: true,
        } => Weight::Text(look_up(ctx, pattern, element)?),
        SortOrder::Named {
            pattern,
            alpha: false,
        } => match look_up(ctx, pattern, element)? {
            Some(found) => number(&found),
            None => Weight::Number(0.0),
        },
    })
}

fn compare(one: &(Weight<'_>, Cow<'_, [u8]>), other: &(Weight<'_>, Cow<'_, [u8]>)) -> Ordering {
    match (&one.0, &other.0) {
        (Weight::Number(a), Weight::Number(b)) => {
            let by_number = a.partial_cmp(b).unwrap_or(Ordering::Equal);
            by_number.then_with(|| one.1.cmp(&other.1))
        }
        // Missing values come first.
        (Weight::Text(a), Weight::Text(b)) => a.cmp(b),
        _ => one.1.cmp(&other.1),
    }
}

/// Returns the value that a pattern refers to for an element. This is the element itself for `#`;
/// otherwise the first `*` of the pattern is replaced by the element, and the result is the key of
/// a string, or the key of a hash and a field after `->`.
fn look_up<'a>(
    ctx: &ReadContext<'a>,
    pattern: &[u8],
    element: &Cow<'a, [u8]>,
) -> Result<Option<Cow<'a, [u8]>>, CommandError> {
    if pattern == b"#" {
        return Ok(Some(element.clone()));
    }
    let Some(star) = pattern.iter().position(|&byte| byte == b'*') else {
        return Ok(None);
    };
    let (before, behind) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = behind.windows(2).position(|pair| pair == b"->");
    let (behind, field) = match arrow {
        Some(at) if at + 2 < behind.len() => (&behind[..at], Some(&behind[at + 2..])),
        _ => (behind, None),
    };
    let key = [before, element, behind].concat();
    check_place(ctx, &key)?;
    let Some(entry) = ctx.get(&key) else {
        return Ok(None);
    };
    if ctx.may_fail() {
        entry.load().map_err(|it| ctx.counters.damage.fail(it))?;
    }
    Ok(match field {
        Some(field) => {
            super::hash::live_value(entry.as_hash(), field, ctx.now_ms).map(Cow::Borrowed)
        }
        None => StringRef::of(entry).ok().map(|string| match string {
            StringRef::Bytes(bytes) => Cow::Borrowed(bytes),
            StringRef::Int(_) | StringRef::Chunked(_) => Cow::Owned(string.to_vec()),
        }),
    })
}

/// Refuses a key that the group does not serve. Nothing has changed yet, so from level 7 on the
/// command can be repeated as a transaction across groups.
fn check_place(ctx: &ReadContext<'_>, key: &[u8]) -> Outcome {
    if let Some(scope) = ctx.script.scope {
        return scope.admits(key).then_some(()).ok_or(CROSSSLOT);
    }
    if ctx.authority.serves_all() {
        return Ok(());
    }
    let not_served = match ctx.authority.not_served(key) {
        None => return Ok(()),
        Some(NotServed::Gone { .. }) if ctx.level.lacks(Feature::TRANSACTIONS_ACROSS_GROUPS) => {
            return Err(CROSSSLOT);
        }
        Some(held) if ctx.level.lacks(Feature::TRANSACTIONS_ACROSS_GROUPS) => {
            return Err(CommandError::composed(held.to_string()));
        }
        Some(NotServed::Gone { .. }) => NotServed::Scattered { key: key.to_vec() },
        Some(other) => other,
    };
    Err(CommandError::NotServed(Box::new(not_served)))
}

/// The value whose elements are sorted.
#[derive(Clone, Copy)]
enum SortSource<'a> {
    Nothing,
    List(&'a List),
    Set(&'a Set),
    SortedSet(SortedSetRef<'a>),
}

impl<'a> SortSource<'a> {
    fn of(entry: Option<&'a Entry>) -> Result<Self, CommandError> {
        match entry.map(Entry::value) {
            None => Ok(Self::Nothing),
            Some(ValueRef::Object(ObjectRef::List(list))) => Ok(Self::List(list)),
            Some(ValueRef::Object(ObjectRef::Set(set))) => Ok(Self::Set(set)),
            Some(ValueRef::Object(ObjectRef::SortedSet(set))) => Ok(Self::SortedSet(set)),
            Some(_) => Err(CommandError::WrongType),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Nothing => 0,
            Self::List(list) => list.len(),
            Self::Set(set) => set.len(),
            Self::SortedSet(set) => set.len(),
        }
    }

    /// Like [`SortSource::part`], in several batches if the value is paged.
    fn batches(
        self,
        range: Range<usize>,
        reverse: bool,
        is_paged: bool,
    ) -> impl Iterator<Item = Vec<Cow<'a, [u8]>>> {
        let step = if is_paged { PAGED_BATCH } else { usize::MAX };
        range
            .clone()
            .step_by(step)
            .map(move |start| match is_paged {
                true => self.copied_part(start..range.end.min(start + step), reverse),
                false => self.part(start..range.end, reverse),
            })
    }

    /// Like [`SortSource::part`], but leaves no pages on loan.
    #[cold]
    fn copied_part(&self, range: Range<usize>, reverse: bool) -> Vec<Cow<'a, [u8]>> {
        let reverse = reverse && !matches!(self, Self::Set(_));
        let from = if reverse {
            self.len() - range.end
        } else {
            range.start
        };
        let (count, mut copies) = (range.len(), Vec::new());
        let mut copy = |element: &[u8]| copies.push(Cow::Owned(element.to_vec()));
        match *self {
            Self::Nothing => {}
            Self::List(list) => list.visit(from, count, &mut copy),
            Self::Set(set) => set.visit(from, count, &mut copy),
            Self::SortedSet(set) => {
                set.visit_ranks(from..from + count, false, |(member, _)| {
                    copy(member);
                    true
                });
            }
        }
        if reverse {
            copies.reverse();
        }
        copies
    }

    /// Returns a range of the elements in their order. If `reverse`, positions count from the end
    /// and the result is reversed, except for a set, which has no end.
    fn part(&self, range: Range<usize>, reverse: bool) -> Vec<Cow<'a, [u8]>> {
        let listed = |element| match element {
            Element::Bytes(bytes) => Cow::Borrowed(bytes),
            Element::Int(number) => Cow::Owned(number.to_string().into_bytes()),
        };
        let count = range.len();
        match *self {
            Self::Nothing => Vec::new(),
            Self::List(list) if reverse => {
                let end = list.len() - range.start;
                list.iter_back(end).take(count).map(listed).collect()
            }
            Self::List(list) => list.iter(range.start).take(count).map(listed).collect(),
            Self::Set(set) => {
                let shown = |member| match member {
                    Member::Bytes(bytes) => Cow::Borrowed(bytes),
                    Member::Int(number) => Cow::Owned(number.to_string().into_bytes()),
                };
                set.iter_from(range.start).take(count).map(shown).collect()
            }
            Self::SortedSet(set) => {
                let ranks = match reverse {
                    true => set.len() - range.end..set.len() - range.start,
                    false => range,
                };
                let members = set.walk(ranks, reverse);
                members.map(|(member, _)| Cow::Borrowed(member)).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests;

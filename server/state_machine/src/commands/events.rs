//! Redis's names for events on keys.
//!
//! Most events have the name of their command; a row names an `Event` otherwise. This module also
//! has the order in which Redis reports several events of one command.

use std::borrow::Cow;

use bailiwick_frame::Args;
use bailiwick_keyspace::list::End;

use super::key_change::{ChangeKind, KeyChange, KeyChanges, class};
use super::pop::Pop;
use super::{Category, Command, Group};

/// Added to the class of an event that is reported after the `expire` of its change, as by MSETEX.
pub(super) const AFTER_EXPIRY: u32 = 1 << 30;

/// How the events of a command are named.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// Like the command; for a pop, like the simple pop from that end.
    Own,
    As(&'static str),
    /// By the request, and by whether the key is its first.
    By(fn(Args<'_>, bool) -> &'static str),
    /// `set`, followed by `expire` if the value has an expiry.
    SetWithExpiry,
    /// It stores a whole value here, but changes the old one in Redis.
    InPlace(&'static str),
    /// It removes an existing value first.
    Replaces(&'static str),
    /// The events of the old and of the new key.
    Renames(&'static str, &'static str),
}

/// Sets the event names of a command, whose changes begin at number `from`. Existing names are
/// kept.
#[inline]
pub fn name(command: &Command, args: Args<'_>, key_changes: &KeyChanges, from: usize) {
    if key_changes.len() > from {
        key_changes.with_list(|list| name_all(command, args, list, from));
    }
}

/// Returns the events of a change in the order in which they are reported.
pub fn of(change: &KeyChange) -> impl Iterator<Item = (u32, &str)> {
    let (is_new, expires) = match change.what {
        ChangeKind::Changed { is_new, expires } => (is_new, expires),
        _ => (false, false),
    };
    let event = change.event.as_ref();
    let is_after_expiry = event.is_some_and(|(class, _)| class & AFTER_EXPIRY != 0);
    let event = event.map(|(class, name)| (class & !AFTER_EXPIRY, &**name));
    let created = is_new.then_some((class::NEW, "new"));
    let expiry = expires.then_some((class::GENERIC, "expire"));
    let ordered = match is_after_expiry {
        true => [created, expiry, event],
        false => [created, event, expiry],
    };
    ordered.into_iter().flatten()
}

fn name_all(command: &Command, args: Args<'_>, list: &mut Vec<KeyChange>, from: usize) {
    let pop = Pop::of(command, args);
    for change in list[from..].iter_mut().filter(|it| it.event.is_none()) {
        change.event = Some(event_of(command, pop, args, change));
        if let ChangeKind::Changed { is_new, expires } = &mut change.what {
            *expires &= matches!(command.event, Event::SetWithExpiry);
            *is_new |= matches!(command.event, Event::Replaces(_));
        }
    }
    if let Some(to) = pop.and_then(|it| it.to) {
        reorder_move(push_name(to), args, list, from);
    }
    match command.event {
        Event::Renames(..) => {
            announce_target(list, from);
            report_overwrite_last(list, from);
        }
        Event::Replaces(_) => report_overwrite_last(list, from),
        Event::InPlace(_) => list
            .extract_if(from.., |it| is_overwrite(it))
            .for_each(drop),
        _ => {}
    }
}

fn is_overwrite(change: &KeyChange) -> bool {
    matches!(
        change.event,
        Some((class::OVERWRITTEN | class::TYPE_CHANGED, _))
    )
}

fn report_overwrite_last(list: &mut [KeyChange], from: usize) {
    list[from..].sort_by_key(is_overwrite);
}

/// Returns the class and the name of a change that was not named when it was recorded.
fn event_of(
    command: &Command,
    pop: Option<Pop>,
    args: Args<'_>,
    change: &KeyChange,
) -> (u32, Cow<'static, str>) {
    let is_source = args.get(1) == Some(&*change.key);
    let name = match (command.event, pop) {
        (Event::Renames(from, _), _) if change.what == ChangeKind::Left => from,
        _ if change.what == ChangeKind::Left => return (class::GENERIC, "rename_from".into()),
        (
            Event::As(name)
            | Event::InPlace(name)
            | Event::Replaces(name)
            | Event::Renames(_, name),
            _,
        ) => name,
        (Event::By(name), _) => name(args, is_source),
        (Event::SetWithExpiry, _) => "set",
        (Event::Own, Some(Pop { to: Some(to), .. })) if !is_source => push_name(to),
        (Event::Own, Some(pop)) => match (pop.of, pop.from) {
            (Group::List, End::Front) => "lpop",
            (Group::List, End::Back) => "rpop",
            (Group::SortedSet, End::Front) => "zpopmin",
            (Group::SortedSet, End::Back) => "zpopmax",
            _ => "spop",
        },
        (Event::Own, None) => {
            return (
                class_of(command),
                command.full_name().replace('|', "-").into(),
            );
        }
    };
    (class_of(command), name.into())
}

fn push_name(to: End) -> &'static str {
    if to == End::Front { "lpush" } else { "rpush" }
}

fn class_of(command: &Command) -> u32 {
    let classes = [
        (Category::List, class::LIST),
        (Category::Set, class::SET),
        (Category::Hash, class::HASH),
        (Category::Sortedset, class::SORTED_SET),
        (Category::Geo, class::SORTED_SET),
        (Category::Stream, class::STREAM),
        (Category::String, class::STRING),
        (Category::Bitmap, class::STRING),
        (Category::Hyperloglog, class::STRING),
        (Category::Bloom, class::MODULE),
        (Category::Cuckoo, class::MODULE),
        (Category::CountMin, class::MODULE),
        (Category::TopK, class::MODULE),
        (Category::TDigest, class::MODULE),
        (Category::Json, class::MODULE),
    ];
    let is_of = |category: Category| command.categories & category as u32 != 0;
    let found = classes.iter().find(|(category, _)| is_of(*category));
    found.map_or(class::GENERIC, |(_, class)| *class)
}

/// Redis reports that an element was added before it reports that it was removed.
fn reorder_move(pushed: &'static str, args: Args<'_>, list: &mut Vec<KeyChange>, from: usize) {
    if args.get(1) == args.get(2) {
        let rotates = |change: &KeyChange| matches!(change.what, ChangeKind::Changed { .. });
        let Some(at) = list[from..].iter().position(rotates) else {
            return;
        };
        let mut arrival = list[from + at].clone();
        arrival.what = ChangeKind::Announced;
        arrival.event = Some((class::LIST, Cow::Borrowed(pushed)));
        list.insert(from + at, arrival);
        return;
    }
    let is_arrival = |change: &KeyChange| {
        matches!(change.what, ChangeKind::Changed { .. }) && args.get(1) != Some(&*change.key)
    };
    if let Some(at) = list[from..].iter().position(is_arrival) {
        list[from..=from + at].rotate_right(1);
    }
}

/// The new name always counts as a new key, which is reported first.
fn announce_target(list: &mut Vec<KeyChange>, from: usize) {
    let is_target = |change: &KeyChange| matches!(change.what, ChangeKind::Changed { .. });
    let Some(at) = list[from..].iter().position(is_target) else {
        return;
    };
    let target = &mut list[from + at];
    target.what = ChangeKind::Changed {
        is_new: false,
        expires: false,
    };
    let mut created = target.clone();
    created.what = ChangeKind::Announced;
    created.event = Some((class::NEW, Cow::Borrowed("new")));
    let departure = list[from..]
        .iter()
        .position(|change| change.what == ChangeKind::Left);
    list.insert(from + departure.unwrap_or(at), created);
}

#[cfg(test)]
mod tests {
    use super::of;
    use crate::commands::testing::{Fixture, run};

    /// Returns the events of the commands so far, with their keys.
    fn events(fixture: &Fixture) -> String {
        let key_changes = fixture.counters.key_changes.take();
        let told = key_changes.iter().flat_map(|change| {
            of(change)
                .filter(|(class, _)| *class != 0)
                .map(|(_, name)| format!("{name}:{}", change.key.escape_ascii()))
        });
        told.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn events_have_the_names_and_the_order_of_redis() {
        let mut fixture = Fixture::default();
        fixture.counters.key_changes.switch_on();
        for (line, expected) in [
            ("SET a 1 EX 10", "new:a set:a expire:a"),
            ("SET a 2", "overwritten:a set:a"),
            ("MSET a 1 b 2", "overwritten:a set:a new:b set:b"),
            ("DEL a zzz", "del:a"),
            ("DECR b", "incrby:b"),
            ("RENAME b c", "new:c rename_from:b rename_to:c"),
            ("EXPIRE c 10", "expire:c"),
            ("PERSIST c", "persist:c"),
            ("EXPIRE c -1", "del:c"),
            ("RPUSH l x", "new:l rpush:l"),
            ("LMOVE l m LEFT RIGHT", "new:m rpush:m lpop:l del:l"),
            ("RPOPLPUSH m m", "lpush:m rpop:m"),
            ("SADD s x", "new:s sadd:s"),
            ("SADD s x", ""),
            ("SMOVE s t x", "srem:s del:s new:t sadd:t"),
            ("ZADD z 1 x", "new:z zadd:z"),
            ("ZADD z INCR 1 x", "zincr:z"),
            ("ZMPOP 1 z MIN", "zpopmin:z del:z"),
            ("GET nope", "keymiss:nope"),
            ("SET t 1", "overwritten:t type_changed:t set:t"),
            ("INCRBYFLOAT t 0.5", "incrbyfloat:t"),
            (
                "COPY t m REPLACE",
                "new:m copy_to:m overwritten:m type_changed:m",
            ),
            (
                "RENAME t m",
                "new:m rename_from:t rename_to:m overwritten:m",
            ),
            ("RPUSH left x", "new:left rpush:left"),
            ("LMPOP 1 left RIGHT", "rpop:left del:left"),
            (
                "MSETEX 2 a 1 m 2 EX 10",
                "new:a expire:a set:a overwritten:m expire:m set:m",
            ),
            ("MSETEX 1 a 1 KEEPTTL", "overwritten:a set:a"),
            ("PFADD p x", "new:p pfadd:p"),
            ("PFCOUNT p", ""),
            ("PFCOUNT nope", "keymiss:nope"),
            ("PFCOUNT p nope", "keymiss:nope"),
            ("PFMERGE q p", "keymiss:q new:q pfadd:q"),
            ("PFDEBUG TODENSE p", ""),
            ("ZADD z 1 x", "new:z zadd:z"),
            ("ZREMRANGEBYSCORE z 0 5", "zremrangebyscore:z del:z"),
            ("SET a 2 PXAT 1", "del:a"),
            ("SET a 2 EXAT 1", ""),
            ("BITFIELD a OVERFLOW FAIL INCRBY u1 0 9", "new:a"),
        ] {
            run(&mut fixture, line);
            assert_eq!(events(&fixture), expected, "{line}");
        }
    }

    /// Feeds and prepared transactions store events, so all members must record the same.
    #[test]
    fn entries_of_level_7_keep_their_events() {
        let mut fixture = Fixture {
            level: bailiwick_ids::Level::V7,
            ..Fixture::default()
        };
        run(&mut fixture, "PFADD p x");
        fixture.counters.key_changes.switch_on();
        for line in ["PFCOUNT p", "PFCOUNT nope", "MSETEX 1 a 1 EX 10"] {
            run(&mut fixture, line);
        }
        assert_eq!(events(&fixture), "pfcount:p new:a set:a expire:a");
    }

    #[test]
    fn entries_of_level_8_keep_their_events() {
        let mut fixture = Fixture {
            level: bailiwick_ids::Level::V8,
            ..Fixture::default()
        };
        run(&mut fixture, "ZADD z 1 x");
        fixture.counters.key_changes.switch_on();
        for line in ["ZREMRANGEBYRANK z 0 -1", "SET a 1 PXAT 1"] {
            run(&mut fixture, line);
        }
        assert_eq!(events(&fixture), "del:z new:a set:a expire:a");
    }

    #[test]
    fn nothing_is_noted_unless_it_is_asked_for() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SET a 1");
        assert!(fixture.counters.key_changes.is_empty());
    }
}

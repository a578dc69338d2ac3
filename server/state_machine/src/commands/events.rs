//! Redis's names for events on keys.
//!
//! Most events have the name of their command. This module has the exceptions, and the order in
//! which Redis reports several events of one command if it differs from that of the changes.

use std::borrow::Cow;

use bailiwick_frame::Args;

use super::key_change::{ChangeKind, KeyChange, KeyChanges, class};
use super::{Category, Command, is_option};

/// Added to the class of an event that is reported after the `expire` of its change, as by MSETEX.
pub(super) const AFTER_EXPIRY: u32 = 1 << 30;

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
    let full_name = command.full_name();
    let name = &*full_name;
    for change in &mut list[from..] {
        if change.event.is_none() {
            change.event = Some(event_of(command, name, args, change));
            adjust(name, &mut change.what);
        }
    }
    match name {
        "lmove" | "rpoplpush" | "blmove" | "brpoplpush" => reorder_move(name, args, list, from),
        "rename" | "renamenx" | "move" => {
            announce_target(list, from);
            report_overwrite_last(list, from);
        }
        "copy" | "restore" => report_overwrite_last(list, from),
        // These store a whole value here, but change the old one in Redis.
        "incr" | "decr" | "incrby" | "decrby" | "incrbyfloat" | "increx" => {
            list.extract_if(from.., |it| is_overwrite(it))
                .for_each(drop);
        }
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

fn event_of(
    command: &Command,
    name: &str,
    args: Args<'_>,
    change: &KeyChange,
) -> (u32, Cow<'static, str>) {
    let known = |class, name| (class, Cow::Borrowed(name));
    match change.what {
        ChangeKind::Left if name == "move" => known(class::GENERIC, "move_from"),
        ChangeKind::Left => known(class::GENERIC, "rename_from"),
        // All others were named when they were recorded.
        _ => {
            let (class, own) = changed(command, name, args, change);
            match own {
                Some(own) => known(class, own),
                None => (class, Cow::Owned(name.replace('|', "-"))),
            }
        }
    }
}

/// Returns the class of a change, and its name unless it is that of the command.
fn changed(
    command: &Command,
    name: &str,
    args: Args<'_>,
    change: &KeyChange,
) -> (u32, Option<&'static str>) {
    // The direction follows the keys, which may have any name.
    let last = |option| (1..args.len()).rfind(|index| is_option(args, *index, option));
    let is_source = || args.get(1) == Some(&*change.key);
    let own = match name {
        "setnx" | "setex" | "psetex" | "getset" | "mset" | "msetnx" | "msetex" | "bitop" => {
            Some("set")
        }
        "incr" | "decr" | "decrby" => Some("incrby"),
        "bitfield" => Some("setbit"),
        "pfmerge" => Some("pfadd"),
        "lpushx" => Some("lpush"),
        "rpushx" => Some("rpush"),
        "blpop" => Some("lpop"),
        "brpop" => Some("rpop"),
        "lmpop" | "blmpop" if last("left") > last("right") => Some("lpop"),
        "lmpop" | "blmpop" => Some("rpop"),
        "rpoplpush" | "brpoplpush" if is_source() => Some("rpop"),
        "rpoplpush" | "brpoplpush" => Some("lpush"),
        "lmove" | "blmove" => Some(moved(args, is_source())),
        "smove" if is_source() => Some("srem"),
        "smove" => Some("sadd"),
        "hmset" | "hsetnx" | "hsetex" => Some("hset"),
        "zadd" if incremented(args) => Some("zincr"),
        "zincrby" => Some("zincr"),
        "xdelex" | "xackdel" => Some("xdel"),
        "geoadd" => Some("zadd"),
        "zmpop" | "bzmpop" if last("min") > last("max") => Some("zpopmin"),
        "zmpop" | "bzmpop" => Some("zpopmax"),
        "bzpopmin" => Some("zpopmin"),
        "bzpopmax" => Some("zpopmax"),
        "georadius" | "georadiusbymember" => Some("georadiusstore"),
        "rename" | "renamenx" => Some("rename_to"),
        "move" => Some("move_to"),
        "copy" => Some("copy_to"),
        "json.forget" => Some("json.del"),
        "sort" => Some("sortstore"),
        _ => None,
    };
    let class = match name {
        "sort" => class::LIST,
        _ => class_of(command),
    };
    (class, own)
}

/// Returns the event name for the end of a list that LMOVE takes from or adds to.
fn moved(args: Args<'_>, is_source: bool) -> &'static str {
    let is_left = is_option(args, if is_source { 3 } else { 4 }, "left");
    match (is_source, is_left) {
        (true, true) => "lpop",
        (true, false) => "rpop",
        (false, true) => "lpush",
        (false, false) => "rpush",
    }
}

/// Whether ZADD has the option INCR, which precedes the first score.
fn incremented(args: Args<'_>) -> bool {
    let options = ["nx", "xx", "gt", "lt", "ch", "incr"];
    let is_any = |index: &usize| options.iter().any(|option| is_option(args, *index, option));
    (2..args.len())
        .take_while(is_any)
        .any(|index| is_option(args, index, "incr"))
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

/// Selects the side effects of a change that Redis reports.
fn adjust(name: &str, what: &mut ChangeKind) {
    if let ChangeKind::Changed { is_new, expires } = what {
        // Only these set a value and an expiry in two steps.
        *expires &= matches!(name, "set" | "setex" | "psetex" | "msetex");
        // These remove an existing value first.
        *is_new |= matches!(name, "copy" | "restore");
    }
}

/// Redis reports that an element was added before it reports that it was removed.
fn reorder_move(name: &str, args: Args<'_>, list: &mut Vec<KeyChange>, from: usize) {
    if args.get(1) == args.get(2) {
        let rotates = |change: &KeyChange| matches!(change.what, ChangeKind::Changed { .. });
        let Some(at) = list[from..].iter().position(rotates) else {
            return;
        };
        let mut arrival = list[from + at].clone();
        arrival.what = ChangeKind::Announced;
        let pushed = match name {
            "lmove" | "blmove" => moved(args, false),
            _ => "lpush",
        };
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
    use crate::commands::testing::{Fixture, run};

    use super::of;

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

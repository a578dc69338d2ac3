//! The parts of PREFIX that concern the children of a prefix with `EACH`. The directory has no records
//! of them, so the owner of the parent is asked.

use std::time::Duration;

use bailiwick_authority::authority::{ChildRecord, NotServed, child_of};
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_control::handoff::order::{self, Decision};
use bailiwick_control::handoff::{Advice, GatherAdvice, advise as ask_for_advice, room};
use bailiwick_control::{open, planner};
use bailiwick_frame::{Encoder, ErrorCode, RequestBuf};
use bailiwick_replication::GroupId;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option, lookup};

use super::creation::Creation;
use super::open_info::text;
use super::{Row, is_prefix, is_spread, under, write_map};
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;

/// Number of rows in a page, unless the client says otherwise, and at most.
const USUAL_COUNT: usize = 100;
const COUNT_MAX: usize = 10_000;
/// Time for which `PREFIX ADVISE` counts, in seconds, in the same way.
const USUAL_SECONDS: usize = 5;
const SECONDS_MAX: usize = 3600;
const LOOK_AGAIN: Duration = Duration::from_millis(10);

const UNEXPECTED: CommandError = CommandError::text("ERR unexpected reply from a group");

/// `PREFIX LIST [under] CURSOR cursor [COUNT count]`: the next cursor, and a page with children.
pub(super) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (head, [cursor, count]) = options(context, ["cursor", "count"])?;
    let first = first_of(&cursor.ok_or(CommandError::Syntax)?)?.max(head.clone());
    let (node, count) = (
        context.node.clone(),
        bounded(count, USUAL_COUNT, COUNT_MAX)?,
    );
    context.blocking(move |out| {
        node.core.complete_directory(&head)?;
        let mut rows = under(&node, &head, &first, count + 1);
        let policies = node.core.policies().clone();
        let above = policies.each(&head).map(|_| &head[..]);
        let below = policies
            .under(&head)
            .filter(|it| it.1.each.is_some() && above.is_none());
        for family in above.into_iter().chain(below.map(|it| it.0)) {
            let is_beyond = rows.get(count).is_some_and(|it| it.prefix[..] < *family);
            if !is_beyond && (first[..] < *family || first.starts_with(family)) {
                rows.extend(page(&node, family, &first, count + 1)?);
                rows.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix));
            }
        }
        let next = rows.get(count).map(|it| {
            it.prefix
                .iter()
                .map(|it| format!("{it:02x}"))
                .collect::<String>()
        });
        rows.truncate(count);
        out.array(2);
        out.bulk(next.as_deref().unwrap_or("0").as_bytes());
        out.array(rows.len());
        rows.iter().for_each(|row| write_map(&node, row, out));
        Ok(())
    })
}

/// `PREFIX ADVISE [under] [SECONDS seconds] [COUNT count]`: a map for each move between regions, and
/// then for each command that gathers keys.
pub(in crate::commands) fn advise(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (head, [seconds, count]) = options(context, ["seconds", "count"])?;
    let period = Duration::from_secs(bounded(seconds, USUAL_SECONDS, SECONDS_MAX)? as u64);
    let (node, count) = (
        context.node.clone(),
        bounded(count, USUAL_COUNT, COUNT_MAX)?,
    );
    let user = context.session.login.user.clone();
    context.blocking(move |out| {
        let (mut moves, mut gatherings) = ask_for_advice(&node.core, &head, period)?;
        // New prefixes are parts of keys, which may be those of another tenant.
        gatherings.retain(|it| {
            let request = RequestBuf::of([&b"PREFIX"[..], b"MOVE", &it.prefix, b"GROUP", b"any"]);
            let args = request.get(0);
            lookup(args).is_ok_and(|command| user.denies(command, args).is_none())
        });
        moves.truncate(count);
        gatherings.truncate(count - moves.len());
        out.array(moves.len() + gatherings.len());
        moves.iter().for_each(|it| write_advice(&node, it, out));
        gatherings
            .iter()
            .for_each(|it| write_gathering(&node, it, out));
        Ok(())
    })
}

fn write_gathering(node: &Node, advice: &GatherAdvice, out: &mut Encoder<'_>) {
    out.map(4);
    out.bulk(b"prefix");
    out.bulk(&advice.prefix);
    text("to", &node.core.group_name(advice.to), out);
    out.bulk(b"crossings");
    out.integer(advice.crossings as i64);
    text("command", &advice.command, out);
}

fn write_advice(node: &Node, advice: &Advice, out: &mut Encoder<'_>) {
    out.map(6);
    out.bulk(b"prefix");
    out.bulk(&advice.prefix);
    text("group", &node.core.group_name(advice.from), out);
    text("to", &node.core.group_name(advice.to), out);
    text("region", &advice.region, out);
    for (name, number) in [
        ("requests", advice.requests),
        ("saved-round-trips", advice.saved),
    ] {
        out.bulk(name.as_bytes());
        out.integer(number as i64);
    }
}

/// The child to which a key belongs by the rules.
pub(in crate::commands) fn child_named<'k>(node: &Node, key: &'k [u8]) -> Option<&'k [u8]> {
    let policies = node.core.policies();
    let (parent, each) = policies.each(key)?;
    child_of(parent, &[each.delimiter], key)
}

/// A child with its home, if it has one. Blocks.
pub(in crate::commands) fn home(node: &Node, child: &[u8]) -> Result<Option<Row>, CommandError> {
    Ok(page(node, child, child, 1)?.pop())
}

/// `PREFIX MOVE` of a child. It asks no group but the parent's, to save round trips.
pub(super) fn relocate(node: &Node, child: &[u8], to: GroupId) -> Outcome {
    let (core, group) = (&node.core, node.core.group_name(to));
    residency::check_group(core, &core.policies(), child, to)?;
    if core.seems_lost(to) {
        return Err(CommandError::composed(format!(
            "CLUSTERDOWN Group '{group}' has to take part and cannot be reached, so nothing was done"
        )));
    }
    room::check_child(core, child, home(node, child)?.map(|it| it.group), to)?;
    order::log_decision(core, child, Decision::Move(to)).map_err(|error| {
        match error.code() == ErrorCode::NoPrefix {
            true => CommandError::composed(format!(
                "NOPREFIX The child '{}' does not exist; its first write creates it",
                child.escape_ascii()
            )),
            false => error,
        }
    })
}

/// Refuses `EACH` for a prefix that cannot have children.
pub(super) fn check_each(node: &Node, prefix: &[u8]) -> Outcome {
    let groups = node.core.group_replicas.all().clone();
    if groups
        .values()
        .any(|it| it.glance().is_some_and(|it| it.upstream.is_following()))
    {
        return Err(CommandError::text(
            "ERR EACH cannot be set while the cluster follows a Redis master; end that with REPLICAOF NO ONE",
        ));
    }
    let view = order::cluster_node(&node.core)?.directory.snapshot();
    if let Some((below, _)) = view.children_of(prefix).next() {
        return Err(CommandError::composed(format!(
            "ERR a prefix with EACH cannot have other prefixes below it; drop '{}' first",
            below.escape_ascii()
        )));
    }
    Ok(())
}

/// Creates a prefix that is to get `EACH`, if it is new, and asks its owner whether it can have children.
pub(super) fn prepare_each(creation: &mut Creation<'_>) -> Outcome {
    let (node, prefix) = (creation.node, creation.prefix);
    if !is_prefix(node, prefix) {
        creation.begin_prefix()?;
        let view = order::cluster_node(&node.core)?.directory.snapshot();
        let decision = Decision::Create(order::parent_owner(&view, prefix));
        match order::decide(&node.core, prefix, decision) {
            // It was created a moment ago, and is on its way to another group.
            Err(error) if error.code() == ErrorCode::Exists => creation.disown_prefix(),
            decided => decided.map(drop)?,
        }
        wait(node, || is_prefix(node, prefix));
    }
    if may_be_gathering(node, prefix)?
        && !wait(node, || stage(node, prefix).is_ok())
        && is_spread(node, prefix)
    {
        // A refusal would drop the prefix, and each attempt would begin anew.
        return Err(CommandError::text(
            "UNCERTAIN The slots of the prefix are still being gathered; set EACH when they have arrived",
        ));
    }
    stage(node, prefix).map(drop)
}

/// A prefix that is created below a spread one is spread too, until its slots have come together.
fn may_be_gathering(node: &Node, prefix: &[u8]) -> Result<bool, CommandError> {
    let view = order::cluster_node(&node.core)?.directory.snapshot();
    let is_below_spread = view
        .parent_of(prefix)
        .is_some_and(|it| view.is_spread(it.0));
    Ok(is_below_spread
        && !open::order::is_open(&node.core, prefix)
        && planner::order::placement(&node.core).is_none_or(|it| !it.spreads.contains_key(prefix)))
}

/// Waits until the family of a prefix has reached a stage; false if that takes too long.
pub(super) fn await_stage(node: &Node, prefix: &[u8], wanted: &str) -> bool {
    wait(node, || stage(node, prefix).is_ok_and(|it| it == wanted))
}

/// Refuses to drop a prefix that has children, or may get some.
pub(super) fn check_drop(node: &Node, prefix: &[u8]) -> Outcome {
    let policies = node.core.policies().clone();
    let has_rule = policies.own(prefix).is_some_and(|it| it.each.is_some());
    let has_family = || {
        policies.version() > 0
            && is_prefix(node, prefix)
            && stage(node, prefix).is_ok_and(|it| it != "none")
    };
    match has_rule || has_family() {
        true => Err(CommandError::text(
            "ERR a prefix with EACH cannot be dropped; set EACH NO, and try again when its children have returned",
        )),
        false => Ok(()),
    }
}

/// Polls a condition for up to `request-timeout`, and returns whether it became true.
pub(super) fn wait(node: &Node, is_over: impl Fn() -> bool) -> bool {
    let wait = Wait::at_most(node.core.group_replicas.request_timeout()).every(LOOK_AGAIN);
    while !is_over() {
        if !wait.again() {
            return false;
        }
    }
    true
}

fn stage(node: &Node, prefix: &[u8]) -> Result<String, CommandError> {
    match ask_owner(node, &[b"_FAMILY", prefix])? {
        Reply::Simple(stage) => Ok(stage),
        _ => Err(UNEXPECTED),
    }
}

/// Up to `count` children that begin with `head`, from `first` on.
fn page(node: &Node, head: &[u8], first: &[u8], count: usize) -> Result<Vec<Row>, CommandError> {
    let words = [b"_CHILDREN", head, first, &count.to_string().into_bytes()];
    let Reply::Bulk(Some(bytes)) = ask_owner(node, &words)? else {
        return Err(UNEXPECTED);
    };
    let records = ChildRecord::decode_page(&bytes).map_err(|_| UNEXPECTED)?;
    let rows = records.into_iter().map(|it| Row {
        prefix: it.child,
        epoch: it.epoch,
        group: it.group,
    });
    Ok(rows.collect())
}

/// Asks the group that the directory names for the first argument, until it is the right one.
pub(super) fn ask_owner(node: &Node, words: &[&[u8]]) -> Result<Reply, CommandError> {
    let directory = &order::cluster_node(&node.core)?.directory;
    let wait = Wait::at_most(node.core.group_replicas.request_timeout()).every(LOOK_AGAIN);
    let mut hint = None;
    loop {
        let group = hint
            .take()
            .unwrap_or_else(|| directory.view().home(words[1]).1.group);
        match internal_request::run(&node.core, group, words) {
            Err(Failure::NotServed(reason)) if wait.again() => {
                if let NotServed::Gone { group, .. } = reason {
                    hint = group;
                }
            }
            answer => return answer.map_err(|failure| order::explain(&node.core, &failure)),
        }
    }
}

type OptionValues = [Option<Vec<u8>>; 2];

/// Parses `[under] [name value]...` behind the subcommand.
fn options(
    context: &NodeContext<'_>,
    names: [&str; 2],
) -> Result<(Vec<u8>, OptionValues), CommandError> {
    let (args, mut values) = (context.args, [None, None]);
    let has_head = args.len() % 2 == 1;
    for at in (2 + usize::from(has_head)..args.len()).step_by(2) {
        let which = names.iter().position(|name| is_option(args, at, name));
        values[which.ok_or_else(|| context.subcommand_error())?] = Some(args.arg(at + 1).to_vec());
    }
    Ok((
        if has_head {
            args.arg(2).to_vec()
        } else {
            Vec::new()
        },
        values,
    ))
}

fn bounded(word: Option<Vec<u8>>, usual: usize, most: usize) -> Result<usize, CommandError> {
    let number = word.map_or(Some(usual), |it| String::from_utf8(it).ok()?.parse().ok());
    number
        .filter(|it| (1..=most).contains(it))
        .ok_or_else(|| CommandError::composed(format!("ERR expected a number from 1 to {most}")))
}

/// The first prefix of a page: a cursor has its bytes in hexadecimal digits.
fn first_of(cursor: &[u8]) -> Result<Vec<u8>, CommandError> {
    let byte = |pair: &[u8]| {
        u8::from_str_radix(
            std::str::from_utf8(pair).ok().filter(|it| it.len() == 2)?,
            16,
        )
        .ok()
    };
    match cursor {
        b"0" => Ok(Vec::new()),
        _ => (cursor.chunks(2).map(byte).collect::<Option<_>>())
            .ok_or(CommandError::text("ERR invalid cursor")),
    }
}

/// The numbers of children in the groups that this node leads, by the names of their INFO fields.
pub(crate) fn counts(node: &Node) -> [(&'static str, u64); 4] {
    let mut counts = [
        ("children_served", 0),
        ("children_assigned", 0),
        ("children_changing", 0),
        ("children_remembered", 0),
    ];
    for group in node
        .core
        .group_replicas
        .all()
        .values()
        .filter(|it| it.standing().leads())
    {
        let Some(state) = group.glance() else {
            continue;
        };
        counts[0].1 += state.authority.served_children();
        for tally in state.authority.child_tallies().values() {
            counts[1].1 += tally.homed;
            counts[2].1 += tally.pending;
        }
        counts[3].1 += state.authority.remembered_children() as u64;
    }
    counts
}

//! PREFIX: which group owns which keys, and commands that change that.
//!
//! Queries are answered at once from this node's directory. A change is carried out in the log of
//! the group that owns the parent prefix, wherever that is, while the client waits on a thread that
//! may block. The keys then begin to move, which is not waited for.

pub(super) mod children;
mod creation;
mod feeds;
mod in_doubt;
mod limits;
pub(super) mod open_info;
pub(super) mod policy;
mod readers;
pub(super) mod reclaim;
mod report;
pub(super) mod residency;
mod rights;
pub(super) mod spread;

use std::fmt;

use bailiwick_authority::authority::{AfterClosing, Placement};
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::residency::{await_rules_and_records, check_group, check_nodes};
use bailiwick_cluster::routing::slots;
use bailiwick_control::handoff::order::{self, Decision};
use bailiwick_control::handoff::{ranges, room};
use bailiwick_control::open::{self, OpenOptions, OpenSettings};
use bailiwick_control::planner;
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};

use super::group::node_id;
use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;
use creation::{Creation, existing_group};
use policy::FirstRules;
use report::Report;
use rights::{Destination, Rights};

/// The epoch of the only prefix of a node without a cluster.
const ONLY_EPOCH: u64 = 1;

/// A prefix with its owner, for a reply.
pub(super) struct Row {
    pub(super) prefix: Vec<u8>,
    pub(super) epoch: u64,
    pub(super) group: GroupId,
}

/// Destination of a prefix.
#[derive(Debug, PartialEq, Eq)]
enum NewOwner {
    /// An existing group.
    Group(Vec<u8>),
    /// A new group of these nodes, with this name or one that follows from the prefix.
    Nodes(Vec<NodeId>, Option<String>),
}

impl fmt::Display for NewOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "GROUP {}", name.escape_ascii()),
            Self::Nodes(nodes, name) => {
                f.write_str("NODES")?;
                nodes.iter().try_for_each(|node| write!(f, " {node}"))?;
                name.iter().try_for_each(|name| write!(f, " AS {name}"))
            }
        }
    }
}

/// `PREFIX CREATE prefix <GROUP group | NODES node-id... | OPEN options | SPREAD rule> [AS group]
/// [rules] [LITERAL]`.
pub(super) fn create(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (mut words, is_literal) = without_literal(context.args.from(3));
    let prefix = context.args.arg(2).to_vec();
    if !is_literal && !is_prefix(context.node, &prefix) {
        order::refuse_pattern(&prefix)?;
    }
    let rules = FirstRules::split_off(context, &prefix, &mut words)?;
    if is_option(context.args, 3, "open") {
        return order_open(context, &words[1..], open::order::create, rules);
    }
    if is_option(context.args, 3, "spread") {
        return spread::set(context, &words[1..], rules);
    }
    let target = target(&words)?;
    tell(context, &target.to_string());
    let (node, rights) = (context.node.clone(), Rights::of(context));
    context.blocking(move |out| {
        let to = Creation::attempt(&node, &prefix, |it| hand_out(it, target, &rules, rights))?;
        match shared_slot(&node, &prefix, to) {
            Some(report) => out.simple(&report),
            None => out.ok(),
        }
        Ok(())
    })
}

/// Gives a new prefix to a group, sets its rules, and returns the group. Blocks.
fn hand_out(
    creation: &mut Creation<'_>,
    target: NewOwner,
    rules: &FirstRules,
    rights: Rights,
) -> Result<GroupId, CommandError> {
    let (node, prefix) = (creation.node, creation.prefix);
    await_rules_and_records(&node.core, false);
    rules.check_feeds(node, prefix, |feed, all| feed.check_prefix(all, prefix))?;
    let policies = rules.policies(node, prefix)?;
    let to = match target {
        NewOwner::Group(name) => order::group_named(&node.core, &name)?,
        NewOwner::Nodes(nodes, name) => {
            check_nodes(&node.core, &policies, prefix, nodes.iter().copied())?;
            let name = name.unwrap_or_else(|| order::name_after(prefix));
            if let Err(denied) = rights.check_new_group("NODES") {
                existing_group(node, &name)?.ok_or(denied)?;
            }
            creation.create_group(&name, &nodes)?
        }
    };
    check_group(&node.core, &policies, prefix, to)?;
    rights.check_backups(node, &policies, prefix, &Destination::Groups(vec![to]))?;
    rules.set_feed_early(creation)?;
    if !rules.is_empty() {
        creation.begin_prefix()?;
    }
    order::decide(&node.core, prefix, Decision::Create(to))?;
    rules.set(creation, Some(to)).map(|()| to)
}

/// `PREFIX SET prefix options`.
pub(super) fn set(context: &mut NodeContext<'_>) -> NodeOutcome {
    let words: Vec<&[u8]> = context.args.from(3).iter().collect();
    if is_option(context.args, 3, "spread") {
        // It creates a prefix that does not exist.
        if !is_prefix(context.node, context.args.arg(2)) {
            order::refuse_pattern(context.args.arg(2))?;
        }
        return spread::set(context, &words[1..], FirstRules::NONE);
    }
    match OpenOptions::is_keyword(words[0]) {
        true => order_open(context, &words, open::order::set, FirstRules::NONE),
        // Also a mistyped word, whose error lists the rules that any prefix can have.
        false => policy::set(context),
    }
}

/// Carries out an order that takes the options of an open prefix.
fn order_open(
    context: &mut NodeContext<'_>,
    words: &[&[u8]],
    order: fn(&NodeCore, &[u8], &OpenOptions) -> Outcome,
    rules: FirstRules,
) -> NodeOutcome {
    let options = OpenOptions::parse(words)?;
    tell(
        context,
        &format!("OPEN {}", words.join(&b' ').escape_ascii()),
    );
    let (node, prefix) = (context.node.clone(), context.args.arg(2).to_vec());
    rules.check_open(&prefix)?;
    let rights = Rights::of(context);
    context.blocking(move |out| {
        await_rules_and_records(&node.core, false);
        rules.check_in_place(&node, &prefix)?;
        rights.check_backups(
            &node,
            &*rules.policies(&node, &prefix)?,
            &prefix,
            &Destination::InPlace,
        )?;
        rules.check_feeds(&node, &prefix, |feed, all| feed.check_open(all, &prefix))?;
        rules
            .policies(&node, &prefix)?
            .check_open_limits(&prefix)
            .map_err(policy::refused)?;
        let options = match rules.confines() {
            true => open::order::confined(
                &node.core,
                &*rules.policies(&node, &prefix)?,
                &prefix,
                &options,
                true,
            )?,
            false => options,
        };
        Creation::attempt(&node, &prefix, |creation| {
            if !rules.is_empty() {
                creation.begin_prefix()?;
            }
            order(&node.core, &prefix, &options)?;
            open::order::await_nodes(&node.core, &node.core.open_prefixes, &prefix);
            rules.set(creation, None)
        })?;
        out.ok();
        Ok(())
    })
}

/// Whether this node knows of the prefix.
fn is_prefix(node: &Node, prefix: &[u8]) -> bool {
    node.core.cluster_node().is_some_and(|cluster_node| {
        let view = cluster_node.directory.view();
        view.owner_of_prefix(prefix).is_some()
    })
}

fn is_spread(node: &Node, prefix: &[u8]) -> bool {
    let cluster_node = node.core.cluster_node();
    cluster_node.is_some_and(|it| it.directory.view().is_spread(prefix))
}

/// Returns a warning if the prefix is a hash tag whose slot already belongs to another group.
fn shared_slot(node: &Node, prefix: &[u8], to: GroupId) -> Option<String> {
    let view = node.core.cluster_node()?.directory.view();
    let tags = view
        .under(b"{")
        .map(|(prefix, owner)| (prefix, owner.group));
    let (other, group) = slots::collision(prefix, to, tags)?;
    let report = format!(
        "OK, but prefix '{}' of group '{}' is in the same slot: clients of the cluster port reach \
         one of the two by way of the other's node",
        other.escape_ascii(),
        node.core.group_name(group)
    );
    tracing::warn!(report, prefix = %prefix.escape_ascii(), "two hash tags share a slot");
    Some(report)
}

/// `PREFIX MOVE prefix <GROUP group [CONFLICTS rule] | OPEN options | SLOTS slots GROUP group>`.
pub(super) fn relocate(context: &mut NodeContext<'_>) -> NodeOutcome {
    let words: Vec<&[u8]> = context.args.from(3).iter().collect();
    if is_option(context.args, 3, "open") {
        return order_open(context, &words[1..], open::order::open, FirstRules::NONE);
    }
    if is_option(context.args, 3, "slots") {
        return spread::steer(context, &words[1..]);
    }
    let (words, rule) = words.split_at(words.len().min(2));
    let keeps_newest = OpenOptions::parse_rule(rule)?;
    let NewOwner::Group(name) = target(words)? else {
        return Err(CommandError::Syntax);
    };
    let prefix = context.args.arg(2).to_vec();
    tell(context, &format!("GROUP {}", name.escape_ascii()));
    let (node, rights) = (context.node.clone(), Rights::of(context));
    context.blocking(move |out| {
        let (to, policies) = (
            order::group_named(&node.core, &name)?,
            node.core.policies().clone(),
        );
        rights.check_backups(&node, &policies, &prefix, &Destination::Groups(vec![to]))?;
        match open::order::is_open(&node.core, &prefix) {
            true => close(&node, &prefix, AfterClosing::Move(to), keeps_newest)?,
            false if children::child_named(&node, &prefix).is_some() => {
                children::relocate(&node, &prefix, to)?
            }
            false => {
                room::check_prefix(&node.core, &prefix, Some(to))?;
                order::decide(&node.core, &prefix, Decision::Move(to))?;
            }
        }
        let has_rule = |it: Placement| it.spreads.contains_key(&prefix);
        match is_spread(&node, &prefix)
            && planner::order::placement(&node.core).is_some_and(has_rule)
        {
            true => {
                out.simple("OK, but the prefix is spread: its keys follow only after SPREAD NO")
            }
            false => out.ok(),
        }
        Ok(())
    })
}

/// `PREFIX DROP prefix [CONFLICTS rule]`.
pub(super) fn drop(context: &mut NodeContext<'_>) -> NodeOutcome {
    let prefix = context.args.arg(2).to_vec();
    let keeps_newest = OpenOptions::parse_rule(&context.args.from(3).iter().collect::<Vec<_>>())?;
    let node = context.node.clone();
    node.audit(
        &context.session.client,
        context.command,
        &prefix.escape_ascii().to_string(),
    );
    context.blocking(move |out| drop_prefix(&node, &prefix, keeps_newest).map(|()| out.ok()))
}

/// Merges a prefix of any kind into its parent. Blocks until that is decided.
fn drop_prefix(node: &Node, prefix: &[u8], keeps_newest: bool) -> Outcome {
    children::check_drop(node, prefix)?;
    let was_spread = is_spread(node, prefix);
    if let Some(cluster_node) = node.core.cluster_node().filter(|_| was_spread) {
        let view = cluster_node.directory.snapshot();
        let heir = view.parent_of(prefix).map_or(ROOT_GROUP, |it| it.1.group);
        ranges::check_room_for_all(&node.core, prefix, heir)?;
    }
    match open::order::is_open(&node.core, prefix) {
        true => close(node, prefix, AfterClosing::Drop, keeps_newest)?,
        false => {
            room::check_prefix(&node.core, prefix, None)?;
            order::decide(&node.core, prefix, Decision::Drop)?;
        }
    }
    if was_spread {
        // A rule that stays is without effect.
        let _ = planner::order::forget_spread(&node.core, prefix);
    }
    Ok(())
}

/// `PREFIX LIST [under]`: a map for each prefix, in byte order.
pub(super) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if args.len() > 3 {
        return children::list(context);
    }
    let (node, head) = (
        context.node.clone(),
        args.get(2).unwrap_or_default().to_vec(),
    );
    if node.core.partial_directory().is_some() || node.core.awaits_records(&head) {
        return context.blocking(move |out| {
            node.core.complete_directory(&head)?;
            write_list(&node, &head, out);
            Ok(())
        });
    }
    write_list(&node, &head, &mut context.encoder());
    Ok(Flow::Continue)
}

fn write_list(node: &Node, head: &[u8], out: &mut Encoder<'_>) {
    let rows = under(node, head, b"", usize::MAX);
    out.array(rows.len());
    for row in rows {
        write_map(node, &row, out);
    }
}

/// `PREFIX STATS`.
pub(super) fn stats(context: &mut NodeContext<'_>) -> NodeOutcome {
    if !context.node.counts_prefixes() {
        return Err(CommandError::text(
            "ERR this node does not count traffic by prefix; start it with http-port",
        ));
    }
    let prefixes = context.node.prefix_traffic();
    let mut out = context.encoder();
    out.array(prefixes.len());
    for (prefix, traffic) in prefixes {
        out.map(4);
        out.bulk(b"prefix");
        out.bulk(&prefix);
        for (name, count) in [
            ("requests", traffic.requests),
            ("bytes-in", traffic.bytes_in),
            ("bytes-out", traffic.bytes_out),
        ] {
            out.bulk(name.as_bytes());
            out.integer(count as i64);
        }
    }
    Ok(Flow::Continue)
}

/// `PREFIX OWNER key`.
pub(super) fn owner(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, key) = (context.node, context.args.arg(2));
    let row = match node.core.cluster_node() {
        Some(cluster_node) => {
            let view = cluster_node.directory.view();
            let (prefix, owner) = view.owner(key);
            let prefix = view.open().route(key).map_or(prefix, |(open, _)| open);
            Row {
                prefix: prefix.to_vec(),
                epoch: owner.epoch,
                group: owner.group,
            }
        }
        None => only_row(),
    };
    if let Some(child) = children::child_named(node, key).map(<[u8]>::to_vec) {
        let node = node.clone();
        return context.blocking(move |out| {
            write_map(&node, &children::home(&node, &child)?.unwrap_or(row), out);
            Ok(())
        });
    }
    let mut out = context.encoder();
    write_map(node, &row, &mut out);
    Ok(Flow::Continue)
}

/// `PREFIX INFO prefix`: a map.
pub(super) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let prefix = context.args.arg(2).to_vec();
    let node = context.node.clone();
    context.blocking(move |out| {
        if let Some(record) = open_info::record(&node, &prefix)
            && let Some(settings) = OpenSettings::of(&record)
        {
            open_info::write(&node, &record, &settings, out);
            return Ok(());
        }
        // The report names the prefixes directly below this one.
        node.core.complete_directory(&prefix)?;
        match Report::of(&node, &prefix) {
            Ok(report) => report::write(&node, &report, out),
            // A limit needs no home of its own.
            Err(error)
                if error == report::no_prefix(&prefix) && limits::is_limited(&node, &prefix) =>
            {
                let rules = policy::PolicyReport::of(&node, &prefix);
                out.map(1 + rules.pairs());
                out.bulk(b"prefix");
                out.bulk(&prefix);
                rules.write(out);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    })
}

/// Returns the prefixes that begin with `prefix`, as this node knows them: `count` from `first` on.
pub(super) fn under(node: &Node, prefix: &[u8], first: &[u8], count: usize) -> Vec<Row> {
    let Some(cluster_node) = node.core.cluster_node() else {
        let only = (prefix.is_empty() && first.is_empty()).then(only_row);
        return only.into_iter().collect();
    };
    let view = cluster_node.directory.view();
    let rows = view
        .under_from(prefix, first)
        .take(count)
        .map(|(prefix, owner)| Row {
            prefix: prefix.to_vec(),
            epoch: owner.epoch,
            group: owner.group,
        });
    rows.collect()
}

/// Writes a row as a map, which says if the prefix is open or spread.
fn write_map(node: &Node, row: &Row, out: &mut Encoder<'_>) {
    let is_open = open_info::record(node, &row.prefix).is_some_and(|it| it.stage.is_open());
    let kind = is_open.then_some("open");
    let kind = kind.or_else(|| is_spread(node, &row.prefix).then_some("spread"));
    out.map(3 + usize::from(kind.is_some()));
    write_row(node, row, out);
    if let Some(kind) = kind {
        open_info::text("kind", kind, out);
    }
}

/// Writes a row as three pairs.
pub(super) fn write_row(node: &Node, row: &Row, out: &mut Encoder<'_>) {
    out.bulk(b"prefix");
    out.bulk(&row.prefix);
    out.bulk(b"epoch");
    out.integer(shown_epoch(row.epoch));
    out.bulk(b"group");
    out.bulk(node.core.group_name(row.group).as_bytes());
}

/// The epochs of children are shown without their large common beginning.
pub(super) fn shown_epoch(epoch: u64) -> i64 {
    (epoch % bailiwick_authority::authority::CHILD_EPOCHS) as i64
}

/// Returns the only row of a node without a cluster.
pub(super) fn only_row() -> Row {
    Row {
        prefix: Vec::new(),
        epoch: ONLY_EPOCH,
        group: ROOT_GROUP,
    }
}

/// Makes an open prefix strong. The reply is that of any move, so the log says what is different.
fn close(node: &Node, prefix: &[u8], after: AfterClosing, keeps_newest: bool) -> Outcome {
    tracing::warn!(
        prefix = %prefix.escape_ascii(),
        "received a command to make an open prefix strong; it will need a majority of its group"
    );
    open::order::close(&node.core, prefix, after, keeps_newest)
}

/// Logs a command that changes prefixes.
fn tell(context: &NodeContext<'_>, target: &str) {
    let (client, what) = (&context.session.client.address, context.command.full_name());
    let prefix = context.args.arg(2).escape_ascii().to_string();
    tracing::info!(
        client,
        command = what,
        prefix,
        target,
        "received a command to change a prefix"
    );
}

/// Returns the arguments behind the prefix without a final LITERAL, and whether there was one.
fn without_literal(args: Args<'_>) -> (Vec<&[u8]>, bool) {
    let mut words: Vec<&[u8]> = args.iter().collect();
    let is = |word: &[u8], other: &[u8]| word.eq_ignore_ascii_case(other);
    let is_literal = match words[..] {
        // After AS or GROUP it is the name of a group.
        [.., before, last] => is(last, b"LITERAL") && !is(before, b"AS") && !is(before, b"GROUP"),
        _ => false,
    };
    if is_literal {
        words.pop();
    }
    (words, is_literal)
}

/// Parses the destination from the arguments behind a prefix.
fn target(words: &[&[u8]]) -> Result<NewOwner, CommandError> {
    let is = |at: usize, word: &[u8]| words[at].eq_ignore_ascii_case(word);
    if is(0, b"GROUP") && words.len() == 2 {
        return Ok(NewOwner::Group(words[1].to_vec()));
    }
    if !is(0, b"NODES") || words.len() < 2 {
        return Err(CommandError::Syntax);
    }
    let has_name = words.len() > 3 && is(words.len() - 2, b"AS");
    let end = words.len() - if has_name { 2 } else { 0 };
    let name = has_name.then(|| std::str::from_utf8(words[end + 1]));
    let name = name.transpose().map_err(|_| CommandError::Syntax)?;
    let nodes = words[1..end].iter().copied().map(node_id);
    Ok(NewOwner::Nodes(
        nodes.collect::<Result<_, _>>()?,
        name.map(str::to_owned),
    ))
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::ArgRange;

    use super::*;

    fn with_literal(line: &str) -> (Result<NewOwner, CommandError>, bool) {
        let range = |word: &str| {
            let start = (word.as_ptr() as usize - line.as_ptr() as usize) as u32;
            ArgRange {
                start,
                end: start + word.len() as u32,
            }
        };
        let ranges: Vec<_> = line.split(' ').map(range).collect();
        let (words, is_literal) = without_literal(Args::new(line.as_bytes(), &ranges));
        (target(&words), is_literal)
    }

    fn parsed(line: &str) -> Result<NewOwner, CommandError> {
        with_literal(line).0
    }

    #[test]
    fn a_last_word_can_say_that_a_prefix_is_meant_as_it_is_written() {
        let group = |name: &str| Ok(NewOwner::Group(name.as_bytes().to_vec()));
        assert_eq!(with_literal("GROUP eu literal"), (group("eu"), true));
        assert_eq!(with_literal("GROUP literal"), (group("literal"), false));
        let named = |name: &str| Ok(NewOwner::Nodes(vec![NodeId(1)], Some(name.to_owned())));
        assert_eq!(
            with_literal("NODES 1 AS literal"),
            (named("literal"), false)
        );
        assert_eq!(with_literal("NODES 1 AS x LITERAL"), (named("x"), true));
    }

    #[test]
    fn a_target_is_a_group_or_the_nodes_of_a_new_one() {
        assert_eq!(parsed("group eu"), Ok(NewOwner::Group(b"eu".to_vec())));
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        assert_eq!(
            parsed("NODES 3 1"),
            Ok(NewOwner::Nodes(nodes(&[3, 1]), None))
        );
        assert_eq!(
            parsed("nodes 7 as asia"),
            Ok(NewOwner::Nodes(nodes(&[7]), Some("asia".to_owned())))
        );
        for nonsense in [
            "GROUP a AS b",
            "NODES AS b",
            "NODES 1 AS",
            "NODE 1",
            "NODES x",
        ] {
            assert!(parsed(nonsense).is_err(), "{nonsense}");
        }
    }
}

//! Operators' orders: groups and prefixes are created, moved and dropped by an entry in the log of
//! the group that has the right to decide.
//!
//! The caller need not know which group that is: the directory names it, and if that is out of
//! date, the wrong group names the next one to ask. An order counts as carried out when it is
//! logged; the groups' leaders do the rest. These functions block for up to the timeout of a
//! client's command.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{NotServed, ROOT_NAME};
use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::group_state::GroupState;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_directory::cluster_file::{GROUP_MEMBERS_MAX, GroupRule};
use bailiwick_directory::directory::View;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{Wait, wait};
use bailiwick_state_machine::commands::CommandError;

use super::step::{Answer, Order};
use crate::thresholds;

/// Interval for checking the directory again while it does not know enough.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// Number of hints from groups that are followed before the directory is asked again.
const MAX_HINTS: usize = 3;
/// Maximum length of a group's name, in bytes.
const MAX_NAME_BYTES: usize = 128;

const NO_CLUSTER: CommandError = CommandError::text(
    "ERR this node runs without a cluster, so its only group owns every prefix; start nodes with \
     --join, or with --cluster and --node",
);

/// A decision about a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is handed out to a group.
    Create(GroupId),
    /// It is moved to another group.
    Move(GroupId),
    /// It becomes part of its parent again.
    Drop,
}

/// Has the group that owns the parent prefix make a decision.
///
/// # Errors
/// The group has decided otherwise before, or cannot be asked.
pub fn decide(node: &NodeCore, prefix: &[u8], decision: Decision) -> Result<(), CommandError> {
    // A group that has got the parent prefix after the check may have missed that the destination
    // was dropped since.
    let mut checked_for = None;
    let mut check = |decider| match checked_for.replace(decider) == Some(decider) {
        true => Ok(()),
        false => check_reachable(node, prefix, decision),
    };
    ask_parent(node, prefix, decision, &mut check)
}

/// Refuses a decision that could not be carried out: OK means that it will be.
pub(crate) fn check_reachable(
    node: &NodeCore,
    prefix: &[u8],
    decision: Decision,
) -> Result<(), CommandError> {
    let view = cluster_node(node)?.directory.snapshot();
    let source = view.owner_of_prefix(prefix).map(|owner| owner.group);
    let destination = match decision {
        Decision::Create(to) | Decision::Move(to) => Some(to),
        Decision::Drop => None,
    };
    let check_residency = || {
        let policies = node.policies().clone();
        destination.map_or(Ok(()), |to| {
            residency::check_group(node, &policies, prefix, to)
        })
    };
    check_residency()?;
    let command = Order::new("_OWNS", prefix).into_command();
    let concerned = source.into_iter().chain(destination);
    // The holders of ranges take part when a prefix comes or goes below theirs, or theirs goes.
    let parent = view.parent_of(prefix).map(|(parent, _)| parent);
    let spread = match decision {
        Decision::Create(_) if source.is_none() => [parent, None],
        Decision::Drop => [parent, Some(prefix)],
        _ => [None, None],
    };
    let holders = spread
        .into_iter()
        .flatten()
        .flat_map(|it| view.ranges_of(it));
    let concerned = concerned.chain(holders.map(|(_, owner)| owner.group));
    for group in concerned.collect::<BTreeSet<_>>() {
        let answer = run(node, group, &command);
        if let Some(failure) = answer.as_ref().err().filter(|it| is_cordon(it)) {
            return Err(explain(node, failure));
        }
        if let Err(Failure::Refused(reason)) = answer {
            let group = node.group_name(group);
            tracing::info!(group, reason, "a group cannot participate in a move");
            return Err(CommandError::composed(format!(
                "CLUSTERDOWN Group '{group}' has to take part and cannot be reached, so nothing was \
                 done. Try again when it can be; if it is lost for good, see PREFIX RECLAIM"
            )));
        }
    }
    // A node that was cut off may have learned of a rule while it waited for the answers.
    check_residency()
}

/// Like [`decide`], whether or not the groups concerned can be reached at present.
///
/// # Errors
/// As for `decide`.
pub fn log_decision(
    node: &NodeCore,
    prefix: &[u8],
    decision: Decision,
) -> Result<(), CommandError> {
    ask_parent(node, prefix, decision, &mut |_| Ok(()))
}

/// Refuses a pattern where a prefix is expected: `eu:*` would be the prefix of keys that begin with
/// exactly these characters, which is hardly ever meant.
///
/// # Errors
/// The prefix contains a star.
pub fn refuse_pattern(prefix: &[u8]) -> Result<(), CommandError> {
    let Some(star) = prefix.iter().position(|&byte| byte == b'*') else {
        return Ok(());
    };
    let (shown, meant) = (prefix.escape_ascii(), prefix[..star].escape_ascii());
    let advice = match star {
        0 => "All keys without a prefix of their own belong to the root group already".to_owned(),
        _ => format!("For all keys that begin with '{meant}' write {meant}"),
    };
    Err(CommandError::composed(format!(
        "ERR '{shown}' is a pattern, not a prefix. {advice}; if the star is a part of the keys, add \
         LITERAL at the end"
    )))
}

/// Creates a group, or finds the existing one that was created in the same way. Returns when this
/// node's directory knows it, so that the next order can name it.
///
/// # Errors
/// The name is taken, a node is not known, or the root group cannot be asked.
pub fn create_group(
    node: &NodeCore,
    name: &str,
    nodes: &[NodeId],
    rule: Option<&GroupRule>,
) -> Result<GroupId, CommandError> {
    let cluster_node = cluster_node(node)?;
    if !is_name(name) {
        return Err(CommandError::composed(format!(
            "ERR the name of a group has 1 to {MAX_NAME_BYTES} printable characters without \
             spaces, quotes and commas"
        )));
    }
    if name == node.root_name() {
        return Err(taken(name));
    }
    let mut command = match rule {
        None => vec![b"_GROUP".to_vec(), name.into()],
        Some(rule) => vec![
            b"_RULEDGROUP".to_vec(),
            name.into(),
            rule.to_string().into(),
        ],
    };
    command.extend(members(node, nodes)?);
    let wait = Wait::until(deadline(node)).on(cluster_node.directory.changes());
    let id = match run(node, ROOT_GROUP, &command).map_err(|failure| explain(node, &failure))? {
        Reply::Integer(id) => u32::try_from(id).ok().map(GroupId),
        _ => None,
    };
    let id = id.ok_or(CommandError::text(
        "ERR unexpected reply from the root group",
    ))?;
    while cluster_node.directory.view().group(id).is_none() && wait.again() {}
    thresholds::hand_down(node, id)?;
    Ok(id)
}

/// Like [`create_group`], for an operator who names the members. The root group knows only those
/// that a group began with.
///
/// # Errors
/// As for `create_group`, and if an existing group has changed its members since.
pub fn create_group_of(
    node: &NodeCore,
    name: &str,
    nodes: &[NodeId],
) -> Result<GroupId, CommandError> {
    let id = create_group(node, name, nodes, None)?;
    let record = cluster_node(node)?.directory.view().group(id).cloned();
    let has_others = record.is_some_and(|record| {
        let members = BTreeSet::from_iter(record.members.iter().map(|it| it.node));
        members != nodes.iter().copied().collect()
    });
    match has_others {
        true => Err(taken(name)),
        false => Ok(id),
    }
}

/// The group that an operator's order names. Returns when this node knows the rules and members by
/// which the order is checked.
///
/// # Errors
/// There is no such group, or the root group cannot be asked.
pub fn group_named(node: &NodeCore, name: &[u8]) -> Result<GroupId, CommandError> {
    residency::await_rules_and_records(node, false);
    let group = look_up_group(node, name)?;
    residency::await_members(node, group);
    Ok(group)
}

/// The group with this name, according to the directory or else to the root group.
pub(super) fn look_up_group(node: &NodeCore, name: &[u8]) -> Result<GroupId, CommandError> {
    let cluster_node = cluster_node(node)?;
    if name == node.root_name().as_bytes() {
        return Ok(ROOT_GROUP);
    }
    let known = std::str::from_utf8(name).ok();
    let known = known.and_then(|name| Some(cluster_node.directory.view().group_named(name)?.id));
    if let Some(known) = known {
        return Ok(known);
    }
    // It may have just been created elsewhere.
    let command = [b"_NAMED".to_vec(), name.to_vec()];
    let found = run(node, ROOT_GROUP, &command).map_err(|failure| explain(node, &failure))?;
    match found {
        Reply::Integer(id) if id >= 0 => Ok(GroupId(id as u32)),
        _ => Err(CommandError::composed(format!(
            "ERR unknown group '{}'; see GROUP LIST, or create it with GROUP CREATE",
            name.escape_ascii()
        ))),
    }
}

/// The groups that exist, according to the root group. The directory may still show dropped ones,
/// even on a node alone: it is filled while the root group replays its log.
///
/// # Errors
/// The root group cannot be asked.
pub fn existing_groups(node: &NodeCore) -> Result<BTreeSet<GroupId>, Failure> {
    let reply = internal_request::run(node, ROOT_GROUP, &[b"_GROUPSTATE", ROOT_NAME.as_bytes()])?;
    let state = GroupState::read(&reply);
    let state = state.ok_or_else(|| Failure::Refused(UNEXPECTED_REPLY.to_string()))?;
    Ok(BTreeSet::from_iter(state.all))
}

/// A name for a group that is created for a prefix: the prefix, as far as it is printable.
#[must_use]
pub fn name_after(prefix: &[u8]) -> String {
    let shown = prefix.iter().map(|&byte| {
        if is_name_byte(byte) && byte != b'\\' {
            char::from(byte).to_string()
        } else {
            format!("\\x{byte:02x}")
        }
    });
    shown.collect()
}

/// Logs a decision in the group that owns the parent prefix.
fn ask_parent(
    node: &NodeCore,
    prefix: &[u8],
    decision: Decision,
    check: &mut dyn FnMut(GroupId) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let command = match decision {
        Decision::Create(to) => Order::new("_DELEGATE", prefix).group(to),
        Decision::Move(to) => Order::new("_MOVE", prefix).group(to),
        Decision::Drop => Order::new("_DROP", prefix),
    };
    let (command, owner) = (command.into_command(), |view: &View| {
        parent_owner(view, prefix)
    });
    ask_owner(node, &command, &owner, check)?;
    let view = cluster_node(node)?.directory.snapshot();
    let is_carved = view
        .parent_of(prefix)
        .is_some_and(|(it, _)| view.is_spread(it));
    match decision {
        // Asked again, it answers when all groups of the spread prefix know the new one.
        Decision::Create(_) if is_carved => {
            ask_owner(node, &command, &owner, check).map_err(|it| {
                CommandError::composed(format!("{it} (the prefix may exist; see PREFIX INFO)"))
            })
        }
        _ => Ok(()),
    }
}

/// Logs a command in the group that `owner` finds in the directory, or that a group names which was
/// asked wrongly. `check` is called with each group before it is asked.
///
/// # Errors
/// The check or the group refuses, or no owner was found within a client's timeout.
pub(super) fn ask_owner(
    node: &NodeCore,
    command: &[Vec<u8>],
    owner: &dyn Fn(&View) -> GroupId,
    check: &mut dyn FnMut(GroupId) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let cluster_node = cluster_node(node)?;
    let until = deadline(node);
    let mut hint = None;
    let mut hints = 0;
    loop {
        let group = match hint.take() {
            Some(group) if hints < MAX_HINTS => group,
            _ => {
                hints = 0;
                owner(&cluster_node.directory.view())
            }
        };
        check(group)?;
        let Err(failure) = run_or_redirect(command, |it| run(node, group, it)) else {
            return Ok(());
        };
        let Failure::NotServed(not_served) = &failure else {
            return Err(explain(node, &failure));
        };
        if Instant::now() >= until {
            return Err(explain(node, &failure));
        }
        match not_served {
            NotServed::Gone {
                group: Some(other), ..
            } if *other != group && hints + 1 < MAX_HINTS => {
                hint = Some(*other);
                hints += 1;
            }
            _ if wait::pause(LOOK_AGAIN) => {}
            _ => return Err(explain(node, &failure)),
        }
    }
}

/// Runs an order in a group. One that has handed the parent prefix over no longer knows the prefixes
/// below it, so its `NOPREFIX` is replaced with the group to ask next.
pub(super) fn run_or_redirect(
    command: &[Vec<u8>],
    mut ask: impl FnMut(&[Vec<u8>]) -> Answer,
) -> Answer {
    let answer = ask(command);
    if answer
        .as_ref()
        .is_err_and(|it| it.code() == ErrorCode::NoPrefix)
        && matches!(&command[0][..], b"_MOVE" | b"_DROP")
        && let Some((_, above)) = command[1].split_last()
    {
        // Only the group that decides about the prefixes below a name answers this.
        let probe = ask(&Order::new("_FLOOROF", above)
            .group(ROOT_GROUP)
            .into_command());
        if matches!(probe, Err(Failure::NotServed(NotServed::Gone { .. }))) {
            return probe;
        }
    }
    answer
}

/// The owner of the nearest prefix above this one, whether or not this one exists.
#[must_use]
pub fn parent_owner(view: &View, prefix: &[u8]) -> GroupId {
    view.parent_of(prefix)
        .map_or(ROOT_GROUP, |(_, owner)| owner.group)
}

/// This node's view of the cluster.
///
/// # Errors
/// There is no cluster, or the node has only just started.
pub fn cluster_node(node: &NodeCore) -> Result<&ClusterNode, CommandError> {
    let cluster_node = node.cluster_node().map(|cluster_node| &**cluster_node);
    cluster_node.ok_or_else(|| match node.place() {
        Some(_) => CommandError::Loading,
        None => NO_CLUSTER,
    })
}

/// Executes a command in a group.
///
/// # Errors
/// As for [`internal_request::run`].
pub fn run(node: &NodeCore, group: GroupId, command: &[Vec<u8>]) -> Result<Reply, Failure> {
    let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    internal_request::run(node, group, &args)
}

/// Asks groups at the same time, and waits for each.
#[must_use]
pub fn run_in_all(node: &NodeCore, groups: &[GroupId], command: &[Vec<u8>]) -> Vec<Answer> {
    let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    let send = |group: &GroupId| internal_request::send(node, *group, &words);
    let sent: Vec<_> = groups.iter().map(send).collect();
    sent.into_iter().map(|sent| sent.wait()).collect()
}

/// Asks groups at the same time, except for those that would only make the others wait.
#[must_use]
pub fn ask_groups(node: &NodeCore, groups: &[GroupId], command: &[Vec<u8>]) -> Vec<Answer> {
    let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    let is_known = |group| {
        let view = node.cluster_node().map(|it| it.directory.view());
        view.is_some_and(|view| view.group(group).is_some())
    };
    let send = |&group: &GroupId| {
        let is_lost = group != ROOT_GROUP && is_known(group) && node.seems_lost(group);
        (!is_lost).then(|| internal_request::send(node, group, &words))
    };
    let lost = || Err(Failure::Refused("CLUSTERDOWN".to_owned()));
    let sent: Vec<_> = groups.iter().map(send).collect();
    let answers = sent.into_iter();
    answers
        .map(|sent| sent.map_or_else(lost, |sent| sent.wait()))
        .collect()
}

/// The error for a client. Among themselves, groups refer to groups by number; clients get names.
#[must_use]
pub fn explain(node: &NodeCore, failure: &Failure) -> CommandError {
    let text = failure.to_string();
    let name = |id: &str| Some(node.group_name(GroupId(id.parse().ok()?)));
    let named = match failure.code() {
        ErrorCode::Exists | ErrorCode::Moving => with_last_group_named(&text, name),
        _ if is_cordon(failure) => with_last_group_named(&text, name),
        _ => None,
    };
    CommandError::composed(named.unwrap_or(text))
}

/// Whether a prefix was refused because its destination is being dropped.
fn is_cordon(failure: &Failure) -> bool {
    KnownError::GroupBeingDropped.matches(&failure.to_string())
}

/// Replaces the group number, as in `EXISTS Prefix 'a' belongs to group 3`, with the group's name.
fn with_last_group_named(text: &str, name: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (before, rest) = text.rsplit_once("group ")?;
    let digits = rest.find(|byte: char| !byte.is_ascii_digit());
    let (id, behind) = rest.split_at(digits.unwrap_or(rest.len()));
    Some(format!("{before}group '{}'{behind}", name(id)?))
}

/// The nodes with their data directories, as the members of a new group.
fn members(node: &NodeCore, nodes: &[NodeId]) -> Result<Vec<Vec<u8>>, CommandError> {
    let host = node.host().ok_or(NO_CLUSTER)?;
    let mut distinct = nodes.to_vec();
    distinct.sort_unstable();
    distinct.dedup();
    if distinct.len() != nodes.len() || !(1..=GROUP_MEMBERS_MAX).contains(&nodes.len()) {
        return Err(CommandError::composed(format!(
            "ERR a group has 1 to {GROUP_MEMBERS_MAX} nodes, better 1, 3 or 5, each named once"
        )));
    }
    let member = |&id: &NodeId| {
        let disk = if id == host.me().node {
            Some(host.me().disk)
        } else {
            host.reach(id, deadline(node)).map(|hello| hello.disk)
        };
        let disk = disk.ok_or_else(|| unreachable_node(id))?;
        Ok(format!("{}:{disk}", id.0).into_bytes())
    };
    nodes.iter().map(member).collect()
}

fn unreachable_node(id: NodeId) -> CommandError {
    CommandError::composed(format!(
        "ERR node {id} is not connected with this one, so its data directory is not known; see \
         CLUSTER LINKS"
    ))
}

fn taken(name: &str) -> CommandError {
    CommandError::composed(format!("EXISTS Group '{name}' has other members"))
}

pub(crate) fn deadline(node: &NodeCore) -> Instant {
    let timeout = node.host().map(|host| host.config().request_timeout);
    Instant::now() + timeout.unwrap_or_default()
}

/// Whether the name is allowed: names appear in lists of words, and in quotes.
fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_name_byte)
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"'\",=".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_read_names_of_groups() {
        let name = |id: &str| (id == "3").then(|| "eu".to_owned());
        let named = |text| with_last_group_named(text, name);
        assert_eq!(
            named("EXISTS Prefix 'group 1' belongs to group 3").as_deref(),
            Some("EXISTS Prefix 'group 1' belongs to group 'eu'")
        );
        assert_eq!(
            named("EXISTS Group 'x' is group 3 and has other members").as_deref(),
            Some("EXISTS Group 'x' is group 'eu' and has other members")
        );
        assert_eq!(named("EXISTS Prefix 'a' belongs to group 4"), None);
        assert_eq!(named("EXISTS something"), None);
    }

    #[test]
    fn a_pattern_is_no_prefix_and_the_error_has_the_right_spelling() {
        assert_eq!(refuse_pattern(b"eu:"), Ok(()));
        let told = |prefix| refuse_pattern(prefix).unwrap_err().to_string();
        assert_eq!(
            told(b"eu:*"),
            "ERR 'eu:*' is a pattern, not a prefix. For all keys that begin with 'eu:' write eu:; if \
             the star is a part of the keys, add LITERAL at the end"
        );
        assert!(told(b"*").contains("belong to the root group"));
    }

    #[test]
    fn a_group_is_named_after_its_prefix() {
        assert_eq!(name_after(b"eu:"), "eu:");
        assert_eq!(name_after(b"/a b,\xff\\"), "/a\\x20b\\x2c\\xff\\x5c");
        assert!(is_name(&name_after(b"\0'\"")));
        assert!(!is_name("") && !is_name("a b"));
    }
}

//! Gives groups the function libraries of the root group.
//!
//! `FUNCTION LOAD` and its kind change the root group, which puts them in order. **Invariant: every
//! other group that can be reached comes to have the same libraries.** Three parties see to that,
//! all in the same way: the client's node before it replies (and before a call in a group that was
//! unreachable), a group before it hands over a prefix, and the root group's leader for groups that
//! are new or were away.
//!
//! They may do so at the same time, and one may be slow. So a copy replaces only the libraries that
//! were seen before the root group was read, and is checked afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::{Wait, rare};
use bailiwick_state_machine::commands::{CommandError, Outcome, digest_of_dump};

use super::function_hold::FunctionHold;
use super::internal_request::{self, Failure, Reply, SentRequest};
use crate::node_core::NodeCore;

/// Maximum number of comparisons; more than two are needed only while libraries keep changing.
const ROUNDS_MAX: usize = 8;
/// Pause before a group with a frozen prefix is asked again, below level 8.
const FROZEN_PAUSE: Duration = Duration::from_millis(1);

/// The groups that must have a change of libraries before it is reported as done.
#[derive(Clone, Copy)]
pub enum RequiredGroups {
    /// A lost group gets it when it returns.
    Reachable,
    /// Lost groups are awaited too.
    All,
}

/// The groups whose libraries are not known to equal the root group's.
#[derive(Default)]
struct Unsupplied {
    failed: Vec<(GroupId, Failure)>,
    /// True if later changes kept arriving. The groups then have at least the earlier ones.
    is_overtaken: bool,
}

/// Makes the libraries of a group equal to the root group's. Blocks.
///
/// # Errors
/// That is not known to be the case.
pub fn copy_to(node: &NodeCore, group: GroupId) -> Result<(), Failure> {
    let mut unsupplied = copy(node, vec![group], &|_| false, None)?;
    match unsupplied.failed.pop() {
        Some((_, failure)) => Err(failure),
        None if unsupplied.is_overtaken => Err(Failure::Refused(
            "TRYAGAIN the libraries keep changing".to_owned(),
        )),
        None => Ok(()),
    }
}

/// Brings a change that the root group has made to the other groups. Blocks.
///
/// # Errors
/// One of the `required` groups may still run the previous libraries.
pub fn distribute(
    node: &NodeCore,
    required: RequiredGroups,
    hold: Option<FunctionHold>,
) -> Outcome {
    // A report takes a second or two, so it may arrive during the wait.
    let is_reported = |group| node.is_reported_lost(group) && node.is_out_of_reach(group);
    let mut supplied = BTreeSet::new();
    let mut supply = |mut groups: Vec<GroupId>, required, hold: Option<&FunctionHold>| {
        groups.retain(|it| !supplied.contains(it));
        let gives_up = |group| matches!(required, RequiredGroups::Reachable) && is_reported(group);
        let missing = distribute_to(node, groups.clone(), required, &gives_up, hold)?;
        supplied.extend(groups.into_iter().filter(|it| !missing.contains(it)));
        Outcome::Ok(())
    };
    // In this order, no group is held or runs the previous libraries during the wait for a lost one.
    if let Some(hold) = hold {
        supply(hold.groups(), RequiredGroups::Reachable, Some(&hold))?;
    }
    let groups = (node.confirm_groups(|| false))
        .map_err(|_| incomplete("this node has not received the directory"))?;
    let reachable = groups
        .iter()
        .copied()
        .filter(|it| !node.is_out_of_reach(*it));
    supply(reachable.collect(), RequiredGroups::Reachable, None)?;
    match required {
        RequiredGroups::Reachable => Ok(()),
        RequiredGroups::All => supply(Vec::from_iter(groups), required, None),
    }
}

/// Returns the groups that have failed, and are not required.
fn distribute_to(
    node: &NodeCore,
    groups: Vec<GroupId>,
    required: RequiredGroups,
    gives_up: &dyn Fn(GroupId) -> bool,
    hold: Option<&FunctionHold>,
) -> Result<Vec<GroupId>, CommandError> {
    let failed_in = |group, failure: Failure| {
        let (group, failure) = (node.group_name(group), failure.to_string());
        // That would contradict the rest of the reply.
        let failure = failure.trim_end_matches(". Nothing was done");
        incomplete(&format!("group '{group}': {failure}"))
    };
    let copied = copy(node, groups, gives_up, hold);
    if injected_bug::is_on(InjectedBug::LibraryFailureIgnored) {
        return Ok(Vec::new());
    }
    let unsupplied = copied.map_err(|it| failed_in(ROOT_GROUP, it))?;
    // A group may have been lost or dropped in the meantime.
    let is_required = |group: GroupId| match required {
        RequiredGroups::Reachable => node.round_trip(group).is_some(),
        RequiredGroups::All => !node.is_dropped(group),
    };
    let excuse = |(group, failure)| match is_required(group) {
        true => Err(failed_in(group, failure)),
        false => Ok(group),
    };
    unsupplied.failed.into_iter().map(excuse).collect()
}

fn incomplete(reason: &str) -> CommandError {
    CommandError::composed(format!(
        "UNCERTAIN The change is stored and will reach all groups automatically, but some may \
         still run the previous functions ({reason})"
    ))
}

/// Copies to all of these groups at once, and waits for each until it `gives_up` on it. An error is that
/// of the root group. The `hold` ends in each group as soon as that has the libraries.
fn copy(
    node: &NodeCore,
    mut groups: Vec<GroupId>,
    gives_up: &dyn Fn(GroupId) -> bool,
    hold: Option<&FunctionHold>,
) -> Result<Unsupplied, Failure> {
    let release = |group| hold.iter().for_each(|it| it.release(group));
    groups.retain(|it| *it != ROOT_GROUP);
    let mut unsupplied = Unsupplied::default();
    for _ in 0..ROUNDS_MAX {
        let asked: Vec<_> = groups
            .drain(..)
            .map(|it| (it, ask_for_dump(node, it)))
            .collect();
        let mut seen = Vec::new();
        for (group, sent) in asked {
            match wait_for_dump(node, group, sent, gives_up) {
                Ok(dump) => seen.push((group, digest_of_dump(&dump))),
                Err(failure) => unsupplied.failed.push((group, failure)),
            }
        }
        if seen.is_empty() {
            break;
        }
        let dump = root_dump(node)?;
        let wanted = digest_of_dump(&dump);
        for (group, _) in seen.extract_if(.., |(_, digest)| *digest == wanted) {
            release(group);
        }
        rare::delay("libraries-compared");
        let sent = seen
            .iter()
            .map(|(group, digest)| (*group, replace(node, *group, digest, &dump)));
        for (group, sent) in Vec::from_iter(sent) {
            let answer = sent.wait_unless(|| gives_up(group)).or_else(|failure| {
                match failure.is_unsupported() {
                    true => restore(node, group, &dump).wait(),
                    false => Err(failure),
                }
            });
            if matches!(answer, Ok(Reply::Simple(_))) {
                release(group);
            }
            match answer {
                Ok(_) => groups.push(group),
                Err(failure) => unsupplied.failed.push((group, failure)),
            }
        }
    }
    unsupplied.is_overtaken = !groups.is_empty();
    Ok(unsupplied)
}

/// The root group's libraries, as FUNCTION DUMP gives them. Blocks.
///
/// # Errors
/// The group does not answer.
pub fn root_dump(node: &NodeCore) -> Result<Vec<u8>, Failure> {
    wait_for_dump(node, ROOT_GROUP, ask_for_dump(node, ROOT_GROUP), &|_| false)
}

fn ask_for_dump(node: &NodeCore, group: GroupId) -> SentRequest {
    match node.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
        && !injected_bug::is_on(InjectedBug::LibraryFailureIgnored)
    {
        true => internal_request::send(node, group, &[b"_LIBRARIES"]),
        false => ask_like_a_client(node, group),
    }
}

fn ask_like_a_client(node: &NodeCore, group: GroupId) -> SentRequest {
    internal_request::send(node, group, &[b"FUNCTION", b"DUMP"])
}

fn wait_for_dump(
    node: &NodeCore,
    group: GroupId,
    mut sent: SentRequest,
    gives_up: &dyn Fn(GroupId) -> bool,
) -> Result<Vec<u8>, Failure> {
    let timeout = node.host().map(|host| host.config().request_timeout);
    let wait = Wait::at_most(timeout.unwrap_or_default()).every(FROZEN_PAUSE);
    loop {
        let failure = match sent.wait_unless(|| gives_up(group)) {
            Ok(Reply::Bulk(Some(dump))) => return Ok(dump),
            Ok(_) => Failure::Refused("ERR unexpected reply from a group".to_owned()),
            Err(failure) => failure,
        };
        let may_pass = matches!(failure, Failure::NotServed(_)) || failure.is_unsupported();
        if !may_pass || injected_bug::is_on(InjectedBug::LibraryFailureIgnored) || !wait.again() {
            return Err(failure);
        }
        sent = ask_like_a_client(node, group);
    }
}

fn replace(node: &NodeCore, group: GroupId, seen: &[u8], dump: &[u8]) -> SentRequest {
    // A member's request shares its fate with those of clients, so it must not be refused.
    let replica = node.group_replicas.get(group);
    if replica
        .is_some_and(|it| it.standing().serves() && it.state().level.lacks(Feature::ROOT_SCRIPTS))
    {
        return restore(node, group, dump);
    }
    internal_request::send(node, group, &[b"_SETLIBRARIES", seen, dump, b"FLUSH"])
}

/// The way for a group whose log cannot take a comparison yet.
fn restore(node: &NodeCore, group: GroupId, dump: &[u8]) -> SentRequest {
    internal_request::send(node, group, &[b"FUNCTION", b"RESTORE", dump, b"FLUSH"])
}

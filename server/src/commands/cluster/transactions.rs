//! CLUSTER TRANSACTIONS: the transactions across groups that hold locks or verdicts, in all groups.

use std::cmp::Reverse;

use bailiwick_authority::transactions::{AttemptState, AttemptSummary, MAX_LISTED_ATTEMPTS};
use bailiwick_cluster::NodeCore;
use bailiwick_control::handoff::{attempt_list, order};
use bailiwick_frame::Encoder;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::acl::Rules;

use crate::commands::{NodeContext, NodeOutcome};

/// Number of groups that are asked at once, which bounds the memory of their answers.
const ASKED_AT_ONCE: usize = 64;

#[derive(Default)]
struct ClusterAttempts {
    total: usize,
    /// The most urgent and oldest ones, each with its group.
    first: Vec<(GroupId, AttemptSummary)>,
    unreachable: Vec<GroupId>,
}

pub(crate) fn transactions(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, user) = (context.node.clone(), context.session.login.user.rules());
    context.blocking(move |out| {
        let (core, found) = (&node.core, gather(&node.core));
        out.map(3);
        out.bulk(b"count");
        out.integer(found.total as i64);
        out.bulk(b"transactions");
        out.array(found.first.len());
        for (group, attempt) in &found.first {
            write_attempt(core, &user, (*group, attempt), out);
        }
        out.bulk(b"unreachable");
        write_groups(core, &found.unreachable, out);
        Ok(())
    })
}

/// Asks all groups. Blocks.
fn gather(core: &NodeCore) -> ClusterAttempts {
    let mut found = ClusterAttempts::default();
    if core.cluster_node().is_none() || !core.has(Feature::TRANSACTIONS_ACROSS_GROUPS) {
        return found;
    }
    let groups = core.await_groups().unwrap_or_else(|_| core.known_groups());
    for groups in Vec::from_iter(groups).chunks(ASKED_AT_ONCE) {
        let answers = order::ask_groups(core, groups, &[b"_ATTEMPTS".to_vec()]);
        for (&group, answer) in groups.iter().zip(answers) {
            let Ok(list) = attempt_list(answer) else {
                found.unreachable.push(group);
                continue;
            };
            found.total += list.total;
            (found.first).extend(list.attempts.into_iter().map(|it| (group, it)));
        }
        (found.first).sort_by_key(|(_, it)| (it.state, Reverse(it.age_ms)));
        found.first.truncate(MAX_LISTED_ATTEMPTS);
    }
    found
}

fn write_attempt(
    core: &NodeCore,
    user: &Rules,
    (group, attempt): (GroupId, &AttemptSummary),
    out: &mut Encoder<'_>,
) {
    let state = match attempt.state {
        AttemptState::Disowned => "reclaiming",
        AttemptState::InDoubt => "in-doubt",
        AttemptState::Prepared => "prepared",
        AttemptState::Committed => "committed",
    };
    out.map(8);
    for (name, text) in [
        ("id", attempt.id.to_string()),
        ("group", core.group_name(group)),
        ("decider", core.group_name(attempt.decider)),
        ("state", state.to_owned()),
    ] {
        out.bulk(name.as_bytes());
        out.bulk(text.as_bytes());
    }
    out.bulk(b"age-ms");
    out.integer(attempt.age_ms as i64);
    out.bulk(b"key-count");
    out.integer(attempt.key_count.map_or(-1, |it| it as i64));
    let keys = Vec::from_iter(attempt.keys.iter().filter(|key| user.may_read(key)));
    out.bulk(b"keys");
    out.array(keys.len());
    keys.iter().for_each(|key| out.bulk(key));
    out.bulk(b"awaited");
    write_groups(core, &attempt.awaited, out);
}

fn write_groups(core: &NodeCore, groups: &[GroupId], out: &mut Encoder<'_>) {
    out.array(groups.len());
    for group in groups {
        out.bulk(core.group_name(*group).as_bytes());
    }
}

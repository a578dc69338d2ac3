//! `PREFIX RECLAIM`: recovers the prefixes of a group that is lost for good.
//!
//! Without FORCE it changes nothing and only reports what is lost, what stays, and the command to
//! run. With FORCE the same [`ReclaimPlan`] is made again and carried out.
//! [`handoff::reclaim`](bailiwick_control::handoff::Reclaim) explains how the remaining groups go
//! on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_authority::policy::Within;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::residency::outsider_of;
use bailiwick_cluster::routing::internal_request::Failure;
use bailiwick_control::handoff::{Keys, Reclaim, ReclaimPlan, Takeover, TokenFloor, order};
use bailiwick_directory::directory::record::Record;
use bailiwick_directory::directory::{Directory, OwnerClaim, View};
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::slot_range::{SlotRange, prefix_of, quoted, runs, slots_of};
use bailiwick_replication::steady_clock::steady_ms;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::Wait;
use bailiwick_settings::clock::now_ms;
use bailiwick_state_machine::commands::CommandError;

use super::in_doubt::{LostDeciders, is_bare};
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;

/// Maximum time until this node's directory has the changes.
const TIMEOUT: Duration = Duration::from_secs(5);

const STAYS_WITH_ROOT: CommandError = CommandError::text(
    "ERR the empty prefix stays with the root group; if most of its members are lost, see GROUP \
     RECOVER",
);

/// `PREFIX RECLAIM prefix [FORCE]`.
pub(crate) fn reclaim(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let is_forced = match args.get(3) {
        None => false,
        Some(word) if args.len() == 4 && word.eq_ignore_ascii_case(b"FORCE") => true,
        Some(_) => return Err(CommandError::Syntax),
    };
    let prefix = args.arg(2).to_vec();
    let client = &context.session.client.address;
    let shown = prefix.escape_ascii().to_string();
    tracing::info!(
        client,
        prefix = shown,
        is_forced,
        "received a command to reclaim a prefix"
    );
    let node = context.node.clone();
    context.blocking(move |out| {
        let directory = &order::cluster_node(&node.core)?.directory;
        let view = directory.snapshot();
        let groups = view.groups().map(|group| group.id).collect();
        let mut ask = |group, command: &[Vec<u8>]| order::run(&node.core, group, command);
        let policies = node.core.policies().clone();
        let parents = policies.iter().filter(|(_, policy)| policy.each.is_some());
        let parents = parents.map(|(prefix, _)| prefix.to_vec()).collect();
        let mut reclaim = Reclaim::new(&mut ask, groups).with_parents(parents);
        let plan = plan(&node, &prefix, &mut reclaim)?;
        let deciders = LostDeciders::of(&node.core, &plan);
        let in_doubt = deciders.describe()?;
        if plan.takeovers.is_empty() && in_doubt.is_empty() {
            return Err(needless(&node, &view, &prefix, &plan));
        }
        if !is_forced {
            let lines = describe(&node, &prefix, &plan, in_doubt);
            out.array(lines.len());
            lines.iter().for_each(|line| out.simple(line));
            return Ok(());
        }
        // This comes first, since an order that is repeated finds the lost groups by their prefixes.
        deciders.settle()?;
        let fence = token_floor(&node.core, &view, &plan);
        let done = fence.and_then(|fence| reclaim.carry_out(&plan, fence));
        done.map_err(|failure| order::explain(&node.core, &failure))?;
        let children = plan.takeovers.iter().filter(|it| it.is_of_child()).count();
        if children > 0 {
            tracing::warn!(
                children,
                from = names(&node.core, &plan.lost),
                "children were reclaimed from a group that is lost"
            );
        }
        for takeover in plan.takeovers.iter().filter(|it| !it.is_of_child()) {
            tracing::warn!(
                prefix = %prefix_of(&takeover.prefix).escape_ascii(),
                slots = slots_of(&takeover.prefix),
                from = names(&node.core, &plan.lost),
                to = node.core.group_name(takeover.heir),
                keys = ?takeover.keys,
                "a prefix was reclaimed from a group that is lost"
            );
        }
        wait_for_owners(directory, &plan.takeovers);
        // Requests for the prefixes may have locked further keys meanwhile.
        deciders.settle()?;
        deciders.write_off()?;
        out.ok();
        Ok(())
    })
}

/// The token from which fencing goes on. A group's time rests on several clocks, so this node's own
/// counts only if no group's is known.
fn token_floor(core: &NodeCore, view: &View, plan: &ReclaimPlan) -> Result<u64, Failure> {
    let (mut floor, replicas) = (TokenFloor::default(), core.group_replicas.all());
    // These may include a copy of the lost group.
    for group in replicas.values() {
        let is_current = group.standing().shows_copies();
        if let Some(state) = group.state_unless_held() {
            floor.note_fence(state.keyspace.fence());
            if is_current {
                floor.note_time(group.time_ms(&state), state.keyspace.clock_offset);
            }
        }
    }
    // An older node would log an error for the request.
    if core.has(Feature::STEADY_TIME) {
        let mut living = Vec::from_iter(view.groups().map(|group| group.id));
        living.retain(|it| !plan.lost.contains(it) && !plan.silent.contains(it));
        for answer in order::run_in_all(core, &living, &[b"_CLOCK".to_vec()]) {
            floor.note_answer(answer)?;
        }
    }
    Ok(floor.token(steady_ms().max(now_ms())))
}

/// Finds out what is lost.
fn plan(
    node: &Node,
    prefix: &[u8],
    reclaim: &mut Reclaim<'_>,
) -> Result<ReclaimPlan, CommandError> {
    let directory = &order::cluster_node(&node.core)?.directory;
    let view = directory.snapshot();
    if prefix.is_empty() && !view.is_spread(prefix) {
        let core = &node.core;
        let may_be_lost = |group: GroupId| is_bare(core, group) && core.round_trip(group).is_none();
        if !core.known_groups().into_iter().any(may_be_lost) {
            return Err(STAYS_WITH_ROOT);
        }
        return (reclaim.plan_nothing()).map_err(|failure| order::explain(core, &failure));
    }
    let parent = order::parent_owner(&view, prefix);
    let shown = prefix.escape_ascii();
    let plan = reclaim.plan(prefix, parent, &claims(directory, &view, prefix));
    plan.map_err(|failure: Failure| match failure.code() {
        ErrorCode::ClusterDown => CommandError::composed(format!(
            "CLUSTERDOWN Group '{}', which decides about prefix '{shown}', cannot be reached; \
             reclaim its own prefix first, or see GROUP RECOVER",
            node.core.group_name(parent)
        )),
        ErrorCode::NoPrefix => super::report::no_prefix(prefix),
        _ => order::explain(&node.core, &failure),
    })
}

/// The refusal of an order that has nothing to do.
fn needless(node: &Node, view: &View, prefix: &[u8], plan: &ReclaimPlan) -> CommandError {
    if prefix.is_empty() && !view.is_spread(prefix) {
        return STAYS_WITH_ROOT;
    }
    let shown = prefix.escape_ascii();
    let owner = plan.owner.unwrap_or_else(|| view.home(prefix).1.group);
    let advice = plan.stuck_below.as_ref().map_or_else(
        || "see PREFIX MOVE and PREFIX DROP".to_owned(),
        |(below, group)| {
            format!(
                "but group '{}' does not: PREFIX RECLAIM {}",
                node.core.group_name(*group),
                below.escape_ascii()
            )
        },
    );
    CommandError::composed(format!(
        "ERR group '{}' answers, so prefix '{shown}' need not be reclaimed; {advice}",
        node.core.group_name(owner)
    ))
}

/// Returns what this node's directory knows of the prefix and those below it, including dropped
/// ones.
fn claims(directory: &Directory, view: &View, prefix: &[u8]) -> BTreeMap<Vec<u8>, OwnerClaim> {
    let known = view.under(prefix);
    let known = known.map(|(below, owner)| (below.to_vec(), (owner.epoch, Some(owner.group))));
    let mut claims: BTreeMap<Vec<u8>, OwnerClaim> = known.collect();
    directory.with_store(|store| {
        for record in store.prefixes_under(prefix) {
            if let Record::Prefix(record) = record.record() {
                let claim = (record.epoch, record.group);
                let known = claims.entry(record.prefix.clone()).or_insert(claim);
                if known.0 < claim.0 {
                    *known = claim;
                }
            }
        }
    });
    claims
}

fn describe(node: &Node, prefix: &[u8], plan: &ReclaimPlan, in_doubt: Vec<String>) -> Vec<String> {
    let lost = names(&node.core, &plan.lost);
    let mut lines = vec![match plan.lost.is_empty() {
        true if plan.takeovers.is_empty() => "No prefix would change hands".to_owned(),
        true => "An order to reclaim the prefix was interrupted".to_owned(),
        false => format!("Cannot be reached: {lost}"),
    }];
    for (shown, takeover) in in_runs(&plan.takeovers) {
        let heir = node.core.group_name(takeover.heir);
        let policies = node.core.policies();
        if let Some(rule) = Within::of(&policies, &takeover.prefix)
            && let Some(outsider) = outsider_of(&node.core, rule, takeover.heir)
        {
            lines.push(format!(
                "Prefix {shown} would take no writes until PREFIX MOVE, since {outsider} of group \
                 '{heir}' is outside {rule}"
            ));
        }
        lines.push(match takeover.keys {
            Keys::Lost => {
                let copies: BTreeSet<GroupId> = takeover.copies.keys().copied().collect();
                let copies = match copies.is_empty() {
                    true => String::new(),
                    false => format!(", with what may have been copied to {}", names(&node.core, &copies)),
                };
                let fate = match policies.own(&takeover.prefix).is_some_and(|it| it.each.is_some()) {
                    true => ". Its children in groups that answer keep their keys. All its other keys are lost",
                    false => ", empty. All its keys are lost",
                };
                format!("Prefix {shown} would go to group '{heir}'{fate}{copies}")
            }
            Keys::Served => {
                format!("Prefix {shown} would stay with group '{heir}', with all its keys")
            }
            Keys::Frozen => format!(
                "Prefix {shown} would stay with group '{heir}', with the keys as they were when it \
                 was to be handed over. What was written since is lost"
            ),
        });
    }
    let children = |keys| {
        plan.takeovers
            .iter()
            .filter(|it| it.is_of_child() && it.keys == keys)
            .count()
    };
    for (count, fate) in [
        (children(Keys::Lost), "lose all their keys"),
        (
            children(Keys::Frozen),
            "lose what was written since they were to be handed over",
        ),
    ] {
        lines.extend((count > 0).then(|| {
            format!("{count} children of prefixes with EACH would {fate}; all others keep theirs")
        }));
    }
    let is_shown = |name: &[u8]| {
        SlotRange::parse(name).is_none() && super::children::child_named(node, name).is_none()
    };
    for (below, group) in plan.stay.iter().filter(|it| is_shown(&it.0)) {
        let (below, group) = (below.escape_ascii(), node.core.group_name(*group));
        lines.push(format!("Prefix '{below}' stays with group '{group}'"));
    }
    let ranges = plan.stay.iter().filter_map(|it| SlotRange::parse(&it.0));
    let mut staying = BTreeMap::<_, usize>::new();
    for (spread, range) in ranges {
        *staying.entry(spread).or_default() += usize::from(range.last() - range.first()) + 1;
    }
    for (spread, slots) in staying {
        lines.push(format!(
            "But {slots} slots of prefix '{}' stay with other groups, with their keys",
            spread.escape_ascii()
        ));
    }
    lines.extend(in_doubt);
    if !plan.silent.is_empty() && !plan.takeovers.is_empty() {
        lines.push(format!(
            "Cannot be reached either, and keeps what it is known to have: {}. If it comes back, wait \
             for it: any unreported data that it has below '{}' would be lost",
            names(&node.core, &plan.silent),
            prefix.escape_ascii()
        ));
    }
    if !plan.lost.is_empty() {
        lines.push(format!(
            "Should nodes of {lost} be started again with their data, they drop it for these \
             prefixes; bailiwick export --from-data saves it before"
        ));
    }
    lines.push(format!(
        "Nothing was done. The order is: PREFIX RECLAIM {} FORCE",
        if prefix.is_empty() {
            "\"\"".to_owned()
        } else {
            prefix.escape_ascii().to_string()
        }
    ));
    lines
}

/// Names the takeovers; those of neighbouring ranges that fare alike become one.
fn in_runs(takeovers: &[Takeover]) -> Vec<(String, &Takeover)> {
    let (mut named, mut spread) = (Vec::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for takeover in takeovers.iter().filter(|it| !it.is_of_child()) {
        match SlotRange::parse(&takeover.prefix) {
            Some((prefix, range)) => spread
                .entry(prefix)
                .or_default()
                .extend([(range, takeover)]),
            None => named.push((quoted(&takeover.prefix), takeover)),
        }
    }
    for (prefix, ranges) in spread {
        for (first, last, _) in runs(
            ranges
                .iter()
                .map(|(range, it)| (*range, (it.heir, it.keys))),
        ) {
            let slots = super::spread::shown(first, last);
            named.push((
                format!("{} (slots {slots})", quoted(prefix)),
                ranges[&first],
            ));
        }
    }
    named
}

/// Formats groups as `group 'us', group 'ap'`.
pub(super) fn names(core: &NodeCore, groups: &BTreeSet<GroupId>) -> String {
    let names = groups.iter().map(|&group| core.group_name(group));
    let names: Vec<String> = names.map(|name| format!("group '{name}'")).collect();
    names.join(", ")
}

/// Waits until this node knows the new owners of the prefixes, so that the next command finds its
/// way.
fn wait_for_owners(directory: &Directory, takeovers: &[Takeover]) {
    let wait = Wait::at_most(TIMEOUT).on(directory.changes());
    let is_known = |takeover: &Takeover| {
        let owner = directory.view().owner_of_prefix(&takeover.prefix);
        owner.is_some_and(|owner| owner.group == takeover.heir) || takeover.is_of_child()
    };
    while !takeovers.iter().all(is_known) && wait.again() {}
}

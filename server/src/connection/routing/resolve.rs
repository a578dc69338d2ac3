//! Fetches the records that a pipeline depends on, on a node whose directory is partial or new.
//!
//! Most requests need none: they go to the best known group, which names the right one. But a wrong
//! guess would make this node refuse keys that belong together with `CROSSSLOT`, or describe
//! prefixes wrongly, or send a value to a region where it does not belong. And a silent group
//! names nobody. If the records do not come in time, the pipeline runs with what is known.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::overlay::WantedRecords;
use bailiwick_cluster::routing::partial::LOOKUP_TIMEOUT;
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_replication::GroupId;
use bailiwick_runtime::Backoff;
use bailiwick_state_machine::commands::{
    Command, FanOut, Handler, NodeCommand, lookup, scan_request,
};

use crate::connection::caller::Caller;
use crate::connection::keys_named;

/// Time between two looks at a directory that is being filled.
const POLL: Duration = Duration::from_millis(5);
const LONGEST_POLL: Duration = Duration::from_millis(100);

/// Waits for the records that these requests depend on.
pub(crate) async fn resolve_prefixes(caller: &Caller, pipeline: &ProposalRequest) {
    let node = &caller.node;
    let is_new = || node.core.may_lack_records() && node.core.partial_directory().is_none();
    let until = Instant::now() + LOOKUP_TIMEOUT;
    while is_new()
        && !node.attention.has(Condition::Loading)
        && writes_abroad(caller, pipeline)
        && Instant::now() < until
    {
        tokio::time::sleep(POLL).await;
    }
    let wanted = wanted_records(caller, pipeline);
    let overlay = caller.node.core.partial_directory();
    if let Some(overlay) = overlay.filter(|_| caller.session.login.is_authenticated) {
        for records in wanted {
            if let WantedRecords::Unanswered(keys) = &records {
                let silent = || {
                    keys.iter()
                        .filter_map(|key| node.core.silent_guess(key))
                        .collect()
                };
                look_up_while_silent(&node.core, keys.clone(), silent).await;
            } else {
                let _ = tokio::time::timeout(LOOKUP_TIMEOUT, overlay.fetch(records)).await;
            }
        }
    }
}

/// Whether the pipeline has a write that would be sent to another region.
fn writes_abroad(caller: &Caller, pipeline: &ProposalRequest) -> bool {
    let node = &caller.node;

    (0..pipeline.requests.len()).any(|request| {
        let args = pipeline.args(request);
        lookup(args).is_ok_and(|command| goes_abroad(&node.core, &command, args))
    })
}

fn wanted_records(caller: &Caller, pipeline: &ProposalRequest) -> Vec<WantedRecords> {
    let node = &caller.node;
    use NodeCommand as C;
    let mut wants_each = caller.session.queued.is_some() || caller.session.redirects();
    let (mut keys, mut heads, mut unanswered) = (Vec::new(), Vec::new(), Vec::new());
    let overlay = node.core.partial_directory();
    let has_silent_groups = overlay.is_some_and(|it| !it.silent_groups().is_empty());
    let is_unanswered = |key: &&[u8]| node.core.silent_guess(key).is_some();

    for request in 0..pipeline.requests.len() {
        let args = pipeline.args(request);
        let Ok(command) = lookup(args) else { continue };
        match command.handler {
            Handler::Node(C::Multi | C::Watch) => wants_each = true,
            Handler::Node(
                C::RouteExplain
                | C::PrefixOwner
                | C::PrefixInfo
                | C::PrefixCreate
                | C::PrefixMove
                | C::PrefixSet
                | C::PrefixDrop,
            ) => keys.extend(args.get(2)),
            Handler::Node(C::PrefixReclaim) => heads.push(args.get(2).unwrap_or_default()),
            _ => {}
        }
        let is_divisible = matches!(command.fan_out, FanOut::Sum | FanOut::Each);
        if wants_each
            || !is_divisible && command.keys.indexes(args).nth(1).is_some()
            || goes_abroad(&node.core, &command, args)
        {
            keys.extend(keys_named(&command, args));
        } else if has_silent_groups {
            let named = keys_named(&command, args);
            unanswered.extend(
                named
                    .chain(listed_head(&command, args))
                    .filter(is_unanswered),
            );
        }
    }
    if let Some(routes) = (!keys.is_empty()).then(|| node.core.routes()).flatten() {
        // The ring may be waiting for a node that has nothing to do with these keys.
        keys.retain(|key| !node.core.replica_serves(routes.group_of(key), key));
        unanswered.extend(keys.iter().copied().filter(is_unanswered));
    }
    let unanswered = (!unanswered.is_empty())
        .then(|| WantedRecords::Unanswered(unanswered.into_iter().map(cut).collect()));
    let under = heads
        .into_iter()
        .reduce(common_head)
        .map(|head| WantedRecords::Under(cut(head)));
    let keys = (!keys.is_empty()).then(|| WantedRecords::Keys(keys.into_iter().map(cut).collect()));
    under.into_iter().chain(unanswered).chain(keys).collect()
}

/// The group to ask for a key after another one has named `hinted`. If that is silent, the ring may
/// know a longer prefix.
pub(super) async fn bypass_silent(core: &NodeCore, key: &[u8], hinted: GroupId) -> GroupId {
    let (Some(overlay), Some(cluster_node)) = (core.partial_directory(), core.cluster_node())
    else {
        return hinted;
    };
    let silent = || BTreeSet::from_iter(overlay.silent_groups().get(&hinted).copied());
    if silent().is_empty() {
        return hinted;
    }
    let known_bytes = cluster_node.directory.view().home(key).0.len();
    look_up_while_silent(core, vec![cut(key)], silent).await;
    match cluster_node.directory.view().home(key) {
        (prefix, owner) if prefix.len() > known_bytes => owner.group,
        _ => hinted,
    }
}

/// Looks up the prefixes of keys, and waits for that only while they depend on silent groups. Those
/// may merely lack links, which can open sooner than a damaged ring answers.
async fn look_up_while_silent(
    core: &NodeCore,
    keys: Vec<Vec<u8>>,
    silent: impl Fn() -> BTreeSet<GroupId>,
) {
    let Some(overlay) = core.partial_directory() else {
        return;
    };
    let mut done = overlay.fetch(WantedRecords::Unanswered(keys));
    let (until, mut pause) = (
        Instant::now() + LOOKUP_TIMEOUT,
        Backoff::new(POLL, LONGEST_POLL),
    );
    while Instant::now() < until {
        let groups = silent();
        groups.iter().for_each(|group| core.link_with(*group));
        if groups.is_empty()
            || tokio::time::timeout(pause.next_delay(), &mut done)
                .await
                .is_ok()
        {
            return;
        }
    }
}

/// Bytes that begin like all keys of a listing.
fn listed_head<'a>(command: &Command, args: Args<'a>) -> Option<&'a [u8]> {
    match command.fan_out {
        FanOut::Scan => Some(scan_request(args).ok()?.head),
        FanOut::Keys => args.get(1),
        _ => None,
    }
}

fn cut(key: &[u8]) -> Vec<u8> {
    key[..key.len().min(MAX_PREFIX_BYTES)].to_vec()
}

fn goes_abroad(core: &NodeCore, command: &Command, args: Args<'_>) -> bool {
    let mut keys = command.keys.indexes(args);
    command.is_write() && keys.any(|index| core.leaves_region(args.arg(index)))
}

fn common_head<'a>(one: &'a [u8], other: &'a [u8]) -> &'a [u8] {
    &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()]
}

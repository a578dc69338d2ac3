//! The connection's part in reads from copies: which may answer it, and what it has seen.

use std::collections::BTreeSet;

use bailiwick_cluster::NodeCore;
use bailiwick_group::proposal::{Freshness, NearRead, Proposal, Target};

use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::session::Session;

/// Lets a copy in this region answer a proposal, if the client accepts that.
#[inline]
pub(crate) fn offer_to_copies(caller: &Caller, proposal: &mut Proposal) {
    proposal.outcome.position = None;
    let is_readonly = caller.client.has(ClientFlag::Readonly);
    let may_have_copy = || is_readonly || caller.node.core.policies().has_readers();
    let is_offered = proposal.request.is_read_only() && may_have_copy();
    proposal.request.near = is_offered.then(|| near_read(caller, proposal)).flatten();
}

#[inline(never)]
fn near_read(caller: &Caller, proposal: &Proposal) -> Option<NearRead> {
    let (core, client) = (&caller.node.core, &caller.client);
    // Invalidations come from the group, and could overtake a copy's reply.
    if caller.session.tracking.is_some() || proposal.request.given.is_some() {
        return None;
    }
    let mut reads = client.reads.lock();
    let freshness = match reads.max_age_ms {
        Some(age_ms) => Freshness::MaxAge(age_ms),
        None if client.has(ClientFlag::Readonly) => Freshness::Any,
        None => Freshness::Latest,
    };
    let copy = (core.near).copy_for(&proposal.request, freshness, &core.policies())?;
    let bound = reads.bound(core, proposal.request.group(), freshness);
    Some(NearRead { copy, bound })
}

/// Notes how far the state of an answer was.
#[inline]
pub(crate) fn note_position(caller: &Caller, proposal: &Proposal) {
    let (client, outcome) = (&caller.client, &proposal.outcome);
    // After the latest state of this node, that of a token no longer matters.
    let is_overtaken =
        || outcome.ran_here && !proposal.request.may_be_stale && client.has(ClientFlag::Readonly);
    if let Some(position) = outcome.position.or_else(|| is_overtaken().then_some(0))
        && let Target::Group(group) = proposal.request.target
    {
        client.reads.lock().positions.set(group, position);
    }
}

/// The groups of which a `READONLY` client has seen more than this node's state may have; `None` for
/// other clients.
#[inline]
pub(crate) fn groups_ahead(core: &NodeCore, session: &Session) -> Option<BTreeSet<Target>> {
    session.client.has(ClientFlag::Readonly).then(|| {
        let mut ahead = session.marks.ahead.clone();
        for (id, position) in session.client.reads.lock().positions.iter() {
            let group = core.group_replicas.get(id);
            ahead.extend(
                group
                    .filter(|it| it.last_applied() < position)
                    .map(|_| Target::Group(id)),
            );
        }
        ahead
    })
}

/// Whether this node's copy of a group may answer the client, even if others are ahead.
pub(crate) fn accepts_copy(caller: &Caller, target: Target) -> bool {
    let ahead = groups_ahead(&caller.node.core, &caller.session);
    ahead.is_some_and(|ahead| !ahead.contains(&target))
}

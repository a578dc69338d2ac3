//! The connection's part in reads from copies: which may answer it, and what it has seen.

use std::collections::BTreeSet;

use bailiwick_cluster::NodeCore;
use bailiwick_group::proposal::{Freshness, NearRead, Proposal, Target};

use crate::clients::ClientFlag;
use crate::connection::Connection;
use crate::session::Session;

impl Connection {
    /// Lets a copy in this region answer a proposal, if the client accepts that.
    #[inline]
    pub(super) fn offer_to_copies(&self, proposal: &mut Proposal) {
        proposal.outcome.position = None;
        let is_readonly = self.guard.client.has(ClientFlag::Readonly);
        let may_have_copy = || is_readonly || self.guard.worker.node.core.policies().has_readers();
        let is_offered = proposal.request.is_read_only() && may_have_copy();
        proposal.request.near = is_offered.then(|| self.near_read(proposal)).flatten();
    }

    #[inline(never)]
    fn near_read(&self, proposal: &Proposal) -> Option<NearRead> {
        let (core, client) = (&self.guard.worker.node.core, &self.guard.client);
        // Invalidations come from the group, and could overtake a copy's reply.
        if self.session.tracking.is_some() || proposal.request.given.is_some() {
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
    pub(super) fn note_position(&self, proposal: &Proposal) {
        let (client, outcome) = (&self.guard.client, &proposal.outcome);
        // After the latest state of this node, that of a token no longer matters.
        let is_overtaken = || {
            outcome.ran_here && !proposal.request.may_be_stale && client.has(ClientFlag::Readonly)
        };
        if let Some(position) = outcome.position.or_else(|| is_overtaken().then_some(0))
            && let Target::Group(group) = proposal.request.target
        {
            client.reads.lock().positions.set(group, position);
        }
    }

    /// Notes that any group may have answered the client.
    pub(crate) fn note_detour(&self) {
        self.guard.client.reads.lock().is_vague = true;
    }
}

/// The groups of which a `READONLY` client has seen more than this node's state may have; `None` for
/// other clients.
#[inline]
pub(super) fn groups_ahead(core: &NodeCore, session: &Session) -> Option<BTreeSet<Target>> {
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

//! [`Round`]: one request to several groups. [`Search`]: one to all that can be reached.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::internal_request;
use bailiwick_group::proposal::{Mailbox, Proposal};
use bailiwick_replication::{Feature, GroupId};
use tokio::time::{sleep, timeout_at};

use super::{PATIENCE, POLL};
use crate::node::Node;

/// Time that a node in no group takes to join the ring and hear of the leaders.
const BYSTANDER_LINKING: Duration = Duration::from_secs(3);

/// One request to several groups. Those that have not answered when it is dropped still execute it.
pub(super) struct Round<'a> {
    core: &'a NodeCore,
    words: Vec<&'a [u8]>,
    /// The request for a group that refuses the `words` because it is below level 8.
    fallback: Option<Vec<&'a [u8]>>,
    mailbox: Arc<Mailbox>,
    answered: Vec<Box<Proposal>>,
    asked: BTreeSet<GroupId>,
    fallen_back: BTreeSet<GroupId>,
    /// The groups whose replies have not been taken yet.
    pending: BTreeSet<GroupId>,
}

impl<'a> Round<'a> {
    pub(super) fn new(core: &'a NodeCore, words: &[&'a [u8]]) -> Self {
        Self {
            core,
            words: words.to_vec(),
            fallback: None,
            mailbox: Arc::default(),
            answered: Vec::new(),
            asked: BTreeSet::new(),
            fallen_back: BTreeSet::new(),
            pending: BTreeSet::new(),
        }
    }

    /// Prefers these words where level 8 allows them.
    pub(super) fn at_level_8(mut self, words: &[&'a [u8]]) -> Self {
        if self.core.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS) {
            self.fallback = Some(std::mem::replace(&mut self.words, words.to_vec()));
        }
        self
    }

    /// The same request, as if no group had been asked.
    pub(super) fn anew(self) -> Self {
        Self {
            fallback: self.fallback,
            ..Self::new(self.core, &self.words)
        }
    }

    /// Sends the request to those of these groups that have not had it.
    pub(super) fn ask(&mut self, groups: impl IntoIterator<Item = GroupId>) {
        let groups = Vec::from_iter(groups.into_iter().filter(|it| self.asked.insert(*it)));
        self.send(&groups, &self.words);
        self.pending.extend(groups);
    }

    /// Asks one group, and waits for its reply.
    pub(super) async fn reply_of(mut self, group: GroupId, until: Instant) -> Option<Vec<u8>> {
        self.ask([group]);
        Some(self.next(until).await?.1)
    }

    /// The next group that answers, with its reply; `None` if none is left, or no time.
    pub(super) async fn next(&mut self, until: Instant) -> Option<(GroupId, Vec<u8>)> {
        loop {
            self.pending.first()?;
            if self.answered.is_empty() {
                let filled = poll_fn(|context| self.mailbox.poll_take(context, &mut self.answered));
                timeout_at(until.into(), filled).await.ok()?;
            }
            let mut proposal = self.answered.pop()?;
            let group = proposal.request.group();
            let reply = std::mem::take(&mut proposal.outcome.replies);
            match &self.fallback {
                Some(words) if is_unsupported(&reply) && self.fallen_back.insert(group) => {
                    self.send(&[group], words);
                }
                _ => {
                    self.pending.remove(&group);
                    return Some((group, reply));
                }
            }
        }
    }

    fn send(&self, groups: &[GroupId], words: &[&[u8]]) {
        let propose =
            |group: &GroupId| internal_request::proposal(*group, words, self.mailbox.clone(), 0);
        let mut proposals: Vec<_> = groups.iter().flat_map(propose).collect();
        proposals
            .iter_mut()
            .for_each(|it| it.request.note_scripts());
        self.core.submit(&mut proposals);
    }
}

/// A round among the groups that can be reached. Just after a start or a pause, a group may only seem
/// lost or be unknown, so the search waits for links and the directory.
pub(super) struct Search<'a> {
    pub(super) round: Round<'a>,
    includes: &'a dyn Fn(GroupId) -> bool,
    relinked: Instant,
    until: Instant,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        node: &Node,
        round: Round<'a>,
        includes: &'a dyn Fn(GroupId) -> bool,
    ) -> Self {
        let relinked = end_of_relinking(node);
        Self {
            round,
            includes,
            relinked,
            until: relinked.max(Instant::now()) + PATIENCE,
        }
    }

    /// The next group that answers, with its reply; `None` if no other is expected to.
    pub(super) async fn next(&mut self) -> Option<(GroupId, Vec<u8>)> {
        loop {
            if self.expects_reply()
                && let Some(answer) = self.round.next(Instant::now() + POLL).await
            {
                return Some(answer);
            }
            if Instant::now() >= self.until {
                return None;
            }
            let core = self.round.core;
            let mut groups = core.known_groups();
            groups.retain(|it| (self.includes)(*it));
            (self.round).ask(groups.iter().copied().filter(|it| !core.seems_lost(*it)));
            if !self.expects_reply() {
                let is_complete = self.round.pending.is_empty()
                    && groups.is_subset(&self.round.asked)
                    && !core.may_lack_groups();
                if is_complete || Instant::now() >= self.relinked {
                    return None;
                }
                sleep(POLL).await;
            }
        }
    }

    fn expects_reply(&self) -> bool {
        let Round { core, pending, .. } = &self.round;
        pending.iter().any(|it| !core.is_out_of_reach(*it))
    }
}

/// Whether a group has refused a request because of its level.
pub(super) fn is_unsupported(reply: &[u8]) -> bool {
    reply.starts_with(b"-") && internal_request::parse(reply).is_err_and(|it| it.is_unsupported())
}

/// A bystander looks at the time so rarely that it always seems to have been paused.
pub(super) fn notices_pauses(core: &NodeCore) -> bool {
    !core.is_bystander()
}

/// The time until which links may still be coming up, after a start or a pause.
pub(super) fn end_of_relinking(node: &Node) -> Instant {
    match node.core.host().filter(|_| notices_pauses(&node.core)) {
        Some(host) => Instant::now() + host.continuity().time_to_relink(),
        None => node.started + BYSTANDER_LINKING,
    }
}

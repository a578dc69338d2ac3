//! [`Convoy`]: the state machines of many children or small prefixes that take their steps together,
//! in one request for each group and kind of step, and on one thread.

use std::collections::{BTreeSet, VecDeque};

use bailiwick_authority::authority::{ChildChange, Delegations, Domain, Moving, Phase};
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_cluster::routing::steps::{pack, pack_guarded, unpack, unpack_guarded};
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::{SlotRange, TimeShift};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::carrier_of;
use bailiwick_state_machine::state::State;

use super::neighbors::NeighborCheck;
use super::parent::Parent;
use super::reclaim::unfinished_reclaim;
use super::source::{SMALL_CHILD_BYTES, Source};
use super::step::{Answer, End, Order, Step, code, failed};

/// Maximum number of members of a convoy, and of bytes in their keys.
const MEMBERS_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// A command, with the group that is to run it.
type NextRequest = (GroupId, Vec<Vec<u8>>);

/// Some children or prefixes on their way.
pub struct Convoy {
    /// Each with its next request, once it has one.
    members: Vec<(ConvoyMember, Option<NextRequest>)>,
    /// The members whose requests are under way.
    asked: Vec<ConvoyMember>,
    /// The members whose requests have no carrier and are under way separately, the oldest first.
    sent: VecDeque<ConvoyMember>,
    end: End,
    /// Number of members that are done.
    pub done: u64,
    /// The unsettled prefixes whose source has confirmed that they leave.
    pub leaving: BTreeSet<Vec<u8>>,
}

/// Small prefixes or ranges that leave for the same group together.
#[derive(Debug, Default)]
pub struct PrefixBatch {
    /// In byte order.
    pub prefixes: Vec<Vec<u8>>,
    pub keys: u64,
    pub bytes: u64,
    /// True if an earlier attempt has left the prefixes frozen.
    pub is_frozen: bool,
}

enum ConvoyMember {
    Source(Box<Source>),
    Registrar(Registrar),
    Parent { prefix: Vec<u8>, parent: Parent },
}

/// The part of the parent's owner in a change of one child.
struct Registrar {
    own: GroupId,
    child: Vec<u8>,
    from: GroupId,
    change: (ChildChange, Moving),
    /// True if it only looks like a founding. The home may have handed the keys over since, and
    /// would adopt the child empty.
    is_reclaim: bool,
    /// The version of the policies that a new home has to have.
    policies: u64,
    steps: u8,
    /// The check of a new home below level 8, while it is under way.
    neighbors: Option<Box<NeighborCheck>>,
    is_home_checked: bool,
}

/// The destination of a child that is to leave this group in one message.
pub(super) fn small_departure(state: &State, child: &[u8], domain: &Domain) -> Option<GroupId> {
    let is_small = || state.keyspace.partition_bytes(child) <= SMALL_CHILD_BYTES;
    match domain.owned?.phase {
        Phase::Leaving { to } | Phase::Frozen { to, .. } => {
            (domain.is_child() && is_small()).then_some(to)
        }
        Phase::Serving => None,
    }
}

/// The destination of a prefix or range that can leave in a batch. `_RECEIVE` carries the holes of a
/// range but no delegations, and a batch waits neither for locks nor for values on disk.
pub(super) fn batch_destination(state: &State, prefix: &[u8], domain: &Domain) -> Option<GroupId> {
    let (Phase::Leaving { to } | Phase::Frozen { to, .. }) = domain.owned?.phase else {
        return None;
    };
    let (authority, keyspace) = (&state.authority, &state.keyspace);
    let fits = !domain.is_child()
        && keyspace.partition_bytes(prefix) <= SMALL_CHILD_BYTES
        && (keyspace.partition_tables(prefix).iter()).all(|it| it.cold_totals().1 == 0)
        && authority
            .transactions
            .prepared_under(prefix)
            .next()
            .is_none()
        && (SlotRange::parse(prefix).is_some()
            || authority.delegations_of(prefix) == Delegations::default());
    fits.then_some(to)
}

/// Whether a prefix has yet to depart from the group that has delegated it, so that nothing can be
/// settled.
pub(super) fn awaits_departure(domain: &Domain) -> bool {
    let epochs = domain.owned.zip(domain.delegated);
    epochs.is_some_and(|(owned, it)| owned.phase != Phase::Serving && owned.epoch == it.epoch)
}

impl PrefixBatch {
    /// Selects the next prefixes for the group `to`: the frozen ones if there are any, and otherwise
    /// those that are ready and accepted.
    pub fn select(state: &State, to: GroupId, mut accepts: impl FnMut(&[u8]) -> bool) -> Self {
        let candidates = |is_frozen: bool| {
            state.authority.unsettled().filter(move |(prefix, domain)| {
                domain.owned.is_some_and(|it| it.is_frozen() == is_frozen)
                    && Source::is_ready(state, prefix)
                    && batch_destination(state, prefix, domain) == Some(to)
            })
        };
        let is_frozen = state.authority.frozen().is_some() && candidates(true).next().is_some();
        let mut batch = Self {
            is_frozen,
            ..Self::default()
        };
        let accepted = candidates(is_frozen).filter(|it| is_frozen || accepts(it.0));
        let mut hole_bytes = 0;
        for (prefix, _) in accepted.take(MEMBERS_MAX) {
            batch.prefixes.push(prefix.to_vec());
            batch.keys += state.keyspace.partition_len(prefix) as u64;
            batch.bytes += moved_bytes(state, prefix);
            let holes = state.authority.delegations_of(prefix).holes;
            hole_bytes += holes.iter().map(|it| it.len() as u64).sum::<u64>();
            if batch.bytes + hole_bytes >= BYTES_MAX as u64 {
                break;
            }
        }
        batch
    }
}

/// The size of the keys of a prefix. Empty tables do not count.
pub(super) fn moved_bytes(state: &State, prefix: &[u8]) -> u64 {
    match state.keyspace.partition_len(prefix) {
        0 => 0,
        _ => state.keyspace.partition_bytes(prefix) as u64,
    }
}

impl Convoy {
    /// Hands over a batch of prefixes from the group `own`, which `node` leads.
    #[must_use]
    pub fn of_batch(own: GroupId, node: NodeId, batch: &PrefixBatch) -> Self {
        let sources = batch.prefixes.iter().map(|it| Source::new(own, node, it));
        Self::of(sources.map(|it| ConvoyMember::Source(Box::new(it.in_one_message()))))
    }

    /// Checks the moves of prefixes between two groups that this group has decided. Those that are
    /// known to be `leaving` come first, and their source is told again only if it `reminds`.
    #[must_use]
    pub fn of_parents(
        state: &State,
        from: GroupId,
        to: GroupId,
        leaving: &BTreeSet<Vec<u8>>,
        reminds: bool,
    ) -> Self {
        Self::of(Self::parents(state, from, to, leaving, reminds))
    }

    /// The moves that do not fit into [`Convoy::of_parents`] behind those that are `leaving`.
    pub(super) fn of_further_parents(
        state: &State,
        from: GroupId,
        to: GroupId,
        leaving: &BTreeSet<Vec<u8>>,
    ) -> Vec<Self> {
        let mut rest = Self::parents(state, from, to, leaving, true)
            .skip(MEMBERS_MAX)
            .peekable();
        Vec::from_iter(std::iter::from_fn(|| {
            rest.peek().is_some().then(|| Self::of(rest.by_ref()))
        }))
    }

    fn parents<'a>(
        state: &'a State,
        from: GroupId,
        to: GroupId,
        leaving: &'a BTreeSet<Vec<u8>>,
        reminds: bool,
    ) -> impl Iterator<Item = ConvoyMember> {
        let authority = &state.authority;
        let known = (leaving.iter()).filter_map(|it| Some((&it[..], authority.domain(it)?)));
        let others = authority.unsettled().filter(|it| !leaving.contains(it.0));
        known.chain(others).filter_map(move |(prefix, domain)| {
            let moving = domain.delegated.filter(|it| it.group == from)?.moving?;
            let is_due = moving.to == to && !domain.is_child() && !awaits_departure(domain);
            let leaves = !reminds && leaving.contains(prefix);
            is_due.then(|| ConvoyMember::Parent {
                prefix: prefix.to_vec(),
                parent: Parent::new(authority.group(), prefix, leaves),
            })
        })
    }

    /// Hands over the small children that are to leave for the group `to`.
    #[must_use]
    pub fn departures(state: &State, node: NodeId, to: GroupId) -> Self {
        let (own, mut bytes) = (state.authority.group(), 0);
        let leaving = state.authority.unsettled();
        let leaving = leaving.filter(|(child, it)| {
            small_departure(state, child, it) == Some(to) && Source::is_ready(state, child)
        });
        let fitting = leaving.take_while(|(child, _)| {
            bytes += state.keyspace.partition_bytes(child);
            bytes <= BYTES_MAX
        });
        let source = |child| Box::new(Source::new(own, node, child).in_one_message());
        Self::of(fitting.map(|(child, _)| ConvoyMember::Source(source(child))))
    }

    /// Sees to the changes of children between two groups that this group has decided.
    #[must_use]
    pub fn changes(state: &State, (from, to): (GroupId, GroupId)) -> Self {
        Self::of(state.authority.unsettled().filter_map(|(child, domain)| {
            let delegated = domain.delegated.filter(|it| it.group == from)?;
            Some(ConvoyMember::Registrar(Registrar {
                change: delegated.child_change().filter(|it| it.1.to == to)?,
                is_reclaim: delegated.is_being_reclaimed(),
                own: state.authority.group(),
                policies: state.authority.binding_version(child),
                child: child.to_vec(),
                from,
                steps: 0,
                neighbors: None,
                is_home_checked: false,
            }))
        }))
    }

    /// Converts the times of all departing keys to the destination's clock.
    #[must_use]
    pub fn with_shift(mut self, shift: TimeShift) -> Self {
        for (member, _) in &mut self.members {
            if let ConvoyMember::Source(source) = member {
                source.set_shift(shift);
            }
        }
        self
    }

    fn of(members: impl Iterator<Item = ConvoyMember>) -> Self {
        let members = Vec::from_iter(members.take(MEMBERS_MAX).map(|it| (it, None)));
        Self {
            end: if members.is_empty() {
                End::Later
            } else {
                End::Done
            },
            members,
            asked: Vec::new(),
            sent: VecDeque::new(),
            done: 0,
            leaving: BTreeSet::new(),
        }
    }

    /// The next step, given the answer to the last request. After [`Step::Send`], the caller may
    /// return at once or with the oldest answer.
    pub fn next(&mut self, state: &State, answer: Option<Answer>) -> Step {
        let mut asked = std::mem::take(&mut self.asked);
        let answers = match answer {
            None => Vec::new(),
            Some(answer) if asked.iter().any(ConvoyMember::needs_guard) => {
                let answers = unpack_guarded(answer, asked.len());
                if answers.is_none() {
                    for mut member in asked.drain(..) {
                        let step = member.check_older(state);
                        self.note_step(member, step);
                    }
                }
                answers.unwrap_or_default()
            }
            Some(answer) if self.sent.is_empty() => unpack(answer, asked.len()),
            Some(answer) => {
                asked.extend(self.sent.pop_front());
                vec![answer]
            }
        };
        let fresh = Vec::from_iter(self.members.extract_if(.., |it| it.1.is_none()));
        let fresh = fresh.into_iter().map(|it| (it.0, None));
        for (mut member, answer) in
            fresh.chain(asked.into_iter().zip(answers.into_iter().map(Some)))
        {
            let step = match &mut member {
                ConvoyMember::Source(source) => source.next(state, answer),
                ConvoyMember::Registrar(registrar) => registrar.next(answer),
                ConvoyMember::Parent { prefix, parent } => {
                    let step = parent.next(state, answer);
                    if step == Step::End(End::Later) && parent.source_leaves() {
                        self.leaving.insert(std::mem::take(prefix));
                    }
                    step
                }
            };
            self.note_step(member, step);
        }
        let is_alone = |(_, command): &NextRequest| carrier_of(&command[0]).is_none();
        let alone = (self.members.iter()).position(|it| it.1.as_ref().is_some_and(is_alone));
        if let Some((member, Some((group, command)))) = alone.map(|at| self.members.remove(at)) {
            self.sent.push_back(member);
            return Step::Send { group, command };
        }
        if !self.sent.is_empty() {
            return Step::Await;
        }
        let kind = |(group, command): &NextRequest| (*group, carrier_of(&command[0]));
        let Some(first) = self.members.first().and_then(|it| it.1.as_ref()).map(kind) else {
            return Step::End(self.end.clone());
        };
        let mut steps = Vec::new();
        for (member, request) in self
            .members
            .extract_if(.., |it| it.1.as_ref().map(kind) == Some(first))
        {
            self.asked.push(member);
            steps.extend(request.map(|it| it.1));
        }
        Step::Ask {
            group: first.0,
            command: match self.asked.iter().any(ConvoyMember::needs_guard) {
                true => pack_guarded(steps),
                false => pack(steps),
            },
        }
    }

    fn note_step(&mut self, member: ConvoyMember, step: Step) {
        match step {
            Step::Ask { group, command } => self.members.push((member, Some((group, command)))),
            Step::Send { .. } | Step::Await => unreachable!("no member sends ahead"),
            Step::End(End::Done) => self.done += 1,
            Step::End(_) if matches!(self.end, End::Failed(_)) => {}
            Step::End(end) => self.end = end,
        }
    }
}

impl ConvoyMember {
    /// Whether its last request is an arrival that relies on the destination to refuse outdated
    /// neighbors.
    fn needs_guard(&self) -> bool {
        match self {
            Self::Source(source) => source.needs_guard(),
            Self::Registrar(registrar) => registrar.needs_guard(),
            Self::Parent { .. } => false,
        }
    }

    /// The next step after a destination below level 8 has refused its guarded arrival.
    fn check_older(&mut self, state: &State) -> Step {
        match self {
            Self::Source(source) => source.check_older(state),
            Self::Registrar(registrar) => registrar.check_older(state),
            Self::Parent { .. } => unreachable!("a parent sends no arrival"),
        }
    }
}

impl Registrar {
    fn needs_guard(&self) -> bool {
        let adopts = self.change.0 == ChildChange::Founding && !self.is_reclaim && self.steps == 1;
        adopts && self.neighbors.is_none() && !self.is_home_checked
    }

    fn check_older(&mut self, state: &State) -> Step {
        let (check, order) = NeighborCheck::begin(state, &self.child).expect("no child is a range");
        self.neighbors = Some(Box::new(check));
        order.ask(self.change.1.to)
    }

    fn next(&mut self, answer: Option<Answer>) -> Step {
        let (Some(check), Some(read)) = (&mut self.neighbors, &answer) else {
            return self.advance(answer);
        };
        match check.next(read) {
            Ok(Some(order)) => order.ask(self.change.1.to),
            Ok(None) => {
                (self.neighbors, self.is_home_checked, self.steps) = (None, true, 0);
                self.advance(None)
            }
            Err(failure) => self.advance(Some(Err(failure))),
        }
    }

    fn advance(&mut self, answer: Option<Answer>) -> Step {
        use ChildChange::{Founding, Move, Vacating};
        let (change, Moving { to, epoch, .. }) = self.change;
        let order = |name| Order::new(name, &self.child);
        let settle = |is_served: bool| {
            let order = order("_SETTLECHILD").number(epoch);
            order.number(is_served.into()).ask(self.own)
        };
        self.steps += 1;
        match (change, self.steps, answer) {
            (Founding, _, None) if self.is_reclaim => order("_OWNS").ask(to),
            (Founding, 2, Some(Ok(Reply::Integer(owned))))
                if self.is_reclaim && owned.unsigned_abs() < epoch =>
            {
                Step::End(End::Failed(unfinished_reclaim(&self.child)))
            }
            (Founding, _, None) => order("_ADOPT").number(epoch).number(self.policies).ask(to),
            (Vacating, _, None) => order("_RELEASECHILD").number(epoch).ask(to),
            (Move, _, None) => order("_LEAVE").number(epoch).group(to).ask(self.from),
            (Founding, 2, Some(Ok(_))) => settle(true),
            (Vacating, 2, Some(Ok(Reply::Integer(is_served)))) => settle(is_served != 0),
            (Vacating, 2, Some(Ok(Reply::Simple(fence)))) => {
                rare::mark("child-released");
                let order = order("_ENDCHILD").number(epoch);
                order.bytes(fence.into_bytes()).ask(self.own)
            }
            // A source that has handed the child over may have forgotten it, or be gone.
            (Move, 2, Some(_)) => order("_OWNS").ask(to),
            (Move, 3, Some(Ok(Reply::Integer(owned)))) if owned as u64 >= epoch => settle(true),
            (Move, 3, Some(Ok(_))) => Step::End(End::Later),
            (_, _, Some(Ok(_))) => Step::End(End::Done),
            // What is in the way departs in a moment.
            (_, _, Some(it)) if matches!(code(&it), Some(ErrorCode::Phase | ErrorCode::Stray)) => {
                Step::End(End::Later)
            }
            (_, _, Some(answer)) => failed(&answer),
        }
    }
}

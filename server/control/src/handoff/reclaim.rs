//! Reclaims prefixes from a group that is lost for good: other groups take them over.
//!
//! A prefix can only change hands if its source and its destination take part. If one of them is
//! lost this never happens, so an operator may order it (`PREFIX RECLAIM ... FORCE`). [`Reclaim`]
//! asks the remaining groups what they know, makes a [`ReclaimPlan`] from that, and carries it out. For
//! the prefix, and for each one below it that is lost, there are two cases:
//!
//! | newest owner | result |
//! |---|---|
//! | a living group that was to hand it to a lost one | it keeps the prefix, with its keys |
//! | a lost group | the parent's owner takes it over, empty; copies in progress are dropped |
//!
//! *A prefix that a living group serves stays where it is*, even below a prefix that is taken over.
//!
//! **Why this is safe.** Only the lost group knew what it had handed out below its prefixes, and
//! the directory may lack its last changes. But every living group knows what it has itself, and at
//! which epoch. The groups are asked until two rounds in a row give the same result, so there was a
//! moment at which all of it was true at once; and a change that needs a lost group cannot progress
//! after it. Any unknown decision of the lost group is superseded by a leap of the epoch
//! ([`LEAP`]).
//!
//! If the lost group comes back, it releases what it had ([`Yield`](super::Yield)). *Fencing tokens*
//! must not decrease either: they continue from a [`TokenFloor`](super::TokenFloor).
//!
//! **An interrupted order** is given again, even if the lost group has come back. What it has left
//! unfinished then stays with the group that has the newest keys. Leaders do not finish it by
//! themselves, since only an operator can say whether a silent group still counts as lost.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::is_child_epoch;
use bailiwick_authority::authority::{
    BARRING_ATTEMPT, Delegated, Delegations, Holdings, LEAP, Moving, Owned, Phase, Status,
    is_reclaimed,
};
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_cluster::routing::locator::LOCATED_MAX;
use bailiwick_cluster::routing::steps::{pack, unpack};
use bailiwick_directory::directory::OwnerClaim;
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::slot_range::{SlotRange, prefix_of};
use bailiwick_replication::{Feature, GroupId, Level};

use super::ranges::RangeReport;
use super::step::{Answer, Order};

/// Maximum number of rounds of asking all groups until two are the same; more are a sign of many
/// moves.
const MAX_LOOKS: usize = 20;
const BEING_MOVED: &str = "TRYAGAIN prefixes are being moved; try again";
const UNEXPECTED: &str = "ERR unexpected reply from a group";

/// Executes an internal command in a group, and waits for its answer.
pub type RunCommand<'a> = dyn FnMut(GroupId, &[Vec<u8>]) -> Answer + 'a;

/// The plan for a prefix and those below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReclaimPlan {
    /// The lost groups that the prefix itself depends on. Empty if an order was interrupted and
    /// they have come back since, or only prefixes below it are left.
    pub lost: BTreeSet<GroupId>,
    /// Other groups that do not answer: their prefixes are not touched.
    pub silent: BTreeSet<GroupId>,
    /// The prefixes that go on without the lost groups, parents first. If it is empty, there is
    /// nothing to do.
    pub takeovers: Vec<Takeover>,
    /// The prefixes below it that stay with their groups.
    pub stay: Vec<(Vec<u8>, GroupId)>,
    /// The newest known owner of the prefix itself.
    pub owner: Option<GroupId>,
    /// The first prefix below it that depends on a group that does not answer, and that group.
    pub stuck_below: Option<(Vec<u8>, GroupId)>,
    /// The prefix of the order, and the owner of its parent.
    scope: Option<(Vec<u8>, GroupId)>,
}

/// A prefix that goes on without a lost group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    pub prefix: Vec<u8>,
    /// The group that serves it from now on.
    pub heir: GroupId,
    /// The heir's keys of the prefix.
    pub keys: Keys,
    /// Groups to which a copy may have been started, each with the epoch of that move. The heir is
    /// not among them.
    pub copies: BTreeMap<GroupId, u64>,
    /// The group that will own the parent prefix.
    decider: GroupId,
    epoch: u64,
    /// Delegations below the prefix, as far as the remaining groups know.
    below: Delegations,
}

impl Takeover {
    /// Whether it is that of a child of a prefix with `EACH`.
    #[must_use]
    pub fn is_of_child(&self) -> bool {
        is_child_epoch(self.epoch)
    }

    fn is_of_range(&self) -> bool {
        SlotRange::parse(&self.prefix).is_some()
    }
}

/// The remaining keys of a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// None.
    Lost,
    /// All keys.
    Served,
    /// The keys as they were when their group stopped serving them, to hand them over. The lost
    /// group may already have begun to serve.
    Frozen,
}

/// A running order.
pub struct Reclaim<'a> {
    ask: &'a mut RunCommand<'a>,
    groups: Vec<GroupId>,
    /// Groups that did not answer. Each is waited for only once.
    silent: BTreeSet<GroupId>,
    /// The prefixes with `EACH`.
    parents: Vec<Vec<u8>>,
}

impl<'a> Reclaim<'a> {
    /// Creates an order that asks `groups`, the groups that exist, through `ask`.
    pub fn new(ask: &'a mut RunCommand<'a>, groups: Vec<GroupId>) -> Self {
        Self {
            ask,
            groups,
            silent: BTreeSet::new(),
            parents: Vec::new(),
        }
    }

    /// Names the prefixes with `EACH`.
    #[must_use]
    pub fn with_parents(self, parents: Vec<Vec<u8>>) -> Self {
        Self { parents, ..self }
    }

    /// Determines what is lost of a prefix, and what would be done. `parent` owns the parent
    /// prefix, and `claims` are the directory's claims to the prefix and to those below it.
    ///
    /// # Errors
    /// `CLUSTERDOWN`: the parent prefix is lost as well. `NOPREFIX`: there is no such prefix. Any
    /// other error: a group has answered with an error, so it may not be lost, or too much is
    /// changing hands.
    pub fn plan(
        &mut self,
        prefix: &[u8],
        parent: GroupId,
        claims: &BTreeMap<Vec<u8>, OwnerClaim>,
    ) -> Result<ReclaimPlan, Failure> {
        let living = self.look_until_still(prefix)?;
        let Some(decider) = living.get(&parent) else {
            return Err(refused("CLUSTERDOWN the owner of the parent prefix"));
        };
        let decided = decider.domains.get(prefix);
        let decided = decided.and_then(|domain| domain.delegated);
        let mut words = gather(claims, &living);
        for word in words.values_mut() {
            let answers = word.group.is_some_and(|it| living.contains_key(&it));
            word.is_astray = answers && word.contradicts_record(self.silent.is_empty());
        }
        // Of the empty prefix, only ranges can be lost.
        if decided.is_none() && !prefix.is_empty() {
            // The directory learns of a move of the parent prefix only when that is settled.
            let mut domains = living.values().filter_map(|it| it.domains.get(prefix));
            if domains.any(|it| it.delegated.is_some()) && words[prefix].group.is_some() {
                return Err(refused(BEING_MOVED));
            }
            return Err(refused("NOPREFIX there is no such prefix"));
        }
        let own = Vec::from_iter(words.iter().filter(|(it, _)| prefix_of(it) == prefix));
        let mut concerned = BTreeSet::new();
        concerned.extend(decided.map(|decided| decided.group));
        concerned.extend(decided.and_then(|it| Some(it.moving?.to)));
        for (name, word) in &own {
            concerned.extend(word.holder.and_then(|(_, owned)| leads_to(owned)));
            // An interrupted order may have replaced the record of the move to this group.
            concerned.extend(word.group);
            if name.len() > prefix.len() {
                concerned.extend(word.destination());
            }
        }
        // Children are too many to be reclaimed one by one.
        let below = living
            .values()
            .flat_map(|it| it.domains.values())
            .filter_map(|it| it.delegated);
        let below = below.filter(|it| is_child_epoch(it.epoch));
        concerned
            .extend(below.flat_map(|it| it.moving.map(|it| it.to).into_iter().chain([it.group])));
        let children = words.values().filter(|it| is_child_epoch(it.epoch));
        concerned.extend(
            children
                .filter(|it| it.awaits_heir())
                .filter_map(|it| it.group),
        );
        // Only a lost parent knew which of the silent groups have children. Their keys will count as
        // absent, so these groups are lost, too.
        let mut parents = self
            .parents
            .iter()
            .filter_map(|it| words.get(it.as_slice()));
        if !concerned.is_disjoint(&self.silent) && parents.any(|it| it.holder.is_none()) {
            concerned.extend(&self.silent);
        }
        let lost: BTreeSet<GroupId> = concerned.intersection(&self.silent).copied().collect();
        let silent = self.silent.difference(&lost).copied().collect();
        // Parents come first, so an interrupted order may have work left only below the prefix.
        let is_due = !lost.is_empty()
            || own.iter().any(|(_, word)| word.is_half_reclaimed())
            || words.values().any(PrefixFacts::is_unfinished);
        let stuck_below = words.iter().find_map(|(name, word)| {
            let mut groups = word.group.into_iter().chain(word.destination());
            let group = groups.find(|it| self.silent.contains(it))?;
            let below = prefix_of(name);
            (below != prefix && word.record.is_some()).then(|| (below.to_vec(), group))
        });
        let mut survey = ReclaimSurvey {
            living: &living,
            words: &words,
            above: Vec::new(),
            plan: ReclaimPlan {
                lost,
                silent,
                owner: words.get(prefix).and_then(|it| it.group),
                stuck_below,
                scope: Some((prefix.to_vec(), parent)),
                ..ReclaimPlan::default()
            },
        };
        if is_due {
            for prefix in words.keys() {
                survey.visit(prefix, parent);
            }
        }
        let mut plan = survey.plan;
        // The prefix has reached a living group, and only the final record of that is missing.
        if plan.takeovers.is_empty() {
            plan.silent.append(&mut plan.lost);
        }
        Ok(plan)
    }

    /// A plan that takes nothing over, and only names the groups that do not answer.
    ///
    /// # Errors
    /// A group has answered with an error.
    pub fn plan_nothing(&mut self) -> Result<ReclaimPlan, Failure> {
        self.look(b"")?;
        Ok(ReclaimPlan {
            silent: self.silent.clone(),
            ..ReclaimPlan::default()
        })
    }

    /// Carries out a plan. `fence` is above all tokens that the lost groups may have issued.
    ///
    /// # Errors
    /// A group refuses or does not answer, or a prefix above has to be reclaimed as well. The steps
    /// before that remain done, and the order may be given again.
    pub fn carry_out(&mut self, plan: &ReclaimPlan, fence: u64) -> Result<(), Failure> {
        self.take_over(&plan.takeovers, fence)?;
        // The ranges of a prefix that is being dropped follow those of its parent. So its home may
        // have sent them to a lost group again, until the last of those was taken over.
        let has_ranges = plan.takeovers.iter().any(Takeover::is_of_range);
        let Some((prefix, parent)) = plan.scope.as_ref().filter(|_| has_ranges) else {
            return Ok(());
        };
        self.refuse_stuck_drop(prefix, *parent, &plan.lost)?;
        // One look comes first, since the reclaimed ranges may keep moving between living groups.
        let living = self.look(prefix)?;
        if self.stuck_ranges(plan, *parent, &living).is_empty() {
            return Ok(());
        }
        let living = self.look_until_still(prefix)?;
        let stuck = self.stuck_ranges(plan, *parent, &living);
        self.take_over(&stuck, fence)?;
        let living = self.look(prefix)?;
        match self.stuck_ranges(plan, *parent, &living).first() {
            None => Ok(()),
            Some(range) => Err(Failure::Refused(format!(
                "ERR slots of prefix '{}' were reclaimed, but are moving to the lost group again; if \
                 it is being dropped, use PREFIX RECLAIM on the spread prefix above it",
                prefix_of(&range.prefix).escape_ascii()
            ))),
        }
    }

    /// Fails if the prefix is being dropped into one with ranges in a lost group. Its own ranges will
    /// follow those, but their moves need not have begun. `parent` owns the parent prefix.
    fn refuse_stuck_drop(
        &mut self,
        prefix: &[u8],
        parent: GroupId,
        lost: &BTreeSet<GroupId>,
    ) -> Result<(), Failure> {
        // A dropped prefix first moves to `parent`, and is reshaped there. The reads have that order.
        let record = self.status(prefix, parent)?.delegated;
        let is_dropped = record.and_then(|it| it.moving).is_some_and(|it| it.drops)
            || self.ranges(prefix, parent)?.reshaping.as_deref() == Some("dropping");
        if !is_dropped {
            return Ok(());
        }
        let mut above = prefix;
        while let Some((_, shorter)) = above.split_last() {
            above = shorter;
            if self.status(above, parent)?.owned.is_some() {
                break;
            }
        }
        let mut holders = self.ranges(above, parent)?.delegated.into_values();
        if holders.any(|(owner, next)| lost.contains(&next.unwrap_or(owner))) {
            return Err(Failure::Refused(format!(
                "ERR slots of prefix '{}' were reclaimed, but it is being dropped, and the spread \
                 prefix above it still needs the lost group; see PREFIX RECLAIM \"{}\"",
                prefix.escape_ascii(),
                above.escape_ascii()
            )));
        }
        Ok(())
    }

    /// The takeovers that cancel moves of ranges to the lost groups of a plan. They give up no
    /// further group, and leave each range with its holder.
    fn stuck_ranges(
        &self,
        plan: &ReclaimPlan,
        parent: GroupId,
        living: &BTreeMap<GroupId, Holdings>,
    ) -> Vec<Takeover> {
        let no_claims = BTreeMap::new();
        let words = gather(&no_claims, living);
        let mut survey = ReclaimSurvey {
            living,
            words: &words,
            above: Vec::new(),
            plan: ReclaimPlan {
                lost: plan.lost.clone(),
                silent: self.silent.difference(&plan.lost).copied().collect(),
                ..ReclaimPlan::default()
            },
        };
        for prefix in words.keys() {
            survey.visit(prefix, parent);
        }
        let mut stuck = survey.plan.takeovers;
        stuck.retain(|it| {
            let to = words[it.prefix.as_slice()].destination();
            it.is_of_range()
                && it.keys != Keys::Lost
                && to.is_some_and(|to| plan.lost.contains(&to))
        });
        stuck
    }

    fn take_over(&mut self, takeovers: &[Takeover], fence: u64) -> Result<(), Failure> {
        let is_simple = |it: &&Takeover| {
            is_child_epoch(it.epoch) && it.heir == it.decider && it.copies.is_empty()
        };
        for takeover in takeovers.iter().filter(|it| !is_simple(it)) {
            let Takeover {
                prefix,
                heir,
                decider,
                epoch,
                ..
            } = takeover;
            // This comes first, so that no other group can begin to serve if the lost group comes
            // back.
            for (&group, &epoch) in &takeover.copies {
                let order = Order::new("_ABORT", prefix).number(epoch);
                self.order(order.number(BARRING_ATTEMPT), group)?;
            }
            let order = Order::new("_RECLAIM", prefix).number(*epoch).group(*heir);
            let order = order.group(*decider).number(fence);
            if heir == decider {
                self.order_heir(order, takeover)?;
            } else {
                self.order(order.clone().bytes(takeover.below.encode()), *decider)?;
                self.order_heir(order, takeover)?;
                let order = Order::new("_SETTLE", prefix).number(*epoch);
                self.order(order.group(*heir), *decider)?;
            }
        }
        let children = Vec::from_iter(takeovers.iter().filter(is_simple));
        let batches = children.chunk_by(|a, b| a.heir == b.heir);
        let mut batches = batches.flat_map(|it| it.chunks(LOCATED_MAX)).peekable();
        while let Some(some) = batches.next() {
            // A group that has returned meanwhile looks at its children again after this leap.
            let is_last = batches
                .peek()
                .is_none_or(|next| next[0].heir != some[0].heir);
            let fence = if is_last { fence + LEAP } else { fence };
            match self.order_children(some, fence, Feature::HANDOFF_BATCHES.level()) {
                Err(failure) if failure.code() == ErrorCode::Generic => {
                    self.order_children(some, fence, Feature::HANDOFF_PATCHES.level())?;
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Gives children to their heir in one request, in the form of this level: see
    /// [`order_heir`](Self::order_heir).
    fn order_children(
        &mut self,
        children: &[&Takeover],
        fence: u64,
        level: Level,
    ) -> Result<(), Failure> {
        let heir = children[0].heir;
        let steps = children.iter().map(|it| {
            let order = Order::new("_RECLAIM", &it.prefix).number(it.epoch);
            let below = match level.has(Feature::HANDOFF_BATCHES) && it.keys == Keys::Served {
                true => Vec::new(),
                false => it.below.encode(),
            };
            order
                .group(heir)
                .group(heir)
                .number(fence)
                .bytes(below)
                .into_command()
        });
        let answer = (self.ask)(heir, &pack(steps.collect()));
        unpack(answer, children.len())
            .into_iter()
            .try_for_each(|it| it.map(drop))
    }

    /// Adds the delegations to a `_RECLAIM`, and gives it to the heir. One that has all keys is told
    /// to keep its own, since it may have changed them and frozen after the plan was made.
    fn order_heir(&mut self, order: Order, takeover: &Takeover) -> Result<(), Failure> {
        if takeover.keys == Keys::Served {
            match self.order(order.clone().bytes(Vec::new()), takeover.heir) {
                // A group below level 8 refuses this form as malformed.
                Err(failure) if failure.code() == ErrorCode::Generic => {}
                outcome => return outcome,
            }
        }
        self.order(order.bytes(takeover.below.encode()), takeover.heir)
    }

    /// A consistent snapshot of what the answering groups know of the prefix and those below it.
    fn look_until_still(&mut self, prefix: &[u8]) -> Result<BTreeMap<GroupId, Holdings>, Failure> {
        let mut last = None;
        for _ in 0..MAX_LOOKS {
            let seen = self.look(prefix)?;
            if last.as_ref() == Some(&seen) {
                return Ok(seen);
            }
            last = Some(seen);
        }
        Err(refused(BEING_MOVED))
    }

    fn look(&mut self, prefix: &[u8]) -> Result<BTreeMap<GroupId, Holdings>, Failure> {
        let order = Order::new("_HELD", prefix).into_command();
        let mut living = BTreeMap::new();
        for &group in &self.groups {
            if self.silent.contains(&group) {
                continue;
            }
            let holdings = match (self.ask)(group, &order) {
                Ok(Reply::Bulk(Some(bytes))) => Holdings::decode(&bytes).ok(),
                Ok(_) => None,
                Err(failure) if failure.code() == ErrorCode::ClusterDown => {
                    self.silent.insert(group);
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            living.insert(group, holdings.ok_or_else(|| refused(UNEXPECTED))?);
        }
        Ok(living)
    }

    fn status(&mut self, prefix: &[u8], group: GroupId) -> Result<Status, Failure> {
        let text = self.read(Order::new("_STATUS", prefix), group)?;
        Status::parse(&text).ok_or_else(|| refused(UNEXPECTED))
    }

    fn ranges(&mut self, prefix: &[u8], group: GroupId) -> Result<RangeReport, Failure> {
        let text = self.read(Order::new("_RANGES", prefix), group)?;
        Ok(RangeReport::parse(&text))
    }

    fn read(&mut self, order: Order, group: GroupId) -> Result<String, Failure> {
        match (self.ask)(group, &order.into_command())? {
            Reply::Bulk(Some(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
            _ => Err(refused(UNEXPECTED)),
        }
    }

    fn order(&mut self, order: Order, group: GroupId) -> Result<(), Failure> {
        (self.ask)(group, &order.into_command()).map(drop)
    }
}

/// Everything known about a prefix.
#[derive(Clone, Debug, Default)]
struct PrefixFacts {
    /// The epoch of the last transfer that is known to be complete.
    epoch: u64,
    /// The group that has had it since; `None` if it was dropped then.
    group: Option<GroupId>,
    /// The next group to receive it, and the epoch of that move.
    next: Option<(GroupId, u64)>,
    /// The living group that has it with the highest epoch.
    holder: Option<(GroupId, Owned)>,
    /// Living groups to which a copy has been started, with the epoch of that move.
    copies: BTreeMap<GroupId, u64>,
    /// The highest epoch known.
    top: u64,
    /// The newest record that a living owner of the parent prefix has.
    record: Option<Delegated>,
    /// The highest epoch at which an order has barred a move.
    barred: u64,
    /// True if it is not where its record says, and no move will correct that.
    is_astray: bool,
}

impl PrefixFacts {
    fn note(&mut self, epoch: u64, group: Option<GroupId>) {
        // A prefix is dropped at an epoch of its own; a report that only passes that on names a
        // group.
        if epoch > self.epoch || epoch == self.epoch && group.is_none() {
            (self.epoch, self.group) = (epoch, group);
        }
        self.top = self.top.max(epoch);
    }

    fn note_next(&mut self, to: GroupId, epoch: u64) {
        if self.next.is_none_or(|(_, known)| known < epoch) {
            self.next = Some((to, epoch));
        }
        self.top = self.top.max(epoch);
    }

    /// Whether an order to reclaim the prefix was interrupted after only the owner of the parent
    /// had recorded it.
    fn is_half_reclaimed(&self) -> bool {
        self.next
            .is_some_and(|(_, epoch)| is_reclaimed(self.epoch, epoch))
    }

    /// Whether it is half reclaimed for certain. The epochs of a child have gaps, so its usual
    /// moves may look like a leap, but they never lead to the group that has it.
    fn awaits_heir(&self) -> bool {
        let holder = self.holder.map(|(group, _)| group);
        self.is_half_reclaimed()
            && (!is_child_epoch(self.epoch)
                || self.destination() == holder
                || self.record.is_some_and(|it| it.is_being_reclaimed()))
    }

    /// Whether an interrupted order has left it in a state that only another order ends.
    fn is_unfinished(&self) -> bool {
        let is_barred = self.record.is_some() && self.barred > self.epoch;
        is_barred || self.is_astray || self.awaits_heir()
    }

    /// Whether no group has it, or one that its record does not name. That happens if an order has
    /// reached only the parent prefix, and the lost group returns to release or move this one.
    fn contradicts_record(&self, all_answer: bool) -> bool {
        let Some(record) = self.record else {
            return false;
        };
        // A silent group may have a newer record.
        let is_current =
            all_answer || (record.epoch, Some(record.group)) == (self.epoch, self.group);
        // A child has no holder while it is founded or vacated.
        if !is_current || record.child_change().is_some() {
            return false;
        }
        self.holder.is_none_or(|(holder, owned)| {
            owned.epoch == self.epoch
                && holder != record.group
                && record.moving.is_none_or(|it| it.to != holder)
        })
    }

    /// The group that is to receive it next.
    fn destination(&self) -> Option<GroupId> {
        let next = self.next.filter(|(_, epoch)| *epoch > self.epoch);
        next.map(|(to, _)| to)
    }
}

/// Combines the knowledge of the directory and all living groups.
fn gather<'a>(
    claims: &'a BTreeMap<Vec<u8>, OwnerClaim>,
    living: &'a BTreeMap<GroupId, Holdings>,
) -> BTreeMap<&'a [u8], PrefixFacts> {
    let mut words: BTreeMap<&[u8], PrefixFacts> = BTreeMap::new();
    for (prefix, &(epoch, group)) in claims {
        words.entry(prefix).or_default().note(epoch, group);
    }
    for (&group, holdings) in living {
        for (prefix, departed) in &holdings.departed {
            let word = words.entry(prefix).or_default();
            word.note(departed.epoch, Some(departed.group));
        }
        for (prefix, &epoch) in &holdings.retired {
            words.entry(prefix).or_default().note(epoch, None);
        }
        for (prefix, domain) in &holdings.domains {
            let word = words.entry(prefix).or_default();
            if let Some(delegated) = domain.delegated {
                word.note(delegated.epoch, Some(delegated.group));
                let records = word.record.into_iter().chain([delegated]);
                word.record = records.max_by_key(|it| (it.epoch, it.moving.map(|it| it.epoch)));
                if let Some(moving) = delegated.moving {
                    word.note_next(moving.to, moving.epoch);
                }
            }
            if let Some(owned) = domain.owned {
                word.note(owned.epoch, Some(group));
                if let Some(to) = leads_to(owned) {
                    word.note_next(to, owned.epoch + 1);
                }
                if word
                    .holder
                    .is_none_or(|(_, known)| known.epoch < owned.epoch)
                {
                    word.holder = Some((group, owned));
                }
            }
        }
    }
    // This comes last: a destination that was only told to abort does not know the source.
    for (&group, holdings) in living {
        for (prefix, domain) in &holdings.domains {
            let Some(arriving) = domain.arriving else {
                continue;
            };
            let word = words.entry(prefix).or_default();
            if arriving.attempt == BARRING_ATTEMPT && word.group.is_some() {
                // An order also bars leaps, so no group need have had the epoch before.
                word.barred = word.barred.max(arriving.epoch);
            } else if word.epoch + 1 < arriving.epoch {
                word.note(arriving.epoch - 1, Some(arriving.from));
            }
            word.note_next(group, arriving.epoch);
            word.copies.insert(group, arriving.epoch);
        }
    }
    words
}

/// The group to which a prefix is to go, according to its owner.
fn leads_to(owned: Owned) -> Option<GroupId> {
    match owned.phase {
        Phase::Serving => None,
        Phase::Leaving { to } | Phase::Frozen { to, .. } => Some(to),
    }
}

struct ReclaimSurvey<'a> {
    living: &'a BTreeMap<GroupId, Holdings>,
    words: &'a BTreeMap<&'a [u8], PrefixFacts>,
    /// The prefixes above the next one, each nested in the one before.
    above: Vec<Ancestor<'a>>,
    plan: ReclaimPlan,
}

/// A prefix whose disposition is already decided when those below it are visited.
struct Ancestor<'a> {
    prefix: &'a [u8],
    /// The group that will own it.
    owner: GroupId,
    /// Index of the takeover that tells the owner about the delegations below. One that knows them
    /// needs them below level 8: it replaces its own if it has frozen the prefix since the plan.
    told_by: Option<usize>,
}

impl<'a> ReclaimSurvey<'a> {
    /// Decides about a prefix. Prefixes are visited in byte order, so those above it have already
    /// been visited.
    fn visit(&mut self, prefix: &'a [u8], parent: GroupId) {
        while self
            .above
            .last()
            .is_some_and(|above| !prefix.starts_with(above.prefix))
        {
            self.above.pop();
        }
        let (decider, told_by) = match self.above.last() {
            Some(above) => (above.owner, above.told_by),
            None => (parent, None),
        };
        let word = &self.words[prefix];
        let Some(group) = word.group else {
            if let Some(takeover) = told_by {
                let below = &mut self.plan.takeovers[takeover].below;
                below.retired.push((prefix.into(), word.epoch));
            }
            return;
        };
        // The group that serves the parent knows for certain which prefixes exist below it.
        let decider_knows = told_by.is_none_or(|at| self.plan.takeovers[at].keys == Keys::Served);
        let delegated = if decider_knows {
            let holdings = self.living.get(&decider);
            holdings.and_then(|it| it.domains.get(prefix)?.delegated)
        } else {
            Some(word.as_delegated(group))
        };
        let Some(delegated) = delegated else {
            return;
        };
        if let Some(takeover) = told_by {
            let below = &mut self.plan.takeovers[takeover].below;
            below.live.push((prefix.into(), delegated));
        }
        // A child has no holder while it is founded or vacated. A living home may adopt it at any moment.
        let changes_at_home = delegated
            .child_change()
            .is_some_and(|(_, it)| it.to == delegated.group)
            && self.living.contains_key(&delegated.group);
        // Without a lost group, an order only finishes what another has begun.
        let is_spared = decider_knows
            && (changes_at_home || self.plan.lost.is_empty())
            && !word.is_unfinished();
        let disposition = self.disposition(word, group);
        let (owner, keys) = match disposition {
            Disposition::Stays(owner) => (owner, None),
            Disposition::GoesOn(owner, keys) => (owner, Some(keys)),
            Disposition::IsLost if is_spared => (group, None),
            Disposition::IsLost => (decider, Some(Keys::Lost)),
        };
        let mut above = Ancestor {
            prefix,
            owner,
            told_by: None,
        };
        match keys {
            None if self.above.is_empty() => {}
            None => self.plan.stay.push((prefix.to_vec(), owner)),
            Some(keys) => {
                above.told_by = Some(self.plan.takeovers.len());
                let mut copies = word.copies.clone();
                if let Some((to, epoch)) = word.next.filter(|(to, _)| self.living.contains_key(to))
                {
                    copies.insert(to, epoch);
                }
                // The driver of that move may begin, or continue, until the destination has refused
                // for good.
                let holder = word.holder;
                let leads = holder.and_then(|(_, owned)| Some((leads_to(owned)?, owned.epoch + 1)));
                if let Some((to, epoch)) = leads.filter(|(to, _)| self.living.contains_key(to)) {
                    copies.insert(to, epoch);
                }
                // A group that knows a move to be over would refuse to abort it.
                copies.retain(|to, epoch| *to != owner && *epoch >= word.epoch);
                self.plan.takeovers.push(Takeover {
                    prefix: prefix.to_vec(),
                    heir: owner,
                    keys,
                    copies,
                    decider,
                    epoch: word.top + LEAP,
                    below: Delegations::default(),
                });
            }
        }
        self.above.push(above);
    }

    fn disposition(&self, word: &PrefixFacts, group: GroupId) -> Disposition {
        let is_lost = |group: &GroupId| self.plan.lost.contains(group);
        if let Some((holder, owned)) = word.holder {
            let is_newest = owned.epoch == word.epoch;
            let to = leads_to(owned).or_else(|| word.destination());
            let was_begun = word.is_half_reclaimed() || word.is_unfinished();
            if to.is_some_and(|to| is_lost(&to)) || is_newest && was_begun {
                // A living destination confirms by its abort that it has never served.
                let is_unconfirmed = to.is_some_and(|to| !self.living.contains_key(&to));
                if owned.is_frozen() && is_unconfirmed && owned.epoch + 1 >= word.epoch {
                    return Disposition::GoesOn(holder, Keys::Frozen);
                }
                if is_newest {
                    return Disposition::GoesOn(holder, Keys::Served);
                }
            }
            if is_newest {
                return Disposition::Stays(holder);
            }
        }
        if self.plan.silent.contains(&group) {
            Disposition::Stays(group)
        } else {
            Disposition::IsLost
        }
    }
}

/// The disposition of a prefix.
enum Disposition {
    /// Its group is alive, or is not given up, and does not depend on a lost one.
    Stays(GroupId),
    /// Its group was about to hand it to a lost one, or has it after an interrupted order.
    GoesOn(GroupId, Keys),
    IsLost,
}

impl PrefixFacts {
    /// The delegation as recorded by the owner of the parent prefix.
    fn as_delegated(&self, group: GroupId) -> Delegated {
        let holder = self.holder.filter(|(_, owned)| owned.epoch == self.epoch);
        let moving = holder.and_then(|(_, owned)| {
            Some(Moving {
                to: leads_to(owned)?,
                epoch: owned.epoch + 1,
                drops: false,
            })
        });
        Delegated {
            epoch: self.epoch,
            group,
            moving,
        }
    }
}

/// Tells an operator why a move cannot go on, and what to do.
pub(super) fn unfinished_reclaim(name: &[u8]) -> String {
    format!(
        "an order to reclaim the prefix has not finished; if it was interrupted, see PREFIX RECLAIM \"{}\"",
        prefix_of(name).escape_ascii()
    )
}

fn refused(text: &str) -> Failure {
    Failure::Refused(text.to_owned())
}

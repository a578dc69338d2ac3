//! Divides a transaction among the groups of its keys.
//!
//! A step runs in the group that has all its keys. MGET, MSET, DEL and their like are split into such
//! steps. What is left is *central*: commands with keys of several groups, scripts, and SORT with
//! patterns. Central steps run in the decider, which borrows the values of their keys. A step about
//! all keys runs in every group of the [`Census`]. After a rehearsal, a central key may be *called*
//! instead: its group keeps it, and lends the replies of the predicted commands.
//!
//! Queues can be long, so their commands avoid loans. XREAD is split into its streams. Outside of
//! MULTI, so is XREADGROUP, and LMOVE becomes a pop in a participant and a push in the decider; if one
//! of these pieces fails, the attempt has no effect. A pop is decided by the group of its last key: the
//! client's node has cut it off behind the first that has something. In a batch, pops and moves are
//! ordinary central steps.
//!
//! *Invariant: all steps that use a key run in one group, in their order.* So a step that shares a
//! key with a central one is central, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::BatchMarks;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::list::End;
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, Keys, SourceUse, Sources};

use super::item_names::ItemNames;
use super::key_table::{KeyMention, KeyTable, PlannedKey};
use super::predicting::Predictor;
use super::residency;
use crate::access::{Distance, GroupAccess};
use crate::census::Census;
use crate::request::TransactionRequest;
use crate::split::{StepSplit, by_place, words_for};
use bailiwick_cluster::routing::retry_policy::{SCRIPT_IN_OPEN, knows_better};

/// What earlier attempts have found out.
#[derive(Default)]
pub(super) struct Findings {
    /// Keys that steps use without naming them.
    pub(super) keys: BTreeSet<Box<[u8]>>,
    /// Keys that were locked or reserved.
    pub(super) conflicts: BTreeSet<Box<[u8]>>,
    /// Keys that are not where the directory has them.
    pub(super) hints: BTreeMap<Box<[u8]>, GroupId>,
    /// The groups that serve children, for keys that only a rehearsal meets.
    pub(super) child_homes: BTreeMap<Box<[u8]>, GroupId>,
    /// A group whose keys are too large to be lent.
    pub(super) decider: Option<GroupId>,
    /// The disk space that participants are to keep for long verdicts.
    pub(super) promises: BTreeMap<GroupId, usize>,
    /// Empty unless a step is about all keys.
    pub(super) census: Census,
    pub(super) predictor: Predictor,
}

/// A step, or what one group does of a step that is split.
pub(super) struct PlannedStep<'a> {
    /// Index into the request's steps.
    pub(super) step: usize,
    /// Index into the request's items.
    pub(super) item: usize,
    /// Its keys, in the [`KeyTable`].
    mentions: Range<usize>,
    is_split: bool,
    /// Those of the whole step, if it is split and has any.
    sources: Option<Box<Sources<'a>>>,
    /// `None` if it is central.
    home: Option<GroupId>,
}

/// What one group does.
pub(super) struct Assignment<'a> {
    pub(super) group: GroupId,
    /// The keys that it serves and keeps.
    pub(super) kept: Vec<&'a [u8]>,
    /// The number of these that are called.
    pub(super) called: usize,
    /// False if a rule keeps calls out of its log.
    pub(super) is_callable: bool,
    /// The keys that it lends to the decider.
    pub(super) lent: Vec<&'a [u8]>,
    pub(super) steps: Vec<PlannedStep<'a>>,
    /// Its share, if the whole group takes part.
    pub(super) share: Option<&'a [u8]>,
    /// In a batch, the [`BatchMarks`] of its steps and of its [keys](Self::keys).
    pub(super) step_marks: Vec<u8>,
    pub(super) key_marks: Vec<u8>,
}

/// Who does what in one attempt.
pub(super) struct TransactionPlan<'a> {
    pub(super) decider: Assignment<'a>,
    pub(super) participants: Vec<Assignment<'a>>,
    /// True if the steps are pieces of one write that may fail.
    pub(super) is_one_command: bool,
    /// The version of the policies, if they have limited the choice of the decider; otherwise 0.
    pub(super) policies: u64,
    /// The groups that may log the arguments of central steps; `None` if all may.
    pub(super) callable: Option<BTreeSet<GroupId>>,
    pub(super) table: KeyTable<'a>,
    /// Set in a batch that may change the keys of feeds, or has awaited keys.
    pub(super) item_names: Option<ItemNames>,
}

impl Findings {
    /// Notes where keys are that a group has not served. False if it does not know.
    pub(super) fn relocate(
        &mut self,
        groups: &impl GroupAccess,
        keys: BTreeSet<Box<[u8]>>,
        not_served: &NotServed,
    ) -> bool {
        let is_outdated = groups
            .routes()
            .is_some_and(|it| knows_better(&it, not_served));
        let NotServed::Gone { group, .. } = not_served else {
            return false;
        };
        for key in keys {
            match group.filter(|_| !is_outdated) {
                Some(group) => self.hints.insert(key, group),
                None => self.hints.remove(&key),
            };
        }
        group.is_some() || is_outdated
    }
}

impl<'a> PlannedStep<'a> {
    /// Its keys if the step is split, and otherwise none.
    pub(super) fn split_keys<'t>(&self, table: &'t KeyTable<'_>) -> &'t [KeyMention] {
        match self.is_split {
            true => &table.mentions[self.mentions.clone()],
            false => &[],
        }
    }

    /// Appends its command and arguments, if it has anything to do. `popped` is the element that a
    /// participant has replied with.
    pub(super) fn put_words<'w>(
        &self,
        request: &'w TransactionRequest<'a>,
        table: &KeyTable<'_>,
        popped: Option<&'w [u8]>,
        words: &mut Vec<&'w [u8]>,
    ) where
        'a: 'w,
    {
        let step = request.steps[self.step];
        if let Some(given) = &request.given[request.items[self.item].proposal]
            && step.command.runs_script()
            && step.command.keys != Keys::None
        {
            words.extend([&b"_GIVEN"[..], given]);
        }
        let keys = self.split_keys(table);
        let Some(first) = keys.first().map(|it| it.argument) else {
            return step.args.iter().for_each(|word| words.push(word));
        };
        if let Some(sources) = &self.sources {
            let (key, number) = (step.args.arg(first), sources.number_at(first));
            return match (sources.usage, number, popped) {
                (SourceUse::Move { from, .. }, 0, _) => {
                    words.extend([if from == End::Front { b"LPOP" } else { b"RPOP" }, key])
                }
                (SourceUse::Move { to, .. }, _, Some(popped)) => words.extend([
                    if to == End::Front { b"LPUSH" } else { b"RPUSH" },
                    key,
                    popped,
                ]),
                (SourceUse::Move { .. }, _, None) => {}
                _ => (sources.words_for_stream(number)).for_each(|word| words.push(word)),
            };
        }
        let keys = keys.iter().map(|it| it.argument);
        words_for(&step.command, step.args, keys).for_each(|word| words.push(word));
    }
}

impl<'a> Assignment<'a> {
    fn new(group: GroupId, census: &'a Census, is_callable: bool) -> Self {
        Self {
            share: census.shares.get(&group).map(Vec::as_slice),
            group,
            kept: Vec::new(),
            called: 0,
            is_callable,
            lent: Vec::new(),
            steps: Vec::new(),
            step_marks: Vec::new(),
            key_marks: Vec::new(),
        }
    }

    /// Marks the steps of a batch, and notes which keys they need in the scratch keyspace. With
    /// `finds_keys`, any of the group's keys may be written.
    fn mark_steps(&mut self, table: &mut KeyTable<'_>, finds_keys: bool) {
        for (at, step) in self.steps.iter().enumerate() {
            let mut marks = 0;
            if self
                .steps
                .get(at + 1)
                .is_none_or(|next| next.item != step.item)
            {
                marks |= BatchMarks::ENDS_ITEM;
            }
            if finds_keys
                || step.home.is_none()
                || table.keys_at(&step.mentions).any(|it| it.is_written)
            {
                table.update(&step.mentions, |key| key.is_copied = true);
            } else {
                marks |= BatchMarks::IN_PLACE;
            }
            self.step_marks.push(marks);
        }
    }

    /// Whether the steps of the decider use keys of this participant.
    pub(super) fn has_central_keys(&self) -> bool {
        !self.lent.is_empty() || self.called > 0
    }

    /// Its keys; the lent ones come last.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        self.kept.iter().chain(&self.lent).copied()
    }

    /// Its keys that a refusal may be about.
    pub(super) fn keys_gone(&self, not_served: &NotServed) -> BTreeSet<Box<[u8]>> {
        let NotServed::Gone { prefix, .. } = not_served else {
            return BTreeSet::new();
        };
        self.keys()
            .filter(|key| covers(prefix, key))
            .map(Box::from)
            .collect()
    }
}

impl<'a> TransactionPlan<'a> {
    /// # Errors
    /// A key belongs to an open prefix, or the attempt `is_logged` and no group may log it.
    pub(super) fn new(
        groups: &impl GroupAccess,
        request: &TransactionRequest<'a>,
        findings: &'a Findings,
        is_logged: bool,
    ) -> Result<Self, CommandError> {
        let (mut table, mut steps) = split(groups, request, findings)?;
        let (census, predictor) = (&findings.census, &findings.predictor);
        if !predictor.only_lends() {
            mark_awaited(groups, request, &mut table);
        }
        let mut all: BTreeMap<GroupId, usize> = census.shares.keys().map(|it| (*it, 0)).collect();
        for key in &table.keys {
            *all.entry(key.group).or_default() += usize::from(key.is_central);
        }
        if all.values().any(|central| *central > 0) {
            widen(&mut steps, &mut table);
            if !predictor.only_lends() {
                for key in table.keys.iter_mut().filter(|it| it.is_central) {
                    key.is_large = groups.hints().is_large(key.name);
                }
            }
        }
        if request.is_batch {
            for step in &steps {
                let is_write = step.home.is_none() || request.steps[step.step].command.is_write();
                let proposal = request.items[step.item].proposal;
                let is_pipelined = request.is_pipelined(step.item);
                table.update(&step.mentions, |key| {
                    key.note_use(proposal, step.item, is_write);
                    key.is_pipelined |= is_pipelined;
                });
            }
        }
        let policies = groups.policies().filter(|_| is_logged);
        let listed = census.shares.keys().copied().filter(|_| predictor.lists);
        let allowed = policies
            .as_ref()
            .map(|it| residency::deciders(it, &table.keys, listed));
        let allowed = allowed.transpose()?.flatten();
        let may_decide = |group: &GroupId| allowed.as_ref().is_none_or(|it| it.contains(group));
        // Only the groups of a census have just answered. A silent decider would leave them all locked.
        let candidates = all.iter().map(|(group, central)| (*group, *central));
        let candidates = candidates.filter(|it| match &allowed {
            Some(allowed) => allowed.contains(&it.0),
            None => census.shares.is_empty() || census.shares.contains_key(&it.0),
        });
        let rehearsed = predictor.forecast.as_ref().map(|it| it.decider);
        let forced = rehearsed
            .or(findings.decider)
            .filter(|it| all.contains_key(it));
        let is_one_command = !request.only_reads()
            && request.is_command
            && steps.iter().any(|it| it.sources.is_some());
        let forced = forced
            .or_else(|| {
                let last = last_list_key(request)?;
                Some(table.keys.iter().find(|it| it.name == last)?.group)
            })
            .filter(may_decide);
        let forced = match request
            .steps
            .iter()
            .any(|it| it.command.changes_libraries())
        {
            true if may_decide(&ROOT_GROUP) => Some(ROOT_GROUP),
            true => return Err(residency::LIBRARIES_IN_ROOT),
            false => forced,
        };
        let decider = forced.unwrap_or_else(|| {
            // A decider lends nothing, and serves its waiters at once.
            let unlent = table.keys.iter().filter(|it| it.is_large || it.is_awaited);
            let preferred = unlent.min_by_key(|it| (groups.distance(it.group), !it.is_large));
            let preferred = preferred.map(|it| it.group);
            choose_decider(groups, candidates, preferred, !is_logged)
        });
        let mut all: BTreeMap<_, _> = (all.into_keys().chain([decider]))
            .map(|it| (it, Assignment::new(it, census, may_decide(&it))))
            .collect();
        let item_names = ItemNames::of(groups, request, &table, predictor);
        for step in steps {
            let assignment = all.get_mut(&step.home.unwrap_or(decider));
            assignment.expect("each group was counted").steps.push(step);
        }
        // Rehearsed steps all run in the scratch keyspace, like those beside a script.
        let finds_keys = rehearsed.is_some() || request.steps.iter().any(|it| it.finds_keys());
        for assignment in all.values_mut().filter(|_| request.is_batch) {
            let is_decider = assignment.group == decider;
            assignment.mark_steps(&mut table, finds_keys && is_decider);
        }
        let pipeline_finds_keys = finds_keys && request.has_pipeline_that_finds_keys();
        let is_foreign = |key: &PlannedKey<'_>| key.group != decider && key.is_central;
        let is_lent = |key: &PlannedKey<'_>| is_foreign(key) && !predictor.is_called(key);
        let (lent, kept): (Vec<_>, Vec<_>) = table.keys.iter().partition(|it| is_lent(it));
        for (at, key) in kept.iter().chain(&lent).enumerate() {
            let assignment = all.get_mut(&key.group).expect("each group was counted");
            match at >= kept.len() {
                true => assignment.lent.push(key.name),
                false => {
                    assignment.kept.push(key.name);
                    assignment.called += usize::from(is_foreign(key));
                }
            }
            if request.is_batch {
                // A script can use any key that the decider has, without naming it.
                let is_exposed = finds_keys && (key.group == decider || key.is_central);
                let copied = BatchMarks::COPIED * u8::from(key.is_copied || is_exposed);
                let is_open_to_pipeline = is_exposed && pipeline_finds_keys;
                let reused = BatchMarks::REUSED * u8::from(key.is_reused || is_open_to_pipeline);
                let unpipelined =
                    BatchMarks::UNPIPELINED * u8::from(!key.is_pipelined && !is_open_to_pipeline);
                assignment.key_marks.push(copied | reused | unpipelined);
            }
        }
        Ok(Self {
            table,
            item_names,
            decider: all.remove(&decider).expect("it was added"),
            participants: all.into_values().collect(),
            policies: allowed.as_ref().and(policies).map_or(0, |it| it.version()),
            callable: allowed,
            is_one_command,
        })
    }

    /// The decider, and then the participants.
    pub(super) fn assignments(&self) -> impl Iterator<Item = &Assignment<'a>> {
        std::iter::once(&self.decider).chain(&self.participants)
    }

    /// Identifies the decider's steps: each has its index in the request, and its mentions of keys.
    pub(super) fn decisive_steps(&self) -> Vec<(usize, Range<usize>)> {
        let steps = self.decider.steps.iter();
        steps.map(|it| (it.step, it.mentions.clone())).collect()
    }

    /// All its groups, the decider first.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.assignments().map(|it| it.group).collect()
    }

    /// For each mention of a key, the index of its item and the key's group.
    pub(super) fn item_groups(&self) -> Vec<(usize, GroupId)> {
        let mut pairs = Vec::with_capacity(self.table.mentions.len());
        for step in self.assignments().flat_map(|it| &it.steps) {
            pairs.extend(
                self.table
                    .keys_at(&step.mentions)
                    .map(|key| (step.item, key.group)),
            );
        }
        pairs
    }
}

/// Makes the keys with waiters central, if the request has pipelines and central steps. The steps and
/// the calls of a participant would not run in their serial order.
fn mark_awaited(
    groups: &impl GroupAccess,
    request: &TransactionRequest<'_>,
    table: &mut KeyTable<'_>,
) {
    if request.items.iter().any(|it| it.position > 0)
        && table.keys.iter().any(|it| it.is_central)
        && let Some(is_awaited) = groups.hints().awaited()
    {
        for key in table.keys.iter_mut().filter(|it| is_awaited(it.name)) {
            (key.is_awaited, key.is_central) = (true, true);
        }
    }
}

/// The last key of a pop or a move outside of MULTI.
fn last_list_key<'a>(request: &TransactionRequest<'a>) -> Option<&'a [u8]> {
    let step = request.steps.first().filter(|_| request.is_command)?;
    match step.sources()?.usage {
        SourceUse::Read | SourceUse::ReadGroup { .. } => None,
        _ => step.keys().last(),
    }
}

/// Finds the group of each key, and divides the steps accordingly. A watched key stays with the group
/// that has reported its state.
fn split<'a>(
    groups: &impl GroupAccess,
    request: &TransactionRequest<'a>,
    findings: &'a Findings,
) -> Result<(KeyTable<'a>, Vec<PlannedStep<'a>>), CommandError> {
    let routes = groups.routes();
    let group_of = |key: &[u8]| {
        let known = (routes.as_ref()).map_or(Some(ROOT_GROUP), |it| it.target_of(key).group())?;
        Some(findings.hints.get(key).copied().unwrap_or(known))
    };
    let add = |table: &mut KeyTable<'a>, key: &'a [u8]| {
        table.add(key, || group_of(key)).ok_or_else(|| {
            match request.runs_script() && findings.keys.contains(key) {
                true => SCRIPT_IN_OPEN,
                false => CommandError::CROSSSLOT,
            }
        })
    };
    let named = request.steps.iter().map(|it| it.keys().size_hint().0);
    let mut table = KeyTable::with_capacity(named.sum(), findings.keys.len());
    for &(group, watched) in &request.watched {
        table.add(&watched.key, || Some(group));
    }
    let mut planned = Vec::with_capacity(request.steps.len());
    for (item, span) in request.items.iter().enumerate() {
        for at in span.steps.clone() {
            let (step, first) = (request.steps[at], table.mentions.len());
            for argument in step.command.keys.indexes(step.args) {
                let key = add(&mut table, step.args.arg(argument))?;
                table.mentions.push(KeyMention { argument, key });
            }
            let whole = PlannedStep {
                step: at,
                item,
                mentions: first..table.mentions.len(),
                is_split: false,
                sources: None,
                home: None,
            };
            if findings.predictor.lists {
                // A listing has to see the writes of all steps before it.
                table.update(&whole.mentions, |key| key.is_central = true);
                planned.push(whole);
            } else {
                split_step(request, whole, &findings.census, &mut table, &mut planned);
            }
        }
    }
    for key in &findings.keys {
        let at = add(&mut table, key)?;
        table.keys[at].is_central = true;
    }
    Ok((table, planned))
}

/// Appends a step or its pieces, each with its home.
fn split_step<'a>(
    request: &TransactionRequest<'a>,
    whole: PlannedStep<'a>,
    census: &Census,
    table: &mut KeyTable<'a>,
    planned: &mut Vec<PlannedStep<'a>>,
) {
    let step = request.steps[whole.step];
    let piece = |mentions: Range<usize>, group, sources| PlannedStep {
        step: whole.step,
        item: whole.item,
        is_split: !mentions.is_empty(),
        mentions,
        sources,
        home: Some(group),
    };
    let groups = table.keys_at(&whole.mentions).map(|it| it.group);
    match StepSplit::of(step, groups, request.is_command) {
        StepSplit::Whole(group) => planned.push(PlannedStep {
            home: Some(group),
            ..whole
        }),
        StepSplit::ByKeys => {
            let (keys, mentions) = (&table.keys, &mut table.mentions[whole.mentions.clone()]);
            let mut start = whole.mentions.start;
            for own in by_place(mentions, |it| keys[it.key].group) {
                planned.push(piece(
                    start..start + own.len(),
                    keys[own[0].key].group,
                    None,
                ));
                start += own.len();
            }
        }
        StepSplit::BySources(sources) => {
            for (at, key) in whole.mentions.clone().zip(table.keys_at(&whole.mentions)) {
                planned.push(piece(
                    at..at + 1,
                    key.group,
                    Some(Box::new(sources.clone())),
                ));
            }
        }
        StepSplit::Everywhere => {
            planned.extend(census.shares.keys().map(|group| piece(0..0, *group, None)));
        }
        StepSplit::Central => {
            table.update(&whole.mentions, |key| key.is_central = true);
            planned.push(whole);
        }
    }
}

/// Chooses among the groups, which come with their numbers of central keys.
///
/// A commit asks the decider after all others, so a near one saves a round trip. A snapshot asks all others
/// twice, so it saves one if the decider is the only far group, and some work if it is another node's.
fn choose_decider(
    groups: &impl GroupAccess,
    all: impl Iterator<Item = (GroupId, usize)>,
    preferred: Option<GroupId>,
    is_snapshot: bool,
) -> GroupId {
    let all = all.map(|(group, central)| (group, central, groups.distance(group)));
    let all: Vec<_> = all.collect();
    let far = all.iter().filter(|it| it.2 == Distance::Far).count();
    let best = all.into_iter().min_by_key(|&(group, central, distance)| {
        let is_costly = (distance == Distance::Far) != (is_snapshot && far == 1);
        (
            // Locks wait for a lost decider, but not for a lost participant.
            !is_snapshot && groups.seems_lost(group),
            is_costly,
            preferred != Some(group),
            Reverse(central),
            // Nodes that take turns choose the same one, so each release shares the entry of a prepare.
            !groups.inherits_releases() && (distance == Distance::Here) == is_snapshot,
        )
    });
    best.map_or(ROOT_GROUP, |it| it.0)
}

/// Makes the steps central that share a key with a central one.
fn widen(steps: &mut [PlannedStep<'_>], table: &mut KeyTable<'_>) {
    // A linked list of steps for each key: `heads` and the second field point into `links`.
    let mut heads = vec![None; table.keys.len()];
    let mut links: Vec<(usize, Option<usize>)> = Vec::new();
    for (at, step) in steps.iter().enumerate().filter(|it| it.1.home.is_some()) {
        for mention in &table.mentions[step.mentions.clone()] {
            let next = heads[mention.key].replace(links.len());
            links.push((at, next));
        }
    }
    let mut unvisited = Vec::from_iter((0..heads.len()).filter(|key| table.keys[*key].is_central));
    while let Some(key) = unvisited.pop() {
        table.keys[key].is_central = true;
        while let Some(link) = heads[key] {
            let (at, next) = links[link];
            heads[key] = next;
            if steps[at].home.take().is_some() {
                unvisited.extend(
                    table.mentions[steps[at].mentions.clone()]
                        .iter()
                        .map(|it| it.key),
                );
            }
        }
    }
}

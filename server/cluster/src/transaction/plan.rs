//! Divides a transaction among the groups of its keys.
//!
//! A step runs in the group that has all its keys. MGET, MSET, DEL and their like are split into such
//! steps. What is left is *central*: commands with keys of several groups, scripts, and SORT with
//! patterns. Central steps run in the decider, which borrows the values of their keys. A step about
//! all keys runs in every group of the [`Census`].
//!
//! Queues can be long, so their commands avoid loans. XREAD is split into its streams. Outside of
//! MULTI, so is XREADGROUP, and LMOVE becomes a pop in a participant and a push in the decider; if one
//! of these pieces fails, the attempt has no effect. A pop is decided by the group of its last key: the
//! client's node has cut it off behind the first that has something.
//!
//! *Invariant: all steps that use a key run in one group, in their order.* So a step that shares a
//! key with a central one is central, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::NotServed;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::list::End;
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    CommandError, FanOut, SourceUse, Sources, finds_keys, needs_whole_groups,
};

use super::request::{RequestStep, TransactionRequest};
use super::residency;
use super::{Distance, GroupAccess};
use crate::routing::fan_out::divide;
use crate::routing::retry_policy::{SCRIPT_IN_OPEN, knows_better};

/// The groups that have all keys between them, each with its encoded share. The shares fit together
/// ([`judge`](crate::routing::listing::judge)), so the set is complete while each group still has its own.
pub type Census = BTreeMap<GroupId, Vec<u8>>;

/// What earlier attempts have found out.
#[derive(Default)]
pub(super) struct Findings {
    /// Keys that steps use without naming them.
    pub(super) keys: BTreeSet<Box<[u8]>>,
    /// Keys that are not where the directory has them.
    pub(super) hints: BTreeMap<Box<[u8]>, GroupId>,
    /// A group whose keys are too large to be lent.
    pub(super) decider: Option<GroupId>,
    /// Empty unless a step is about all keys.
    pub(super) census: Census,
}

/// A step, or what one group does of a step that is split.
pub(super) struct PlannedStep<'a> {
    /// Index into the request's steps.
    pub(super) step: usize,
    /// Indexes of the arguments that are its keys, if the step is split.
    pub(super) keys: Option<Vec<usize>>,
    /// Those of the whole step, if it is split and has any.
    sources: Option<Sources<'a>>,
    /// `None` if it is central.
    home: Option<GroupId>,
}

/// What one group does.
pub(super) struct Assignment<'a> {
    pub(super) group: GroupId,
    /// The keys that it serves and keeps.
    pub(super) kept: Vec<&'a [u8]>,
    /// Those that it lends to the decider.
    pub(super) lent: Vec<&'a [u8]>,
    pub(super) steps: Vec<PlannedStep<'a>>,
    /// Its share, if the whole group takes part.
    pub(super) share: Option<&'a [u8]>,
}

/// Who does what in one attempt.
pub(super) struct TransactionPlan<'a> {
    pub(super) decider: Assignment<'a>,
    pub(super) participants: Vec<Assignment<'a>>,
    /// True if the steps are pieces of one write that may fail.
    pub(super) is_one_command: bool,
    /// The version of the policies, if they have limited the choice of the decider; otherwise 0.
    pub(super) policies: u64,
}

type Homes<'a> = BTreeMap<&'a [u8], GroupId>;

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
    fn key_names(&self, request: &TransactionRequest<'a>) -> Vec<&'a [u8]> {
        let step = request.steps[self.step];
        match &self.keys {
            Some(keys) => keys.iter().map(|at| step.args.arg(*at)).collect(),
            None => step.keys().collect(),
        }
    }

    /// Appends its command and arguments, if it has anything to do. `popped` is the element that a
    /// participant has replied with.
    pub(super) fn put_words<'w>(
        &self,
        request: &TransactionRequest<'a>,
        popped: Option<&'w [u8]>,
        words: &mut Vec<&'w [u8]>,
    ) where
        'a: 'w,
    {
        let step = request.steps[self.step];
        let Some(keys) = &self.keys else {
            return step.args.iter().for_each(|word| words.push(word));
        };
        if let Some(sources) = &self.sources {
            let (key, number) = (step.args.arg(keys[0]), sources.number_at(keys[0]));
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
        let width = 1 + usize::from(is_mset(step));
        words.push(step.args.arg(0));
        words.extend((keys.iter().flat_map(|at| *at..at + width)).map(|at| step.args.arg(at)));
        (step.command.keys.trailing(step.args).iter()).for_each(|word| words.push(word));
    }
}

impl<'a> Assignment<'a> {
    fn new(group: GroupId, census: &'a Census) -> Self {
        Self {
            share: census.get(&group).map(Vec::as_slice),
            group,
            kept: Vec::new(),
            lent: Vec::new(),
            steps: Vec::new(),
        }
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
        let homes = locate(groups, request, findings)?;
        let census = &findings.census;
        let mut steps = split(request, &homes, census);
        let central = steps.iter().filter(|it| it.home.is_none());
        let mut central: BTreeSet<&[u8]> = central.flat_map(|it| it.key_names(request)).collect();
        central.extend(findings.keys.iter().map(|key| &**key));
        let mut all: BTreeMap<GroupId, usize> = census.keys().map(|it| (*it, 0)).collect();
        for (key, group) in &homes {
            *all.entry(*group).or_default() += usize::from(central.contains(key));
        }
        if !central.is_empty() {
            widen(request, &mut steps, &mut central);
        }
        let policies = groups.policies().filter(|_| is_logged);
        let allowed = policies
            .as_ref()
            .map(|it| residency::deciders(it, &homes, &central));
        let allowed = allowed.transpose()?.flatten();
        let may_decide = |group: &GroupId| allowed.as_ref().is_none_or(|it| it.contains(group));
        // Only the groups of a census have just answered. A silent decider would leave them all locked.
        let candidates = all.iter().map(|(group, central)| (*group, *central));
        let candidates = candidates.filter(|it| match &allowed {
            Some(allowed) => allowed.contains(&it.0),
            None => census.is_empty() || census.contains_key(&it.0),
        });
        let forced = findings.decider.filter(|it| all.contains_key(it));
        let is_one_command = !request.only_reads()
            && request.is_command
            && steps.iter().any(|it| it.sources.is_some());
        let forced = forced
            .or_else(|| Some(homes[last_list_key(request)?]))
            .filter(may_decide);
        let decider =
            forced.unwrap_or_else(|| choose_decider(groups, candidates, request.only_reads()));
        let mut all: BTreeMap<_, _> = (all.into_keys().chain([decider]))
            .map(|it| (it, Assignment::new(it, census)))
            .collect();
        for (key, group) in homes {
            let assignment = all.get_mut(&group).expect("each group was counted");
            match group != decider && central.contains(key) {
                true => assignment.lent.push(key),
                false => assignment.kept.push(key),
            }
        }
        for step in steps {
            let assignment = all.get_mut(&step.home.unwrap_or(decider));
            assignment.expect("each group was counted").steps.push(step);
        }
        Ok(Self {
            decider: all.remove(&decider).expect("it was added"),
            participants: all.into_values().collect(),
            policies: allowed.and(policies).map_or(0, |it| it.version()),
            is_one_command,
        })
    }

    /// All its groups, the decider first.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        let all = std::iter::once(&self.decider).chain(&self.participants);
        all.map(|it| it.group).collect()
    }
}

fn is_mset(step: RequestStep<'_>) -> bool {
    step.command.name == "mset" && step.args.len() % 2 == 1
}

/// The last key of a pop or a move outside of MULTI.
fn last_list_key<'a>(request: &TransactionRequest<'a>) -> Option<&'a [u8]> {
    let step = request.steps.first().filter(|_| request.is_command)?;
    match step.sources()?.usage {
        SourceUse::Read | SourceUse::ReadGroup { .. } => None,
        _ => step.keys().last(),
    }
}

/// The sources of a step that is split into one piece for each key.
fn split_sources<'a>(
    request: &TransactionRequest<'a>,
    step: RequestStep<'a>,
) -> Option<Sources<'a>> {
    step.sources().filter(|sources| match sources.usage {
        SourceUse::Read => sources.is_divisible(),
        SourceUse::ReadGroup { .. } => request.is_command && sources.is_divisible(),
        // The pieces would not check a time-out.
        SourceUse::Move { .. } => request.is_command && !step.command.name.starts_with('b'),
        SourceUse::PopList | SourceUse::PopSortedSet => false,
    })
}

/// The group of each key. A watched key stays with the group that has reported its state.
fn locate<'a>(
    groups: &impl GroupAccess,
    request: &TransactionRequest<'a>,
    findings: &'a Findings,
) -> Result<Homes<'a>, CommandError> {
    let routes = groups.routes();
    let group_of = |key: &[u8]| {
        let known = (routes.as_ref()).map_or(Some(ROOT_GROUP), |it| it.target_of(key).group())?;
        Some(findings.hints.get(key).copied().unwrap_or(known))
    };
    let mut homes: Homes<'a> =
        (request.watched.iter().map(|(group, it)| (&*it.key, *group))).collect();
    let named = request.steps.iter().flat_map(|it| it.keys());
    for key in named.chain(findings.keys.iter().map(|key| &**key)) {
        let Some(group) = homes.get(key).copied().or_else(|| group_of(key)) else {
            let is_of_script = request.runs_script() && findings.keys.contains(key);
            return Err(if is_of_script {
                SCRIPT_IN_OPEN
            } else {
                CommandError::CROSSSLOT
            });
        };
        homes.insert(key, group);
    }
    Ok(homes)
}

fn split<'a>(
    request: &TransactionRequest<'a>,
    homes: &Homes<'_>,
    census: &Census,
) -> Vec<PlannedStep<'a>> {
    let mut planned = Vec::with_capacity(request.steps.len());
    for (at, &step) in request.steps.iter().enumerate() {
        let (command, args) = (step.command, step.args);
        if needs_whole_groups(&command) {
            planned.extend(census.keys().map(|group| PlannedStep {
                step: at,
                keys: None,
                sources: None,
                home: Some(*group),
            }));
            continue;
        }
        let parts = divide(command.keys.indexes(args), |key| {
            homes[args.arg(key)].into()
        });
        let is_divisible = matches!(command.fan_out, FanOut::Sum | FanOut::Each) || is_mset(step);
        if parts.len() > 1 && is_divisible {
            planned.extend(parts.into_iter().map(|part| PlannedStep {
                step: at,
                keys: Some(part.keys),
                sources: None,
                home: part.target.group(),
            }));
            continue;
        }
        if parts.len() > 1
            && let Some(sources) = split_sources(request, step)
        {
            planned.extend(command.keys.indexes(args).map(|key| PlannedStep {
                step: at,
                keys: Some(vec![key]),
                sources: Some(sources.clone()),
                home: Some(homes[args.arg(key)]),
            }));
            continue;
        }
        let is_local = parts.len() == 1 && !command.runs_script() && !finds_keys(&command, args);
        let home = parts
            .first()
            .filter(|_| is_local)
            .and_then(|it| it.target.group());
        planned.push(PlannedStep {
            step: at,
            keys: None,
            sources: None,
            home,
        });
    }
    planned
}

/// Chooses among the groups, which come with their numbers of central keys.
///
/// A write asks the decider after all others, so a near one saves a round trip. A read asks all others
/// twice, so it saves one if the decider is the only far group, and some work if it is another node's.
fn choose_decider(
    groups: &impl GroupAccess,
    all: impl Iterator<Item = (GroupId, usize)>,
    only_reads: bool,
) -> GroupId {
    let all = all.map(|(group, central)| (group, central, groups.distance(group)));
    let all: Vec<_> = all.collect();
    let far = all.iter().filter(|it| it.2 == Distance::Far).count();
    let best = all.into_iter().min_by_key(|&(group, central, distance)| {
        let is_costly = (distance == Distance::Far) != (only_reads && far == 1);
        (
            // Locks wait for a lost decider, but not for a lost participant.
            !only_reads && groups.seems_lost(group),
            is_costly,
            Reverse(central),
            (distance == Distance::Here) == only_reads,
        )
    });
    best.map_or(ROOT_GROUP, |it| it.0)
}

/// Makes the steps central that share a key with a central one.
fn widen<'a>(
    request: &TransactionRequest<'a>,
    steps: &mut [PlannedStep<'a>],
    central: &mut BTreeSet<&'a [u8]>,
) {
    let mut users = BTreeMap::<&[u8], Vec<usize>>::new();
    for (at, step) in steps.iter().enumerate().filter(|it| it.1.home.is_some()) {
        for key in step.key_names(request) {
            users.entry(key).or_default().push(at);
        }
    }
    let mut unvisited: Vec<&[u8]> = central.iter().copied().collect();
    while let Some(key) = unvisited.pop() {
        for at in users.remove(key).unwrap_or_default() {
            if steps[at].home.take().is_some() {
                let keys = steps[at].key_names(request).into_iter();
                unvisited.extend(keys.filter(|key| central.insert(key)));
            }
        }
    }
}

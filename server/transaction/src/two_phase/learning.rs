//! Prepares the next attempt from the setbacks of the last one, or ends the transaction.

use std::collections::BTreeSet;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::max_loan_bytes;
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::{internal_request, locator::Locator};
use bailiwick_frame::RequestBuf;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::CommandError;

use super::attempt::{SLOW, Setback, reservation};
use super::commit::UNPREPARED;
use super::coordinator::{Coordinator, Ending, PlanOutline, raise_promises};
use super::extra_time::ExtraTime;
use super::predicting::PredictionStage;
use crate::access::{Distance, GroupAccess};

/// Maximum number of times that a transaction runs again because it has met further keys. From level 8,
/// runs that add a key do not count.
const MAX_DISCOVERIES: u32 = 32;

/// Number of hints that are followed without a pause, and before the directory is asked again.
const QUICK_HOPS: u32 = 3;
const MAX_HOPS: u32 = 32;
/// Number of times that the patience doubles.
const MAX_DOUBLINGS: u32 = 3;

const TOO_LARGE: CommandError = CommandError::text(
    "CROSSSLOT The keys belong to different groups, and their values are too large to be brought \
     together (16 MiB of each group); keep them under one prefix or hash tag. Nothing was done",
);
const ELUSIVE: CommandError = CommandError::text(
    "CROSSSLOT The script uses keys of different groups that it has not declared, and has met \
     further ones in each of its runs; pass them as KEYS. Nothing was done",
);
const TOO_LARGE_TO_MOVE: CommandError = CommandError::text(
    "ERR The request would copy more than 500 MiB of values between groups; give its keys one prefix \
     or hash tag, or move the data in parts. Nothing was done",
);
const MOVING: CommandError = CommandError::text(
    "TRYAGAIN Prefixes keep moving, and the request concerns all keys. Nothing was done",
);

impl<G: GroupAccess> Coordinator<'_, G> {
    /// Whether the forecast is worth another attempt after these setbacks.
    fn keeps_forecast(&self, setbacks: &[Setback]) -> bool {
        let predictor = &self.findings.predictor;
        if predictor.expects_many_keys && !predictor.lists {
            // During a rebalance, some of its keys would move in every new rehearsal.
            return setbacks.iter().all(|it| {
                matches!(
                    it,
                    Setback::UnknownDelay(..) | Setback::Overtaken | Setback::NotServed(..)
                )
            });
        }
        // A late loan says nothing against it.
        !self.request.is_batch
            && predictor.stage < PredictionStage::Held
            && matches!(setbacks, [Setback::UnknownDelay(..)])
    }

    /// Prepares the next attempt, and waits if that is of use.
    pub(super) async fn learn(
        &mut self,
        mut setbacks: Vec<Setback>,
        outline: &PlanOutline,
    ) -> Result<(), Ending> {
        let involved = &outline.involved;
        self.findings.predictor.drop_refused_pins(&setbacks);
        let was_wrong = !self.keeps_forecast(&setbacks)
            && (self.findings.predictor).learn(&mut setbacks, self.groups.hints());
        self.effort.mismatches += u32::from(was_wrong);
        if was_wrong {
            // The next rehearsal holds the keys, which no snapshot could read.
            self.snapshots_left = 0;
        }
        let ending = setbacks.iter().find_map(|setback| match setback {
            Setback::Changed => Some(Ending::Changed),
            Setback::Failed(_, error) if *error == UNPREPARED => None,
            Setback::Failed(_, error) => Some(Ending::Failed(error.clone())),
            Setback::Uncertain(error) => Some(Ending::Uncertain(error.clone())),
            // Only batches get these, and cut items instead.
            Setback::Excluded(_) | Setback::Awaited(_) | Setback::Silent(_) => {
                Some(Ending::Failed(UNEXPECTED_REPLY))
            }
            _ => None,
        });
        // After the last attempt, the participants are told so; the decider reserves only for another.
        if let Some(ending) = ending {
            return Err(ending);
        }
        self.reserved
            .extend(involved.iter().filter(|_| !self.effort.is_snapshot));
        let (before, mut waits, mut reason) = (self.effort, false, SLOW);
        let mut large = Vec::new();
        for setback in setbacks {
            match setback {
                Setback::Conflict(key) => {
                    rare::mark("transaction-met-lock");
                    self.findings.conflicts.insert(key.clone());
                    (self.effort.conflicts, waits) = (before.conflicts + 1, true);
                    reason =
                        CommandError::composed(NotServed::Locked { key: key.into() }.to_string());
                }
                Setback::Overtaken if before.is_snapshot => {
                    self.effort.conflicts = before.conflicts + 1
                }
                Setback::Overtaken => {
                    rare::mark("transaction-aborted-by-participant");
                    self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
                }
                Setback::NotServed(asks @ NotServed::Asks { .. }, _) => {
                    return Err(Ending::Asks(asks));
                }
                Setback::NotServed(not_served, keys) => {
                    rare::mark("transaction-met-move");
                    if let NotServed::Held { prefix } = &not_served
                        && self.findings.predictor.lists
                        && self
                            .groups
                            .policies()
                            .is_some_and(|it| it.within(prefix).is_some())
                    {
                        // A listing has met confined keys. As a key, the prefix brings in their rule.
                        self.findings.predictor.needed.insert(prefix[..].into());
                        self.findings.keys.insert(prefix[..].into());
                    }
                    self.effort.detours = before.detours + 1;
                    reason = CommandError::composed(not_served.to_string());
                    waits |= !self.relocate(keys, &not_served).await?;
                }
                Setback::Outdated => {
                    self.effort.detours = before.detours + 1;
                    (self.needs_census, reason) = (true, MOVING);
                }
                Setback::Missing(keys) => {
                    let is_progress = keys.iter().any(|key| !self.findings.keys.contains(key));
                    self.counted_discoveries +=
                        u32::from(!is_progress || self.level.lacks(Feature::TRANSACTION_CALLS));
                    self.effort.discoveries += 1;
                    self.findings.keys.extend(keys);
                }
                Setback::FunctionsHeld => {
                    // It lines up again, so that it keeps nothing waiting that could run.
                    self.withdraw();
                    self.groups.end_turn();
                    (self.priority, waits) = (None, true);
                }
                // The predictor has dropped the forecast, whose pinned times end with the holds.
                Setback::SeemsLost { group, key } => {
                    self.withdraw();
                    self.groups.end_turn();
                    // With a key, a dropped group says that it has moved, and an error names its prefix.
                    let priority = self.priority.unwrap_or_default();
                    let write = reservation(priority, key.as_deref().into_iter());
                    self.reserved.insert(group);
                    let answer = self.lost_groups.await_answer(self.groups, group, &write);
                    if Box::pin(answer).await.map_err(Ending::Failed)? {
                        // It lines up again, or all that have waited for a hot key would conflict.
                        self.withdraw();
                        self.priority = None;
                    } else {
                        (waits, reason, self.extra_time) = (true, UNPREPARED, ExtraTime::none());
                    }
                }
                Setback::NeedsAllKeys => self.needs_census = true,
                Setback::Undone { error, .. } if self.request.is_command => {
                    return Err(Ending::Failed(error));
                }
                // The predictor has dealt with these.
                Setback::Large(_) | Setback::Mismatch { .. } | Setback::Undone { .. } => {}
                Setback::TooLarge(group) => large.push(group),
                Setback::NeedsRoom(sizes) => raise_promises(&mut self.findings.promises, sizes),
                Setback::UnknownDelay(group, time_ms) => {
                    (self.decider_time, self.late_decider) = (Some((group, time_ms)), Some(group));
                    // Reservations have to last from one such slow attempt to the next.
                    self.doublings = self.doublings.max(1);
                }
                // A healthy group's answer is lost, too, if this node catches up from a checkpoint.
                Setback::Failed(group, unprepared) => {
                    self.lost_groups.note_silence(group);
                    (waits, reason, self.extra_time) = (true, unprepared, ExtraTime::none());
                }
                Setback::Changed
                | Setback::Excluded(_)
                | Setback::Awaited(_)
                | Setback::Silent(_)
                | Setback::Uncertain(_) => unreachable!("these end the transaction"),
            }
        }
        if !large.is_empty() {
            self.make_room(&large, outline)?;
        }
        if before.is_snapshot && self.effort.conflicts > before.conflicts {
            // Keys that change within one round trip between regions will do so again. But a read that
            // takes locks because of its client's last ones would make the next read do the same.
            let is_expected = std::mem::take(&mut self.expects_lock) && waits;
            let is_far = involved
                .iter()
                .any(|it| self.groups.distance(*it) == Distance::Far);
            self.snapshots_left = match is_far && !is_expected {
                true => 0,
                false => self.snapshots_left.saturating_sub(1),
            };
        }
        if self.counted_discoveries > MAX_DISCOVERIES {
            return Err(Ending::Failed(ELUSIVE));
        }
        if waits {
            self.extra_time.note_wait(self.groups);
        }
        self.extra_time.grant(self.groups, self.findings.keys.len());
        if self.groups.is_late() {
            return Err(Ending::Failed(reason));
        }
        if waits {
            self.groups.pause(self.backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Looks for keys elsewhere. False if it is better to wait first.
    pub(super) async fn relocate(
        &mut self,
        keys: BTreeSet<Box<[u8]>>,
        not_served: &NotServed,
    ) -> Result<bool, Ending> {
        // The state that WATCH saw means nothing to another group.
        let is_gone = |key: &[u8]| keys.contains(key);
        if self.request.watched.iter().any(|(_, it)| is_gone(&it.key)) {
            return Err(Ending::Changed);
        }
        // Groups with outdated knowledge could name each other for long.
        if self.effort.detours.is_multiple_of(MAX_HOPS) {
            self.findings.hints.clear();
            self.findings.child_homes.clear();
        }
        let children = self.children_among(&keys, not_served);
        let mut is_known = self.findings.relocate(self.groups, keys, not_served);
        if let Some(locator) = children {
            is_known |= self.locate(locator).await?;
        }
        Ok(is_known && self.effort.detours <= QUICK_HOPS)
    }

    /// The search for all children of the request, if one of them was not where it was expected.
    fn children_among(
        &self,
        gone: &BTreeSet<Box<[u8]>>,
        not_served: &NotServed,
    ) -> Option<Locator> {
        let routes = self.groups.routes()?;
        let child_of = |key| routes.view().children().child_of(key);
        gone.iter()
            .map(|it| &**it)
            .chain([not_served.prefix()])
            .find_map(child_of)?;
        let keys = self
            .request
            .keys_to_locate()
            .into_iter()
            .chain(self.findings.keys.iter().map(|it| &**it));
        // Only a rehearsal asks for other keys, perhaps after a wrong guess. These get no homes.
        let named = BTreeSet::from_iter(self.request.keys());
        let unplanned = gone.difference(&self.findings.keys).map(|it| &**it);
        let guessed = Vec::from_iter(unplanned.filter(|it| !named.contains(it)));
        let creates = !self.effort.is_snapshot && guessed.is_empty();
        let children = keys
            .chain(guessed)
            .chain([not_served.prefix()])
            .filter_map(child_of)
            .collect();
        matches!(not_served, NotServed::Gone { .. })
            .then(|| Locator::new(routes.view(), children, creates))
    }

    /// Finds the homes of children; false if there was no news.
    async fn locate(&mut self, mut locator: Locator) -> Result<bool, Ending> {
        let groups = self.groups;
        while let Some((group, command)) = groups.routes().and_then(|it| locator.request(it.view()))
        {
            let sent = groups.send(group, &RequestBuf::of(command.iter().map(Vec::as_slice)));
            let answer = internal_request::parse(&sent.await.replies);
            groups
                .routes()
                .into_iter()
                .for_each(|it| locator.answered(it.view(), answer.clone()));
        }
        if let Some(error) = locator.error() {
            return Err(Ending::Failed(CommandError::composed(error)));
        }
        let Some(routes) = groups.routes() else {
            return Ok(false);
        };
        for key in self
            .request
            .keys()
            .into_iter()
            .chain(self.findings.keys.iter().map(|it| &**it))
        {
            let home = routes
                .view()
                .children()
                .child_of(key)
                .and_then(|it| locator.homes.get(it));
            self.findings
                .hints
                .extend(home.map(|home| (key.into(), *home)));
        }
        let homes = locator.homes.iter();
        (self.findings.child_homes).extend(homes.map(|(child, home)| (child[..].into(), *home)));
        Ok(!locator.homes.is_empty())
    }

    /// Lets a group with large values decide, or else lend them.
    pub(super) fn make_room(
        &mut self,
        large: &[GroupId],
        outline: &PlanOutline,
    ) -> Result<(), Ending> {
        let (decider, lenders) = (outline.involved[0], &outline.lenders[..]);
        let is_first = self.findings.decider.is_none() && large.len() == 1;
        if !is_first && self.loan_bytes < self.max_loan_bytes {
            // Up to here, loans cost less than the further round trips of a rehearsal.
            if self.level.has(Feature::NARROWED_SETS)
                && self.request.may_narrow()
                && self.findings.predictor.begin_narrowing()
            {
                return Ok(());
            }
            self.loan_bytes = self.max_loan_bytes;
            return Ok(());
        }
        self.tried
            .extend((self.loan_bytes == self.max_loan_bytes).then_some(decider));
        // What is too large for the decider are the changes of borrowed keys.
        let candidates = if large == [decider] { lenders } else { large };
        let next = candidates.iter().find(|it| !self.tried.contains(it));
        let error = match self.level.has(Feature::TRANSACTION_CALLS) {
            _ if self.max_loan_bytes < max_loan_bytes(self.level) => {
                CommandError::composed(format!(
                    "OOM The request would copy more than {} MiB of values between groups, which is all that \
                 maxmemory leaves room for; raise that, give its keys one prefix or hash tag, or move the \
                 data in parts. Nothing was done",
                    self.max_loan_bytes >> 20
                ))
            }
            true => TOO_LARGE_TO_MOVE,
            false => TOO_LARGE,
        };
        self.findings.decider = Some(*next.ok_or(Ending::Failed(error))?);
        Ok(())
    }
}

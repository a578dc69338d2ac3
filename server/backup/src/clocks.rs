//! [`ClockHistory`]: how the moments of a stream relate to its wall time.
//!
//! The two are equal until wall clocks are *stepped*, or moments *jump* because a node hears of a
//! later one. Each upload samples the difference, and the head lists its changes.

use std::time::Duration;

use bailiwick_replication::steady_clock::STEP_MS;
use serde::{Deserialize, Serialize};

use crate::moment::{Moment, RecoveryPoint};

const MAX_RECORDS: usize = 64;
/// Smaller changes of the lead are not recorded.
const NOISE_MS: i64 = 20;
/// Shorter pauses between two uploaders are not recorded.
const PAUSE_MS: i64 = 600_000;
/// A step that is undone within this time was an error.
const MAX_ERROR_MS: i64 = 24 * 3_600_000;
/// This close to a step that was not undone, the clock on either side of it may be the right one.
const DOUBT_MS: i64 = 3_600_000;
/// How far a reader's clock may be from the end of a running backup.
const READER_SKEW_MS: i64 = 10_000;

/// The clocks of a stream from a moment on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ClockRecord {
    from: i64,
    /// Moments minus wall time.
    lead_ms: i64,
    /// What converts stored deadlines to wall time.
    offset_ms: i64,
    /// The moments that were skipped just before `from`. Negative if they have missed a downtime.
    jump_ms: i64,
    /// The moments just before `from` that no monotonic clock has measured, including a jump.
    unmeasured_ms: i64,
}

impl ClockRecord {
    /// The step of the wall clock between the previous record and this one.
    fn step_ms(&self, previous: &Self) -> i64 {
        self.jump_ms - (self.lead_ms - previous.lead_ms)
    }
}

/// The clocks of a stream at a seal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockSample {
    /// Moments minus wall time.
    pub lead_ms: i64,
    /// What converts stored deadlines to wall time.
    pub offset_ms: i64,
}

/// Records in the order of their moments. The first also applies to all earlier ones. Without any,
/// moments are wall time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockHistory(Vec<ClockRecord>);

/// What a wall time means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TranslatedTime {
    pub moment: Moment,
    /// Other moments that it could mean.
    pub others: Vec<Moment>,
    /// True if it was read by a clock from before or after a step.
    pub is_inferred: bool,
    /// Set if `moment` is only that of a step over this time: its moments by the clocks from before
    /// and after the step, which may be outside the backup.
    pub skipped: Option<[Moment; 2]>,
}

impl ClockHistory {
    /// The history of a single sample.
    #[must_use]
    pub fn of(at: Moment, sample: ClockSample) -> Self {
        let record = (sample != ClockSample::default()).then(|| ClockRecord {
            from: at.0,
            lead_ms: sample.lead_ms,
            offset_ms: sample.offset_ms,
            ..ClockRecord::default()
        });
        Self(Vec::from_iter(record))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn last_sample(&self) -> ClockSample {
        let ClockRecord {
            lead_ms, offset_ms, ..
        } = self.record_at(Moment::END);
        ClockSample { lead_ms, offset_ms }
    }

    /// Whether the last samples differ by no more than skew.
    pub(crate) fn ends_like(&self, other: &Self) -> bool {
        let (own, other) = (self.last_sample(), other.last_sample());
        own.offset_ms == other.offset_ms && (own.lead_ms - other.lead_ms).abs() <= 2 * STEP_MS
    }

    /// Adds a sample. `elapsed_ms` is the time since the one at `previous`, if that was measured.
    pub(crate) fn add_sample(
        &mut self,
        previous: Moment,
        at: Moment,
        sample: ClockSample,
        elapsed_ms: Option<i64>,
    ) {
        let (last, passed_ms) = (self.record_at(Moment::END), at.0 - previous.0);
        let (lead_change, offset_change) = (
            sample.lead_ms - last.lead_ms,
            sample.offset_ms - last.offset_ms,
        );
        let jump_ms = match elapsed_ms {
            Some(elapsed_ms) => (passed_ms - elapsed_ms).max(0),
            // Wall time has gone back.
            None if lead_change + offset_change > passed_ms => 0,
            None => lead_change + offset_change,
        };
        let jump_ms = if jump_ms.abs() > STEP_MS { jump_ms } else { 0 };
        let is_pause = elapsed_ms.is_none() && passed_ms > PAUSE_MS;
        if lead_change.abs() <= NOISE_MS && offset_change == 0 && jump_ms == 0 && !is_pause {
            return;
        }
        if self.is_empty() {
            self.0.push(last);
        }
        let from = if jump_ms < 0 && !is_pause {
            previous.0 + 1
        } else {
            at.0
        };
        self.0.push(ClockRecord {
            from: from.max(last.from + 1),
            lead_ms: sample.lead_ms,
            offset_ms: sample.offset_ms,
            jump_ms,
            unmeasured_ms: if is_pause { passed_ms } else { jump_ms.max(0) },
        });
        if self.0.len() > MAX_RECORDS {
            // Small and old changes matter least.
            let age_per_change = |index: &usize| {
                let (before, it) = (self.0[index - 1], self.0[*index]);
                (at.0 - it.from) / (1 + it.step_ms(&before).abs() + it.jump_ms.abs())
            };
            let least = (1..MAX_RECORDS).rev().max_by_key(age_per_change);
            self.0.remove(least.unwrap_or(1));
        }
    }

    /// Takes over the records of a later head.
    pub(crate) fn overlay(&mut self, later: &Self) {
        let first = later.0.first().map_or(i64::MAX, |it| it.from);
        if self.is_empty() {
            self.0.push(ClockRecord::default());
        }
        self.0.retain(|it| it.from < first);
        self.0.extend(&later.0);
    }

    /// The history without the steps that were undone.
    fn corrected(&self) -> Self {
        let mut all = self.0.clone();
        for first in 1..all.len() {
            let (mut errors, mut sum, mut skipped_ms) = (Vec::new(), 0_i64, -all[first].jump_ms);
            for pair in all[first - 1..].windows(2) {
                skipped_ms += pair[1].jump_ms;
                if pair[1].from - all[first].from - skipped_ms > MAX_ERROR_MS {
                    break;
                }
                sum += pair[1].step_ms(&pair[0]);
                if sum.abs() <= STEP_MS {
                    break;
                }
                errors.push(sum);
            }
            if sum.abs() <= STEP_MS {
                let offset_ms = all[first - 1].offset_ms;
                for (record, error_ms) in all[first..].iter_mut().zip(errors) {
                    (record.lead_ms, record.offset_ms) = (record.lead_ms + error_ms, offset_ms);
                }
            }
        }
        Self(all)
    }

    /// The moments of the steps that were not undone.
    pub(crate) fn lasting_steps(&self) -> Vec<Moment> {
        let all = self.corrected().0;
        let steps = all
            .windows(2)
            .filter(|it| it[1].step_ms(&it[0]).abs() > STEP_MS);
        steps.map(|it| Moment(it[1].from)).collect()
    }

    fn index_at(&self, at: Moment) -> usize {
        self.0.iter().rposition(|it| it.from <= at.0).unwrap_or(0)
    }

    fn record_at(&self, at: Moment) -> ClockRecord {
        self.0.get(self.index_at(at)).copied().unwrap_or_default()
    }

    /// The first moment of a record, and the one after its last if there had been no jump.
    fn bounds(&self, index: usize) -> (i64, i64) {
        let start = if index == 0 { 0 } else { self.0[index].from };
        let next = self.0.get(index + 1);
        (start, next.map_or(i64::MAX, |it| it.from - it.jump_ms))
    }

    fn shown_ms(&self, at: Moment) -> i64 {
        let end = self.bounds(self.index_at(at)).1;
        at.0.min(end).saturating_sub(self.record_at(at).lead_ms)
    }

    /// The wall time of a moment. During an error that was undone, that is the true time.
    #[must_use]
    pub fn wall(&self, at: Moment) -> Moment {
        Moment(self.corrected().shown_ms(at))
    }

    /// The argument of `--at` that selects exactly this moment.
    #[must_use]
    pub fn point(&self, at: Moment) -> RecoveryPoint {
        let wall = self.wall(at);
        let is_plain = wall == at && self.lasting_steps().is_empty();
        RecoveryPoint {
            wall,
            exact: (!is_plain).then_some(at),
        }
    }

    /// Translates a wall time, for a backup from `first` to `last`. The result may be outside it.
    #[must_use]
    pub fn translate(&self, wall: Moment, first: Moment, last: Moment) -> TranslatedTime {
        let corrected = self.corrected();
        let (mut shown, mut inferred) = (Vec::new(), Vec::new());
        for (index, record) in corrected.0.iter().enumerate() {
            let ((start, end), next) = (self.bounds(index), corrected.0.get(index + 1));
            let by_clock = |error_ms: i64, low: i64, high: i64| {
                let at = wall.0 + record.lead_ms + error_ms;
                let is_inside = (start.max(low)..end.min(high)).contains(&at);
                is_inside.then(|| Moment(next.map_or(at, |it| at.min(it.from - 1))))
            };
            shown.extend(by_clock(0, start, end));
            inferred.extend(by_clock(self.0[index].lead_ms - record.lead_ms, start, end));
            if let Some(previous) = corrected.0[..index].last() {
                inferred.extend(by_clock(record.step_ms(previous), start, start + DOUBT_MS));
            }
            if let Some(next) = next {
                inferred.extend(by_clock(-next.step_ms(record), end - DOUBT_MS, end));
            }
        }
        // A time that no clock has shown is that of the step over it.
        let mut pairs = corrected.0.windows(2);
        let gap = pairs.find(|it| shown.is_empty() && it[1].from - it[1].lead_ms > wall.0);
        let fallback = shown
            .last()
            .copied()
            .or(gap.map(|it| Moment(it[1].from - 1)));
        let is_covered =
            |it: &Moment| first <= *it && it.0.saturating_sub(READER_SKEW_MS) <= last.0;
        shown.retain(is_covered);
        inferred.retain(is_covered);
        let is_inferred = shown.is_empty() && !inferred.is_empty();
        let skipped = gap
            .filter(|it| !is_inferred && it[1].step_ms(&it[0]) > STEP_MS)
            .map(|it| [it[0].lead_ms + it[1].jump_ms, it[1].lead_ms - it[1].jump_ms])
            .map(|leads| leads.map(|it| Moment(wall.0 + it)));
        let mut others = if is_inferred { inferred } else { shown };
        others.sort_unstable();
        let moment = others.pop().or(fallback).unwrap_or(wall);
        // A downtime has only one moment, so the two sides of a step can be close together.
        let lead_ms = |at| corrected.record_at(at).lead_ms;
        others.retain(|it| (moment.0 - it.0).max(lead_ms(moment) - lead_ms(*it)) > STEP_MS);
        TranslatedTime {
            moment,
            others,
            is_inferred,
            skipped,
        }
    }

    /// The stream's steady time at a moment.
    pub(crate) fn steady_ms(&self, at: Moment) -> i64 {
        self.shown_ms(at)
            .saturating_sub(self.record_at(at).offset_ms)
    }

    /// What converts the deadlines of a moment to the clock that shows `now`. The stream ends at
    /// `last`. Of two possible offsets this is the one that lets keys live longer. An offset that
    /// leads into the reader's future is impossible. `witness` has [credible](Self::is_credible) clocks.
    pub(crate) fn offset_ms(
        &self,
        at: Moment,
        last: Moment,
        now: Moment,
        witness: Option<&Self>,
    ) -> i64 {
        let corrected = self.corrected();
        let (all, latest_ms) = (&corrected.0, self.last_sample().offset_ms);
        // An open prefix refines its offset after a step.
        let before = all
            .iter()
            .rposition(|it| (it.offset_ms - latest_ms).abs() > STEP_MS);
        let since = all
            .get(before.map_or(0, |it| it + 1))
            .map_or(0, |it| it.from);
        // A stream that began during an error has recorded only its correction.
        if before.is_some() && witness.is_some_and(|it| self.shares_step(it, since)) {
            return latest_ms;
        }
        // The backup may have ended during an error.
        let most_ms = now.0.saturating_sub(self.steady_ms(last));
        let is_ahead = latest_ms - READER_SKEW_MS > most_ms;
        // If it has also begun during the error, its moments show how far steady time is behind.
        let lag_ms = last.0 - self.steady_ms(last);
        let previous_ms = match before {
            Some(index) => all[index].offset_ms,
            None if is_ahead && lag_ms - STEP_MS <= most_ms => lag_ms.max(0),
            None => 0,
        };
        // A reader's clock that is somewhat slow says nothing against a much larger step.
        let is_impossible = |offset_ms: i64, other_ms: i64, moment: Moment| {
            let slack_ms = READER_SKEW_MS.max((offset_ms - other_ms) / 2);
            offset_ms - slack_ms > now.0.saturating_sub(self.steady_ms(moment))
        };
        let is_doubtful = previous_ms > latest_ms && last.0 - since < DOUBT_MS;
        let is_undone = previous_ms - STEP_MS <= most_ms
            && (is_doubtful || is_impossible(latest_ms, previous_ms, last));
        let settled_ms = if is_undone { previous_ms } else { latest_ms };
        let then_ms = corrected.record_at(at).offset_ms;
        let own_ms =
            match before.is_some() && at.0 < since && !is_impossible(then_ms, settled_ms, at) {
                true => settled_ms.max(then_ms),
                false => settled_ms,
            };
        witness
            .map(|it| self.raised_offset_ms(own_ms, at, it))
            .filter(|it| it - READER_SKEW_MS <= most_ms)
            .unwrap_or(own_ms)
    }

    /// Whether moments have jumped far by `at`, unknown to a stream that ends at `last`.
    pub(crate) fn has_jump_between(&self, last: Moment, at: Moment) -> bool {
        self.0.iter().any(|it| {
            it.jump_ms > READER_SKEW_MS && it.from - it.jump_ms > last.0 && it.from <= at.0
        })
    }

    /// Whether another stream's clocks were also stepped at about `from`, and end with the same time.
    fn shares_step(&self, other: &Self, from: i64) -> bool {
        let is_step = |it: &[ClockRecord]| {
            (it[1].from - from).abs() <= READER_SKEW_MS && it[1].step_ms(&it[0]).abs() > STEP_MS
        };
        // A node of an open prefix may have the right time before it has the right offset.
        let has_own = self
            .0
            .windows(2)
            .rfind(|it| is_step(it))
            .is_some_and(|it| it[1].from <= from);
        has_own
            && other.0.windows(2).any(is_step)
            && (self.last_sample().lead_ms - other.last_sample().lead_ms).abs() <= STEP_MS
    }

    /// Whether nothing speaks against the wall time of a stream that ends at `last`.
    pub(crate) fn is_credible(&self, last: Moment, now: Moment) -> bool {
        self.lasting_steps().is_empty() && self.wall(last).0 - READER_SKEW_MS <= now.0
    }

    /// Raises an offset if this stream's clocks have stayed far behind those of another.
    fn raised_offset_ms(&self, offset_ms: i64, at: Moment, witness: &Self) -> i64 {
        let (own, other) = (self.last_sample(), witness.last_sample());
        // Below level 8, a step back changes neither the offset nor the time of deadlines.
        let pairs = self.0.windows(2).take(self.index_at(at));
        let ignored = pairs.map(|it| it[1].step_ms(&it[0]) - (it[1].offset_ms - it[0].offset_ms));
        let steady_ms = self.steady_ms(at) - ignored.sum::<i64>().min(0);
        // Streams record a jump at different moments, so one comparison could mislead.
        let raised_ms =
            (witness.wall(at).0 - steady_ms).min(own.offset_ms + own.lead_ms - other.lead_ms);
        match raised_ms - offset_ms > READER_SKEW_MS {
            true => raised_ms,
            false => offset_ms,
        }
    }

    /// The latest moment up to which all are older than `age`, both by measured and by wall time.
    /// A step stops counting a day after it has reached that age, or it could end pruning for years.
    pub(crate) fn older_than(&self, age: Duration, now: Moment) -> Moment {
        let mut limit = now.before(age).0;
        for record in self.0.iter().rev() {
            if record.from > limit {
                limit -= record.unmeasured_ms;
            }
        }
        let (corrected, wall_limit) = (self.corrected(), self.wall(now).before(age).0);
        let young = corrected
            .0
            .iter()
            .enumerate()
            .filter_map(|(index, record)| {
                let (start, end) = self.bounds(index);
                let first = start.max(wall_limit + record.lead_ms);
                (first < end && end > limit - MAX_ERROR_MS).then_some(first)
            });
        Moment(young.fold(limit, i64::min).max(0))
    }

    /// What clocks show at this moment that have missed some jumps, and the wall time.
    pub(crate) fn aliases(&self, at: Moment) -> impl Iterator<Item = Moment> {
        let earlier = self.0.iter().rev().scan(at, |at, record| {
            at.0 -= record.unmeasured_ms;
            Some(*at)
        });
        earlier.chain([at, self.wall(at)])
    }
}

#[cfg(test)]
mod tests;

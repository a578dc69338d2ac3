//! The steady time of a prefix, which versions and expiries carry.
//!
//! It is the visible time of [`Clock`](crate::clock::Clock) minus an offset that takes up all steps.
//! A node that knows it keeps it by its boot clock, and needs no peer for that. A node that is new
//! or has rebooted can only estimate it, so the time that has *run* longest prevails.
//!
//! *Invariants:*
//! * No step of the visible time moves a running time, and no estimate replaces it.
//! * The offset is exactly 0 while the two times are within `STEP_MS`.
//! * The age of a time is passed on with it, so it outlives the nodes that have started it.
//!
//! A `lead` is a time minus the boot clock, and so stays constant while time passes.

use bailiwick_keyspace::ClockOffset;

use crate::clock::{AGREED_MS, NEAR_MS, offset_of as lead_of};
use crate::codec::{Input, put_numbers};
use crate::config::Now;

/// A larger move of the visible time is a step. The same as in groups.
const STEP_MS: i64 = 500;
/// Smaller differences shrink by a millisecond in this time.
const SLEW_EVERY_MS: u64 = 100;
/// Boot clocks drift apart by less than a millisecond in this time.
const DRIFT_EVERY_MS: i64 = 1000;

/// What a node tells its peers and its disk about the steady time.
#[derive(Clone, Copy)]
pub(crate) struct TimeClaim {
    /// False if a member that has not answered may know of another time.
    is_informed: bool,
    /// For how long the time has run. Without this, the rest is only the last that is known of it.
    age_ms: Option<u64>,
    pub time_ms: u64,
    pub offset: ClockOffset,
}

/// A [`TimeClaim`] on disk, with what continues it within the same boot.
#[derive(Clone, Copy)]
pub(crate) struct TimeNote {
    pub claim: TimeClaim,
    pub boot: u64,
    boot_ms: u64,
    lead: i64,
    pub offset: ClockOffset,
}

#[derive(Clone, Copy)]
enum Footing {
    /// The time has at least this lead, and last had this offset.
    Estimated(i64, ClockOffset),
    /// By the boot clock; negative if another node has started it before this one's boot.
    RunningSince(i64),
}

#[derive(Clone)]
pub(crate) struct SteadyTime {
    pub offset: ClockOffset,
    /// The offset before the last step, to which it returns exactly if that is undone.
    previous: ClockOffset,
    lead: i64,
    footing: Footing,
    is_informed: bool,
    visible: Now,
}

impl TimeClaim {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.push(self.is_informed.into());
        let age = self.age_ms.map_or(0, |it| it + 1);
        put_numbers(out, &[age, self.time_ms, self.offset.0.cast_unsigned()]);
    }

    pub(crate) fn take(input: &mut Input<'_>) -> Option<Self> {
        Some(Self {
            is_informed: input.flag()?,
            age_ms: input.number()?.checked_sub(1),
            time_ms: input.number()?,
            offset: ClockOffset(take_difference(input)?),
        })
    }

    /// The footing of a claim that was made at this time of the boot clock.
    fn footing(&self, boot_ms: u64) -> Footing {
        match self.age_ms {
            Some(age_ms) => Footing::RunningSince(-lead_of(age_ms, boot_ms)),
            None => Footing::Estimated(lead_of(self.time_ms, boot_ms), self.offset),
        }
    }
}

impl TimeNote {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.claim.put(out);
        put_numbers(out, &[self.boot, self.boot_ms]);
        put_numbers(out, &[self.lead, self.offset.0].map(i64::cast_unsigned));
    }

    pub(crate) fn take(input: &mut Input<'_>) -> Option<Self> {
        Some(Self {
            claim: TimeClaim::take(input)?,
            boot: input.number()?,
            boot_ms: input.number()?,
            lead: take_difference(input)?,
            offset: ClockOffset(take_difference(input)?),
        })
    }

    /// Whether a start would now go wrong with what was `recorded`.
    pub(crate) fn outdates(&self, recorded: &Self) -> bool {
        let exact = |it: &Self| (it.boot, it.offset, it.claim.is_informed);
        let [since, recorded_since] =
            [self, recorded].map(|it| it.claim.footing(it.boot_ms).since());
        exact(self) != exact(recorded)
            || (self.lead - recorded.lead).abs() > NEAR_MS
            || since < recorded_since - AGREED_MS
    }
}

impl Footing {
    /// An estimate is younger than any running time.
    fn since(self) -> i64 {
        match self {
            Self::Estimated(..) => i64::MAX,
            Self::RunningSince(since) => since,
        }
    }
}

impl SteadyTime {
    /// For a node that knows only by how much its own clock has been stepped.
    pub(crate) fn new(visible: Now, stepped_ms: i64) -> Self {
        let mut time = Self::without_offset(visible);
        time.is_informed = false;
        if stepped_ms.abs() > STEP_MS {
            time.footing = Footing::Estimated(time.lead - stepped_ms, ClockOffset(stepped_ms));
            time.estimate();
        }
        time
    }

    /// For a prefix whose keys carry the visible time, as they do below level 8.
    pub(crate) fn without_offset(visible: Now) -> Self {
        Self {
            offset: ClockOffset::ZERO,
            previous: ClockOffset::ZERO,
            lead: lead_of(visible.unix_ms, visible.steady_ms),
            footing: Footing::Estimated(lead_of(0, visible.steady_ms), ClockOffset::ZERO),
            is_informed: true,
            visible,
        }
    }

    /// Continues after a start. The time has reached `reached_ms`, if that is later than the note.
    pub(crate) fn resume(
        visible: Now,
        note: &TimeNote,
        boot: Option<u64>,
        reached_ms: u64,
    ) -> Self {
        let mut time = Self::without_offset(visible);
        time.is_informed = note.claim.is_informed;
        if boot == Some(note.boot) && note.boot_ms <= visible.steady_ms {
            time.footing = note.claim.footing(note.boot_ms);
            (time.lead, time.offset) = (note.lead, note.offset);
        } else {
            let floor = lead_of(note.claim.time_ms.max(reached_ms), visible.steady_ms);
            time.footing = Footing::Estimated(floor, note.claim.offset);
            time.estimate();
        }
        time
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.footing, Footing::RunningSince(_))
    }

    /// Makes an estimate the running time.
    pub(crate) fn start(&mut self, has_heard_all: bool) {
        self.is_informed |= has_heard_all;
        self.footing = Footing::RunningSince(self.footing.since().min(self.boot_ms()));
    }

    /// Takes the visible time, and returns the steady time.
    pub(crate) fn advance(&mut self, visible: Now) -> Now {
        let slew_ms = (visible.steady_ms / SLEW_EVERY_MS)
            .saturating_sub(self.visible.steady_ms / SLEW_EVERY_MS)
            .cast_signed();
        self.visible = visible;
        let measured = ClockOffset(self.visible_lead() - self.lead);
        let mut known = [ClockOffset::ZERO, self.offset, self.previous].into_iter();
        let offset = known.find(|it| self.fits(*it, visible)).unwrap_or(measured);
        if offset != self.offset {
            self.previous = std::mem::replace(&mut self.offset, offset);
        }
        // Slowly, because a step can arrive in several small moves of the median.
        self.lead += (measured.0 - offset.0).clamp(-slew_ms, slew_ms);
        if offset == ClockOffset::ZERO {
            return visible;
        }
        Now {
            unix_ms: visible.steady_ms.saturating_add_signed(self.lead),
            ..visible
        }
    }

    /// Whether a clock shows what it would without the last step.
    pub(crate) fn is_step_undone(&self, clock: Now) -> bool {
        self.offset != ClockOffset::ZERO
            && (self.fits(ClockOffset::ZERO, clock) || self.fits(self.previous, clock))
    }

    pub(crate) fn claim(&self) -> TimeClaim {
        let (age_ms, lead, offset) = match self.footing {
            Footing::Estimated(floor, offset) => (None, floor, offset),
            Footing::RunningSince(since) => {
                (Some(self.boot_ms().abs_diff(since)), self.lead, self.offset)
            }
        };
        TimeClaim {
            is_informed: self.is_informed,
            age_ms,
            time_ms: self.visible.steady_ms.saturating_add_signed(lead),
            offset,
        }
    }

    pub(crate) fn note(&self, boot: Option<u64>) -> TimeNote {
        TimeNote {
            claim: self.claim(),
            boot: boot.unwrap_or_default(),
            boot_ms: self.visible.steady_ms,
            lead: self.lead,
            offset: self.offset,
        }
    }

    /// Takes the claim in an answer that has just arrived. [`SteadyTime::estimate`] must follow.
    pub(crate) fn hear(&mut self, claim: &TimeClaim, asked_at_ms: u64) {
        let theirs = claim.footing(self.visible.steady_ms);
        let prevails = match (self.footing, theirs) {
            _ if claim.is_informed != self.is_informed => claim.is_informed,
            (Footing::Estimated(own, _), Footing::Estimated(floor, _)) => floor > own,
            (Footing::RunningSince(own), Footing::RunningSince(since))
                if (own - since).abs() <= AGREED_MS + (self.boot_ms() - own) / DRIFT_EVERY_MS =>
            {
                // Each node has measured the offset by itself, and all must pick the same.
                let rank = |it: ClockOffset| (it.0.abs(), it);
                self.footing = Footing::RunningSince(own.min(since));
                if rank(claim.offset) < rank(self.offset) {
                    self.align(claim, asked_at_ms);
                }
                false
            }
            (own, _) => theirs.since() < own.since(),
        };
        if prevails {
            (self.footing, self.is_informed) = (theirs, claim.is_informed);
            if self.is_running() {
                self.align(claim, asked_at_ms);
            }
        }
    }

    /// Takes a peer's running time, which it has read between the question and now.
    fn align(&mut self, claim: &TimeClaim, asked_at_ms: u64) {
        let earliest = lead_of(claim.time_ms, self.visible.steady_ms);
        let latest = lead_of(claim.time_ms, asked_at_ms);
        let possible = earliest - NEAR_MS..=latest + NEAR_MS;
        let mut leads = [self.lead, claim.offset.steady(self.visible_lead())].into_iter();
        let lead = leads.find(|it| possible.contains(it));
        self.lead = lead.unwrap_or(earliest.midpoint(latest));
        if self.fits(claim.offset, self.visible) {
            self.offset = claim.offset;
        }
    }

    /// Renews an estimate, since other clocks may have outvoted the one that it rests on.
    pub(crate) fn estimate(&mut self) {
        if let Footing::Estimated(floor, offset) = self.footing {
            self.offset = offset.after_downtime(floor, self.visible_lead());
            self.lead = self.offset.steady(self.visible_lead());
        }
    }

    fn fits(&self, offset: ClockOffset, clock: Now) -> bool {
        let lead = offset.steady(lead_of(clock.unix_ms, clock.steady_ms));
        (lead - self.lead).abs() <= STEP_MS
    }

    fn visible_lead(&self) -> i64 {
        lead_of(self.visible.unix_ms, self.visible.steady_ms)
    }

    fn boot_ms(&self) -> i64 {
        self.visible.steady_ms.cast_signed()
    }
}

/// Refuses absurd ones, so that sums cannot overflow.
fn take_difference(input: &mut Input<'_>) -> Option<i64> {
    Some(input.number()?.cast_signed()).filter(|it| it.unsigned_abs() <= 1 << 61)
}

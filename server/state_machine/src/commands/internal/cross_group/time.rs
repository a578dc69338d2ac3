//! A group's side of [`TimeFloor`]s.

use bailiwick_authority::transactions::{GroupTime, TimeFloor};
use bailiwick_ids::Feature;

use super::GroupView;
use crate::commands::{ReadContext, WriteContext};

impl GroupView<'_> {
    /// The floor that goes along with keys that leave this group.
    #[must_use]
    pub fn time_floor(&self) -> TimeFloor {
        self.time().floor()
    }

    pub(super) fn time(&self) -> GroupTime {
        GroupTime {
            steady_ms: self.now_ms,
            told_us: self.scripts.told_us(),
            offset: self.keyspace.clock_offset,
        }
    }
}

fn time_of(ctx: &ReadContext<'_>) -> GroupTime {
    GroupTime {
        steady_ms: ctx.now_ms,
        told_us: ctx.scripts.told_us(),
        offset: ctx.keyspace.clock_offset,
    }
}

/// The floor that goes along with this group's loans and verdicts.
pub(super) fn own_floor(ctx: &ReadContext<'_>) -> Option<TimeFloor> {
    ctx.level
        .has(Feature::TIME_FLOORS)
        .then(|| time_of(ctx).floor())
}

/// Lets the group's later scripts follow the floor of another group.
pub(crate) fn raise_floor(ctx: &mut WriteContext<'_>, floor: TimeFloor) {
    if ctx.level.has(Feature::TIME_FLOORS) {
        keep_told(ctx, time_of(&ctx.reader()).told_after(floor));
    }
}

/// Makes this the time that the group has told, unless that is later, or a clock is wrong.
pub(super) fn keep_told(ctx: &mut WriteContext<'_>, told_us: i64) {
    let time = time_of(&ctx.reader());
    if time.believes(told_us) || ctx.level.lacks(Feature::TIME_FLOORS) {
        ctx.scripts.untell_time(told_us.max(time.told_us));
    }
}

//! Wall clocks that are wrong, briefly or during further faults.

use anyhow::Result;

use super::{Strike, persist};
use crate::chaos::checks::check_time;
use crate::chaos::clock_errors::{draw_seconds, now_ms};
use crate::chaos::context::Context;
use crate::chaos::excuses::Impact;
use crate::chaos::stage::Stage;

/// Sets the clocks of some nodes. Half of the time, it leaves their correction to the nemesis.
pub(crate) fn step(strike: &mut Strike<'_>) -> Result<()> {
    let nodes = match strike.rng.u8(..4) {
        0 => vec![strike.leader_or_follower()],
        1 => strike.majority(),
        2 => strike.region(),
        _ => strike.all_nodes(),
    };
    let (context, seconds) = (strike.context, draw_seconds(&mut strike.rng));
    strike.begin(Impact::default());
    context.log(format_args!(
        "FAULT the clocks of {nodes:?} are {seconds} s ahead"
    ));
    context.clock_errors.lock().begin(seconds, now_ms());
    for node in &nodes {
        strike.stage.libraries.clocks[node].set_ahead(seconds)?;
    }
    strike.hold()?;
    if strike.rng.bool() {
        correct_clocks(strike.stage, context)?;
    }
    Ok(())
}

/// Corrects all clocks, and waits until clients see the right time.
pub(crate) fn correct_clocks(stage: &Stage, context: &Context) -> Result<()> {
    context.log(format_args!("FAULT all clocks are corrected"));
    for clock in stage.libraries.clocks.values() {
        clock.set_ahead(0)?;
    }
    persist(context, "the right time", || check_time(context))?;
    context.clock_errors.lock().end_all(now_ms());
    Ok(())
}

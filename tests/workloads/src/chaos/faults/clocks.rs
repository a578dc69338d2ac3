//! Wall clocks that are wrong for a moment.

use anyhow::Result;

use super::Strike;
use crate::chaos::excuses::Impact;

/// Sets the clocks of the leader or its region an hour forwards or backwards, for two seconds.
pub(crate) fn step(strike: &mut Strike<'_>) -> Result<()> {
    let nodes = if strike.rng.bool() {
        strike.region()
    } else {
        vec![strike.target.leader]
    };
    let seconds = if strike.rng.bool() { 3600 } else { -3600 };
    strike.begin(Impact::default());
    set_ahead(strike, &nodes, seconds)?;
    strike.hold_for(2000..=2000)?;
    set_ahead(strike, &nodes, 0)
}

fn set_ahead(strike: &Strike<'_>, nodes: &[u32], seconds: i64) -> Result<()> {
    strike.context.log(format_args!(
        "FAULT the clocks of {nodes:?} are {seconds} s ahead"
    ));
    nodes
        .iter()
        .try_for_each(|it| strike.stage.libraries.clocks[it].set_ahead(seconds))
}

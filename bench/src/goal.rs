//! Goals: limits on a ratio of bailiwick to a peer, and whether they are kept.
//!
//! Which limit applies where is said by each command. A ratio that does not exist misses its goal.

use serde::Serialize;

use crate::report::{Table, figure, times};

/// The head of the columns that `cells` fills.
pub(crate) const HEAD: [&str; 2] = ["goal", ""];

/// One ratio beside its limit.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Goal {
    /// What was measured, and beside whom.
    what: String,
    ratio: f64,
    at_most: f64,
    pub(crate) met: bool,
}

impl Goal {
    pub(crate) fn new(what: String, ratio: f64, at_most: f64) -> Self {
        Self {
            what,
            ratio,
            at_most,
            met: ratio <= at_most,
        }
    }
}

/// The limit that the goals of one row share, and whether all are met; empty if there are none.
pub(crate) fn cells(goals: &[Goal]) -> [String; 2] {
    let Some(first) = goals.first() else {
        return Default::default();
    };
    let met = goals.iter().all(|goal| goal.met);
    let verdict = if met { "met" } else { "missed" };
    [format!("<={}", times(first.at_most)), verdict.to_owned()]
}

/// One line a goal. Ratios have three decimals, so that a narrow miss does not look like a hit.
pub(crate) fn table(goals: &[Goal]) -> Table {
    let mut table = Table::new(1, &[&["what", "ratio"][..], &HEAD].concat());
    for goal in goals {
        let mut row = vec![goal.what.clone(), figure(goal.ratio, 3) + "x"];
        row.extend(cells(std::slice::from_ref(goal)));
        table.row(row);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_meets_its_goal_only_beside_every_peer() {
        let goal = |ratio| Goal::new(String::new(), ratio, 0.7);
        assert_eq!(cells(&[goal(0.7), goal(0.1)]), ["<=0.70x", "met"]);
        assert_eq!(cells(&[goal(0.1), goal(0.701)]), ["<=0.70x", "missed"]);
        assert_eq!(cells(&[goal(f64::NAN)]), ["<=0.70x", "missed"]);
        assert_eq!(cells(&[]), ["", ""]);
    }
}

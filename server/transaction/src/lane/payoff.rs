//! [`Payoff`]: makes a wait rare that was meant to save work, and has not.

/// Maximum number of waits that are skipped after one that has not paid.
const MAX_SKIPS: u32 = 63;

/// Skips ever more tries while they fail.
#[derive(Default)]
pub(super) struct Payoff {
    skips_left: u32,
    /// What `skips_left` becomes if the next wait does not pay.
    next_skips: u32,
}

impl Payoff {
    /// Whether to wait this time.
    pub(super) fn is_worth_trying(&mut self) -> bool {
        let is_due = self.skips_left == 0;
        self.skips_left = self.skips_left.saturating_sub(1);
        is_due
    }

    /// Notes the result of a wait.
    pub(super) fn note(&mut self, has_paid: bool) {
        if has_paid {
            self.next_skips /= 2;
        } else {
            self.skips_left = self.next_skips;
            self.next_skips = MAX_SKIPS.min(2 * self.next_skips + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_become_rare_while_they_fail_and_resume_when_one_pays() {
        let mut payoff = Payoff::default();
        let mut tries = |has_paid| {
            let tried = (0..1000).filter(|_| {
                let is_tried = payoff.is_worth_trying();
                is_tried.then(|| payoff.note(has_paid)).is_some()
            });
            tried.count()
        };
        assert_eq!(tries(true), 1000);
        assert!((15..25).contains(&tries(false)));
        assert!(tries(true) >= 1000 - MAX_SKIPS as usize);
    }
}

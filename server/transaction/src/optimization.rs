//! The optimizations of transactions across groups, which tests and measurements switch off.
//!
//! *Invariant: no reply depends on an optimization.* `docs/internals/transactions.md` has what each gains.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A seed switches off one in so many.
const OFF_ONE_IN: u64 = 5;

/// Something that only saves time or work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Optimization {
    /// Reads take no locks.
    Snapshots,
    /// `MGET` reads the replicas of its node.
    LocalReads,
    /// Proposals share a transaction.
    Batches,
    JointShares,
    JointSteps,
    /// A lane waits for the clients that it has just answered, and so do the releases of their batch.
    Linger,
    /// `_FORGET` waits for another write to its group.
    LateForget,
    /// A script that has scattered is expected to do so again.
    ScriptHabits,
    /// Rehearsals see the verdicts that are under way.
    VerdictHints,
    /// The transactions of a node line up for their keys.
    KeyTurns,
    /// Proposals join the lane of central steps with which they have a key in common.
    CommonLane,
    /// An attempt waits for the locks that it would meet.
    RivalChecks,
    /// The nodes of a region take turns at busy keys.
    SharedTurns,
}

impl Optimization {
    /// All of them, with their names.
    pub const ALL: [(Self, &str); 13] = [
        (Self::Snapshots, "snapshots"),
        (Self::LocalReads, "local-reads"),
        (Self::Batches, "batches"),
        (Self::JointShares, "joint-shares"),
        (Self::JointSteps, "joint-steps"),
        (Self::Linger, "linger"),
        (Self::LateForget, "late-forget"),
        (Self::ScriptHabits, "script-habits"),
        (Self::VerdictHints, "verdict-hints"),
        (Self::KeyTurns, "key-turns"),
        (Self::CommonLane, "common-lane"),
        (Self::RivalChecks, "rival-checks"),
        (Self::SharedTurns, "shared-turns"),
    ];
}

/// Those that a node uses; by default, all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Optimizations {
    /// A bit for each that is switched off.
    off: u32,
}

impl Optimizations {
    /// All but a few, which the seed selects.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let is_off =
            |name: &str| xxh3_64_with_seed(name.as_bytes(), seed).is_multiple_of(OFF_ONE_IN);
        let off = Optimization::ALL.into_iter().filter(|it| is_off(it.1));
        off.fold(Self::default(), |all, it| all.without(it.0))
    }

    /// All but those with these names, which are separated by commas. `None` if one is unknown.
    #[must_use]
    pub fn except(names: &str) -> Option<Self> {
        names.split(',').try_fold(Self::default(), |all, name| {
            let (named, _) = Optimization::ALL.into_iter().find(|it| it.1 == name)?;
            Some(all.without(named))
        })
    }

    /// Whether this one is in use.
    #[must_use]
    pub fn has(self, one: Optimization) -> bool {
        self.off & (1 << one as u32) == 0
    }

    fn without(self, one: Optimization) -> Self {
        Self {
            off: self.off | (1 << one as u32),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_switches_off_one_optimization_and_seeds_switch_off_each() {
        for (named, name) in Optimization::ALL {
            let rest = Optimizations::except(name).unwrap();
            for (other, _) in Optimization::ALL {
                assert_eq!(rest.has(other), other != named);
            }
            let seeds = (0..100).filter(|seed| !Optimizations::of_seed(*seed).has(named));
            assert!((5..40).contains(&seeds.count()), "{name}");
        }
        assert_eq!(Optimizations::except("linger,lingers"), None);
    }
}

//! [`Residue`]: decides when paged values go to disk as a whole after all.
//!
//! Their ends and frames stay in memory, and those of many values can fill it.

/// Idle values go once their residue has this size, and is half of the group's memory.
const CROWDED_BYTES: usize = 4 << 20;
/// Less than this is no alternative, because new writes always bring a little.
const PROGRESS_BYTES: u64 = 64 << 10;

/// Which paged values may go as a whole.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LastResort {
    #[default]
    None,
    /// Those that are idle, or cheap to read again.
    Idle,
    /// Otherwise keys would be evicted, or writes refused.
    All,
}

#[derive(Default)]
pub(super) struct Residue {
    /// What pages cannot free in the values that this round has passed, and that could go as a whole.
    pub(super) bytes: usize,
    /// What else this round has found that could go.
    pub(super) other_bytes: u64,
    pub(super) last_resort: LastResort,
}

impl Residue {
    /// Decides for the next round. Returns whether more values can go in it than in this one.
    pub(super) fn end_round(&mut self, group_bytes: usize, is_near_maxmemory: bool) -> bool {
        let round = std::mem::take(self);
        if is_near_maxmemory && round.bytes > 0 && round.other_bytes < PROGRESS_BYTES {
            self.last_resort = LastResort::All;
        } else if round.bytes > CROWDED_BYTES.max(group_bytes / 2) {
            self.last_resort = LastResort::Idle;
        }
        self.last_resort > round.last_resort
    }
}

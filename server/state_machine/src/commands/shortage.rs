//! [`Shortage`]: the reason why a group refuses writes that need memory.

use super::CommandError;

static OUT_OF_MEMORY: CommandError = CommandError::OUT_OF_MEMORY;

/// It begins with the text of Redis, which clients match on.
static TIER_FULL: CommandError = CommandError::text(
    "OOM command not allowed when used memory > 'maxmemory'. Values cannot be moved to the disk tier, \
     because a disk is full or failing; see CLUSTER STATUS.",
);

/// The resource that has run out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortage {
    #[default]
    Memory,
    /// Memory is short only because a member cannot move values to its disk.
    TierDisk,
}

impl Shortage {
    /// Returns the error for a refused command.
    #[must_use]
    pub fn error(self) -> &'static CommandError {
        match self {
            Self::Memory => &OUT_OF_MEMORY,
            Self::TierDisk => &TIER_FULL,
        }
    }
}

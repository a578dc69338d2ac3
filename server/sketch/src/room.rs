//! The memory that a sketch may take, and the reasons why it refuses a change.

/// Maximum size of all arrays of a sketch: that of a string, so that it travels wherever one does.
pub const MAX_BYTES: usize = 512 << 20;

/// Reason why a sketch is not created or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("parameters or data are invalid")]
    Invalid,
    #[error("the filter is full, and was made not to grow")]
    Full,
    #[error("a count leaves its range")]
    Overflow,
    #[error("a fixed limit of size or work is exceeded")]
    TooLarge,
    #[error("the room is used up")]
    NoRoom,
}

/// A budget for new arrays.
///
/// Invariant: `taken_bytes <= limit_bytes`.
#[derive(Debug)]
pub struct Room {
    limit_bytes: u64,
    taken_bytes: usize,
}

impl Room {
    /// Creates a budget of so many bytes.
    #[must_use]
    pub fn new(limit_bytes: u64) -> Self {
        Self {
            limit_bytes,
            taken_bytes: 0,
        }
    }

    /// Creates a budget under which only [`MAX_BYTES`] applies.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// Returns how much of the budget is used.
    #[must_use]
    pub fn taken_bytes(&self) -> usize {
        self.taken_bytes
    }

    /// Takes `bytes` for a sketch that has `held_bytes` already, and returns them as a length.
    pub(crate) fn take(&mut self, held_bytes: usize, bytes: u64) -> Result<usize, Refusal> {
        if bytes > MAX_BYTES.saturating_sub(held_bytes) as u64 {
            return Err(Refusal::TooLarge);
        }
        if bytes > self.limit_bytes - self.taken_bytes as u64 {
            return Err(Refusal::NoRoom);
        }
        self.taken_bytes += bytes as usize;
        Ok(bytes as usize)
    }
}

/// Refuses input for which a condition does not hold.
pub(crate) fn require(condition: bool) -> Result<(), Refusal> {
    condition.then_some(()).ok_or(Refusal::Invalid)
}

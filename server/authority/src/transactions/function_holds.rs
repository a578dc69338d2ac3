//! Holds that keep a group from running functions while their libraries change.
//!
//! Each is the firm reservation of a name of its own, so it ends like any other, and several can
//! overlap.

use std::ops::Bound;

use super::{Priority, Transactions};

/// The last word of a `_HOLD` that is meant for functions instead of keys.
pub const HELD_FUNCTIONS: &[u8] = b"FUNCTIONS";

/// The beginning of the reserved names. A key with such a name would only cause a wait.
const NAME_HEAD: &[u8] = b"\0functions\0";

impl Transactions {
    /// Holds all functions until this time, or until the priority is withdrawn.
    pub fn hold_functions(&mut self, priority: Priority, until_ms: i64) {
        let name = [NAME_HEAD, priority.first.to_string().as_bytes()].concat();
        let names = std::iter::once(&name[..]);
        self.reserve(names, priority, true, until_ms);
    }

    /// Whether calls of functions have to wait.
    #[must_use]
    pub fn are_functions_held(&self) -> bool {
        self.firm > 0
            && (self.reservations)
                .range::<[u8], _>((Bound::Included(NAME_HEAD), Bound::Unbounded))
                .take_while(|(name, _)| name.starts_with(NAME_HEAD))
                .any(|(_, it)| it.is_firm)
    }
}

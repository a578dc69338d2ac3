//! [`ColdFields`]: what the record of a cold hash keeps of its expiring fields.

use crate::HashRef;
use crate::field_expiry::{self, EXPIRY_BYTES};

/// Enough to index a hash, and to expire it as a whole, without reading it.
///
/// ```text
/// earliest expiry | latest expiry, or none if a field has none | number of fields u32
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ColdFields(pub(crate) [u8; Self::BYTES]);

impl ColdFields {
    pub(crate) const BYTES: usize = 2 * EXPIRY_BYTES + size_of::<u32>();

    /// `None` if no field expires.
    pub(crate) fn of(hash: HashRef<'_>) -> Option<Self> {
        let times = [Some(hash.next_expiry_ms()?), hash.end_ms()].map(field_expiry::encode);
        let mut bytes = [0; Self::BYTES];
        bytes[..2 * EXPIRY_BYTES].copy_from_slice(times.as_flattened());
        bytes[2 * EXPIRY_BYTES..].copy_from_slice(&(hash.live_len(0) as u32).to_le_bytes());
        Some(Self(bytes))
    }

    /// See [`HashRef::next_expiry_ms`].
    pub(crate) fn next_expiry_ms(self) -> Option<i64> {
        field_expiry::split(&self.0[..EXPIRY_BYTES]).1
    }

    /// See [`HashRef::is_expired`].
    pub(crate) fn is_expired(self, now_ms: i64) -> bool {
        let end_ms = field_expiry::split(&self.0[..2 * EXPIRY_BYTES]).1;
        end_ms.is_some_and(|at_ms| at_ms < now_ms)
    }

    /// Like [`HashRef::expired_len`]; `None` if only the value can tell.
    pub(crate) fn expired_len(self, now_ms: i64) -> Option<usize> {
        if self.is_expired(now_ms) {
            return Some(u32::from_le_bytes(*self.0.last_chunk()?) as usize);
        }
        (self.next_expiry_ms() >= Some(now_ms)).then_some(0)
    }
}

//! Which fields of a hash have expired, and their removal.
//!
//! A small hash looks through its fields, as it does for everything. A large one asks its index.

use super::view::{FieldsRef, HashRef};
use super::{Fields, Hash, HashField, small};
use crate::packed::Packed;
use crate::{Elements, FieldHead, TimeShift};

impl<'a> HashRef<'a> {
    /// Returns a field unless it has expired at `now_ms`.
    #[must_use]
    pub fn live_field(self, name: &[u8], now_ms: i64) -> Option<HashField<'a>> {
        self.field(name).filter(|field| !field.is_expired(now_ms))
    }

    /// Returns the head of a field unless it has expired at `now_ms`.
    #[must_use]
    pub fn live_head(self, name: &[u8], now_ms: i64) -> Option<FieldHead> {
        self.head(name).filter(|head| !head.is_expired(now_ms))
    }

    /// Calls `visit` with all fields that have not expired at `now_ms`.
    pub fn visit_live(self, now_ms: i64, mut visit: impl FnMut(HashField<'_>)) {
        self.visit_fields(0, usize::MAX, |field| {
            if !field.is_expired(now_ms) {
                visit(field);
            }
        });
    }

    /// Returns all fields that have not expired at `now_ms`. All pages stay held.
    #[must_use]
    pub fn live_fields(self, now_ms: i64) -> Vec<HashField<'a>> {
        let mut fields = Vec::with_capacity(self.live_len(now_ms));
        self.lend_fields(0, usize::MAX, |field| {
            if !field.is_expired(now_ms) {
                fields.push(field);
            }
        });
        fields
    }

    /// Counts the fields that have not expired at `now_ms`.
    #[must_use]
    pub fn live_len(self, now_ms: i64) -> usize {
        self.len() - self.expired_len(now_ms)
    }

    /// Counts the fields that have expired at `now_ms` and are still to be removed.
    #[must_use]
    pub fn expired_len(self, now_ms: i64) -> usize {
        match self.0 {
            FieldsRef::Packed(_) => 0,
            FieldsRef::Expiring(packed) => small::expiring(packed)
                .filter(|field| field.is_expired(now_ms))
                .count(),
            FieldsRef::Large(large) => large.expiries.count_before(now_ms),
        }
    }

    /// Whether all fields have expired at `now_ms`.
    #[must_use]
    pub fn is_expired(self, now_ms: i64) -> bool {
        match self.0 {
            FieldsRef::Packed(_) => false,
            FieldsRef::Expiring(packed) => {
                small::expiring(packed).all(|field| field.is_expired(now_ms))
            }
            FieldsRef::Large(large) => {
                large.expiries.len() == large.tree.len() && large.expiries.last_ms() < Some(now_ms)
            }
        }
    }

    /// Returns the latest expiry of a field, if all of them have one.
    pub(crate) fn end_ms(self) -> Option<i64> {
        match self.0 {
            FieldsRef::Packed(_) => None,
            FieldsRef::Expiring(packed) => small::expiring(packed)
                .try_fold(0, |end_ms, field| Some(field.expires_at_ms?.max(end_ms))),
            FieldsRef::Large(large) => {
                let all_expire = large.expiries.len() == large.tree.len();
                large.expiries.last_ms().filter(|_| all_expire)
            }
        }
    }

    /// Returns the earliest expiry of a field, which may have passed.
    #[must_use]
    pub fn next_expiry_ms(self) -> Option<i64> {
        match self.0 {
            FieldsRef::Packed(_) => None,
            FieldsRef::Expiring(packed) => small::expiring(packed)
                .filter_map(|field| field.expires_at_ms)
                .min(),
            FieldsRef::Large(large) => large.expiries.first().map(|(at_ms, _)| at_ms),
        }
    }
}

impl Hash {
    /// Shifts all expiries. The representation and the order of the fields stay.
    pub(crate) fn shift_times(&mut self, shift: TimeShift) {
        let shifted = |at_ms: Option<i64>| at_ms.map(|at_ms| shift.field_expiry(at_ms));
        match &mut self.0 {
            Fields::Expiring(packed) => {
                let mut fields = Packed::default();
                for mut field in small::expiring(packed.view()) {
                    field.expires_at_ms = shifted(field.expires_at_ms);
                    small::push_expiring(&mut fields, field);
                }
                *packed = fields.into_tight();
            }
            Fields::Large(large) if large.expiries.len() > 0 => {
                let before = large.tree.clone();
                before.visit_while(0, before.len(), &mut |record| {
                    if record.expires_at_ms.is_some() {
                        large.set_expiry(record.key, shifted(record.expires_at_ms));
                    }
                    true
                });
            }
            Fields::Packed(_) | Fields::Large(_) => {}
        }
    }

    /// Removes fields that have expired at `now_ms` and passes their names to `gone`: all of a
    /// small hash, up to `limit` of a large one. Returns the number of fields that it looked at.
    pub fn remove_expired(
        &mut self,
        now_ms: i64,
        limit: usize,
        gone: &mut dyn FnMut(&[u8]),
    ) -> usize {
        let len = self.len();
        match &mut self.0 {
            Fields::Packed(_) => 0,
            Fields::Expiring(packed) => {
                let mut left = Packed::default();
                for field in small::expiring(packed.view()) {
                    match field.is_expired(now_ms) {
                        true => gone(field.name),
                        false => small::push_expiring(&mut left, field),
                    }
                }
                *packed = left.into_tight();
                len
            }
            Fields::Large(large) => {
                large.remove_expired(now_ms, limit, gone);
                len - large.tree.len()
            }
        }
    }
}

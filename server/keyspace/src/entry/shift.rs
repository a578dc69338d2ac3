//! Applies a [`TimeShift`] to entries and their values.

use std::borrow::Cow;

use super::{Entry, Stamp};
use crate::access::shifted_access;
use crate::{NewValue, Object, ObjectRef, TimeShift, ValueRef};

impl TimeShift {
    /// Shifts the access clock of an entry, under either kind of eviction policy.
    #[must_use]
    pub fn access(self, access: u32) -> u32 {
        shifted_access(access, self.0)
    }

    /// Shifts the times within a value. Takes linear time if it has any.
    pub fn object(self, object: &mut Object) {
        match object {
            _ if self == Self::ZERO => {}
            Object::Hash(hash) => hash.shift_times(self),
            Object::Stream(stream) => stream.shift_times(self),
            _ => {}
        }
    }

    /// Like [`TimeShift::object`], for a value that is about to be stored.
    #[must_use]
    pub fn value(self, value: NewValue<'_>) -> NewValue<'_> {
        let mut object = match value {
            NewValue::Object(object) => object,
            NewValue::Same(entry) if self != Self::ZERO && has_times(entry.value()) => {
                let object = entry.separate_object();
                object.expect("values with times are not embedded").clone()
            }
            other => return other,
        };
        self.object(&mut object);
        NewValue::Object(object)
    }

    /// Returns the entry with all its times shifted. A cold value is read, unless the shift is 0.
    #[must_use]
    pub fn entry(self, entry: &Entry) -> Cow<'_, Entry> {
        if self == Self::ZERO {
            return Cow::Borrowed(entry);
        }
        let stamp = Stamp {
            version: entry.version(),
            access: self.access(entry.access()),
        };
        let value = self.value(NewValue::Same(entry));
        let expires_at_ms = entry.expires_at_ms().map(|at_ms| self.expiry(at_ms));
        Cow::Owned(Entry::new(entry.key(), value, expires_at_ms, stamp))
    }
}

fn has_times(value: ValueRef<'_>) -> bool {
    match value {
        ValueRef::Object(ObjectRef::Hash(hash)) => hash.next_expiry_ms().is_some(),
        ValueRef::Object(ObjectRef::Stream(stream)) => {
            stream.groups().next().is_some() || stream.producers().is_some()
        }
        _ => false,
    }
}

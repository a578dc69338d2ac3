//! Conversion between the values of groups and of open prefixes, for moves, DUMP and RESTORE.

use bailiwick_keyspace::{
    Elements, Entry, Hash, Layout, Member, NewValue, Object, ObjectRef, Set, SortedSet, Stamp,
    TimeShift, ValueRef,
};
use bailiwick_state_machine::commands::CommandError;

use crate::resolved::{ResolvedKey, ResolvedValue};

impl ResolvedKey {
    /// Converts the key of a group. Fails if there is no rule for merging its value.
    pub fn from_entry(database: usize, entry: &Entry) -> Result<Self, CommandError> {
        let refused = |what: &str| {
            CommandError::composed(format!(
                "ERR key '{}' holds a {what}, which an open prefix cannot merge",
                entry.key().escape_ascii()
            ))
        };
        let value = match entry.value() {
            ValueRef::Int(number) => ResolvedValue::String(number.to_string().into_bytes()),
            ValueRef::String(bytes) => ResolvedValue::String(bytes.to_vec()),
            ValueRef::Object(ObjectRef::String(bytes)) => ResolvedValue::String(bytes.to_vec()),
            ValueRef::Object(ObjectRef::Set(set)) => ResolvedValue::Set(
                set.iter_from(0)
                    .map(|member| member.with_bytes(<[u8]>::to_vec))
                    .collect(),
            ),
            ValueRef::Object(ObjectRef::Hash(hash)) if hash.next_expiry_ms().is_some() => {
                return Err(refused("hash with expiring fields"));
            }
            ValueRef::Object(ObjectRef::Hash(hash)) => {
                let mut pairs = Vec::new();
                hash.visit_pairs(0, hash.len(), |field, value| {
                    pairs.push((field.to_vec(), value.to_vec()))
                });
                ResolvedValue::Hash(pairs)
            }
            ValueRef::Object(ObjectRef::SortedSet(set)) => ResolvedValue::SortedSet(
                set.iter()
                    .map(|(member, score)| (member.to_vec(), score))
                    .collect(),
            ),
            ValueRef::Object(ObjectRef::Fenced(_)) => {
                return Err(refused("lock with a fencing token"));
            }
            other => return Err(refused(other.type_name())),
        };
        Ok(Self {
            db: database as u32,
            key: entry.key().to_vec(),
            expires_at_ms: entry
                .expires_at_ms()
                .map(|at_ms| at_ms.max(1).unsigned_abs()),
            value,
        })
    }

    /// Converts the expiry to another clock.
    #[must_use]
    pub fn shifted(mut self, shift: TimeShift) -> Self {
        if let Some(at_ms) = &mut self.expires_at_ms {
            *at_ms = shift.expiry(at_ms.cast_signed()).cast_unsigned();
        }
        self
    }

    /// Returns an exported key in the form that a group stores.
    pub fn to_entry(&self, layout: &Layout) -> Entry {
        let value = match &self.value {
            ResolvedValue::String(bytes) => NewValue::from_bytes(bytes),
            ResolvedValue::Set(members) => {
                let mut set = Set::default();
                for member in members {
                    set.add(Member::Bytes(member), layout);
                }
                NewValue::Object(Object::Set(set))
            }
            ResolvedValue::Hash(pairs) => {
                let mut hash = Hash::default();
                for (field, value) in pairs {
                    hash.set(field, value, layout);
                }
                NewValue::Object(Object::Hash(hash))
            }
            ResolvedValue::SortedSet(members) => {
                let mut set = SortedSet::default();
                for (member, score) in members {
                    set.set(member, *score, layout);
                }
                NewValue::Object(Object::SortedSet(set))
            }
        };
        let at_ms = self
            .expires_at_ms
            .map(|at_ms| i64::try_from(at_ms).unwrap_or(i64::MAX));
        Entry::new(&self.key, value, at_ms, Stamp::default())
    }
}

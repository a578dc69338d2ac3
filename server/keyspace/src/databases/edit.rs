//! Changes of a value that depend on what it is, with one lookup.

use super::Keyspace;
use crate::{AccessClock, Edit, Object, ObjectRef, Stamp};

impl Keyspace {
    /// Edits the object of `key` in place if `accepts` holds for it, which counts as an access.
    /// `change` also returns whether it has changed anything; if not, WATCH does not notice.
    #[inline]
    pub fn edit<R>(
        &mut self,
        database: usize,
        key: &[u8],
        clock: &AccessClock,
        accepts: fn(ObjectRef<'_>) -> bool,
        change: impl FnOnce(&mut Object) -> (R, bool),
    ) -> Edit<R> {
        let (mut change, mut result) = (Some(change), None);
        let edit = self.edit_object(database, key, clock, accepts, &mut |object| {
            let (returned, has_changed) = change.take().expect("called once")(object);
            result = Some(returned);
            has_changed
        });
        match edit {
            Edit::Absent => Edit::Absent,
            Edit::Refused => Edit::Refused,
            Edit::Done(()) => Edit::Done(result.expect("the change has been made")),
        }
    }

    /// The part of [`Keyspace::edit`] that need not be compiled for each command.
    fn edit_object(
        &mut self,
        database: usize,
        key: &[u8],
        clock: &AccessClock,
        accepts: fn(ObjectRef<'_>) -> bool,
        change: &mut dyn FnMut(&mut Object) -> bool,
    ) -> Edit<()> {
        let version = self.version.wrapping_add(1);
        let mut has_changed = false;
        let clock = &*self.clock_for(key, clock);
        let edit = self.change(database, key, |table| {
            table.edit(key, version, clock, accepts, &mut |object| {
                has_changed = change(object);
                has_changed
            })
        });
        if has_changed {
            self.version = version;
            self.awaited.note_change(database, key);
        }
        edit.unwrap_or(Edit::Absent)
    }

    /// Adds to the number that `key` holds and returns the sum, with the effects of
    /// [`Keyspace::set`]. Does nothing if the value is not stored as a number, or would overflow.
    pub fn increment(&mut self, database: usize, key: &[u8], by: i64, access: u32) -> Option<i64> {
        let version = self.version.wrapping_add(1);
        let mut sum = None;
        self.change(database, key, |table| {
            table.change_number(key, Stamp { version, access }, |number| {
                sum = number.checked_add(by);
                sum
            });
        });
        if sum.is_some() {
            self.version = version;
            self.awaited.note_set(database, key);
        }
        sum
    }
}

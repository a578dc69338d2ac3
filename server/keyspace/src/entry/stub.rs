//! An entry as the stub of a [cold](crate::cold) value.

use std::borrow::Cow;
use std::sync::Arc;

use super::Entry;
use crate::cold::{ColdValue, TYPE_NAMES};
use crate::{NewValue, Object, Unreadable, ValueRef};

impl Entry {
    /// The value, if this is a stub.
    #[must_use]
    #[inline]
    pub fn cold_value(&self) -> Option<&Arc<ColdValue>> {
        match self.0.object()? {
            Object::Cold(value) => Some(value),
            _ => None,
        }
    }

    /// The name of the value's type, for which nothing is read.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self.cold_value() {
            Some(cold) => TYPE_NAMES[usize::from(cold.locator().type_number)],
            None => self.value().type_name(),
        }
    }

    /// Reads the value of a stub, so that looking at it neither waits nor fails.
    ///
    /// # Errors
    /// It cannot be read.
    #[inline]
    pub fn load(&self) -> Result<(), Unreadable> {
        match self.cold_value().map(|it| it.load(self)) {
            Some(Err(error)) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Like [`Entry::load`], and checks all pages without keeping them. It comes before a walk over
    /// the value that cannot return an error.
    ///
    /// # Errors
    /// The value or a page cannot be read.
    pub fn verify(&self) -> Result<(), Unreadable> {
        match self.resident_object().and_then(Object::paged) {
            Some(value) => self
                .hold_pages(0, &mut |needs| value.need_all(needs))
                .map(drop),
            None => self.load(),
        }
    }

    /// Whether it has so few pages that a copy of all of it can be made in memory. The answer
    /// differs between replicas.
    #[must_use]
    pub fn fits_in_memory(&self) -> bool {
        let mut max_bytes = u64::MAX;
        if let Some(value) = self.resident_object().and_then(Object::paged) {
            value.trees(&mut |tree| max_bytes = max_bytes.min(tree.whole_value_bytes()));
        }
        // The pages of a sorted set have each member twice.
        let copies = if self.type_name() == "zset" { 2 } else { 1 };
        self.page_usage().disk_bytes as u64 / copies <= max_bytes
    }

    /// Like [`Entry::memory_bytes`], as if the value were not on disk. Reads that of a stub.
    /// Pages count by their size on disk.
    #[must_use]
    pub fn loaded_bytes(&self) -> usize {
        match self.cold_value() {
            Some(_) => self.thawed().memory_bytes(),
            None => self.memory_bytes() + self.page_usage().disk_bytes,
        }
    }

    /// An equal entry whose value is at hand. Unlike after [`Entry::load`], a stub does not keep it.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read_once(&self) -> Result<Cow<'_, Self>, Unreadable> {
        let Some(cold) = self.cold_value() else {
            return Ok(Cow::Borrowed(self));
        };
        let value = cold.store.load(self, cold.locator())?;
        Ok(Cow::Owned(Self::new(
            self.key(),
            NewValue::Same(&value),
            self.expires_at_ms(),
            self.stamp(),
        )))
    }

    /// An equal entry that is no stub.
    #[cold]
    pub(crate) fn thawed(&self) -> Self {
        Self::new(
            self.key(),
            NewValue::Same(self),
            self.expires_at_ms(),
            self.stamp(),
        )
    }

    /// The entry that has the value: this one, unless it is a stub.
    #[inline]
    pub(crate) fn holder(&self) -> &Self {
        self.cold_value().map_or(self, |cold| self.loaded(cold))
    }

    #[cold]
    #[inline(never)]
    pub(super) fn loaded_value(&self) -> ValueRef<'_> {
        self.holder().value()
    }

    #[cold]
    fn loaded<'a>(&self, cold: &'a ColdValue) -> &'a Self {
        cold.load(self)
            .unwrap_or_else(|error| cold.store.give_up(error))
    }
}

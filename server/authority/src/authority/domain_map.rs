//! [`DomainMap`]: the domains of a group, by prefix.
//!
//! It is one map that is stored as two, so that work on the prefixes that operators have made does
//! not walk over a million children.

use bailiwick_keyspace::PrefixMap;

use super::Domain;

/// Invariant: a domain is in `children` if and only if it [is a child](Domain::is_child).
#[derive(Clone, Debug, Default)]
pub(super) struct DomainMap {
    pub(super) ordinary: PrefixMap<Domain>,
    pub(super) children: PrefixMap<Domain>,
}

impl DomainMap {
    pub(super) fn len(&self) -> usize {
        self.ordinary.len() + self.children.len()
    }

    pub(super) fn get(&self, prefix: &[u8]) -> Option<&Domain> {
        (self.children.get(prefix)).or_else(|| self.ordinary.get(prefix))
    }

    #[inline]
    pub(super) fn longest<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &Domain)> {
        let ordinary = self.ordinary.longest(key);
        match self.children.longest(key) {
            Some(child) if ordinary.is_none_or(|it| it.0.len() < child.0.len()) => Some(child),
            _ => ordinary,
        }
    }

    pub(super) fn parent<'k>(&self, prefix: &'k [u8]) -> Option<(&'k [u8], &Domain)> {
        self.longest(prefix.split_last()?.1)
    }

    /// The domains that begin with `prefix`: the ordinary ones, then the children, each in byte order.
    pub(super) fn under(&self, prefix: &[u8]) -> impl Iterator<Item = (&[u8], &Domain)> + use<'_> {
        (self.ordinary.under(prefix)).chain(self.children.under(prefix))
    }

    /// Replaces a domain, and returns the old one. An empty one is not stored.
    pub(super) fn set(&mut self, prefix: &[u8], domain: Domain) -> Option<Domain> {
        let (own, other) = match domain.is_child() {
            true => (&mut self.children, &mut self.ordinary),
            false => (&mut self.ordinary, &mut self.children),
        };
        let before = match domain.is_empty() {
            true => own.remove(prefix),
            false => own.insert(prefix, domain),
        };
        before.or_else(|| other.remove(prefix))
    }
}

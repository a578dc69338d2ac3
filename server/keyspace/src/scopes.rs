//! [`Scopes`]: rules that hold for all keys of a prefix together, or for each child of it.

use crate::PrefixMap;

/// A key whose delimiter comes later is in no child, as no prefix is longer.
const CHILD_BYTES_MAX: usize = 512;

/// Rules by prefix. Unlike in a [`PrefixMap`], all rules above a key hold for it.
#[derive(Clone, Debug)]
pub struct Scopes<T> {
    /// With the last byte of a child, if the rule is for each child.
    rules: PrefixMap<(Option<u8>, T)>,
    /// A bit for each byte with which a prefix begins, so that most other keys need no search.
    first_bytes: [u64; 4],
}

/// The keys for which a rule holds together.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'k, T> {
    /// The bytes with which they begin: the prefix of the rule, or a child of it.
    pub name: &'k [u8],
    pub prefix: &'k [u8],
    pub rule: T,
}

impl<T: Copy> Scopes<T> {
    /// Whether there is no rule.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether a key begins with the prefix of a rule.
    #[must_use]
    #[inline]
    pub fn covers(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.may_cover(key) && self.has_prefix_of(key)
    }

    /// Returns the scopes of a key, that of the longest prefix first. The own rule of a child takes
    /// the place of that for all children.
    pub fn of<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = Scope<'k, T>> {
        let longest = self.may_cover(key).then(|| self.rules.longest(key));
        let above = std::iter::successors(longest.flatten(), |it| self.rules.parent(it.0));
        above.filter_map(move |(prefix, &(delimiter, rule))| {
            let name = match delimiter {
                None => prefix,
                Some(end) => child_at(prefix, end, key).filter(|it| self.get(it).is_none())?,
            };
            Some(Scope { name, prefix, rule })
        })
    }

    /// Returns the scope of exactly this name.
    #[must_use]
    pub fn named<'k>(&self, name: &'k [u8]) -> Option<Scope<'k, T>> {
        self.of(name).find(|it| it.name.len() == name.len())
    }

    /// Returns the delimiter and the rule of exactly this prefix.
    #[must_use]
    pub fn get(&self, prefix: &[u8]) -> Option<(Option<u8>, T)> {
        self.rules.get(prefix).copied()
    }

    /// Returns prefix, delimiter and rule of all rules, in byte order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<u8>, T)> {
        self.rules.iter().map(|(prefix, it)| (prefix, it.0, it.1))
    }

    /// Returns the prefixes whose rules may hold for keys that begin with these bytes.
    pub fn overlapping<'a>(&'a self, head: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let above = std::iter::successors(self.rules.parent(head), |it| self.rules.parent(it.0));
        above.chain(self.rules.under(head)).map(|it| it.0)
    }

    #[inline]
    fn may_cover(&self, key: &[u8]) -> bool {
        let first = key.first().copied().unwrap_or(0);
        self.first_bytes[usize::from(first / 64)] >> (first % 64) & 1 != 0
    }

    #[inline(never)]
    fn has_prefix_of(&self, key: &[u8]) -> bool {
        self.rules.longest(key).is_some()
    }
}

impl<T> Default for Scopes<T> {
    fn default() -> Self {
        Self {
            rules: PrefixMap::new(),
            first_bytes: [0; 4],
        }
    }
}

impl<'a, T: Copy> FromIterator<(&'a [u8], Option<u8>, T)> for Scopes<T> {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], Option<u8>, T)>>(rules: I) -> Self {
        let mut scopes = Self::default();
        scopes.extend(rules);
        scopes
    }
}

impl<'a, T: Copy> Extend<(&'a [u8], Option<u8>, T)> for Scopes<T> {
    fn extend<I: IntoIterator<Item = (&'a [u8], Option<u8>, T)>>(&mut self, rules: I) {
        for (prefix, delimiter, rule) in rules {
            self.rules.insert(prefix, (delimiter, rule));
            match prefix.first() {
                Some(first) => self.first_bytes[usize::from(first / 64)] |= 1 << (first % 64),
                None => self.first_bytes = [u64::MAX; 4],
            }
        }
    }
}

/// Returns a key up to and with the first delimiter behind `parent`.
#[must_use]
pub fn child_at<'k>(parent: &[u8], delimiter: u8, key: &'k [u8]) -> Option<&'k [u8]> {
    let rest = key[..key.len().min(CHILD_BYTES_MAX)].strip_prefix(parent)?;
    Some(&key[..=parent.len() + rest.iter().position(|it| *it == delimiter)?])
}

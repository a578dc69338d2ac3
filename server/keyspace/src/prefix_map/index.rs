//! [`Index`]: finds the position of a key among the strings of a node, mostly without reading them.
//!
//! The strings of a node have a common beginning. For each string the index stores the first bytes
//! after it, its *head*, as a number that sorts like the bytes. A search compares the key with the
//! last head of each group, then with those of one group, without branches: for a few dozen heads
//! that is as fast as a binary search, and all cache lines are fetched at the same time. Strings
//! are read only if the key's head equals that of a longer string.

/// Maximum number of strings in a node.
pub(super) const FAN_OUT: usize = 64;
/// Number of heads in a group.
const GROUP: usize = 8;

/// The bytes of a string after an offset, as many as fit into a number that sorts like them, padded
/// with zeros.
///
/// Leaves use short heads, to have few cache lines. The strings in inner nodes differ in later
/// bytes, and there are few of them.
pub(super) trait KeyHead: Copy + Ord {
    /// Number of bytes in a head.
    const BYTES: usize;
    /// The greatest head.
    const MAX: Self;

    /// Returns the head of the bytes after the first `skip`.
    fn of(string: &[u8], skip: usize) -> Self;

    /// Returns the number of leading bytes that two heads have in common. Counts from the lowest
    /// bit, which processors have long been fast at.
    fn equal_bytes(self, other: Self) -> usize;
}

impl KeyHead for u64 {
    const BYTES: usize = 8;
    const MAX: Self = Self::MAX;

    #[inline]
    fn of(string: &[u8], skip: usize) -> Self {
        // If there are fewer than eight bytes after `skip`, uses the string's last eight, shifted:
        // no branch.
        let (at, word) = match string.len().checked_sub(8) {
            Some(last) => {
                let at = skip.min(last);
                let word = string[at..].first_chunk().copied().unwrap_or_default();
                (at, Self::from_be_bytes(word))
            }
            None => (0, short_word(string).swap_bytes()),
        };
        word.unbounded_shl((skip - at) as u32 * 8)
    }

    #[inline]
    fn equal_bytes(self, other: Self) -> usize {
        (self ^ other).swap_bytes().trailing_zeros() as usize / 8
    }
}

impl KeyHead for u128 {
    const BYTES: usize = 16;
    const MAX: Self = Self::MAX;

    #[inline]
    fn of(string: &[u8], skip: usize) -> Self {
        let second = string.len().min(skip + u64::BYTES);
        Self::from(u64::of(string, skip)) << u64::BITS | Self::from(u64::of(string, second))
    }

    #[inline]
    fn equal_bytes(self, other: Self) -> usize {
        (self ^ other).swap_bytes().trailing_zeros() as usize / 8
    }
}

/// The index of a sorted sequence of distinct strings.
///
/// Invariants: all strings begin with the same `skip` bytes; `heads[i]` is the head of string `i`,
/// and those after the last string are [`KeyHead::MAX`].
#[derive(Clone, Debug)]
pub(super) struct Index<H> {
    len: u16,
    skip: u16,
    heads: [H; FAN_OUT],
}

/// Result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// Number of strings that do not sort after the key.
    pub count: usize,
    /// Number of bytes that the key has in common with the last of those, if there is one. May
    /// exceed that string's length if the key continues with zeros.
    pub in_common: usize,
}

impl<H: KeyHead> Index<H> {
    /// Creates the index of these strings, at least one and at most [`FAN_OUT`].
    pub(super) fn new<'a>(strings: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let first = strings.clone().next().unwrap_or(&[]);
        let last = strings.clone().last().unwrap_or(&[]);
        // The common beginning of sorted strings is that of the first and the last.
        let skip = common_len(first, last).min(usize::from(u16::MAX));
        let mut index = Self {
            len: 0,
            skip: skip as u16,
            heads: [H::MAX; FAN_OUT],
        };
        for string in strings {
            index.heads[usize::from(index.len)] = H::of(string, skip);
            index.len += 1;
        }
        index
    }

    /// Adds a string at its position. Returns false if the index must be rebuilt, because the
    /// string does not begin like the others, or there are too many.
    pub(super) fn insert(&mut self, at: usize, string: &[u8], first: &[u8]) -> bool {
        let (skip, len) = (usize::from(self.skip), usize::from(self.len));
        if len == FAN_OUT || common_len(first, string) < skip {
            return false;
        }
        self.heads.copy_within(at..len, at + 1);
        self.heads[at] = H::of(string, skip);
        self.len += 1;
        true
    }

    /// Removes the string at this position.
    pub(super) fn remove(&mut self, at: usize) {
        let len = usize::from(self.len);
        self.heads.copy_within(at + 1..len, at);
        self.heads[len - 1] = H::MAX;
        self.len -= 1;
    }

    /// Finds the position of a key. `begun` is the number of bytes it has in common with the first
    /// string, if known; `string` returns a string by number, and `string_len` its length.
    #[inline]
    pub(super) fn find<'a>(
        &self,
        key: &[u8],
        begun: Option<usize>,
        string: impl Fn(usize) -> &'a [u8],
        string_len: impl Fn(usize) -> usize,
    ) -> Found {
        let (skip, len) = (usize::from(self.skip), usize::from(self.len));
        let begun = begun.unwrap_or_else(|| match skip {
            0 => 0,
            _ => common_len(string(0), key),
        });
        if begun < skip {
            let is_behind_all = key.get(begun) > string(0).get(begun);
            return Found {
                count: if is_behind_all { len } else { 0 },
                in_common: begun,
            };
        }
        let head = H::of(key, skip);
        let count = self.count_not_behind(head).min(len);
        let Some(last) = count.checked_sub(1) else {
            return Found {
                count,
                in_common: skip,
            };
        };
        let equal_bytes = self.heads[last].equal_bytes(head);
        let shown = skip + equal_bytes;
        // Equal heads determine the order only if they contain all of the string, and the key is at
        // least as long.
        if equal_bytes == H::BYTES && string_len(last) > shown.min(key.len()) {
            return self.find_equal(key, count, string);
        }
        Found {
            count,
            in_common: shown,
        }
    }

    /// Returns the number of heads that are not greater than this one: first compares the last of
    /// each group, all of which are fetched at the same time, then those within one group.
    #[inline]
    fn count_not_behind(&self, head: H) -> usize {
        // The keys of a spread prefix sort between it and the many names of its ranges.
        if head < self.heads[1] {
            return usize::from(self.heads[0] <= head);
        }
        let (groups, _) = self.heads.as_chunks::<GROUP>();
        let group = count_sorted(groups.iter().map(|group| group[GROUP - 1] <= head));
        let within = groups.get(group).into_iter().flatten();
        group * GROUP + count_sorted(within.map(|other| *other <= head))
    }

    /// Handles [`find`](Self::find) if the string before `count` has the same head as the key, but
    /// continues after it or is longer than the key.
    #[inline]
    fn find_equal<'a>(
        &self,
        key: &[u8],
        count: usize,
        string: impl Fn(usize) -> &'a [u8],
    ) -> Found {
        let last = count - 1;
        let head = self.heads[last];
        let in_common = common_len(string(last), key);
        // Other strings with the same head need to be searched only if this one sorts after the
        // key.
        if string(last).get(in_common) <= key.get(in_common) {
            return Found { count, in_common };
        }
        let (mut low, mut high) = (0, last);
        while low < high {
            let middle = (low + high) / 2;
            let is_before = self.heads[middle] < head || string(middle) <= key;
            (low, high) = if is_before {
                (middle + 1, high)
            } else {
                (low, middle)
            };
        }
        Found {
            count: low,
            in_common: match low.checked_sub(1) {
                Some(last) => common_len(string(last), key),
                None => usize::from(self.skip),
            },
        }
    }
}

/// Counts the true values, all of which come first. The result is selected at each one instead of
/// summed up: for a sum the compiler would use vectors, which take longer to fill than the sum
/// itself.
#[inline]
fn count_sorted(are_true: impl Iterator<Item = bool>) -> usize {
    let choose = |count, (before, is_true)| if is_true { before + 1 } else { count };
    are_true.enumerate().fold(0, choose)
}

/// Returns the length of the common beginning.
#[inline]
pub(super) fn common_len(a: &[u8], b: &[u8]) -> usize {
    let len = a.len().min(b.len());
    let (a, b) = (&a[..len], &b[..len]);
    let (a_words, a_rest) = a.as_chunks::<8>();
    let (b_words, b_rest) = b.as_chunks::<8>();
    for (index, (x, y)) in a_words.iter().zip(b_words).enumerate() {
        let differing = u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y);
        if differing != 0 {
            return index * 8 + differing.trailing_zeros() as usize / 8;
        }
    }
    // Compares the last eight bytes, some of which are known to be equal, to avoid a loop.
    let (at, differing) = match (a.last_chunk(), b.last_chunk()) {
        (Some(x), Some(y)) => (len - 8, u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y)),
        _ => (0, short_word(a_rest) ^ short_word(b_rest)),
    };
    len.min(at + differing.trailing_zeros() as usize / 8)
}

/// Returns fewer than eight bytes as a number, the first one lowest, padded with zeros, using two
/// or three loads that may overlap.
#[inline]
fn short_word(bytes: &[u8]) -> u64 {
    let len = bytes.len();
    debug_assert!(len < 8);
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let (first, last) = (u32::from_le_bytes(*first), u32::from_le_bytes(*last));
        return u64::from(first) | u64::from(last) << (8 * (len - 4));
    }
    let Some(last) = len.checked_sub(1) else {
        return 0;
    };
    let byte = |at: usize| u64::from(bytes[at]) << (8 * at);
    byte(0) | byte(len / 2) | byte(last)
}

//! Number of nodes in Redis's radix tree, which XINFO STREAM reports.
//!
//! Redis stores the nodes of a stream in a tree over the 16 bytes of their first IDs. The nodes of
//! that tree are the ends of keys, the branches where keys differ, and the compressed paths above
//! either, if they have bytes besides the one that the branch above already contains.

use super::id::{ID_BYTES, StreamId};

/// Counts the nodes of the tree, and keeps only the path to the last key.
#[derive(Default)]
pub(super) struct RadixCounter {
    last: Option<[u8; ID_BYTES]>,
    /// Depths at which the path branches off from other keys, in ascending order.
    partings: Vec<usize>,
    count: usize,
}

impl RadixCounter {
    /// Adds a key, which must be the highest.
    pub(super) fn add(&mut self, id: StreamId) {
        let key = id.to_bytes();
        if let Some(before) = self.last.replace(key) {
            self.part(common_prefix(&before, &key));
        }
        // The end of the key.
        self.count += 1;
    }

    /// Adds a branch at this depth, where the next key differs from the last one.
    fn part(&mut self, depth: usize) {
        let below = self.leave(|parting| parting > depth);
        if self.partings.last() != Some(&depth) {
            self.partings.push(depth);
            self.count += 1;
        }
        self.count += stretch(below - depth - 1);
    }

    /// Returns the number of nodes. Without keys, that is the root.
    pub(super) fn finish(mut self) -> usize {
        let top = self.leave(|_| true);
        self.count + stretch(top)
    }

    /// Leaves the path upwards, and returns the depth of the last node that was left.
    fn leave(&mut self, is_left: impl Fn(usize) -> bool) -> usize {
        let mut below = ID_BYTES;
        while let Some(parting) = self.partings.pop_if(|parting| is_left(*parting)) {
            self.count += stretch(below - parting - 1);
            below = parting;
        }
        below
    }
}

/// Returns the number of nodes for this number of consecutive bytes.
fn stretch(bytes: usize) -> usize {
    usize::from(bytes > 0)
}

fn common_prefix(one: &[u8; ID_BYTES], other: &[u8; ID_BYTES]) -> usize {
    let pairs = one.iter().zip(other);
    pairs.take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(ids: &[(u64, u64)]) -> usize {
        let mut counter = RadixCounter::default();
        for &(ms, seq) in ids {
            counter.add(StreamId { ms, seq });
        }
        counter.finish()
    }

    #[test]
    fn nodes_are_counted_as_in_redis() {
        assert_eq!(count(&[]), 1);
        assert_eq!(count(&[(1, 1)]), 2);
        // A path of fifteen bytes, a branch, two ends.
        assert_eq!(count(&[(1, 1), (1, 2)]), 4);
        // A branch at the eighth byte, with a path below it for each key.
        assert_eq!(count(&[(1, 1), (2, 1)]), 6);
        assert_eq!(count(&[(1, 1), (1, 2), (2, 1)]), 8);
    }
}

//! Collections that take a few bytes for each transaction, since a log may have many millions.

use std::collections::BTreeMap;

use bailiwick_authority::transactions::TransactionId;
use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_replication::GroupId;

use crate::moment::Moment;

/// The sorted low bits of the numbers, by the rest of the ids.
#[derive(Default)]
pub(super) struct PackedIds(BTreeMap<TransactionId, Vec<u16>>);

impl PackedIds {
    /// Returns whether it is new.
    pub(super) fn insert(&mut self, id: TransactionId) -> bool {
        let (high, low) = split(id);
        let lows = self.0.entry(high).or_default();
        let Err(index) = lows.binary_search(&low) else {
            return false;
        };
        lows.insert(index, low);
        true
    }

    pub(super) fn contains(&self, id: TransactionId) -> bool {
        let (high, low) = split(id);
        self.0
            .get(&high)
            .is_some_and(|it| it.binary_search(&low).is_ok())
    }
}

fn split(id: TransactionId) -> (TransactionId, u16) {
    let number = id.number >> u16::BITS;
    (TransactionId { number, ..id }, id.number as u16)
}

/// Commits by another group and by their ids without the numbers.
#[derive(Default)]
pub(super) struct PackedCommits(BTreeMap<(GroupId, TransactionId), CommitRun>);

/// Moments and numbers, each as the zigzag varint of its difference from the one before.
#[derive(Default)]
struct CommitRun {
    last: [i64; 2],
    bytes: Vec<u8>,
}

impl PackedCommits {
    pub(super) fn push(&mut self, at: Moment, id: TransactionId, other: GroupId) {
        let origin = TransactionId { number: 0, ..id };
        let run = self.0.entry((other, origin)).or_default();
        for (last, value) in run.last.iter_mut().zip([at.0, id.number.cast_signed()]) {
            let step = value.wrapping_sub(std::mem::replace(last, value));
            put_varint(&mut run.bytes, ((step << 1) ^ (step >> 63)).cast_unsigned());
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Moment, TransactionId, GroupId)> {
        self.0.iter().flat_map(|(&(other, origin), run)| {
            let (mut reader, mut values) = (Reader::new(&run.bytes), [0_i64; 2]);
            std::iter::from_fn(move || {
                for value in &mut values {
                    let coded = reader.varint().ok()?;
                    *value = value.wrapping_add_unsigned((coded >> 1) ^ (coded & 1).wrapping_neg());
                }
                let number = values[1].cast_unsigned();
                Some((Moment(values[0]), TransactionId { number, ..origin }, other))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_out_of_order_are_kept_exactly_in_a_few_bytes() {
        let id = |number| TransactionId {
            node: 2,
            incarnation: 9,
            number,
        };
        let all = Vec::from_iter(
            (0..50_000_u64).map(|it| (Moment((it ^ 1) as i64), id(3 * (it ^ 5)), GroupId(1))),
        );
        let (mut ids, mut commits) = (PackedIds::default(), PackedCommits::default());
        for &(at, id, other) in &all {
            assert_eq!([ids.insert(id), ids.insert(id)], [true, false]);
            commits.push(at, id, other);
        }
        assert!((0..150_000_u64).all(|it| ids.contains(id(it)) == it.is_multiple_of(3)));
        assert!(commits.0.values().all(|it| it.bytes.len() <= 2 * all.len()));
        assert!(commits.iter().eq(all));
    }
}

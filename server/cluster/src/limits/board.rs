//! [`UseBoard`]: the latest report of each node, on the root group's leader or its substitute.
//!
//! ```text
//! report = node | uses
//! answer = uses of the same limits on the other nodes
//! ```

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::Reader;

use super::uses::LimitUses;

/// Age at which a report, or the answer to one, no longer counts.
pub const REPORT_LIFE_NS: u64 = 2_000_000_000;

/// Reports with the times of their arrival. It has at most one for each node of the cluster.
#[derive(Default)]
pub struct UseBoard(BTreeMap<u64, (u64, LimitUses)>);

impl UseBoard {
    /// Takes a report, and answers it; `None` if it is malformed.
    pub fn post(&mut self, report: &[u8], now_ns: u64) -> Option<Vec<u8>> {
        let reader = &mut Reader::new(report);
        let (node, uses) = (reader.varint().ok()?, LimitUses::take(reader).ok()?);
        self.0
            .retain(|id, (at_ns, _)| *id != node && now_ns < *at_ns + REPORT_LIFE_NS);
        let (mut others, mut answer) = (uses.questions(), Vec::new());
        self.0.values().for_each(|it| others.complete(&it.1));
        self.0.insert(node, (now_ns, uses));
        others.put(&mut answer);
        Some(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::uses::Resource::Rate;

    #[test]
    fn a_node_learns_what_the_others_have_lately_used_of_its_limits() {
        let mut board = UseBoard::default();
        let mut post = |node: u8, name: &[u8], amount, now_ns| {
            let (mut uses, mut report) = (LimitUses::default(), vec![node]);
            uses.add(Rate, name, Some((node.into(), amount)));
            uses.put(&mut report);
            let answer = board.post(&report, now_ns).unwrap();
            LimitUses::take(&mut Reader::new(&answer))
                .unwrap()
                .beside(Rate, name, 0)
        };
        assert!(post(1, b"a", 10, 0).is_empty());
        assert!(post(2, b"b", 20, 0).is_empty());
        assert_eq!(post(3, b"a", 30, 0), [10]);
        assert_eq!(post(1, b"a", 11, 1), [30]);
        assert_eq!(post(2, b"a", 20, REPORT_LIFE_NS), [11]);
        assert_eq!(board.post(&[1, 1, 9], 0), None);
    }
}

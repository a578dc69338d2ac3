//! [`RosterExchange`]: keeps the rosters of linked nodes equal. No I/O, no clock.
//!
//! When a link comes up, the nodes compare digests, and exchange all rows if these differ. From then
//! on each passes on the rows that change. A session loses nothing, so idle nodes send nothing.
//!
//! ```text
//! message = DIGEST u8 | xxh3 u64  or  ALL u8 | row*  or  CHANGED u8 | row*
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::NodeId;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::codec::take_rows;
use super::roster::{Roster, RosterRow};

const DIGEST: u8 = 1;
/// All rows of the sender, which asks for those that it lacks.
const ALL: u8 = 2;
const CHANGED: u8 = 3;

/// A node's roster, and what it has to tell others.
pub struct RosterExchange {
    roster: Roster,
    /// The digest of the roster, if it was needed since the last change.
    digest: Option<[u8; 8]>,
    changes: u64,
    linked: BTreeSet<NodeId>,
    messages: Vec<(NodeId, Bytes)>,
}

impl RosterExchange {
    /// Begins without links.
    #[must_use]
    pub fn new(roster: Roster) -> Self {
        Self {
            roster,
            digest: None,
            changes: 0,
            linked: BTreeSet::new(),
            messages: Vec::new(),
        }
    }

    /// The roster as it is now.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Counts the changes of the roster.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Handles a new link to a node that has a roster.
    pub fn link_up(&mut self, node: NodeId) {
        self.linked.insert(node);
        let message = [&[DIGEST][..], &self.digest()].concat();
        self.messages.push((node, message.into()));
    }

    /// Handles the end of a link.
    pub fn link_down(&mut self, node: NodeId) {
        self.linked.remove(&node);
    }

    /// Handles a message; a malformed one is ignored.
    pub fn receive(&mut self, from: NodeId, message: &[u8]) {
        match message {
            [DIGEST, digest @ ..] if *digest != self.digest() => {
                self.messages.push((from, encode(ALL, self.roster.rows())));
            }
            [kind @ (ALL | CHANGED), rows @ ..] => {
                let rows = take_rows(&mut Reader::new(rows)).unwrap_or_default();
                self.merge_from(Some(from), &rows);
                if *kind == ALL {
                    let theirs: BTreeMap<_, _> =
                        rows.iter().map(|row| (row.entry.id, row)).collect();
                    let lacking = self
                        .roster
                        .rows()
                        .filter(|row| theirs.get(&row.entry.id) != Some(row));
                    self.messages.push((from, encode(CHANGED, lacking)));
                }
            }
            _ => {}
        }
    }

    /// Takes in rows that did not come over a link.
    pub fn merge(&mut self, rows: &[RosterRow]) {
        self.merge_from(None, rows);
    }

    /// Marks a node as forgotten, if it is known.
    pub fn forget(&mut self, node: NodeId) {
        if let Some(row) = self.roster.row(node).filter(|row| !row.is_forgotten) {
            self.merge(&[RosterRow {
                is_forgotten: true,
                ..row.clone()
            }]);
        }
    }

    /// Takes the messages for other nodes.
    pub fn take_messages(&mut self) -> Vec<(NodeId, Bytes)> {
        std::mem::take(&mut self.messages)
    }

    fn merge_from(&mut self, from: Option<NodeId>, rows: &[RosterRow]) {
        let changed: Vec<_> = rows
            .iter()
            .filter_map(|row| self.roster.merge(row))
            .collect();
        if changed.is_empty() {
            return;
        }
        self.changes += 1;
        self.digest = None;
        let message = encode(CHANGED, changed.iter());
        let others = self.linked.iter().filter(|node| Some(**node) != from);
        self.messages
            .extend(others.map(|node| (*node, message.clone())));
    }

    fn digest(&mut self) -> [u8; 8] {
        let compute = || xxh3_64(&encode(ALL, self.roster.rows())).to_le_bytes();
        *self.digest.get_or_insert_with(compute)
    }
}

fn encode<'a>(kind: u8, rows: impl Iterator<Item = &'a RosterRow>) -> Bytes {
    let mut out = vec![kind];
    rows.for_each(|row| row.put(&mut out));
    out.into()
}

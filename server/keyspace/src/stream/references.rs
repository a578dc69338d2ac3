//! Removing entries with regard to the consumer groups that refer to them.
//!
//! A trim that spares unacknowledged entries would read the same backlog again for each new entry.
//! So it marks the nodes whose entries are all pending, and later trims pass these unread.
//! Invariant: the marks change no result. A node loses its mark when it gains an entry, or when one
//! of its entries stops being pending in any group.

use std::collections::BTreeMap;

use super::{Kept, Stream, StreamId, Trim};

/// What the removal of an entry does about groups that have not acknowledged it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum References {
    /// It stays pending in them.
    #[default]
    Keep,
    /// It is no longer pending in any.
    Delete,
    /// It is not removed until all have read and acknowledged it.
    Acknowledged,
}

/// The result of a trim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    /// Number of entries removed.
    pub count: u64,
    /// Those of them that came behind an entry that had to stay.
    pub holes: Vec<StreamId>,
    /// Those of them that are no longer pending, by the name of the group.
    pub released: BTreeMap<Vec<u8>, Vec<StreamId>>,
    /// Number of nodes that were read entry by entry.
    pub nodes_read: usize,
}

impl Stream {
    /// Prepares the removal of an entry. Returns the number of groups in which it is no longer
    /// pending, or `None` if it has to stay.
    pub fn release(&mut self, id: StreamId, references: References) -> Option<u64> {
        let groups = self.released_from(id, references)?;
        Some(groups.len() as u64)
    }

    /// Like [`Stream::trim`], but entry by entry if groups matter. As in Redis, it ends with the first
    /// node that could not go as a whole, even if entries before it had to stay.
    pub fn trim_with(&mut self, trim: Trim, references: References) -> Trimmed {
        let mut trimmed = Trimmed::default();
        if references == References::Keep {
            trimmed.count = self.trim(trim);
            return trimmed;
        }
        let bound = self.trim_bound(trim, references);
        // An empty node stays if it is the first. Others can only come from a client's patch. They go,
        // since those in pages cannot be spared unread.
        let front = self.body.log.links.first().map(|link| link.node.first);
        if self.body.log.links.is_paged()
            && let Some((count @ 1.., nodes)) = self.unreferenced_front(trim, bound)
        {
            let start = usize::from(self.body.log.node(0).live == 0);
            self.body.log.links.remove_range(start..nodes);
            trimmed.count = count as u64;
        }
        let is_surplus = |len: usize, id| match trim.kept {
            Kept::Latest(kept) => len as u64 > kept,
            Kept::From(first) => id < first,
        };
        let is_allowed = |count: u64| trim.limit == 0 || count <= trim.limit;
        let (mut at, mut has_spared) = (0, false);
        while at < self.body.log.node_count() {
            self.body.log.limit_loans();
            let log = &self.body.log;
            if references == References::Acknowledged && !log.held.is_empty() {
                at = log.pass_held(at, trim.room(log.len(), trimmed.count), bound);
                has_spared = has_spared || log.first_id().is_some_and(|it| it < log.node(at).first);
            }
            let (node, nodes) = (log.node(at), log.node_count());
            if node.first > bound
                || !is_surplus(self.len(), node.first)
                || !is_allowed(trimmed.count + u64::from(node.live))
            {
                break;
            }
            if node.live == 0 && Some(node.first) != front {
                self.body.log.links.remove(at);
                continue;
            }
            trimmed.nodes_read += 1;
            let ids: Vec<_> = node.entries().map(|entry| entry.id).collect();
            let is_last = !is_surplus(self.len() + 1 - ids.len(), node.last);
            let mut is_held = true;
            for id in ids {
                if !is_surplus(self.len(), id) {
                    is_held = false;
                    break;
                }
                let Some(groups) = self.released_from(id, references) else {
                    has_spared = true;
                    is_held &= self.groups().any(|(_, group)| group.pending(id).is_some());
                    continue;
                };
                trimmed.count += u64::from(self.body.log.remove(id));
                trimmed.holes.extend(has_spared.then_some(id));
                for name in groups {
                    trimmed.released.entry(name).or_default().push(id);
                }
            }
            if is_last {
                break;
            }
            if self.body.log.node_count() == nodes {
                if is_held {
                    self.body.log.hold(at);
                }
                at += 1;
            }
        }
        trimmed
    }

    /// Returns an ID behind which a trim removes nothing. Without it, each XADD would walk the whole
    /// backlog of a slow group.
    pub(super) fn trim_bound(&self, trim: Trim, references: References) -> StreamId {
        let positions = self.groups().map(|(_, group)| group.last_id);
        match references {
            References::Acknowledged => positions.fold(trim.first_kept(), StreamId::min),
            _ => trim.first_kept(),
        }
    }

    /// Returns the numbers of entries and nodes in the spans that a trim can remove unread, because
    /// they end before its bound and before all pending entries.
    #[cold]
    pub(super) fn unreferenced_front(&self, trim: Trim, bound: StreamId) -> Option<(usize, usize)> {
        let (log, room) = (&self.body.log, trim.room(self.len(), 0));
        let pending = self.groups().filter_map(|(_, group)| group.pending_ends());
        let mut span = log.span_of(pending.fold(bound, |id, (first, _)| id.min(first)))?;
        // A trim does not reach the empty nodes behind its last entry.
        if room <= span.ranks().start {
            span = log.links.span_of_rank(room.saturating_sub(1))?;
        }
        Some((span.ranks().start, span.indexes().start))
    }

    /// Whether all groups have read and acknowledged an entry.
    pub(super) fn is_acknowledged(&self, id: StreamId) -> bool {
        self.groups()
            .all(|(_, group)| group.last_id >= id && group.pending(id).is_none())
    }

    /// Like [`Stream::release`], but returns the names of the groups.
    fn released_from(&mut self, id: StreamId, references: References) -> Option<Vec<Vec<u8>>> {
        match references {
            References::Keep => Some(Vec::new()),
            References::Acknowledged => self.is_acknowledged(id).then(Vec::new),
            References::Delete => {
                let holders = self
                    .groups()
                    .filter(|(_, group)| group.pending(id).is_some());
                let names: Vec<_> = holders.map(|(name, _)| name.to_vec()).collect();
                for name in &names {
                    self.edit_group(name, |group, _| group.remove_pending(id));
                }
                Some(names)
            }
        }
    }
}

#[cfg(test)]
mod tests;

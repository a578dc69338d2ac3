//! [`Generation`]: reads the snapshots and the log of one run of a stream.

use std::ops::RangeInclusive;

use bailiwick_replication::log_tap::entries_in;

use crate::error::Error;
use crate::layout::{
    HEADS, Head, Manifest, Reference, STUB_GROUP, SegmentName, SnapshotName, StreamId, numbers,
};
use crate::moment::Moment;
use crate::repository::{NodeHeads, Repository};

/// Takes a part of a snapshot with the version of its content, or says what is wrong with it.
pub(crate) type TakePart<'a> = dyn FnMut(&Manifest, &[u8]) -> Result<(), String> + 'a;
/// The same for an entry with its index and moment.
pub(crate) type TakeEntry<'a> = dyn FnMut(u64, Moment, &[u8]) -> Result<(), String> + 'a;

pub(crate) struct Generation {
    pub(crate) repository: Repository,
    pub(crate) folder: String,
    pub(crate) head: Head,
    /// The oldest first.
    pub(crate) snapshots: Vec<SnapshotName>,
    /// Its reference does not count up to this moment, since other streams have another history then.
    pub(crate) forked_until: Moment,
    /// What shows without reading snapshots and log.
    pub(crate) damage: Option<Error>,
}

impl Generation {
    /// The folders of the generations of a stream, the oldest first.
    pub(crate) fn folders(repository: &Repository, stream: StreamId) -> Result<Vec<String>, Error> {
        let names = repository.list(&stream.to_string())?.into_iter();
        let names = names.filter(|name| numbers::<2>(name).is_some());
        Ok(names.map(|name| format!("{stream}/{name}")).collect())
    }

    pub(crate) fn read_latest(
        repository: &Repository,
        folder: String,
        node_heads: &NodeHeads,
    ) -> Result<Self, Error> {
        let mut this = Self::read(repository, folder)?;
        this.find_end(node_heads).map(|()| this)
    }

    /// Takes the latest head. That is a stub only if the node head is lost.
    pub(crate) fn find_end(&mut self, node_heads: &NodeHeads) -> Result<(), Error> {
        // It is being created or removed, which a node head must not make look like damage.
        if self.snapshots.is_empty() && !self.head.has_snapshot {
            return Ok(());
        }
        update_head(&mut self.head, &self.folder, node_heads);
        if self.head.is_stub {
            // The stub may be newer than what was read before it.
            update_head(
                &mut self.head,
                &self.folder,
                &*self.repository.node_heads()?,
            );
        }
        if self.head.is_stub {
            let what = format!("is missing the head of {}", self.folder);
            self.damage = Some(self.repository.damage(HEADS, what));
            self.head.groups.remove(&STUB_GROUP.0);
            let log = self.segments_after(self.head.index)?;
            let snapshots = self.snapshots.iter().map(|it| (it.index, it.moment));
            for (index, moment) in snapshots.chain(log.iter().map(|it| (it.last, it.moment))) {
                self.head.index = self.head.index.max(index);
                self.head.sealed = self.head.sealed.max(moment);
            }
        }
        Ok(())
    }

    /// Reads it with the head in its folder, which need not be the latest.
    pub(crate) fn read(repository: &Repository, folder: String) -> Result<Self, Error> {
        // The head comes first, so that all that it claims is there by the time it is looked for.
        let head = repository.get_json(&format!("{folder}/head"));
        let snapshots = format!("{folder}/snapshots");
        let names = repository.list(&snapshots)?;
        let mut this = Self {
            repository: repository.clone(),
            folder,
            head: Head::default(),
            snapshots: names
                .iter()
                .filter_map(|it| SnapshotName::parse(it))
                .collect(),
            forked_until: Moment(0),
            damage: None,
        };
        this.snapshots.sort_by_key(|it| (it.index, it.moment));
        match head {
            Ok(head) => this.head = head,
            Err(error) if !error.is_damage() => return Err(error),
            // It is being created or removed.
            Err(_) if this.snapshots.is_empty() => {}
            Err(error) => {
                this.damage = Some(error);
                if let Some(last) = this.segments_after(0)?.last() {
                    (this.head.index, this.head.sealed) = (last.last, Moment(last.moment.0 - 1));
                }
            }
        }
        if this.head.has_snapshot && this.snapshots.iter().all(|it| it.is_reference) {
            this.damage = Some(repository.damage(&snapshots, "is missing"));
        }
        Ok(this)
    }

    /// The moments to which it can be restored, unless it is damaged.
    pub(crate) fn span(&self) -> Option<RangeInclusive<Moment>> {
        let first = self
            .snapshots
            .iter()
            .map(|it| self.first_moment(*it))
            .min()?;
        Some(first..=self.head.sealed).filter(|it| !it.is_empty())
    }

    /// The first moment that a snapshot can be used for.
    pub(crate) fn first_moment(&self, name: SnapshotName) -> Moment {
        match name.is_reference {
            true => name.moment.max(Moment(self.forked_until.0 + 1)),
            false => name.moment,
        }
    }

    /// The moment at which it was created.
    pub(crate) fn began(&self) -> Moment {
        let name = self.folder.rsplit('/').next().and_then(numbers);
        name.map_or(Moment::END, |[ms, _]| Moment(ms as i64))
    }

    pub(crate) fn name(&self, object: impl std::fmt::Display) -> String {
        format!("{}/{object}", self.folder)
    }

    /// The segments that have entries after this one, by their last entries.
    pub(crate) fn segments_after(&self, index: u64) -> Result<Vec<SegmentName>, Error> {
        let after = format!("{:020}", index.saturating_add(1));
        let names = self.repository.list_after(&self.name("log"), &after)?;
        Ok(names
            .iter()
            .filter_map(|it| SegmentName::parse(it))
            .collect())
    }

    /// The folder of the earlier generation that a reference names.
    pub(crate) fn referenced_folder(&self, name: SnapshotName) -> Result<String, Error> {
        let Reference { generation } = self.repository.get_json(&self.name(name))?;
        match generation < self.folder {
            true => Ok(generation),
            false => Err(self.repository.damage(&self.name(name), "is malformed")),
        }
    }

    pub(crate) fn read_snapshot(
        &self,
        name: SnapshotName,
        take: &mut TakePart<'_>,
    ) -> Result<(), Error> {
        let manifest: Manifest = self.repository.get_json(&self.name(name))?;
        let parts = Vec::from_iter((0..manifest.parts).map(|it| self.name(name.part(it))));
        self.repository.get_each(&parts, &mut |at, part| {
            take(&manifest, part).map_err(|what| self.repository.damage(&parts[at], what))?;
            Ok(true)
        })
    }

    /// Passes on the entries in a range of indexes, up to the first that is later than `until`.
    ///
    /// *Invariant: it fails unless it has reached that entry, the end of the range, or the head.*
    pub(crate) fn read_log(
        &self,
        indexes: RangeInclusive<u64>,
        until: Moment,
        take: &mut TakeEntry<'_>,
    ) -> Result<(), Error> {
        let (mut next, last) = indexes.into_inner();
        let (mut segments, mut damage) = (self.segments_after(next - 1)?, None);
        loop {
            let chain = chain_of(&segments, next, last);
            let names = Vec::from_iter(chain.iter().map(|it| self.name(it)));
            let (mut is_reached, mut unread) = (false, chain.first());
            let outcome = self.repository.get_each(&names, &mut |at, content| {
                // An entry that fails may have had an effect, so it gets no second try.
                unread = None;
                for (index, (moment, entry)) in (chain[at].first..).zip(entries_in(content)) {
                    is_reached = index > last || index >= next && Moment(moment) > until;
                    if is_reached {
                        return Ok(false);
                    }
                    if index == next {
                        let taken = take(index, Moment(moment), entry);
                        taken.map_err(|what| self.repository.damage(&names[at], what))?;
                        next += 1;
                    }
                }
                unread = chain.get(at + 1);
                Ok(next > chain[at].last)
            });
            match (outcome, unread) {
                // A second uploader has the same entries in other segments, and checks only those.
                (Err(error), Some(segment)) if error.is_damage() => {
                    segments.retain(|it| it != segment);
                    damage.get_or_insert(error);
                }
                (Err(error), _) => return Err(error),
                _ if is_reached || next > last.min(self.head.index) => return Ok(()),
                _ => return Err(damage.unwrap_or_else(|| self.missing_entry(next))),
            }
        }
    }

    pub(crate) fn missing_entry(&self, index: u64) -> Error {
        let what = format!("is missing the object with entry {index}");
        self.repository.damage(&self.name("log"), what)
    }
}

/// The segments that lead from entry `next` towards `last` without a gap.
fn chain_of(segments: &[SegmentName], mut next: u64, last: u64) -> Vec<SegmentName> {
    let mut chain = Vec::new();
    for segment in segments {
        if next <= last && (segment.first..=segment.last).contains(&next) {
            chain.push(*segment);
            next = segment.last.saturating_add(1);
        }
    }
    chain
}

/// Replaces the head from a generation's folder by the latest that any node has written.
pub(crate) fn update_head(head: &mut Head, folder: &str, node_heads: &NodeHeads) {
    for other in node_heads
        .values()
        .flatten()
        .filter_map(|it| it.get(folder))
    {
        // Pruning rewrites a head with the same seal.
        if other.sealed > head.sealed || other.sealed == head.sealed && head.is_stub {
            head.clone_from(other);
        }
    }
}

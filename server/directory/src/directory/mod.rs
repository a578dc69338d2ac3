//! The directory: each node's copy of the owners of prefixes and the members of groups.
//!
//! [`Directory`] combines two sources: signed records that flood from node to node and are checked
//! up to the root group (`store`), and the knowledge of the node's own replicas, unsigned (see
//! `claims`). For each prefix the higher epoch wins, for each group the higher configuration.
//! Readers get a [`View`] without a lock; writers are serialized.
//!
//! **Map.** [`PrefixMap`] finds the longest prefix, `view` is what readers see, [`record`] defines
//! the records that nodes exchange, [`keys`] maps nodes to their public keys, `store` holds the
//! believed records, `pending_records` those that wait, `digest` compares two stores, [`flood`]
//! brings records to all nodes, [`membership`] tells which nodes are alive, `saved` encodes the
//! records for the next start.
//!
//! **Failures.** A record that is malformed, forged or out of date changes nothing and is counted
//! by reason. If a directory lacks a record, requests go to the wrong group, which refuses them and
//! says so: a stale directory costs a hop, never a wrong answer.
//!
//! Nothing here uses a clock, a random source or I/O.

pub mod child_homes;
mod claims;
pub mod digest;
pub mod flood;
pub mod keys;
pub mod membership;
mod open_prefixes;
mod pending_records;
pub mod range_traffic;
pub mod record;
mod saved;
mod store;
mod surveys;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod view;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, Guard};
use bailiwick_authority::authority::OpenRecord;
use bailiwick_keyspace::PrefixMap;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{ChangeSignal, ticks};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::node_key::{NodeKey, PublicKey};
pub use child_homes::{ChildHomes, ChildRule, choose_home};
use keys::{Introduced, KeyPins};
pub use open_prefixes::OpenPrefixId;
pub use open_prefixes::OpenPrefixes;
use pending_records::{PendingRecords, Waiting};
use record::{DirectoryMember, GroupRecord, Record, RecordError, SignedRecord};
pub use saved::UnusableRecords;
use store::Verdict;
pub use store::{Holdings, OwnerClaim, RECORDS_MAX, Refusal, Scope, Store};
pub use surveys::{SurveyOrder, Surveys, survey_level};
pub use view::{Owner, ROOT_EPOCH, ROOT_GROUP, View};

/// The outcome of offering a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is believed, and is new: it should be passed on to other nodes.
    Fresh,
    /// The same record is already known.
    Known,
    /// A newer record is known.
    Stale,
    /// It waits for a record that would entitle its author, or for the author's key.
    Waiting(Refusal),
    /// It was dropped.
    Refused(Refusal),
}

/// The outcome of offering a batch of records.
#[derive(Debug, Default)]
pub struct Offered {
    /// The initial outcome of each record, in order.
    pub outcomes: Vec<Outcome>,
    /// The records that are now believed, including earlier ones that had waited for them, in the
    /// order in which they were accepted.
    pub fresh: Vec<SignedRecord>,
}

/// Counters for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// New records that were believed.
    pub fresh: u64,
    /// Records that were already known.
    pub known: u64,
    /// Records that were older than the known ones.
    pub stale: u64,
    /// Records that were dropped, by [`Refusal::index`].
    pub refused: [u64; Refusal::ALL.len()],
    /// Records that are waiting now.
    pub waiting: u64,
    /// Records that are believed now.
    pub records: u64,
    /// Believed records whose author is no longer entitled.
    pub orphans: u64,
}

#[cfg(test)]
impl Counters {
    /// Number of records dropped for this reason.
    fn refused_for(&self, reason: Refusal) -> u64 {
        self.refused[reason.index()]
    }
}

/// A node's copy of the directory, for any thread.
pub struct Directory {
    view: ArcSwap<View>,
    changes: ChangeSignal,
    is_informed: AtomicBool,
    writer: Mutex<Writer>,
    check_signature: SignatureCheck,
}

/// Whether a record was signed with a key.
pub type SignatureCheck = fn(&SignedRecord, &PublicKey) -> bool;

struct Writer {
    store: Store,
    pending_records: PendingRecords,
    /// Claims to prefixes by the node's own replicas: epoch and owner.
    local: PrefixMap<OwnerClaim>,
    /// True if records may be [evicted](Directory::evict).
    may_evict: bool,
    claims: claims::UnsignedClaims,
    /// The newest view, which may not be published to readers yet.
    view: View,
    is_changed: bool,
    counters: Counters,
}

impl Directory {
    /// Decides whether a key that a node has proved to own is the node's. The first key of a node
    /// with a new data directory counts from now on.
    ///
    /// # Errors
    /// Another key is known for the node.
    pub fn admit_key(&self, node: DirectoryMember, key: PublicKey) -> Result<(), PublicKey> {
        match self.writer.lock().store.introduce(node, key) {
            Introduced::Conflict(known) => Err(known),
            Introduced::New | Introduced::Known | Introduced::Full => Ok(()),
        }
    }

    /// Creates a directory that trusts `anchor`, a configuration of the root group (usually the
    /// first), and the keys in the ring.
    ///
    /// # Panics
    ///
    /// If the anchor is not the root group's.
    pub fn new(anchor: GroupRecord, keys: KeyPins) -> Self {
        assert!(anchor.id == ROOT_GROUP, "the anchor is group {}", anchor.id);
        let mut view = View::new();
        view.set_group(Arc::new(anchor.clone()));
        let writer = Writer {
            store: Store::new(anchor, keys),
            pending_records: PendingRecords::default(),
            local: PrefixMap::new(),
            may_evict: false,
            claims: claims::UnsignedClaims::default(),
            view: view.clone(),
            is_changed: false,
            counters: Counters::default(),
        };
        Self {
            view: ArcSwap::from_pointee(view),
            changes: ChangeSignal::default(),
            is_informed: AtomicBool::new(false),
            writer: Mutex::new(writer),
            check_signature: SignedRecord::is_signed_by,
        }
    }

    /// Replaces the check of signatures. For simulations, in which all nodes check the same ones.
    #[must_use]
    pub fn checking_with(self, check_signature: SignatureCheck) -> Self {
        Self {
            check_signature,
            ..self
        }
    }

    /// Prepares a new directory for calls of [`Directory::evict`].
    pub fn expect_evictions(&self) {
        self.writer.lock().may_evict = true;
    }

    /// False at first, while the directory is about to get the records of another node.
    pub fn is_informed(&self) -> bool {
        self.is_informed.load(Ordering::Acquire)
    }

    /// Notes that no peer is linked, so none could correct the restored records.
    fn await_peers(&self) {
        self.writer.lock().store.await_peers();
    }

    fn set_informed(&self) {
        self.is_informed.store(true, Ordering::Release);
    }

    /// The current view, without a lock; drop it soon.
    pub fn view(&self) -> Guard<Arc<View>> {
        self.view.load()
    }

    /// Announces each new view.
    pub fn changes(&self) -> &ChangeSignal {
        &self.changes
    }

    /// The current view, to be kept.
    pub fn snapshot(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Accepts a record sent by `from`, if it can be believed.
    pub fn offer(&self, bytes: Bytes, from: NodeId) -> Outcome {
        self.offer_all(vec![bytes], from).outcomes[0]
    }

    /// Accepts those of the records sent by `from` that can be believed.
    pub fn offer_all(&self, records: Vec<Bytes>, from: NodeId) -> Offered {
        let records: Vec<_> = records.into_iter().map(SignedRecord::decode).collect();
        let keys = self.keys_to_check(&records);
        // Checking signatures is slow, so it is done without blocking other writers.
        let signed_with: Vec<Option<PublicKey>> = records
            .iter()
            .zip(keys)
            .map(|(record, key)| {
                key.filter(|key| {
                    record
                        .as_ref()
                        .is_ok_and(|it| (self.check_signature)(it, key))
                })
            })
            .collect();
        self.change(|writer| {
            let mut offered = Offered::default();
            for (record, signed_with) in records.into_iter().zip(signed_with) {
                let outcome = writer.offer(record, from, signed_with, &mut offered.fresh);
                writer.count(outcome);
                offered.outcomes.push(outcome);
            }
            writer.retry(&mut offered.fresh);
            offered
        })
    }

    /// Records what a replica of this node knows of a prefix: its owner since `epoch`, or that it
    /// was dropped then. This is used for lookups, and passed on only while nobody can sign it.
    pub fn learn_prefix(&self, prefix: &[u8], epoch: u64, group: Option<GroupId>) {
        self.change(|writer| {
            if writer
                .local
                .get(prefix)
                .is_none_or(|(known, _)| *known < epoch)
            {
                writer.local.insert(prefix, (epoch, group));
                writer.show_prefix(prefix);
            }
        });
    }

    /// Records a decision about an open prefix that this node knows from its disk, or from the
    /// home group. This is used for lookups, and never passed on.
    pub fn learn_open(&self, record: &OpenRecord) {
        self.change(|writer| writer.show_open(record));
    }

    /// The key that is pinned for a node with this disk.
    pub fn key_of(&self, member: DirectoryMember) -> Option<PublicKey> {
        self.writer.lock().store.keys().get(member)
    }

    /// Signs records again, as `me`, whose authors are no longer entitled. This covers at most
    /// `limit` records that members of `groups` may sign, and only groups of which `me` is known to
    /// be a member. The caller passes them on to others.
    ///
    /// # Errors
    /// None that can occur with believed records.
    pub fn adopt_orphans(
        &self,
        me: DirectoryMember,
        key: &NodeKey,
        groups: &[GroupId],
        limit: usize,
    ) -> Result<Vec<SignedRecord>, RecordError> {
        let orphans = {
            let store = &self.writer.lock().store;
            let mut groups = groups.to_vec();
            groups.retain(|group| store.is_member(*group, me));
            store.orphans(&groups, limit)
        };
        orphans
            .into_iter()
            .map(|record| record.sign(me, key))
            .collect()
    }

    /// Sorts the prefixes for a member of `groups` that also keeps those for which `is_kept` holds.
    pub fn holdings(&self, groups: &[GroupId], is_kept: &dyn Fn(&[u8]) -> bool) -> Holdings {
        let writer = self.writer.lock();
        writer.store.holdings(&writer.local, groups, is_kept)
    }

    /// Forgets the records of prefixes that are [spare](Holdings::spare).
    pub fn evict(&self, prefixes: &[Vec<u8>]) {
        self.change(|writer| {
            for prefix in prefixes {
                writer.store.evict(prefix);
                writer.show_prefix(prefix);
            }
        });
    }

    /// Notes the lengths of prefixes that another node knows.
    pub fn learn_lengths(&self, lengths: &[usize]) {
        self.writer.lock().store.learn_lengths(lengths);
    }

    /// Drops records that have waited too long. To be called about once a second.
    pub fn grow_older(&self) {
        let mut writer = self.writer.lock();
        writer.store.grow_older();
        for gone in writer.pending_records.grow_older() {
            writer.count(Outcome::Refused(gone.why));
        }
    }

    /// Counters for INFO.
    pub fn counters(&self) -> Counters {
        let writer = self.writer.lock();
        Counters {
            waiting: writer.pending_records.len() as u64,
            records: writer.store.len() as u64,
            orphans: writer.store.orphan_count() as u64,
            ..writer.counters
        }
    }

    /// Runs `read` on the signed records; writers are blocked meanwhile.
    pub fn with_store<R>(&self, read: impl FnOnce(&Store) -> R) -> R {
        read(&self.writer.lock().store)
    }

    /// For each record, the key with which its signature must be checked, if that is worthwhile.
    fn keys_to_check(
        &self,
        records: &[Result<SignedRecord, RecordError>],
    ) -> Vec<Option<PublicKey>> {
        let writer = self.writer.lock();
        // Keys introduced in the batch are valid for the rest of it.
        let mut new_keys = HashMap::new();
        let mut key_for = |record: &SignedRecord| {
            if writer.store.judge_early(record).is_some() {
                return None;
            }
            if let Record::Key(key) = record.record() {
                new_keys.insert(record.author(), *key);
            }
            let known = writer.store.key_for(record);
            known.or_else(|| new_keys.get(&record.author()).copied())
        };
        records
            .iter()
            .map(|record| key_for(record.as_ref().ok()?))
            .collect()
    }

    /// Runs a change, and publishes the result to readers.
    fn change<R>(&self, change: impl FnOnce(&mut Writer) -> R) -> R {
        let mut writer = self.writer.lock();
        let result = change(&mut writer);
        if !std::mem::take(&mut writer.is_changed) {
            return result;
        }
        writer.view.next_generation();
        self.view.store(Arc::new(writer.view.clone()));
        self.changes.notify();
        ticks::note_activity();
        result
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory")
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}

impl Writer {
    fn offer(
        &mut self,
        record: Result<SignedRecord, RecordError>,
        from: NodeId,
        signed_with: Option<PublicKey>,
        fresh: &mut Vec<SignedRecord>,
    ) -> Outcome {
        let Ok(record) = record else {
            return Outcome::Refused(Refusal::Malformed);
        };
        let (verdict, signed_with) = self.judge(&record, signed_with);
        match verdict {
            Verdict::Fresh => {
                self.believe(record, fresh);
                Outcome::Fresh
            }
            Verdict::Known => Outcome::Known,
            Verdict::Stale => Outcome::Stale,
            Verdict::Refused(why) => Outcome::Refused(why),
            Verdict::Wait(why) => {
                let waiting = Waiting {
                    record,
                    from,
                    why,
                    signed_with,
                    age: 0,
                };
                if let Some(gone) = self.pending_records.push(waiting) {
                    self.count(Outcome::Refused(gone.why));
                }
                Outcome::Waiting(why)
            }
        }
    }

    /// Judges a record whose signature was verified with `signed_with`; checks it again if another
    /// key is valid by now.
    fn judge(
        &self,
        record: &SignedRecord,
        signed_with: Option<PublicKey>,
    ) -> (Verdict, Option<PublicKey>) {
        if let Some(verdict) = self.store.judge_early(record) {
            return (verdict, signed_with);
        }
        let Some(key) = self.store.key_for(record) else {
            return (Verdict::Wait(Refusal::UnknownKey), None);
        };
        if signed_with != Some(key) && !record.is_signed_by(&key) {
            return (Verdict::Refused(Refusal::Signature), None);
        }
        (self.store.judge(record), Some(key))
    }

    fn believe(&mut self, record: SignedRecord, fresh: &mut Vec<SignedRecord>) {
        self.store.insert(&record);
        self.show(record.record());
        fresh.push(record);
    }

    /// Publishes a stored record to readers.
    fn show(&mut self, record: &Record) {
        match record {
            Record::Prefix(prefix) => self.show_prefix(&prefix.prefix),
            Record::Group(group) => self.show_group(Arc::new(group.clone())),
            Record::Open(open) => self.show_open(open),
            Record::Key(_) => {}
        }
    }

    /// Judges waiting records again, until no more of them are accepted.
    fn retry(&mut self, fresh: &mut Vec<SignedRecord>) {
        let mut before = 0;
        while fresh.len() > before && self.pending_records.len() > 0 {
            before = fresh.len();
            for waiting in self.pending_records.take_all() {
                let (verdict, signed_with) = self.judge(&waiting.record, waiting.signed_with);
                match verdict {
                    Verdict::Fresh => {
                        self.believe(waiting.record, fresh);
                        self.count(Outcome::Fresh);
                    }
                    Verdict::Wait(why) => {
                        let still = Waiting {
                            why,
                            signed_with,
                            ..waiting
                        };
                        let gone = self.pending_records.push(still);
                        assert!(gone.is_none(), "what waited finds room again");
                    }
                    Verdict::Known | Verdict::Stale => {}
                    Verdict::Refused(why) => self.count(Outcome::Refused(why)),
                }
            }
        }
    }

    /// Publishes the newer claim of records and replicas to a prefix.
    fn show_prefix(&mut self, prefix: &[u8]) {
        let local = self.local.get(prefix).copied();
        let signed = self.store.claim(prefix);
        let best = [signed, local, self.claims.relayed(prefix)]
            .into_iter()
            .flatten();
        // For equal epochs use the first, which was signed.
        let best = best.reduce(|a, b| if b.0 > a.0 { b } else { a });
        self.claims.set_confirmed(prefix, best == signed);
        // A signed drop outranks the replica's claim for as long as it is stored. Where records are
        // evicted, that claim is what keeps the drop here, for a replica that has yet to let go.
        if !self.may_evict && best == signed && matches!(signed, Some((_, None))) {
            self.local.remove(prefix);
        }
        // Closing an open prefix cannot be undone, so another node's unsigned claim is not enough.
        if let Some((epoch, _)) = signed.max(local) {
            self.is_changed |= self.view.open.note_epoch(prefix, epoch);
        }
        let owner = best.and_then(|(epoch, group)| {
            Some(Owner {
                epoch,
                group: group?,
            })
        });
        if prefix.is_empty() && owner.is_none() || self.view.owner_of_prefix(prefix) == owner {
            return;
        }
        self.view.set_owner(prefix, owner);
        self.is_changed = true;
    }

    fn show_open(&mut self, record: &OpenRecord) {
        self.is_changed |= self.view.open.learn(record);
        self.show_prefix(&record.prefix);
    }

    /// Publishes a group to readers, unless they have a newer version.
    fn show_group(&mut self, group: Arc<GroupRecord>) {
        let is_better = |known: &Arc<GroupRecord>| {
            known.configuration <= group.configuration && *known != group
        };
        if self.view.group(group.id).is_none_or(is_better) {
            self.view.set_group(group);
            self.is_changed = true;
        }
    }

    fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Fresh => self.counters.fresh += 1,
            Outcome::Known => self.counters.known += 1,
            Outcome::Stale => self.counters.stale += 1,
            Outcome::Waiting(_) => {}
            Outcome::Refused(why) => self.counters.refused[why.index()] += 1,
        }
    }
}

//! Forgetting tombstones, once nothing is left anywhere that they would have to remove.
//!
//! The first owner of some keys leads a round with all members, not only the owners:
//!
//! 1. *Watch.* A member agrees on a key if it has the leader's state or none, no write of it is under way,
//!    and by its own time there is something to forget. It begins a new generation, which its frames carry from then on.
//! 2. *Fence.* A member learns all these generations, and takes no versions from older frames any
//!    more. It agrees again on the keys that have not changed since the first step.
//! 3. *Forget.* Between the two steps no member had an older version, and none can still arrive.
//!
//! Both answers are on disk first. A round that fails has changed nothing, and is tried again.
//! The same agreement allows the leader to remove expired keys and spent increments.

use std::collections::{BTreeMap, BTreeSet};

use super::persistence::Held;
use super::{BATCH_BYTES, Engine};
use crate::codec::{Input, put_fixed, put_numbers};
use crate::config::NodeId;
use crate::injected_bug::Bug;
use crate::key::Key;
use crate::state::State;
use crate::wire::Message;

/// Keys that are examined for one round.
const MAX_EXAMINED: usize = 1 << 14;
const PAUSE_PERIODS: u64 = 5;
const ROUND_PERIODS: u64 = 25;

#[derive(Default)]
pub(super) struct Forgetting {
    /// Of the last vote. It is later than the time of every version that the node had seen.
    pub generation: u64,
    pub has_restored_keys: bool,
    round: Option<Round>,
    /// When the next round begins, whether or not the current one has ended.
    next_at_ms: u64,
    next_range: usize,
    /// By leader: the number of its round, and the keys agreed on with their indexes in it.
    watches: BTreeMap<NodeId, (u64, BTreeMap<Key, usize>)>,
}

impl Forgetting {
    pub(super) fn note_change(&mut self, key: &Key) {
        for (_, keys) in self.watches.values_mut() {
            keys.remove(key);
        }
    }

    pub(super) fn abandon(&mut self) {
        self.round = None;
        self.watches.clear();
    }
}

struct Round {
    id: u64,
    generations: BTreeMap<NodeId, u64>,
    fenced: BTreeSet<NodeId>,
    /// For each key, 1 as long as all agree.
    agreed: Vec<u8>,
}

impl Engine {
    pub(super) fn drive_forgetting(&mut self) {
        if !self.is_due(self.forgetting.next_at_ms) || self.store.totals.untidy == 0 {
            return;
        }
        self.forgetting.next_at_ms = self.after_periods(PAUSE_PERIODS);
        let is_ready = |it| self.is_reachable(it) && self.report_of(it).is_some();
        if !self.members().all(is_ready) || self.awaits_clocks() {
            return;
        }
        let (count, body) = self.find_candidates();
        if count > 0 {
            let id = self.new_id();
            self.forgetting.round = Some(Round {
                id,
                generations: BTreeMap::new(),
                fenced: BTreeSet::new(),
                agreed: vec![1; count],
            });
            self.forgetting.next_at_ms = self.after_periods(ROUND_PERIODS);
            self.send_to_members(Message::Watch, id, &body);
        }
    }

    pub(super) fn on_watch(&mut self, from: NodeId, id: u64, mut body: Input<'_>) -> Option<()> {
        if self.is_disk_behind() || self.has_too_many_waiting() {
            return Some(());
        }
        let proposed = body.repeated(|it| Some((Key::decode(it, self.config.id)?, it.fixed()?)))?;
        let mut keys = BTreeMap::new();
        for (index, (key, digest)) in proposed.into_iter().enumerate() {
            let entry = self.store.get(&key);
            if entry.is_none_or(|it| it.digest == digest && is_untidy(&it.state, self.now.unix_ms))
            {
                // Damage to the record of the removal could not be repaired any more.
                if entry.is_some_and(|it| it.state.is_tombstone()) {
                    self.record_replacement(&key);
                }
                keys.insert(key, index);
            }
        }
        self.writes.keys().for_each(|key| _ = keys.remove(key));
        self.forgetting.watches.insert(from, (id, keys));
        let latest = self
            .store
            .newest_us
            .max(self.now.unix_ms.saturating_mul(1000));
        let generation = self.forgetting.generation.max(latest).saturating_add(1);
        self.forgetting.generation = generation;
        self.record_node();
        self.hold(Held::Generation(generation));
        self.hold(Held::Send(
            from,
            Message::Watching,
            id,
            generation.to_le_bytes().into(),
        ));
        Some(())
    }

    pub(super) fn on_watching(&mut self, from: NodeId, id: u64, mut body: Input<'_>) -> Option<()> {
        if let Some(round) = self.forgetting.round.as_mut().filter(|it| it.id == id)
            && round.generations.insert(from, body.fixed()?).is_none()
            && round.generations.len() == self.config.members.len()
        {
            let mut body = Vec::new();
            round
                .generations
                .iter()
                .for_each(|(node, it)| put_numbers(&mut body, &[*node, *it]));
            self.send_to_members(Message::Fence, id, &body);
        }
        Some(())
    }

    pub(super) fn on_fence(&mut self, from: NodeId, id: u64, body: Input<'_>) -> Option<()> {
        if let Some((_, keys)) = self.forgetting.watches.get(&from).filter(|it| it.0 == id)
            && !self.has_too_many_waiting()
        {
            let mut agreed = vec![0; keys.values().max().map_or(0, |last| last + 1)];
            keys.values().for_each(|index| agreed[*index] = 1);
            self.raise_fences(body)?;
            self.record_node();
            self.hold(Held::Send(from, Message::Fenced, id, agreed));
        }
        Some(())
    }

    pub(super) fn on_fenced(&mut self, from: NodeId, id: u64, votes: &[u8]) {
        let Some(round) = self.forgetting.round.as_mut().filter(|it| it.id == id) else {
            return;
        };
        round.fenced.insert(from);
        if !Bug::TombstoneForgottenEarly.is_on() {
            round.agreed.truncate(votes.len());
            round
                .agreed
                .iter_mut()
                .zip(votes)
                .for_each(|(agreed, vote)| *agreed &= vote);
        }
        if let Some(round) = self
            .forgetting
            .round
            .take_if(|it| it.fenced.len() == self.config.members.len())
        {
            // Without a pause while there is much to do, to keep up with the removals of clients.
            let is_fruitful =
                round.agreed.iter().filter(|it| **it == 1).count() > MAX_EXAMINED / 16;
            self.forgetting.next_at_ms =
                self.after_periods(if is_fruitful { 0 } else { PAUSE_PERIODS });
            self.send_to_members(Message::Forget, id, &round.agreed);
        }
    }

    pub(super) fn on_forget(&mut self, from: NodeId, id: u64, agreed: &[u8]) {
        let Some((_, keys)) = self
            .forgetting
            .watches
            .remove(&from)
            .filter(|it| it.0 == id)
        else {
            return;
        };
        for (key, _) in keys.iter().filter(|it| agreed.get(*it.1) == Some(&1)) {
            let Some(entry) = self.store.get(key) else {
                continue;
            };
            if entry.state.is_tombstone() {
                self.store.remove(key);
                self.record_replacement(key);
                self.counters.forgotten += 1;
            } else if from == self.me() {
                let (spent, mut delta) = (entry.state.spent_dots(), Vec::new());
                self.edit(key, &mut delta, &mut |edit| edit.tidy(&spent));
                self.spread(key, 0, &delta, true);
            }
        }
    }

    /// Whether a range still has the value of a key that begins with `head` and had expired by
    /// `at_ms`; `None` after the last range.
    pub fn keeps_expired(&self, range: usize, head: &[u8], at_ms: u64) -> Option<bool> {
        let range = self.store.ranges.get(range)?;
        let mut own = range
            .entries
            .iter()
            .filter(|it| it.key.name.starts_with(head));
        let is_kept =
            |state: &State| state.kinds().next().is_some() && state.kind_at(at_ms).is_none();
        Some(range.totals.untidy > 0 && own.any(|it| is_kept(&it.state)))
    }

    pub(super) fn put_fences(&self, out: &mut Vec<u8>) {
        for (node, fence) in &self.outbox.fences {
            put_numbers(out, &[*node, *fence]);
        }
    }

    pub(super) fn raise_fences(&mut self, mut pairs: Input<'_>) -> Option<()> {
        for (node, generation) in pairs.repeated(|it| Some((it.number()?, it.number()?)))? {
            let fence = self.outbox.fences.entry(node).or_default();
            *fence = generation.max(*fence);
        }
        Some(())
    }

    fn send_to_members(&mut self, message: Message, id: u64, body: &[u8]) {
        for member in self.members().collect::<Vec<_>>() {
            self.send(member, message, id, body);
        }
    }

    /// Returns a number of keys, and these with their digests.
    fn find_candidates(&mut self) -> (usize, Vec<u8>) {
        let (mut count, mut body, mut examined) = (0, Vec::new(), 0);
        for _ in 0..self.store.ranges.len() {
            let index = self.forgetting.next_range;
            self.forgetting.next_range = (index + 1) % self.store.ranges.len();
            let range = &self.store.ranges[index];
            if range.totals.untidy == 0 || self.placement.owners(index).first() != Some(&self.me())
            {
                continue;
            }
            for entry in range
                .entries
                .iter()
                .filter(|it| is_untidy(&it.state, self.now.unix_ms))
            {
                entry.key.encode(&mut body);
                put_fixed(&mut body, entry.digest);
                count += 1;
            }
            examined += range.entries.len();
            if examined >= MAX_EXAMINED || body.len() >= BATCH_BYTES {
                break;
            }
        }
        (count, body)
    }
}

fn is_untidy(state: &State, now_ms: u64) -> bool {
    state.kinds().next().is_none()
        || state.expired_at_ms(now_ms).is_some()
        || !state.spent_dots().is_empty()
}

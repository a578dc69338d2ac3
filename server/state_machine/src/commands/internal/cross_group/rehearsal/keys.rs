//! Decides which keys are at hand, and which are called.

use std::ops::Bound;

use bailiwick_authority::authority::Place;
use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::{Key, SMALL_VALUE_BYTES};
use bailiwick_ids::GroupId;

use super::view::{GroupBasis, KeyEntries, estimated_bytes, lent_bytes};
use super::{LocalGroups, Rehearsal, RehearsalSetup};
use crate::commands::internal::cross_group::listings::names_in;
use crate::commands::internal::cross_group::part::PartStep;

/// Beyond this size of a group's small values, its further keys are called too, unless they are cheap.
const MAX_SMALL_BYTES: usize = 256 << 10;
/// Size up to which lending a value costs less than a single call. That includes absent keys.
const CHEAP_VALUE_BYTES: usize = 1024;
/// Maximum size of the cheap values of all groups.
const MAX_CHEAP_BYTES: usize = 128 << 20;
/// The memory that a known key takes beside its name and value.
const KEY_OVERHEAD_BYTES: usize = 128;
/// Each regrouping takes a run. From this number on, it makes all keys of a like size whole, as long
/// as that size is moderate.
const MANY_REGROUPINGS: usize = 16;
const MAX_WHOLE_BYTES: usize = 1 << 20;

/// A key that a run has met.
pub(super) struct KnownKey {
    pub(super) group: GroupId,
    /// `None` if only its group has them.
    pub(super) entries: Option<KeyEntries>,
    /// `None` until it is measured.
    pub(super) bytes: Option<usize>,
    pub(super) is_large: bool,
    /// Does not count if the key is whole.
    pub(super) is_called: bool,
    /// It has a rule `WITHIN`, and the plan does not know it.
    pub(super) needs_plan: bool,
    /// The [tick](Rehearsal::tick) of the last step that has used it; 0 if none has.
    pub(super) used_at: u64,
    /// That of the run or script that has last put it into the decider's scratch.
    pub(super) loaded_at: u64,
}

/// What a replica or an answer says about a key.
pub(super) struct KeyMeasure {
    pub(super) entries: Option<KeyEntries>,
    pub(super) bytes: usize,
    pub(super) is_large: bool,
    /// It has a rule `WITHIN` that no central key of the plan has in its group.
    pub(super) is_confined: bool,
}

impl RehearsalSetup {
    /// The group of a key, if earlier attempts know better than the directory.
    fn known_group(&self, key: &[u8]) -> Option<GroupId> {
        let up_to_key = (Bound::Unbounded, Bound::Included(key));
        let child = self.child_homes.range::<[u8], _>(up_to_key).next_back();
        let home = child.filter(|it| key.starts_with(it.0)).map(|it| it.1);
        self.moved.get(key).or(home).copied()
    }

    /// Whether the key has a rule `WITHIN`, and would not change what the plan allows.
    pub(super) fn has_planned_rule(&self, policies: &Policies, group: GroupId, key: &[u8]) -> bool {
        let rule = policies.within(key);
        rule.is_some_and(|(prefix, _)| self.planned_rules.contains(&(group, prefix.into())))
    }
}

impl KeyMeasure {
    pub(super) fn of(entries: KeyEntries, small_bytes: usize, is_confined: bool) -> Self {
        let lent = lent_bytes(&entries, small_bytes);
        Self {
            bytes: lent.unwrap_or_else(|| estimated_bytes(&entries)),
            is_large: lent.is_none(),
            entries: Some(entries),
            is_confined,
        }
    }
}

impl Rehearsal {
    /// Looks at the groups and keys of the plan. A large or awaited key must be called even if no step uses it.
    pub(super) fn meet_planned(&mut self, steps: &[PartStep<'_>], local: &dyn LocalGroups) {
        for &group in self.setup.census.iter().chain([&self.setup.decider]) {
            let known = self.groups.entry(group).or_default();
            local.visit(group, &mut |view| known.basis = Some(GroupBasis::of(view)));
        }
        for step in steps {
            for at in step.command.keys.indexes(step.args) {
                self.meet(step.args.arg(at), local);
            }
        }
        let large = self
            .setup
            .homes
            .keys()
            .filter(|it| self.setup.large.contains(*it));
        for key in Vec::from_iter(large.chain(&self.setup.awaited).cloned()) {
            self.meet(&key, local);
        }
    }

    /// Doubles the known keys with listed ones. A script that fails on an absent key would otherwise
    /// take a round for each.
    pub(super) fn meet_listed(&mut self, local: &dyn LocalGroups) {
        let listings = self
            .groups
            .values()
            .flat_map(|it| it.remote.listings.values());
        let listed = listings.flat_map(|it| names_in(&it.reply));
        let unknown = listed.filter(|key| !self.keys.contains_key(*key));
        for key in Vec::from_iter(unknown.take(self.keys.len()).map(Key::from)) {
            self.meet(&key, local);
        }
    }

    /// Returns what is known of a key, which is read at its first use. `None` if it is open.
    pub(super) fn meet(&mut self, key: &[u8], local: &dyn LocalGroups) -> Option<&KnownKey> {
        if !self.keys.contains_key(key) {
            let planned = self.setup.homes.get(key).copied();
            let moved = self.setup.known_group(key);
            let group = planned.or(moved).or_else(|| local.home(key))?;
            let measure = self.read_locally(group, key, local);
            // That saves a round, but is only for keys whose rules the plan respects.
            let is_called = measure.is_none()
                && planned.is_some()
                && self.setup.large.contains(key)
                && self.is_callable(group);
            self.groups.entry(group).or_default().is_remote |= is_called;
            let known = KnownKey {
                group,
                entries: None,
                bytes: None,
                is_large: false,
                is_called,
                needs_plan: false,
                used_at: 0,
                loaded_at: 0,
            };
            self.key_bytes += KEY_OVERHEAD_BYTES + key.len();
            self.keys.insert(key.into(), known);
            if let Some(measure) = measure {
                self.learn(group, key, measure);
            }
        }
        self.keys.get(key)
    }

    fn read_locally(
        &mut self,
        group: GroupId,
        key: &[u8],
        local: &dyn LocalGroups,
    ) -> Option<KeyMeasure> {
        let (known, priority, mut read) = (
            self.groups.entry(group).or_default(),
            self.setup.priority,
            None,
        );
        local.visit(group, &mut |view| {
            if view.authority.place(key) == Place::Here {
                let basis = known.basis.get_or_insert_with(|| GroupBasis::of(view));
                let policies = view.authority.policies();
                let is_confined = policies.within(key).is_some()
                    && !self.setup.has_planned_rule(policies, group, key);
                read = Some((known.overlay.read(view, key, priority, basis), is_confined));
            }
        });
        let (entries, is_confined) = read?;
        let is_on_disk = entries
            .iter()
            .any(|it| it.1.cold_value().is_some() || it.1.is_paged());
        (!is_on_disk).then(|| KeyMeasure::of(entries, self.small_bytes(key), is_confined))
    }

    /// The size up to which a key is lent. One that hovers about the limit must not fail every loan.
    pub(super) fn small_bytes(&self, key: &[u8]) -> usize {
        match self.setup.large.contains(key) {
            true => SMALL_VALUE_BYTES / 2,
            false => SMALL_VALUE_BYTES,
        }
    }

    /// Notes the value or the size of a key that was met, and chooses its place.
    pub(super) fn learn(&mut self, group: GroupId, key: &[u8], measure: KeyMeasure) {
        let is_callable = self.is_callable(group);
        let Some(known) = self.keys.get_mut(key) else {
            return;
        };
        let small_bytes = &mut self.groups.entry(group).or_default().small_bytes;
        *small_bytes += if measure.is_large { 0 } else { measure.bytes };
        if group == self.setup.decider {
            known.is_called |= measure.entries.is_none();
        } else if is_callable {
            // Calls are bound to the groups of their keys, so loans suit keys that keep moving.
            let is_cheap = !measure.is_large
                && (measure.bytes <= CHEAP_VALUE_BYTES || self.setup.has_met_move)
                && self.cheap_bytes + measure.bytes <= MAX_CHEAP_BYTES;
            self.cheap_bytes += if is_cheap { measure.bytes } else { 0 };
            known.is_called |= measure.is_large
                || self.setup.awaited.contains(key)
                || *small_bytes > MAX_SMALL_BYTES && !is_cheap;
        } else if measure.is_large {
            self.whole.insert(key.into());
        }
        if known.is_called && self.whole_bytes.is_some_and(|it| measure.bytes <= it) {
            self.whole.insert(key.into());
        }
        known.needs_plan = measure.is_confined && !self.setup.homes.contains_key(key);
        (known.bytes, known.is_large) = (Some(measure.bytes), measure.is_large);
        known.entries = measure.entries;
    }

    /// The number of keys that it has met.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Forgets the keys that a group has refused to tell of, so that the next run looks for their
    /// groups again. False if there are none.
    pub fn forget_unread(&mut self, group: GroupId) -> bool {
        let count = self.keys.len();
        self.keys.retain(|key, known| {
            let is_unread = known.group == group
                && known.bytes.is_none()
                && !known.is_called
                && !self.whole.contains(key);
            if is_unread {
                self.setup.homes.remove(key);
            }
            !is_unread
        });
        self.keys.len() < count
    }

    fn is_callable(&self, group: GroupId) -> bool {
        group == self.setup.decider
            || self
                .setup
                .callable
                .as_ref()
                .is_none_or(|it| it.contains(&group))
    }

    pub(super) fn called_keys(&self) -> impl Iterator<Item = (&Key, &KnownKey)> {
        self.keys
            .iter()
            .filter(|(key, it)| it.is_called && !self.whole.contains(*key))
    }

    /// The called keys of a group whose values are not here.
    pub(super) fn remote_keys(&self, group: GroupId) -> impl Iterator<Item = &KnownKey> {
        self.called_keys()
            .map(|it| it.1)
            .filter(move |it| it.group == group && it.entries.is_none())
    }

    /// Puts the keys of a command that has no pieces into one place. False if nothing has changed.
    pub(super) fn bring_together(&mut self, keys: Vec<Key>, local: &dyn LocalGroups) -> bool {
        let homes = Vec::from_iter(
            keys.iter()
                .filter_map(|it| Some(self.meet(it, local)?.group)),
        );
        self.regroupings += 1;
        if self.regroupings >= MANY_REGROUPINGS && self.make_like_keys_whole(&keys) {
            return true;
        }
        let mut has_changed = false;
        if homes
            .iter()
            .all(|it| *it == homes[0] && self.is_callable(*it))
            && !keys.iter().any(|it| self.whole.contains(it))
        {
            for key in &keys {
                if let Some(known) = self.keys.get_mut(key) {
                    has_changed |= !std::mem::replace(&mut known.is_called, true);
                }
            }
        }
        if !has_changed {
            for key in keys {
                has_changed |= self.whole.insert(key);
            }
        }
        has_changed
    }

    /// Makes all called keys whole that have up to twice the size of these. False if there are none.
    fn make_like_keys_whole(&mut self, keys: &[Key]) -> bool {
        let sizes = keys.iter().filter_map(|it| self.keys.get(it)?.bytes);
        let like = (2 * sizes.max().unwrap_or(0)).max(SMALL_VALUE_BYTES);
        if like > MAX_WHOLE_BYTES {
            return false;
        }
        self.whole_bytes = self.whole_bytes.max(Some(like));
        let alike = self
            .called_keys()
            .filter(|it| it.1.bytes <= self.whole_bytes);
        let alike = Vec::from_iter(alike.map(|it| it.0.clone()));
        let has_changed = !alike.is_empty();
        self.whole.extend(alike);
        has_changed
    }
}

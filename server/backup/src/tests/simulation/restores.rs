//! Compares restores with the model.

use bailiwick_keyspace::{Entry, ValueRef};

use super::cluster::ModelKeys;
use super::*;
use crate::restore::{Image, Selection, restore};

/// True once the tool would exit with a warning.
struct Warned(bool);

impl Watcher for Warned {
    fn read(&mut self, _: usize, _: usize, _: Option<f64>) {}
    fn avoided(&mut self, _: &Error) {
        self.0 = true;
    }
}

impl Simulation {
    /// A restore of any moment fails, warns or is right.
    pub(super) fn check_any_moment(&mut self) {
        let back = self.pick([1_usize, 5, 40]).min(self.rounds.len());
        let round = self.rounds[self.rounds.len() - 1 - self.random.usize(..back)];
        let at = Moment(round.0 - self.pick([0, 400, 999]));
        let store = self.store();
        store.faults.lock().counts_each_name = true;
        store.faults.lock().rate = self.pick([0, 0, 200]);
        let catalog = Catalog::read(&[Repository::on(store, "test", None)]);
        match catalog.and_then(|it| self.restore(&it, at)) {
            Err(error) if error.is_damage() => self.count("restore that meets damage"),
            Err(_) => self.count("restore that fails otherwise"),
            Ok((_, Warned(true))) => self.count("restore that warns"),
            Ok((image, Warned(false))) => {
                // A copy that has replaced a silent original cannot be told from a moved directory.
                let copies = self.stopped_copies.iter().filter(|it| at <= it.0);
                let mut all = copies
                    .map(|it| &it.1)
                    .chain(&self.copy)
                    .chain(Some(&self.cluster));
                let found = keys_of(&image);
                assert!(
                    all.any(|it| self.is_image_of(it, &found, at, false)),
                    "wrong at {at:?}: {found:?}"
                );
                self.count(if self.checked_since.is_some() {
                    "clean restore"
                } else {
                    "clean restore after damage"
                });
            }
        }
    }

    /// The oldest, the latest and some other moments that were called safe can be restored.
    pub(super) fn check_promises(&mut self) {
        let catalog = self.catalog();
        for (at, id) in sample(&self.stream_promises, &mut self.random) {
            let restored = catalog.group(GroupId(id as u32), at, &mut ());
            let state = restored
                .unwrap_or_else(|it| panic!("group {id} at {at:?}: {it}"))
                .0;
            let found = state.keyspace.iter(0).map(|it| model_key(&it)).collect();
            let mut expected = self.cluster.groups[id].keys_at(at);
            assert!(
                expected.any(|it| self.matches(id, it, &found, at, 0)),
                "group {id} at {at:?}: {found:?}"
            );
        }
        let is_clock_right = self.time.errors_ms == [0; GROUPS];
        for promise in sample(&self.promises, &mut self.random) {
            let Promise { at, true_ms, .. } = promise;
            let restored = self.restore(&catalog, at);
            let found = keys_of(&restored.unwrap_or_else(|it| panic!("{promise:?}: {it}")).0);
            // Without the record of its beginning, an error cannot be told from a lasting step.
            let is_recorded = self.time.level >= Level::V8 && !self.has_lost_heads;
            let is_exact = is_clock_right && (is_recorded || !promise.is_clock_wrong);
            assert!(
                self.is_image_of(&self.cluster, &found, at, is_exact),
                "{promise:?}: {found:?}"
            );
            let users = catalog.users(Moment(at.0 + NODES as i64 - 1));
            assert_eq!(users, Ok(users_of(promise.users)), "{promise:?}");
            let is_named = |error_ms: i64| {
                let found = catalog.translate(Moment(true_ms + error_ms));
                found.moment == at || !(is_exact && is_recorded) && found.others.contains(&at)
            };
            if is_exact {
                assert!(is_named(0), "{promise:?}: {:?}", catalog.clocks());
                self.count(if promise.is_clock_wrong {
                    "true time during an error"
                } else {
                    "true time"
                });
            } else if self.rounds.last() == Some(&at) {
                assert!(
                    self.time.errors_ms.into_iter().any(is_named),
                    "{promise:?}: {:?}",
                    catalog.clocks()
                );
                self.count("time after a lasting step");
            }
        }
        if !catalog.forks.is_empty() {
            self.count("fork");
        }
        let mut snapshots = catalog
            .streams
            .values()
            .flatten()
            .flat_map(|it| &it.snapshots);
        if snapshots.any(|it| it.is_reference) {
            self.count("reference");
        }
        if !self.has_damaged {
            assert_eq!(verify::verify(&catalog, &mut ()).unwrap().damage, []);
        }
    }

    pub(super) fn catalog(&self) -> Catalog {
        Catalog::read(&[Repository::on(self.objects.clone(), "test", None)]).unwrap()
    }

    fn restore(&self, catalog: &Catalog, at: Moment) -> Result<(Image, Warned), Error> {
        let selection = Selection {
            at,
            now: Moment(self.time.true_ms),
            prefix: b"",
            accepts_gaps: false,
            open_nodes: |_| (Vec::new(), 0),
        };
        let has_forked = catalog.forks.iter().any(|it| at > it.until);
        let is_mixed = catalog.mixture(at).is_some();
        assert!(
            !is_mixed || self.cases.contains("copy"),
            "a reboot is taken for a copy at {at:?}"
        );
        let mut warned = Warned(has_forked || is_mixed || catalog.damage().next().is_some());
        Ok((restore(catalog, &selection, &mut warned)?, warned))
    }

    fn is_image_of(
        &self,
        cluster: &ModelCluster,
        found: &ModelKeys,
        at: Moment,
        is_exact: bool,
    ) -> bool {
        (0..GROUPS).all(|id| self.has_group_of(cluster, id, found, at, is_exact))
    }

    /// Deadlines are in true time. Unless `is_exact`, they may be by a clock that was ahead, or by
    /// one that was behind if the record of its step may be lost.
    fn has_group_of(
        &self,
        cluster: &ModelCluster,
        id: usize,
        found: &ModelKeys,
        at: Moment,
        is_exact: bool,
    ) -> bool {
        let is_possible = |it: &&i64| !is_exact && (**it > 0 || self.has_lost_heads);
        self.steps_ms
            .iter()
            .filter(is_possible)
            .chain(&[0])
            .any(|error_ms| {
                let shift_ms = self.time.lags_ms[id] + error_ms;
                cluster.groups[id]
                    .keys_at(at)
                    .any(|it| self.matches(id, it, found, at, shift_ms))
            })
    }

    /// Whether a group's keys are the expected ones, of which only expired ones may be missing.
    fn matches(
        &self,
        id: usize,
        expected: &ModelKeys,
        found: &ModelKeys,
        at: Moment,
        shift_ms: i64,
    ) -> bool {
        let steady_ms = at.0 - self.time.lags_ms[id];
        let mut expected = expected.clone();
        expected.retain(|key, it| found.contains_key(key) || it.1.is_none_or(|ms| ms > steady_ms));
        expected
            .values_mut()
            .flat_map(|it| &mut it.1)
            .for_each(|it| *it += shift_ms);
        found
            .iter()
            .filter(|it| it.0.starts_with(&id.to_string()))
            .eq(&expected)
    }
}

fn sample<T: Copy + Ord>(all: &BTreeSet<T>, random: &mut fastrand::Rng) -> Vec<T> {
    let chosen = [
        all.first(),
        random.choice(all),
        random.choice(all),
        all.last(),
    ];
    chosen.into_iter().flatten().copied().collect()
}

fn keys_of(image: &Image) -> ModelKeys {
    image.keys().map(|it| model_key(&it.1)).collect()
}

fn model_key(entry: &Entry) -> (String, (String, Option<i64>)) {
    let value = match entry.value() {
        ValueRef::Int(sum) => sum.to_string(),
        _ => entry.inline_string().unwrap().escape_ascii().to_string(),
    };
    let key = entry.key().escape_ascii().to_string();
    (key, (value, entry.expires_at_ms()))
}

//! Values are replaced and removed, while their files are flushed, merged and reclaimed.

use std::path::Path;

use bailiwick_value_store::ValueStore;
use fastrand::Rng;

use super::Workload;

const IDS: usize = 24;

pub struct ValueWorkload {
    /// For each id, its last synced value and all later ones.
    versions: Vec<Vec<Option<Vec<u8>>>>,
}

impl Workload for ValueWorkload {
    type Files = ValueStore;
    const MAX_SYNCS: u32 = 150;

    fn new(_: u64) -> Self {
        Self {
            versions: vec![vec![None]; IDS],
        }
    }

    fn recover(&mut self, path: &Path) -> ValueStore {
        let store = ValueStore::open(path).unwrap();
        for (id, versions) in (0..).zip(&mut self.versions) {
            let found = store.get(id).unwrap();
            assert!(
                versions.contains(&found),
                "value {id} has {:?} bytes",
                found.map(|it| it.len())
            );
            *versions = vec![found];
        }
        store
    }

    fn step(&mut self, store: &ValueStore, rng: &mut Rng) -> bool {
        let id = rng.usize(..IDS);
        match rng.u8(..10) {
            0 => {
                store.sync().unwrap();
                return true;
            }
            1 => store.maintain().unwrap(),
            2 => {
                store.remove(id as u32).unwrap();
                self.versions[id].push(None);
            }
            _ => {
                let value = vec![rng.u8(..); rng.usize(1..20_000)];
                store.put(id as u32, &value).unwrap();
                self.versions[id].push(Some(value));
            }
        }
        false
    }

    fn note_synced(&mut self) {
        for versions in &mut self.versions {
            versions.drain(..versions.len() - 1);
        }
    }
}

//! Seeded power cuts under the log, checkpoint files and the value store.
//!
//! This module replaces the C library's `fsync` and `fdatasync` in the whole test program, so the
//! code under test and its engines run unchanged.
//!
//! A cut comes just before a random sync, and leaves what
//! [`DiskModel`] allows. The work then goes on in the directory that the cut has left.

#![allow(
    clippy::unwrap_used,
    reason = "a test that fails by panicking fails as it should"
)]

mod log;
mod values;

use std::ffi::c_int;
use std::fs;
use std::path::{Path, PathBuf};

use bailiwick_harness::power_cut::DiskModel;
use bailiwick_harness::seeds::seeds;
use fastrand::Rng;
use parking_lot::Mutex;

const CUTS_PER_SEED: u32 = 3;

/// The directories whose power is still on.
static DISKS: Mutex<Vec<Disk>> = Mutex::new(Vec::new());

struct Disk {
    root: PathBuf,
    model: DiskModel,
    syncs_left: u32,
    rng: Rng,
    /// Receives what the cut leaves.
    remains: PathBuf,
}

#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: c_int) -> c_int {
    let link = PathBuf::from(format!("/proc/self/fd/{descriptor}"));
    let (path, mut disks) = (link.read_link().unwrap(), DISKS.lock());
    if let Some(at) = disks.iter().position(|disk| path.starts_with(&disk.root)) {
        let disk = &mut disks[at];
        if disk.syncs_left == 0 {
            disk.model.cut(&mut disk.rng, &disk.remains).unwrap();
            disks.remove(at);
        } else {
            disk.syncs_left -= 1;
            disk.model.sync(&link).unwrap();
        }
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    fsync(descriptor)
}

/// Random work on files, with a model of what they may contain after a cut.
trait Workload {
    /// The open files.
    type Files;
    /// A cut comes after at most this many syncs.
    const MAX_SYNCS: u32;

    fn new(seed: u64) -> Self;
    /// Opens the files, checks them against the model, and takes over what has survived.
    fn recover(&mut self, path: &Path) -> Self::Files;
    /// Makes one change, and returns whether all changes so far are then promised to be durable.
    fn step(&mut self, files: &Self::Files, rng: &mut Rng) -> bool;
    /// Notes that the promise of the last step was given before the cut.
    fn note_synced(&mut self);
}

fn run<W: Workload>(few_seeds: u64) {
    for seed in seeds(few_seeds, 5000) {
        println!("seed {seed}");
        let (mut rng, mut workload) = (Rng::with_seed(seed), W::new(seed));
        let holder = tempfile::tempdir().unwrap();
        let root = |cuts: u32| holder.path().canonicalize().unwrap().join(cuts.to_string());
        fs::create_dir(root(0)).unwrap();
        for cuts in 0..CUTS_PER_SEED {
            let (root, remains) = (root(cuts), root(cuts + 1));
            DISKS.lock().push(Disk {
                model: DiskModel::of(&root).unwrap(),
                root: root.clone(),
                syncs_left: rng.u32(..W::MAX_SYNCS),
                rng: rng.fork(),
                remains: remains.clone(),
            });
            let files = workload.recover(&root.join("data"));
            while !remains.exists() {
                if workload.step(&files, &mut rng) && !remains.exists() {
                    workload.note_synced();
                }
            }
        }
        workload.recover(&root(CUTS_PER_SEED).join("data"));
    }
}

#[test]
fn the_log_and_checkpoints_keep_what_was_synced_and_no_part_of_a_write() {
    run::<log::LogWorkload>(90);
}

#[test]
fn the_value_store_keeps_what_was_synced() {
    run::<values::ValueWorkload>(30);
}

//! Each file of an aged data directory is flipped, cut, emptied and removed. The node serves every
//! acknowledged write, or gives an error and changes no data. A member of three heals.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_harness::unsynced_log::used_len;
use bailiwick_replication::DataDir;

use super::aged::{SETTINGS, age, founder, order, read_errors};
use super::{Which, files, log_file, refused, used_bytes};

/// A cut of the newest log file looks like a crash, so it is kept to this end, which has no key.
const TAIL_BYTES: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Flip,
    Cut,
    Empty,
    Remove,
}

const HARMS: [Harm; 4] = [Harm::Flip, Harm::Cut, Harm::Empty, Harm::Remove];

/// The files of a stopped node.
struct Contents(BTreeMap<PathBuf, Vec<u8>>);

impl Contents {
    fn of(data: &Path) -> Self {
        let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap());
        let is_finished = |path: &PathBuf| path.extension().is_none_or(|it| it != "tmp");
        Self(
            files(data)
                .into_iter()
                .filter(is_finished)
                .map(read)
                .collect(),
        )
    }

    fn put_back(&self, data: &Path) {
        fs::remove_dir_all(data).unwrap();
        for (path, bytes) in &self.0 {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        if data.join("PLACE").exists() {
            // A node that knows that it runs on a copy would be more careful than otherwise.
            DataDir::open_existing(data).unwrap().settle().unwrap();
        }
    }

    /// Calls `check` with each file, damaged in a directory that is otherwise whole. A seed takes
    /// every `stride`th combination of file and harm; an odd stride mixes the harms.
    fn damage_each(&self, data: &Path, stride: u64, mut check: impl FnMut(&Path)) {
        for seed in seeds(1, stride) {
            let mut rng = fastrand::Rng::with_seed(seed);
            let all = self
                .0
                .keys()
                .flat_map(|path| HARMS.map(|harm| (path, harm)));
            for (path, harm) in all.skip((seed % stride) as usize).step_by(stride as usize) {
                self.put_back(data);
                let used = used_bytes(path) as usize;
                let offset = match harm == Harm::Cut && *path == log_file(data, Which::Last) {
                    true => used - rng.usize(1..TAIL_BYTES),
                    false => rng.usize(..used.max(1)),
                };
                println!("seed {seed}: {harm:?} at {offset} of {}", path.display());
                let mut bytes = fs::read(path).unwrap();
                match harm {
                    Harm::Flip if bytes.is_empty() => continue,
                    Harm::Flip => bytes[offset] ^= 1 << rng.u8(..8),
                    Harm::Cut => bytes.truncate(offset),
                    Harm::Empty | Harm::Remove => bytes.clear(),
                }
                match harm {
                    Harm::Remove => fs::remove_file(path).unwrap(),
                    _ => fs::write(path, bytes).unwrap(),
                }
                check(path);
            }
        }
    }

    /// Asserts that the data in these files is still there. A start may count itself and drop reserved
    /// zeros. Groups that are loaded before the damage is found may append, note how far they
    /// have executed, and merge their values.
    fn assert_kept(&self, data: &Path, damaged: &Path) {
        let have_groups_run = damaged.starts_with(data.join("open"));
        for (path, before) in &self.0 {
            let name = path.file_name().unwrap().to_str().unwrap();
            let is_of_start =
                ["LOCK", "INCARNATION", "LOGFILES", "PLACE", "clocks"].contains(&name);
            if is_of_start || have_groups_run && (has_values(path) || name == "FINISHED") {
                continue;
            }
            let now = fs::read(path).unwrap_or_default();
            let used = used_len(before);
            let is_kept = now == *before
                || path.starts_with(data.join("log")) && now.starts_with(&before[..used]);
            assert!(is_kept, "{} was changed", path.display());
        }
    }
}

fn has_values(path: &Path) -> bool {
    path.iter().any(|part| part == "values")
}

fn check_only_node(launch: Launch, members: &[&str]) {
    let _core = bailiwick_harness::cores::take();
    let launch = launch.args(SETTINGS);
    let data = launch.data_path();
    age(&launch.start().unwrap(), data, members);
    let whole = Contents::of(data);
    whole.damage_each(data, 3, |path| {
        let damaged = Contents::of(data);
        let mut node = launch.spawn().unwrap();
        if node.wait_until_ready().is_err() {
            assert_refusal(&mut node, data, path);
            damaged.assert_kept(data, path);
            fs::write(path, &whole.0[path]).unwrap();
            return await_all_keys(&launch.start().unwrap());
        }
        // The checksum of a cold value is checked when it is read.
        let is_final = |error: &String| has_values(path) && error.starts_with("-IOERR");
        wait_until("the keys are served", || {
            read_errors(&node).iter().all(is_final)
        })
        .unwrap();
    });
}

fn assert_refusal(node: &mut Server, data: &Path, path: &Path) {
    let (code, output) = (node.wait_for_end().unwrap(), node.output());
    let message = output.rsplit_once("bailiwick: ").expect(&output).1;
    println!("  refused: {}", message.trim());
    let places = [data.as_os_str(), path.file_name().unwrap()];
    assert!(
        places
            .iter()
            .any(|it| message.contains(it.to_str().unwrap())),
        "{output}"
    );
    assert!([1, 2].contains(&code), "{code}: {output}");
}

fn await_all_keys(node: &Server) {
    let served = wait_until("all keys are served", || read_errors(node).is_empty());
    assert!(served.is_ok(), "{:?}", read_errors(node));
}

#[test]
fn a_node_that_runs_alone_serves_everything_or_refuses() {
    check_only_node(Launch::bailiwick().unwrap(), &[]);
}

#[test]
fn the_only_node_of_a_cluster_serves_everything_or_refuses() {
    check_only_node(founder(), &["1"]);
}

#[test]
fn a_member_of_three_heals() {
    let mut options = Options::direct(3);
    options.arguments.extend(SETTINGS.map(str::to_owned));
    let mut cluster = Cluster::start(&options).unwrap();
    cluster.kill(3).unwrap();
    let launch = cluster.launch(3);
    let data = launch.data_path();
    age(&launch.start().unwrap(), data, &["1", "2", "3"]);
    Contents::of(data).damage_each(data, 13, |_| {
        let node = launch.start().unwrap();
        // Only a full member can lead, and a leader reads its own data.
        for group in ["root", "quiet"] {
            node.lines()
                .await_text(&format!("GROUP TRANSFER {group} 3"), "+OK");
        }
        await_all_keys(&node);
    });
}

#[test]
fn the_files_of_a_membership_are_repaired_from_their_spare_copies() {
    let launch = founder();
    order(&mut launch.start().unwrap().lines(), "SET key value");
    let paths = ["IDENTITY", "NODEKEY", "ROSTER", "JOINED"].map(|it| launch.data_path().join(it));
    let read_all = || paths.clone().map(|it| fs::read(it).unwrap());
    let whole = read_all();
    for (harm, extension) in HARMS.into_iter().flat_map(|it| [(it, ""), (it, "spare")]) {
        for path in paths.iter().map(|it| it.with_extension(extension)) {
            let mut bytes = fs::read(&path).unwrap();
            // In the text files, this results in another valid key or port.
            let digit = bytes.iter().rposition(u8::is_ascii_digit);
            match harm {
                Harm::Flip => bytes[digit.unwrap_or(1)] ^= 1,
                Harm::Cut => bytes.truncate(bytes.len() - 3),
                Harm::Empty | Harm::Remove => bytes.clear(),
            }
            match harm {
                Harm::Remove => fs::remove_file(path).unwrap(),
                _ => fs::write(path, bytes).unwrap(),
            }
        }
        launch
            .start()
            .unwrap()
            .lines()
            .await_text("GET key", "value");
        assert_eq!(read_all(), whole, "{harm:?} {extension}");
    }
}

#[test]
fn a_node_that_runs_alone_repairs_its_identity() {
    let launch = Launch::bailiwick().unwrap();
    super::fill(&launch, 3);
    let path = launch.data_path().join("IDENTITY");
    let whole = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    super::assert_filled(&launch.start().unwrap(), 3);
    assert_eq!(fs::read(path).unwrap(), whole);
}

#[test]
fn two_damaged_members_of_three_keep_their_files_and_one_heals() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.kill(1).unwrap();
    cluster
        .lines(2)
        .await_text("SET key unknown-to-node-1", "+OK");
    let logs = [2, 3].map(|node| {
        cluster.kill(node).unwrap();
        let log = log_file(cluster.launch(node).data_path(), Which::Last);
        fs::rename(&log, log.with_extension("away")).unwrap();
        log
    });
    cluster.spawn(1).unwrap();
    std::thread::scope(|scope| {
        for launch in [2, 3].map(|node| cluster.launch(node)) {
            scope.spawn(move || refused(launch, &["raftlog", "the file is missing"]));
        }
    });
    fs::rename(logs[0].with_extension("away"), &logs[0]).unwrap();
    cluster.restart(2).unwrap();
    cluster.restart(3).unwrap();
    cluster.wait_for_agreement().unwrap();
    cluster.lines(3).await_text("GROUP TRANSFER root 3", "+OK");
    cluster.lines(3).await_text("GET key", "unknown-to-node-1");
}

#[test]
fn the_only_checkpoint_is_missed_even_if_the_log_is_empty() {
    let launch = Launch::bailiwick().unwrap();
    let node = launch.start().unwrap();
    order(&mut node.lines(), "SET key value");
    order(&mut node.lines(), "PREFIX PURGE gone:");
    drop(node);
    fs::remove_dir_all(launch.data_path().join("checkpoint")).unwrap();
    refused(&launch, &["restore the missing checkpoint"]);
}

#[test]
fn the_rest_of_the_only_copy_of_an_open_prefix_can_be_salvaged() {
    let launch = founder();
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    client.await_text("PREFIX CREATE open: OPEN COPIES 1", "+OK");
    client.await_text("VERSIONS open:0", "*2|");
    order(client, "SET open:1 damaged");
    order(client, "SET open:2 intact");
    drop(node);
    let journal = files(&launch.data_path().join("open"))
        .into_iter()
        .find(|it| it.to_str().unwrap().contains("journal-"))
        .unwrap();
    let offset = fs::read(&journal)
        .unwrap()
        .windows(7)
        .position(|it| it == b"damaged");
    super::flip(&journal, offset.unwrap() as u64);
    let salvage = journal.with_file_name("SALVAGE");
    refused(&launch, &["is damaged", salvage.to_str().unwrap()]);
    fs::write(salvage, "").unwrap();
    launch
        .start()
        .unwrap()
        .lines()
        .await_text("GET open:2", "intact");
}

#[test]
fn the_loss_of_all_files_of_an_only_copy_is_reported() {
    let launch = founder();
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    client.await_text("PREFIX CREATE open: OPEN COPIES 1", "+OK");
    client.await_text("VERSIONS open:0", "*2|");
    order(client, "SET open:1 lost");
    drop(node);
    let journal = files(&launch.data_path().join("open"))
        .into_iter()
        .find(|it| it.to_str().unwrap().contains("journal-"))
        .unwrap();
    fs::remove_dir_all(journal.parent().unwrap()).unwrap();
    refused(&launch, &["all files are missing", "SALVAGE"]);
    // Without its record, the node learns of the prefix only while it runs.
    fs::remove_dir_all(launch.data_path().join("open")).unwrap();
    super::volumes::await_status(&launch.start().unwrap(), "all files are missing");
}

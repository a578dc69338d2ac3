//! A node that runs alone.

use std::fs::{self, File};
use std::process::Command;

use bailiwick_harness::disk::Disk;
use bailiwick_harness::server::{ALL_COLD, Launch, bailiwick_program, directory, wait_until};
use bailiwick_workloads::kill::{Ending, KillPlan, run};

use super::{KEYS, MAXMEMORY, accepts, check, damage, each, figure, files_under, fill, value};
use crate::backup::{await_moment, moment, restored_node};

pub(super) fn small() -> Launch {
    Launch::unsynced().unwrap().args(["--maxmemory", MAXMEMORY])
}

#[test]
fn a_prefix_outgrows_the_memory_survives_a_kill_and_gives_its_space_back() {
    let launch = small();
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    fill(client, 0..KEYS / 2);
    accepts(client, &["SAVE"]);
    fill(client, KEYS / 2..KEYS);
    node.kill().unwrap();
    for file in files_under(&launch.data_path().join("checkpoint")) {
        let is_checkpoint = file.to_str().unwrap().contains("checkpoint-");
        assert!(!is_checkpoint || file.metadata().unwrap().len() < 3 << 20);
    }
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    check(client, 0..KEYS);
    assert!(figure(client, "tier_misses") >= u64::from(KEYS) / 2);
    let sum = "EVAL \"local n = 0 for i = 0, 99 do n = n + #redis.call('GET', 'a:' .. i) end return n\" 0";
    assert_eq!(client.call(sum), ":204800");
    assert!(client.call("PREFIX INFO a:").contains("cold-keys"));
    let reads = figure(client, "tier_reads");
    each(client, 0..KEYS, |key| {
        (
            format!("{} a:{key} 1", ["DEL", "PEXPIRE"][key as usize % 2]),
            ":1".to_owned(),
        )
    });
    wait_until("the space is back", || {
        figure(client, "tier_file_bytes") < 5 << 20
    })
    .unwrap();
    assert_eq!(figure(client, "tier_reads"), reads);
}

#[test]
fn only_keys_without_the_rule_are_evicted_or_refused_and_values_come_back_without_it() {
    let node = small().start().unwrap();
    let client = &mut node.lines();
    accepts(
        client,
        &[
            "PREFIX SET a: STORE disk",
            "CONFIG SET maxmemory-policy allkeys-lru",
        ],
    );
    fill(client, 0..KEYS);
    each(client, 0..KEYS, |key| {
        (format!("SET cache:{key} {}", value(key)), "+OK".to_owned())
    });
    assert_ne!(client.info("stats", "evicted_keys"), "0");
    accepts(client, &["CONFIG SET maxmemory-policy noeviction"]);
    assert!((0..KEYS).any(|key| {
        client
            .call(&format!("SET b:{key} {}", value(key)))
            .starts_with("-OOM")
    }));
    accepts(
        client,
        &["CONFIG SET maxmemory 0", "PREFIX SET a: STORE NO"],
    );
    wait_until("all are back", || figure(client, "tier_values") == 0).unwrap();
    check(client, 0..KEYS);
}

#[test]
fn maxdisk_counts_cold_keys_and_evicts_them() {
    let launch = small();
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk MAXDISK 5mb"]);
    assert!(
        client
            .call("PREFIX SET a: MAXMEMORY 1mb")
            .contains("MAXDISK")
    );
    fill(client, 0..2200);
    accepts(client, &["SAVE"]);
    node.kill().unwrap();
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    wait_until("the count", || {
        client.call("INFO limits").contains(",keys=2200,")
    })
    .unwrap();
    let mut replies = (2200..2600).map(|key| client.call(&format!("SET a:{key} {}", value(key))));
    assert!(replies.any(|it| it.starts_with("-OOM") && it.contains("MAXDISK of prefix 'a:'")));
    accepts(
        client,
        &[
            "SET b 1",
            "PREFIX SET a: MAXDISK 1mb MAXMEMORY-POLICY allkeys-lru",
        ],
    );
    wait_until("the eviction", || {
        client.call("DBSIZE")[1..].parse::<u32>().unwrap() < 512
    })
    .unwrap();
}

#[test]
fn a_damaged_value_fails_only_the_requests_that_need_it() {
    let launch = Launch::unsynced().unwrap().args(ALL_COLD);
    let mut node = launch.start().unwrap();
    fill(&mut node.lines(), 0..3);
    accepts(&mut node.lines(), &["SET later 1", "SAVE"]);
    node.kill().unwrap();
    damage(launch.data_path(), 1);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    assert!(client.call("STRLEN a:1").starts_with("-IOERR"));
    wait_until("the warning", || {
        client.call("CLUSTER STATUS").contains("a:1")
    })
    .unwrap();
    let steps = [
        ("STRLEN a:0", ":2048"),
        ("GET a:1", "-IOERR"),
        ("APPEND a:1 x", "-IOERR"),
        ("MULTI", "+OK"),
        ("GET a:1", "-IOERR"),
        ("EXEC", "-EXECABORT"),
        ("SAVE", "-"),
        ("SET a:1 new", "+OK"),
        ("GET a:1", "$3|new"),
    ];
    client.send(&steps.map(|it| it.0).join("\n"));
    for (line, start) in steps {
        let reply = client.read();
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
    wait_until("the end of the warning", || {
        !client.call("CLUSTER STATUS").contains("a:1")
    })
    .unwrap();
}

#[test]
fn backups_and_the_files_of_a_stopped_node_have_the_cold_values() {
    let (launch, target) = (small().args(["--storage", "tiered"]), directory().unwrap());
    let (mut node, target) = (launch.start().unwrap(), target.path().to_str().unwrap());
    let client = &mut node.lines();
    fill(client, 0..KEYS);
    accepts(client, &["PREFIX SET a:1 STORE disk"]);
    // Without its first entries, the backup needs a snapshot.
    accepts(
        client,
        &[
            "SAVE",
            "SET b 1",
            "SAVE",
            &format!("CONFIG SET backup-to '{target}'"),
        ],
    );
    await_moment(&[target], &moment(client));
    node.kill().unwrap();
    for source in [
        &[target][..],
        &["--from-data", launch.data_path().to_str().unwrap()],
    ] {
        let restored = restored_node(source, 0);
        check(&mut restored.lines(), 0..KEYS);
        assert!(
            restored
                .lines()
                .call("PREFIX INFO a:1")
                .contains("cold-keys")
        );
    }
}

#[test]
fn a_full_disk_refuses_writes_and_recovers() {
    let holder = directory().unwrap();
    let mount = holder.path().join("mount");
    fs::create_dir(&mount).unwrap();
    let Some(disk) = Disk::mount(&mount, 64).unwrap() else {
        return eprintln!(
            "NOT CHECKED: a small disk, which takes the right to mount a file system (root)"
        );
    };
    let launch = Launch::bailiwick_in(&holder)
        .through(disk.through())
        .data(&mount.join("data"));
    let flags = [
        "--disk-reserve",
        "4mb",
        "--fsync",
        "never",
        "--storage",
        "tiered",
        "--maxmemory",
        MAXMEMORY,
    ];
    let node = launch.args(flags).start().unwrap();
    let client = &mut node.lines();
    fill(client, 0..KEYS);
    let large = |key: u32| format!("SETRANGE b:{key} 100000 x");
    let (written, refusal) = (0..1000)
        .map(|key| (key, client.call(&large(key))))
        .find(|it| it.1.starts_with('-'))
        .unwrap();
    assert!(
        refusal.starts_with("-OOM") && refusal.contains("disk is full")
            || refusal.starts_with("-MISCONF"),
        "{refusal}"
    );
    assert!(written > 100, "{written}");
    check(client, 0..KEYS);
    each(client, 0..written, |key| {
        (format!("DEL b:{key}"), ":1".to_owned())
    });
    for key in 0..100 {
        wait_until("room", || client.call(&large(key)) == ":100001").unwrap();
    }
}

#[test]
fn kills_lose_nothing_that_is_on_disk() {
    let (seed, endings) = (fastrand::u64(..), vec![Ending::Kill]);
    run(&KillPlan {
        seed,
        rounds: 4,
        writers: 4,
        round_ms: 1500,
        endings,
        verbose: true,
        is_tiered: true,
    })
    .unwrap();
}

#[test]
fn many_values_on_disk_bring_a_checkpoint_although_the_log_is_short() {
    let node = small().args(["--storage", "tiered"]).start().unwrap();
    let (client, has_checkpoint) = (&mut node.lines(), || {
        node.output().contains("checkpoint written")
    });
    for key in 0..150 {
        assert!(key > 120 || !has_checkpoint(), "after {key} MB");
        let line = format!("SETRANGE a:{key} 999999 x");
        assert_eq!(client.call(&line), ":1000000");
    }
    wait_until("the checkpoint", has_checkpoint).unwrap();
}

#[test]
fn a_checkpoint_without_its_end_leaves_the_values_to_the_one_before() {
    let launch = small().args(["--storage", "tiered"]);
    let mut node = launch.start().unwrap();
    for keys in [0..KEYS / 2, KEYS / 2..KEYS] {
        fill(&mut node.lines(), keys);
        accepts(&mut node.lines(), &["SAVE"]);
    }
    node.kill().unwrap();
    let mut files = files_under(&launch.data_path().join("checkpoint"));
    files.retain(|it| it.to_str().unwrap().contains("checkpoint-"));
    let newest = File::options()
        .write(true)
        .open(files.iter().max().unwrap())
        .unwrap();
    newest
        .set_len(newest.metadata().unwrap().len() - 1)
        .unwrap();
    let node = launch.start().unwrap();
    assert!(node.output().contains("trying an older one"));
    check(&mut node.lines(), 0..KEYS);
}

#[test]
fn a_restore_removes_the_values_that_killed_runs_have_left_and_no_others() {
    let [target, temporary] = [(); 2].map(|()| directory().unwrap());
    let target = target.path().to_str().unwrap();
    let mut node = small().args(["--backup-to", target]).start().unwrap();
    accepts(&mut node.lines(), &["SET a 1"]);
    await_moment(&[target], &moment(&mut node.lines()));
    node.kill().unwrap();
    let folders = [
        "bailiwick-restore-killed/values/0",
        "bailiwick-restore-live/values/0",
        "bailiwick-restore-new/values",
        "other/values/0",
    ]
    .map(|it| temporary.path().join(it));
    folders.iter().try_for_each(fs::create_dir_all).unwrap();
    let live = File::open(folders[1].parent().unwrap()).unwrap();
    live.lock().unwrap();
    let output = Command::new(bailiwick_program().unwrap())
        .env("TMPDIR", temporary.path())
        .args(["restore", target, "--data"])
        .arg(temporary.path().join("restored"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(folders.map(|it| it.exists()), [false, true, true, true]);
}

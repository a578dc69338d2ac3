//! Backups of open prefixes are complete or refused, and can be restored.

use std::process::Command;

use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{bailiwick_program, directory};

use super::{check, everywhere, fill, start};

#[test]
fn save_is_refused_and_an_export_is_imported_again() {
    let world = start(Layout::three(1), "c:", "COPIES 2 WRITE 2");
    let mut client = world.cluster.lines(1);
    fill(&mut client, "c:", 20, "v");
    check(
        &mut client,
        &[
            ("HSET c:h f v", ":1"),
            ("EXPIREAT c:h 9000000000", ":1"),
            ("RESTORE c:h 0 nonsense REPLACE", "-ERR DUMP payload"),
            ("SAVE", "open prefix would be missing"),
            ("BGSAVE", "open prefix would be missing"),
        ],
    );
    let folder = directory().unwrap();
    let run = |verb: &str, flags: &[&str]| {
        let mut tool = Command::new(bailiwick_program().unwrap());
        tool.arg(verb)
            .arg(folder.path().join("all.rdb"))
            .args(flags);
        tool.arg(world.cluster.address(1).to_string());
        tool.output().unwrap().status.code()
    };
    assert_eq!(run("export", &["--from"]), Some(0));
    check(&mut client, &[("DEL c:h", ":1"), ("SET c:1 later", "+OK")]);
    assert_eq!(run("import", &["--to"]), Some(3));
    check(
        &mut client,
        &[("EXPIRETIME c:h", ":9000000000|"), ("GET c:1", "later")],
    );
    assert_eq!(run("import", &["--replace", "--to"]), Some(0));
    check(&mut client, &[("HGET c:h f", "|v|"), ("GET c:1", "|v|")]);
}

/// Waits for a round of forgetting, by which nodes recognize earlier copies of a disk.
fn forget_a_key(world: &World) {
    let mut client = world.cluster.lines(1);
    check(
        &mut client,
        &[("SET c:gone 1", "+OK"), ("DEL c:gone", ":1")],
    );
    let waited = world.wait_for("the tombstone stays", || {
        std::thread::sleep(super::PAUSE);
        let info = client.call("PREFIX INFO c:");
        anyhow::ensure!(info.matches("tombstones=0").count() == 3, "{info}");
        Ok(())
    });
    waited.unwrap();
}

#[test]
fn directories_that_were_copied_at_different_times_keep_all_keys() {
    let mut world = start(Layout::three(1), "c:", "COPIES 2 WRITE 2");
    fill(&mut world.cluster.lines(1), "c:", 50, "v");
    let folder = directory().unwrap();
    let copy = |world: &World, node: u32, is_back: bool| {
        let data = world.cluster.launch(node).data_path().to_owned();
        let mut paths = [data, folder.path().join(node.to_string())];
        paths.rotate_left(is_back.into());
        assert!(
            Command::new("cp")
                .arg("-a")
                .args(paths)
                .status()
                .unwrap()
                .success()
        );
    };
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
        copy(&world, node, false);
        world.cluster.restart(node).unwrap();
    }
    everywhere(&world, "PREFIX INFO c:", "balanced");
    forget_a_key(&world);
    (1..=3).for_each(|node| world.cluster.kill(node).unwrap());
    copy(&world, 3, false);
    for node in 1..=3 {
        world.cluster.wipe(node).unwrap();
        copy(&world, node, true);
    }
    (1..=3).for_each(|node| world.cluster.spawn(node).unwrap());
    (1..=3).for_each(|node| world.cluster.wait_until_ready(node).unwrap());
    everywhere(&world, "PREFIX INFO c:", "balanced");
    world.cluster.lines(1).await_text("KEYS c:*", "*50|");
}

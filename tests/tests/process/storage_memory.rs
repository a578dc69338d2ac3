//! A node that keeps its data only in memory.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Directory, Launch, directory, wait_until};

use super::shards::{assert_has_all_keys, fill, groups};
use super::{run, setting};

fn in_memory(holder: &Directory) -> Launch {
    Launch::bailiwick_in(holder).args(["--storage", "memory"])
}

fn with_shards(holder: &Directory, shards: &str) -> Launch {
    let memory = holder.path().to_str().unwrap();
    in_memory(holder).args(["--shards", shards, "--memory-dir", memory])
}

/// Returns the output of a start that has to fail.
fn refusal(launch: &Launch) -> String {
    let mut server = launch.spawn().unwrap();
    assert_ne!(server.wait_for_end().unwrap(), 0);
    server.output()
}

#[test]
fn nothing_is_written_until_save_and_each_start_loads_that_file() {
    let holder = directory().unwrap();
    let launch = in_memory(&holder).args(["--enable-debug-command", "yes"]);
    let mut server = launch.start().unwrap();
    assert_eq!(run(&server, "SET saved 1"), "OK");
    assert!(run(&server, "BGREWRITEAOF").contains("storage memory"));
    assert!(run(&server, "DEBUG RELOAD").contains("storage memory"));
    assert!(run(&server, "CLUSTER FOUND").contains("storage memory"));
    assert_eq!(setting(&server, "appendonly"), "no");
    assert_eq!(run(&server, "CONFIG SET appendonly no"), "OK");
    assert!(run(&server, "CONFIG SET appendonly yes").contains("CONFIG SET failed"));
    assert!(!launch.data_path().exists());
    assert_eq!(run(&server, "SAVE"), "OK");
    let info = run(&server, "INFO persistence");
    for field in ["storage:memory", "aof_enabled:0", "rdb_saves:1"] {
        assert!(info.contains(field), "{field}: {info}");
    }
    for _ in 0..2 {
        run(&server, "SET unsaved 1");
        server.kill().unwrap();
        server = launch.start().unwrap();
        assert_eq!(run(&server, "GET saved"), "1");
        assert_eq!(run(&server, "TYPE unsaved"), "none");
    }
    assert_eq!(fs::read_dir(launch.data_path()).unwrap().count(), 1);
    server.kill().unwrap();

    let mut on_disk = Launch::bailiwick_in(&holder).start().unwrap();
    assert_eq!(run(&on_disk, "GET saved"), "1");
    on_disk.kill().unwrap();
    assert!(refusal(&launch).contains("has the log of a node"));
}

#[test]
fn save_points_write_the_file_at_the_shutdown() {
    let launch = in_memory(&directory().unwrap()).args(["--save", "3600", "1"]);
    let mut server = launch.start().unwrap();
    run(&server, "SET k v");
    server.signal(libc::SIGTERM).unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 0);
    assert_eq!(run(&launch.start().unwrap(), "GET k"), "v");
}

#[test]
fn any_number_of_shards_loads_the_file_and_saves_it_while_slots_move() {
    let holder = directory().unwrap();
    let launch = |shards| with_shards(&holder, shards).args(["--save", "3600", "1"]);
    let mut server = launch("2").start().unwrap();
    fill(&server);
    for next in ["3", "1"] {
        wait_until("slots move", || !groups(&server).1.is_empty()).unwrap();
        server.signal(libc::SIGTERM).unwrap();
        assert_eq!(server.wait_for_end().unwrap(), 0);
        server = launch(next).start().unwrap();
        assert_has_all_keys(&server);
    }
    server.kill().unwrap();

    let launch = launch("2");
    assert_eq!(fs::read_dir(launch.data_path()).unwrap().count(), 1);
    let file = launch.data_path().join("dump.rdb");
    let mut damaged = fs::read(&file).unwrap();
    damaged.truncate(damaged.len() / 2);
    fs::write(&file, &damaged).unwrap();
    assert!(refusal(&launch).contains("dump.rdb"));
    assert_eq!(fs::read(&file).unwrap(), damaged);
}

#[test]
fn a_node_that_is_told_to_stop_at_once_gives_its_memory_back() {
    let holder = directory().unwrap();
    let launch = with_shards(&holder, "2").args(["--enable-debug-command", "yes"]);
    let mut server = launch.start().unwrap();
    let directories = || {
        let names = fs::read_dir(holder.path())
            .unwrap()
            .map(|it| it.unwrap().file_name());
        names
            .filter(|it| it.to_string_lossy().starts_with("bailiwick-memory-"))
            .count()
    };
    assert_eq!(directories(), 1);
    // The orderly shutdown waits for this command, so it cannot end before the second signal is read.
    let mut sleeper = server.connect().unwrap();
    sleeper.send(b"DEBUG SLEEP 600\r\n").unwrap();
    let is_sleeping = || run(&server, "CLIENT LIST").contains("cmd=debug");
    wait_until("the command runs", is_sleeping).unwrap();
    for signal in [libc::SIGSTOP, libc::SIGTERM, libc::SIGINT, libc::SIGCONT] {
        server.signal(signal).unwrap();
    }
    assert_eq!(server.wait_for_end().unwrap(), 130);
    assert_eq!(directories(), 0);
}

#[test]
fn shards_in_memory_offer_neither_a_log_nor_a_cluster() {
    let server = with_shards(&directory().unwrap(), "2").start().unwrap();
    let other = Launch::unsynced().unwrap().start().unwrap();
    assert!(run(&server, "BGREWRITEAOF").contains("storage memory"));
    for (from, to) in [(&server, &other), (&other, &server)] {
        let reply = run(from, &format!("CLUSTER MEET 127.0.0.1 {}", to.port()));
        assert!(reply.contains("storage memory"), "{reply}");
    }
}

#[test]
fn it_founds_no_cluster_that_a_restart_would_found_again() {
    let launch = in_memory(&directory().unwrap()).args(["--found", "c"]);
    assert!(refusal(&launch).contains("a second cluster"));
}

#[test]
fn a_redis_conf_gets_it_only_if_it_keeps_nothing_and_cannot_write() {
    // Permissions do not hold root back.
    // SAFETY: a plain system call.
    let is_root = unsafe { libc::geteuid() } == 0;
    let no_override = ["setpriv", "--bounding-set", "-dac_override"];
    if is_root {
        let dropped = Command::new("setpriv")
            .args(&no_override[1..])
            .arg("true")
            .status();
        assert!(dropped.unwrap().success());
    }
    let launch = |mode, lines: &str| {
        let holder = directory().unwrap();
        let (data, file) = (holder.path().join("data"), holder.path().join("redis.conf"));
        fs::create_dir(&data).unwrap();
        fs::set_permissions(&data, fs::Permissions::from_mode(mode)).unwrap();
        fs::write(&file, format!("bind 127.0.0.1\n{lines}\n")).unwrap();
        let script = format!("exec \"$0\" {file:?} \"$@\"");
        let prefix = no_override.into_iter().filter(|_| is_root);
        let launch = Launch::bailiwick_in(&holder).at(free_address().unwrap());
        launch.through(prefix.chain(["sh", "-c", &script]))
    };
    let mut cache = launch(0o555, "save \"\"\nappendonly no").start().unwrap();
    assert_eq!(run(&cache, "SET k v"), "OK");
    assert!(cache.output().contains("storage memory: no log is written"));
    assert!(run(&cache, "SAVE").contains("cannot be written"));
    assert!(run(&cache, "SHUTDOWN SAVE").contains("the data would be lost"));
    assert_eq!(run(&cache, "CONFIG REWRITE"), "OK");
    let file = fs::read_to_string(setting(&cache, "dir") + "/../redis.conf").unwrap();
    assert!(!file.contains("storage"), "{file}");
    let set = cache
        .connect()
        .unwrap()
        .call(["CONFIG", "SET", "save", "3600 1"]);
    assert_eq!(set.unwrap().text(), "OK");
    cache.signal(libc::SIGTERM).unwrap();
    assert_eq!(cache.wait_for_end().unwrap(), 1);

    let writable = launch(0o755, "save \"\"\nappendonly no").start().unwrap();
    assert_eq!(setting(&writable, "storage"), "disk");
    for lines in ["", "save \"\"\nappendonly yes", "save \"\"\nstorage disk"] {
        let output = refusal(&launch(0o555, lines));
        assert!(output.contains("--storage memory"), "{lines}: {output}");
    }
}

#[test]
fn shards_whose_files_may_not_fit_in_memory_say_how_much_they_need() {
    let holder = directory().unwrap();
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let output = |shards, maxmemory| {
        let launch = in_memory(&holder).args(["--shards", shards, "--maxmemory", maxmemory]);
        let launch = launch.args(["--memory-dir", memory.path().to_str().unwrap()]);
        let launch = launch.args(["--disk-reserve", "1mb"]);
        launch.start().unwrap().output()
    };
    let warning = "MB of memory, because the files in memory-dir count too";
    assert!(!output("2", "8mb").contains(warning));
    assert!(!output("1", "70%").contains(warning));
    assert!(output("2", "70%").contains(warning));
}

//! The process from an operator's point of view: signals, its log, and the output for monitoring.

mod blocked_log;
mod databases;
mod demo;
mod idle_streams;
mod memory;
mod networks;
mod redis_conf;
pub(crate) mod shards;
mod storage_memory;
mod thread_limit;
mod time_namespace;

use std::fs;

use bailiwick_harness::client::Value;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};

fn run(server: &Server, line: &str) -> String {
    server.connect().unwrap().run(line).unwrap().text()
}

/// The value of a setting.
fn setting(server: &Server, name: &str) -> String {
    let reply = server.connect().unwrap().call(["CONFIG", "GET", name]);
    match reply.unwrap() {
        Value::List(pair) => pair[1].text(),
        other => panic!("CONFIG GET {name}: {other:?}"),
    }
}

#[test]
fn signals_that_daemons_get_end_nothing() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    for signal in [
        libc::SIGHUP,
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGPIPE,
        libc::SIGALRM,
    ] {
        server.signal(signal).unwrap();
        assert_eq!(run(&server, "PING"), "PONG", "after signal {signal}");
    }
    wait_until("SIGHUP is told of", || {
        server.output().contains("SIGHUP received")
    })
    .unwrap();
}

#[test]
fn sighup_reads_the_files_again() {
    let holder = directory().unwrap();
    let path = |name: &str| holder.path().join(name);
    let (config, users) = (path("b.toml"), path("users"));
    fs::write(&config, "maxmemory = \"1gb\"\ntcp-backlog = 100\n").unwrap();
    fs::write(&users, "user app on nopass +@all ~*\n").unwrap();
    let launch = Launch::unsynced().unwrap();
    let server = launch
        .args(["--config".as_ref(), config.as_os_str()])
        .args(["--aclfile".as_ref(), users.as_os_str()])
        .start()
        .unwrap();
    assert_eq!(setting(&server, "maxmemory"), "1073741824");
    fs::write(&config, "maxmemory = \"2gb\"\ntcp-backlog = 200\n").unwrap();
    fs::write(&users, "user other on nopass +@all ~*\n").unwrap();
    run(&server, "CONFIG SET timeout 100");
    server.signal(libc::SIGHUP).unwrap();
    wait_until("the files are read", || {
        server.output().contains("the users were read again")
    })
    .unwrap();
    assert_eq!(setting(&server, "maxmemory"), "2147483648");
    assert_eq!(setting(&server, "timeout"), "100");
    assert!(run(&server, "ACL WHOAMI") == "default");
    let known = server.connect().unwrap().run("ACL GETUSER app").unwrap();
    assert_eq!(known, Value::Null);
    let output = server.output();
    assert!(output.contains("changed=\"maxmemory\""), "{output}");
    assert!(output.contains("settings=\"tcp-backlog\""), "{output}");
    // An invalid configuration changes nothing.
    fs::write(&config, "maxmemory = \"x\"\n").unwrap();
    server.signal(libc::SIGHUP).unwrap();
    wait_until("the fault is named", || {
        server.output().contains("all settings stay as they were")
    })
    .unwrap();
    assert_eq!(setting(&server, "maxmemory"), "2147483648");
}

#[test]
fn the_first_lines_name_a_command_that_works_alone_on_its_line() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let command = format!("redis-cli -p {}", server.port());
    let output = server.output();
    assert!(output.lines().any(|line| line == command), "{output}");
}

#[test]
fn info_has_the_figures_that_dashboards_read() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let mut client = server.connect().unwrap();
    for number in 0..10 {
        let key = format!("k{number}");
        client.call(["SET", &key, "v", "EX", "1000"]).unwrap();
    }
    let info = client.run("INFO everything").unwrap().text();
    let field = |name: &str| {
        let line = info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or_else(|| panic!("{name} is missing: {info}"))
            .to_owned()
    };
    let keys = field("db0");
    let (_, mean_ttl_ms) = keys.split_once("avg_ttl=").unwrap();
    let mean_ttl_ms: u64 = mean_ttl_ms.parse().unwrap();
    assert!((900_000..=1_000_000).contains(&mean_ttl_ms), "{keys}");
    let fragmentation: f64 = field("mem_fragmentation_ratio").parse().unwrap();
    assert!((0.1..100.0).contains(&fragmentation), "{fragmentation}");
    let redis = Launch::redis().unwrap().start().unwrap();
    let theirs = redis.connect().unwrap().run("INFO").unwrap().text();
    // These fields depend on how the program was built.
    let apart = [
        "redis_build_id",
        "monotonic_clock",
        "atomicvar_api",
        "gcc_version",
    ];
    for line in theirs.lines() {
        if let Some((name, _)) = line.split_once(':')
            && !apart.contains(&name)
        {
            field(name);
        }
    }
}

#[test]
fn config_knows_all_names_of_redis() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let redis = Launch::redis().unwrap().start().unwrap();
    let Value::List(theirs) = redis.connect().unwrap().run("CONFIG GET *").unwrap() else {
        panic!("CONFIG GET gives a list");
    };
    let mut client = server.connect().unwrap();
    for pair in theirs.chunks(2) {
        let name = pair[0].text();
        let ours = client.call(["CONFIG", "GET", &name]).unwrap();
        let Value::List(ours) = ours else {
            panic!("CONFIG GET {name}: {ours:?}");
        };
        assert_eq!(ours.len(), 2, "CONFIG GET {name}");
        // Any setting can be set to its present value.
        let value = ours[1].text();
        let set = client.call(["CONFIG", "SET", &name, &value]).unwrap();
        assert_eq!(set, Value::ok(), "CONFIG SET {name} {value:?}");
    }
}

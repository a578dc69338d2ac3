//! Values travel to and from the `redis-server` on the PATH in every way. The long run repeats this
//! with several releases of Redis and Valkey.

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_keyspace::rdb::{ListpackForm, portable};

use super::samples::{
    ALL_TYPES, AMBIGUOUS, Contents, EXPIRY_MS, around, must, write_all, write_count, write_length,
};
use super::{DEBUG, bytes, run, said};

/// With these, long strings stay in the listpacks of all types, next to other elements.
const LARGE_LISTPACKS: &str = "--hash-max-listpack-value 3000000 --zset-max-listpack-value 3000000 --list-max-listpack-size -5";

/// A server that can be a master and the target of MIGRATE.
pub(super) struct Party {
    launch: Launch,
    pub(super) server: Server,
    pub(super) client: Client,
    pub(super) port: u16,
}

impl Party {
    pub(super) fn node(settings: &str) -> Self {
        Self::start(Launch::unsynced().unwrap(), settings, None)
    }

    pub(super) fn redis(settings: &str) -> Self {
        let port = free_address().unwrap().port();
        let settings = format!(
            "--port {port} --bind 127.0.0.1 --repl-diskless-sync-delay 0 \
             --propagation-error-behavior panic {settings}"
        );
        Self::start(Launch::redis().unwrap(), &settings, Some(port))
    }

    fn start(launch: Launch, settings: &str, port: Option<u16>) -> Self {
        let launch = launch.args(DEBUG).args(settings.split_whitespace());
        let server = launch.start().unwrap();
        let (client, port) = (
            server.connect().unwrap(),
            port.unwrap_or_else(|| server.port()),
        );
        Self {
            launch,
            server,
            client,
            port,
        }
    }

    #[track_caller]
    pub(super) fn must(&mut self, line: &str) -> Value {
        must(&mut self.client, line, &[])
    }

    pub(super) fn follow(&mut self, master: &Self) {
        self.must(&format!("REPLICAOF 127.0.0.1 {}", master.port));
        self.catch_up(master);
    }

    pub(super) fn catch_up(&self, master: &Self) {
        let (mut replica, mut master) = (self.server.lines(), master.server.lines());
        wait_until("the offsets are equal", || {
            replica.info("replication", "master_link_status") == "up"
                && replica.info("replication", "slave_repl_offset")
                    == master.info("replication", "master_repl_offset")
        })
        .unwrap();
    }

    fn restore_all(&mut self, from: &mut Self, contents: &Contents) {
        self.must("FLUSHALL");
        for (key, _) in &contents.0 {
            let dump = bytes(from.must(&format!("DUMP {key}")));
            let at_ms = if key.starts_with("stream:") {
                EXPIRY_MS
            } else {
                0
            };
            must(
                &mut self.client,
                &format!("RESTORE {key} {at_ms}"),
                &[&dump, b"ABSTTL"],
            );
        }
        contents.assert_in(&self.server, "DUMP and RESTORE");
    }

    /// Returns the value of `rdb-listpack-form` that this server needs.
    pub(super) fn form(&mut self) -> &'static str {
        must(&mut self.client, "XADD probe 1 f", &[&[b'x'; AMBIGUOUS[0]]]);
        let dump = bytes(self.must("DUMP probe"));
        self.must("DEL probe");
        match portable::form_in(&dump).unwrap() {
            ListpackForm::Old => "old",
            ListpackForm::New => "new",
        }
    }

    fn is_valkey(&mut self) -> bool {
        self.must("INFO server").text().contains("valkey_version")
    }

    fn has_field_expiry(&mut self) -> bool {
        self.must("COMMAND LIST FILTERBY PATTERN hpexpireat")
            .list()
            .len()
            == 1
    }

    fn write_expiring_fields(&mut self) {
        for len in [64, AMBIGUOUS[0]].into_iter().flat_map(around) {
            must(
                &mut self.client,
                &format!("HSET expiring:{len} b 1 a"),
                &[&vec![b'x'; len]],
            );
            self.must(&format!("HPEXPIREAT expiring:{len} {EXPIRY_MS} FIELDS 1 a"));
        }
    }
}

fn bring_in(settings: &str, write: impl Fn(&mut Client)) {
    let _core = bailiwick_harness::cores::take();
    let (mut redis, mut node) = (Party::redis(settings), Party::node(settings));
    write(&mut redis.client);
    if redis.has_field_expiry() {
        redis.write_expiring_fields();
    }
    let contents = Contents::of(&redis.server);
    node.restore_all(&mut redis, &contents);

    node.must("FLUSHALL");
    redis.must("SAVE");
    let output = run(
        "import",
        &redis.launch.data_path().join("dump.rdb"),
        &node.server,
        &[],
    );
    assert!(output.status.success(), "{}", said(&output));
    contents.assert_in(&node.server, "import");

    node.must("FLUSHALL");
    node.follow(&redis);
    contents.assert_in(&node.server, "replication");
}

fn take_out(settings: &str, write: impl Fn(&mut Client)) {
    let _core = bailiwick_harness::cores::take();
    let (mut redis, mut node) = (Party::redis(settings), Party::node(settings));
    let (form, is_valkey) = (redis.form(), redis.is_valkey());
    node.must(&format!("CONFIG SET rdb-listpack-form {form}"));
    write(&mut node.client);
    // DUMP has expiring fields in the format of Redis, which Valkey refuses.
    if redis.has_field_expiry() && !is_valkey {
        node.write_expiring_fields();
    }
    let mut contents = Contents::of(&node.server);
    redis.restore_all(&mut node, &contents);
    if redis.has_field_expiry() && is_valkey {
        node.must("CONFIG SET rdb-field-version 80");
        node.write_expiring_fields();
        contents = Contents::of(&node.server);
    }

    let file = redis.launch.data_path().join("dump.rdb");
    node.must("SAVE");
    std::fs::copy(node.launch.data_path().join("dump.rdb"), &file).unwrap();
    redis.must("DEBUG RELOAD NOSAVE");
    contents.assert_in(&redis.server, "SAVE");
    for mut flags in [vec![], vec!["--scan"]] {
        if is_valkey {
            flags.extend(["--rdb-version", "80"]);
        }
        let output = run("export", &file, &node.server, &flags);
        assert!(output.status.success(), "{}", said(&output));
        redis.must("DEBUG RELOAD NOSAVE");
        contents.assert_in(&redis.server, &format!("export {flags:?}"));
    }

    // A replica does not depend on the setting.
    node.must(&format!(
        "CONFIG SET rdb-listpack-form {}",
        other_form(form)
    ));
    redis.must("FLUSHALL");
    redis.follow(&node);
    contents.assert_in(&redis.server, "replication");
}

pub(super) fn other_form(form: &str) -> &'static str {
    if form == "old" { "new" } else { "old" }
}

fn both_ways(settings: &str, write: impl Fn(&mut Client)) {
    bring_in(settings, &write);
    take_out(settings, &write);
}

#[test]
fn values_at_the_limits_of_encodings_come_in() {
    bring_in("", write_all);
}

#[test]
fn values_at_the_limits_of_encodings_go_out() {
    take_out("", write_all);
}

#[test]
fn long_strings_in_listpacks_travel() {
    both_ways(LARGE_LISTPACKS, |client| {
        for len in [125, 4096, AMBIGUOUS[0]].into_iter().flat_map(around) {
            write_length(client, ALL_TYPES, len);
        }
        write_length(client, &["list", "stream"], AMBIGUOUS[1]);
    });
}

#[test]
#[ignore = "part of the long run"]
fn large_values_travel() {
    for settings in ["", LARGE_LISTPACKS] {
        both_ways(settings, |client| {
            for len in [65_536, AMBIGUOUS[1]].into_iter().flat_map(around) {
                write_length(client, ALL_TYPES, len);
            }
        });
    }
    both_ways("", |client| {
        for count in [16_384, 65_535].into_iter().flat_map(around) {
            write_count(client, count);
        }
    });
}

#[test]
#[ignore = "part of the long run; needs several gigabytes of memory"]
fn strings_of_256_megabytes_travel() {
    for len in around(AMBIGUOUS[2]) {
        for kind in ["list", "stream"] {
            both_ways("", |client| write_length(client, &[kind], len));
        }
    }
}

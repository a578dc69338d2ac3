//! Commands that meet damaged pages.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bailiwick_frame::RequestBuf;

use bailiwick_keyspace::{Entry, PageName, Unreadable};
use parking_lot::Mutex;

use super::{PAGE_BYTES, TieredReplica, run};
use crate::commands::lookup;
use crate::state::State;
use crate::state::tier::{Damage, MemoryFiles, NeededValues, Tier, ValueFiles};

fn fill(replica: &mut TieredReplica) {
    replica.run("JSON.SET j $ []");
    for number in 0..400 {
        let member = format!("{number:x<1000}");
        replica.run(&format!("RPUSH l {member}"));
        replica.run(&format!("SADD s {member}"));
        replica.run(&format!("XADD x * a {member}"));
        replica.run(&format!("JSON.ARRAPPEND j $ \"{member}\""));
        replica.run(&format!("HSET h {number} {member}"));
        replica.run(&format!("GEOADD z 1.{number} 1 {member}"));
    }
}

/// Returns a replica that has lost all its pages, and has not noticed.
fn damaged() -> TieredReplica {
    let mut replica = TieredReplica::new();
    fill(&mut replica);
    replica.spill_all();
    for field in 0..20 {
        replica.run(&format!("HPEXPIRE h 1 FIELDS 1 {field}"));
    }
    replica.spill_all();
    // This empties the cache.
    replica.save();
    replica.crash();
    replica.files.0.lock().clear();
    replica.run("SADD few 101 102 103 104 105 106");
    replica
}

fn fails(needed: &NeededValues) -> bool {
    needed.unread().for_each(|it| it.run());
    needed.ahead().iter().for_each(|it| drop(it.load()));
    needed.first_missing().is_some()
}

fn is_refused(replica: &TieredReplica, line: &str) -> bool {
    let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
    let (args, mut needed) = (request.get(0), NeededValues::default());
    needed.add(&replica.state.keyspace, 0, &lookup(args).unwrap(), args);
    fails(&needed)
}

#[test]
fn reads_fail_and_name_the_key() {
    let mut replica = damaged();
    // The probe takes only the first paths.
    let unprobed = ["$", "$[200]", "$..a", "$[?(@==$[200])]"]
        .map(|path| format!("JSON.GET j {}{path}", "$.a ".repeat(16)))
        .join(", ");
    for (key, lines) in [
        ("j", unprobed.as_str()),
        ("l", "LINDEX l 200, LRANGE l 0 -1, LPOS l x, DUMP l"),
        ("l", "SORT_RO l BY x LIMIT 200 1"),
        (
            "s",
            "SRANDMEMBER s 9, SMEMBERS s, SUNION s few, SDIFF few s",
        ),
        ("s", "SINTER s few, SINTERCARD 2 s s LIMIT 99"),
        ("h", "HRANDFIELD h 9, HRANDFIELD h -9, HGETALL h"),
        ("z", "ZRANDMEMBER z 9, ZINTER 2 z few, ZINTERCARD 2 z z"),
        (
            "z",
            "GEOSEARCH z FROMLONLAT 1 1 BYRADIUS 999 km COUNT 99 ANY",
        ),
    ] {
        for line in lines.split(", ") {
            let reply = String::from_utf8_lossy(&replica.run(line)).into_owned();
            let names_key = reply.contains(&format!("key '{key}'"));
            assert!(
                reply.starts_with("-IOERR") && names_key,
                "{line}: {reply:.99}"
            );
        }
    }
    assert_eq!(replica.run("SCARD s"), b":400\r\n");
}

#[test]
fn writes_are_refused_once_they_are_known_to_risk_damage() {
    let replica = damaged();
    for (line, expected) in [
        ("SPOP s", false),
        ("SINTERSTORE to s absent", false),
        ("SINTERSTORE to s few", true),
        ("ZDIFFSTORE to 2 few z", true),
        ("SPOP s", true),
        ("EVAL return 1 s", true),
        ("DEL s", false),
        // The first pop has the next pages loaded ahead.
        ("LPOP l", false),
        ("LPOP l", true),
        ("RPUSH l x", false),
    ] {
        assert_eq!(is_refused(&replica, line), expected, "{line}");
    }
}

#[test]
fn expiry_passes_a_damaged_hash() {
    let mut replica = damaged();
    for line in ["HSET i a 1 b 2", "HPEXPIRE i 1 FIELDS 1 a", "SET k v PX 1"] {
        replica.run(line);
    }
    replica.state.time_ms += 10;
    let probe = |limit| {
        let mut needed = NeededValues::default();
        let bits = needed.add_expiry(&replica.state.keyspace, replica.state.time_ms, limit);
        fails(&needed).then(|| limit | bits[0])
    };
    let limit = probe(100).unwrap();
    assert_eq!(probe(limit), None);
    replica.run(&limit.to_string());
    let keyspace = &replica.state.keyspace;
    assert!(keyspace.entry(0, b"k").is_none());
    let due = keyspace.with_expired_fields(replica.state.time_ms, 9, &|_| false);
    assert_eq!(Vec::from_iter(due.iter().map(|it| &*it.1)), [b"h"]);
}

#[test]
fn the_probe_of_a_feed_trim_finds_damage() {
    let replica = damaged();
    let entry = replica.state.keyspace.entry(0, b"x").unwrap();
    let Some(bailiwick_keyspace::Object::Stream(stream)) = entry.resident_object() else {
        panic!("no stream")
    };
    let held = entry.hold_pages(usize::MAX, &mut |it| stream.need_trim_to_bytes(200_000, it));
    assert!(held.is_err_and(|it| it.0.contains("key 'x'")));
}

#[test]
#[should_panic(expected = "key 'renamed'")]
fn a_logged_write_without_a_copy_stops_and_names_the_key() {
    let mut replica = damaged();
    replica.run("RENAME s renamed");
    replica.run("SPOP renamed 9");
}

/// Files that can be neither read nor written once they have a peer.
#[derive(Default)]
struct FailingFiles {
    files: MemoryFiles,
    peer: Mutex<Option<State>>,
    /// If set, the next read finds damage that another thread repairs right afterwards.
    is_overtaken: AtomicBool,
    has_reported_damage: AtomicBool,
}

impl FailingFiles {
    fn working(&self) -> io::Result<&MemoryFiles> {
        let files = self.peer.lock().is_none().then_some(&self.files);
        files.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

impl ValueFiles for FailingFiles {
    fn put(&self, id: u32, value: &[u8]) -> io::Result<()> {
        self.working()?.put(id, value)
    }

    fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        if self.is_overtaken.swap(false, Relaxed) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.working()?.get(id)
    }

    fn remove(&self, id: u32) -> io::Result<()> {
        self.working()?.remove(id)
    }

    fn sync(&self) -> io::Result<()> {
        self.working()?.sync()
    }

    fn fetch_copy(&self, _: &Entry) -> Option<Vec<u8>> {
        None
    }

    fn fetch_page(&self, name: &PageName) -> Option<Vec<u8>> {
        self.peer.lock().as_ref()?.copy_of_page(name.clone())?()
    }

    fn note_damage(&self, _: &Damage) {
        self.has_reported_damage.store(true, Relaxed);
    }

    fn note_page_repair(&self, _: u32, failure: Option<&Unreadable>) {
        assert!(failure.is_some(), "an unwritten copy is no repair");
    }

    fn give_up(&self, error: &Unreadable) -> ! {
        panic!("{error}")
    }
}

fn filled_replica(files: &Arc<FailingFiles>) -> TieredReplica {
    let mut replica = TieredReplica::new();
    replica.state = State::with_tier(Tier::open(files.clone(), true, Arc::default()).ok());
    replica.tier().limit_pages(PAGE_BYTES);
    replica.run("");
    fill(&mut replica);
    replica
}

#[test]
fn damage_that_another_thread_has_just_repaired_is_not_reported_again() {
    let files = Arc::<FailingFiles>::default();
    let mut replica = filled_replica(&files);
    replica.run(&format!("SET whole {:x<5000}", 1));
    replica.spill_all();
    for line in ["GET whole", "LINDEX l 200"] {
        files.is_overtaken.store(true, Relaxed);
        assert!(!is_refused(&replica, line), "{line}");
        assert!(!files.is_overtaken.load(Relaxed), "{line} read nothing");
        assert!(!files.has_reported_damage.load(Relaxed), "{line}");
    }
}

#[test]
fn logged_writes_repair_their_pages_also_on_a_disk_that_takes_no_writes() {
    let files = Arc::<FailingFiles>::default();
    let (mut replica, mut peer) = (filled_replica(&files), TieredReplica::new());
    fill(&mut peer);
    replica.spill_all();
    *files.peer.lock() = Some(peer.state);
    for line in [
        "SPOP s 9",
        "SINTERSTORE to s s",
        "HPEXPIRE h 1 FIELDS 3 1 2 3",
        "EVAL return(redis.call('lpop','l',50)) 0",
    ] {
        let reply = replica.run(line);
        let expected = run(files.peer.lock().as_mut().unwrap(), line);
        assert!(reply == expected, "{line}");
    }
}

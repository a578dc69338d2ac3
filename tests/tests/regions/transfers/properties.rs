//! Gives the key of a cell a property, and finds out what has become of it.

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Value, request};
use bailiwick_keyspace::transfer::{KeyProperty, KeyTransfer};

use super::{Cell, Fate};

/// A large value exceeds a chunk of a move, but is still lent at the first attempt.
const LARGE_ELEMENTS: usize = 150;
const ELEMENT_BYTES: usize = 1000;

/// Runs after the transfer. It panics at a result that no cell may have.
pub(super) type Inspection<'c> = Box<dyn FnOnce() -> Fate + 'c>;

/// The values of `Cell::is_large`. The size matters for what is stored with the value.
pub(super) fn sizes(property: KeyProperty) -> &'static [bool] {
    use KeyProperty::*;
    match property {
        Expiry | FieldExpiries | FencingToken | ConsumerGroups | AccessAge | AccessFrequency => {
            &[false, true]
        }
        FencingCounter | Waiters | WatchVersion | Tracking | FeedPosition | QuotaAccount => {
            &[false]
        }
    }
}

impl Cell<'_> {
    pub(super) fn give_property(&self) -> Inspection<'_> {
        self.await_prefix();
        let elements = if self.is_large { LARGE_ELEMENTS } else { 1 };
        let (element, string) = (
            "x".repeat(ELEMENT_BYTES),
            "x".repeat(ELEMENT_BYTES * elements),
        );
        let fill = |call: &str| {
            let script = format!("for i = 1, {elements} do redis.call({call}, ARGV[1]) end");
            let reply =
                self.connect("eu")
                    .call(["EVAL", &script, "1", &self.expand("@k"), &element]);
            assert_eq!(reply.unwrap(), Value::Null);
        };
        match self.property {
            KeyProperty::Expiry => {
                self.run(&format!("SET @k {string} PXAT 9000000000123"));
                self.same_reply("PEXPIRETIME @k")
            }
            KeyProperty::FieldExpiries => {
                fill("'HSET', KEYS[1], i");
                self.run("HPEXPIREAT @k 9000000000123 FIELDS 1 1");
                self.same_reply("HPEXPIRETIME @k FIELDS 2 1 2")
            }
            KeyProperty::FencingToken => {
                self.run(&format!("SET @k {string} FENCE"));
                self.same_reply("FENCE @k")
            }
            KeyProperty::FencingCounter => self.fencing_counter(),
            KeyProperty::ConsumerGroups => {
                fill("'XADD', KEYS[1], i, 'field'");
                self.run("XGROUP CREATE @k group 0");
                self.run("XREADGROUP GROUP group me COUNT 3 STREAMS @k >");
                self.run("XNACK @k group SILENT IDS 1 1");
                self.run("XCFGSET @k IDMP-DURATION 9000");
                self.run("XADD @k IDMP producer message * field value");
                self.run("XREADGROUP GROUP group me COUNT 1 STREAMS @k >");
                self.same_reply("XINFO STREAM @k FULL COUNT 3")
            }
            KeyProperty::Waiters => self.waiter(),
            KeyProperty::WatchVersion => self.watcher(),
            KeyProperty::Tracking => self.caching_client(),
            KeyProperty::AccessAge => self.access_clock(&string, "IDLETIME", 5000),
            KeyProperty::AccessFrequency => {
                self.set_limit("10mb MAXMEMORY-POLICY allkeys-lfu");
                self.access_clock(&string, "FREQ", 100)
            }
            KeyProperty::FeedPosition => self.feed_consumer(),
            KeyProperty::QuotaAccount => self.full_account(),
        }
    }

    fn same_reply(&self, line: &'static str) -> Inspection<'_> {
        let before = self.run(line);
        Box::new(move || match self.ask_receiver(line) {
            Value::Null => Fate::Reset,
            after => {
                assert_eq!(after, before, "{}", self.expand(line));
                Fate::Kept
            }
        })
    }

    /// Creates the key for a property that an absent key has, too. Only that lets a child end.
    fn set_unless_released(&self) {
        self.run("SET @k 1");
        if self.transfer == KeyTransfer::ChildRelease {
            self.run("DEL @k");
        }
    }

    fn fencing_counter(&self) -> Inspection<'_> {
        // This takes the counter of eu far beyond those of the other groups.
        let script = "for i = 1, 1000 do redis.call('SET', KEYS[1], 1, 'FENCE') end";
        self.connect("eu")
            .call(["EVAL", script, "1", &self.expand("@k")])
            .unwrap();
        let before = self.run("FENCE @k").as_integer().unwrap();
        self.set_unless_released();
        Box::new(move || {
            let there = self.ask_receiver("SET @k 2 FENCE").as_integer().unwrap();
            let next = self.run("SET @k 3 FENCE").as_integer().unwrap();
            assert!(
                before < there && there < next,
                "tokens {before}, {there}, {next}"
            );
            Fate::Kept
        })
    }

    fn waiter(&self) -> Inspection<'_> {
        let mut client = self.connect("eu");
        self.run("XADD @k 1 a b");
        // These transfers would be refused for the sake of the stream.
        if matches!(self.transfer, KeyTransfer::ChildRelease | KeyTransfer::Open) {
            self.run("DEL @k");
        }
        client
            .send(&request(
                self.expand("XREAD BLOCK 0 STREAMS @k 1").split(' '),
            ))
            .unwrap();
        self.wait_for("the waiter", || {
            self.run("INFO clients")
                .text()
                .contains("blocked_clients:1")
        });
        Box::new(move || {
            assert_eq!(self.ask_receiver("XADD @k 2 a b"), Value::bytes("2-0"));
            match client.read().unwrap() {
                Value::Error(_) => Fate::Told,
                reply => {
                    assert_eq!(reply, self.run("XREAD STREAMS @k 1"));
                    Fate::Kept
                }
            }
        })
    }

    fn watcher(&self) -> Inspection<'_> {
        self.set_unless_released();
        let mut clients = ["eu"; 2].map(|it| self.connect(it));
        for client in &mut clients {
            self.run_on(client, "WATCH @k");
        }
        Box::new(move || {
            let mut commits = |at: usize| {
                let [.., exec] =
                    ["MULTI", "GET @k", "EXEC"].map(|it| self.run_on(&mut clients[at], it));
                exec != Value::Null
            };
            let fate = if commits(0) { Fate::Kept } else { Fate::Told };
            self.ask_receiver("SET @k 1");
            assert!(!commits(1), "WATCH has missed a write");
            fate
        })
    }

    fn caching_client(&self) -> Inspection<'_> {
        self.set_unless_released();
        let mut client = self.connect("eu");
        client.hello(Protocol::Resp3).unwrap();
        self.run_on(&mut client, "CLIENT TRACKING ON");
        self.run_on(&mut client, "GET @k");
        Box::new(move || {
            // A node that applies a change queues its invalidation before later replies.
            let (push, fate) = match self.run_on(&mut client, "GET eu:other") {
                push @ Value::List(_) => (push, Fate::Told),
                _ => {
                    self.ask_receiver("SET @k 2");
                    (client.read().unwrap(), Fate::Kept)
                }
            };
            assert_eq!(push.list()[0], Value::bytes("invalidate"));
            fate
        })
    }

    fn access_clock(&self, string: &str, name: &'static str, given: i64) -> Inspection<'_> {
        self.run(&format!("SET @k {string}"));
        self.run_with_dump("RESTORE @k 0", &format!("REPLACE {name} {given}"));
        Box::new(move || {
            let reply = self.run_on(&mut self.connect("us"), &format!("OBJECT {name} @k"));
            // Both figures drift while the test runs.
            match reply.as_integer().unwrap() {
                found if (found - given).abs() < given / 10 => Fate::Kept,
                found if found < given / 10 => Fate::Reset,
                found => panic!("{name} of {} was {given}, and is {found}", self.prefix),
            }
        })
    }

    fn feed_consumer(&self) -> Inspection<'_> {
        let stream = match self.is_child() {
            true => format!("{}*:log", self.ruled_prefix()),
            false => self.expand("@log"),
        };
        self.run(&format!("PREFIX SET {} FEED {stream}", self.ruled_prefix()));
        self.set_unless_released();
        self.run("XGROUP CREATE @log group $");
        Box::new(move || {
            self.ask_receiver("INCR @k");
            // A participant adds its entries before the key can be read again.
            self.run("GET @k");
            let reply = self.run("XREADGROUP GROUP group me STREAMS @log >");
            let entries = reply.list()[0].list()[1].list();
            let events = Vec::from_iter(entries.iter().map(|it| it.list()[1].list()[1].text()));
            match &*events.join(" ") {
                // The transfer has deleted the first key of the child.
                "del incrby" if self.transfer == KeyTransfer::ChildRelease => Fate::Kept,
                "restored incrby" => Fate::Told,
                "incrby" if !self.rewrites_key() => Fate::Kept,
                "rename_from rename_to incrby" if self.rewrites_key() => Fate::Kept,
                other => panic!("the feed has {other}"),
            }
        })
    }

    fn full_account(&self) -> Inspection<'_> {
        let is_refused = |reply| matches!(reply, Value::Error(it) if it.starts_with("OOM"));
        self.run("SETRANGE @k 20000 x");
        self.set_limit("10kb");
        self.wait_for("the limit", || {
            is_refused(self.connect("eu").run(&self.expand("APPEND @k x")).unwrap())
        });
        Box::new(move || {
            let reply = self.ask_receiver("APPEND @k x");
            assert!(
                matches!(&reply, Value::Error(it) if it.contains("OOM")),
                "{reply:?}"
            );
            self.run("DEL @k");
            self.wait_for("room", || self.ask_receiver("SET @k 1") == Value::ok());
            Fate::Kept
        })
    }

    fn set_limit(&self, options: &str) {
        self.run(&format!(
            "PREFIX SET {} MAXMEMORY {options}",
            self.ruled_prefix()
        ));
    }
}

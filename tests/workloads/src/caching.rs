//! A client that caches what it reads, as client libraries do, and drops the entries that it is
//! told to drop. It trusts its copies, so a stale copy in a test shows a missed invalidation.

use std::collections::HashMap;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value, decode, request};
use bailiwick_harness::server::{DEADLINE, POLL};

use crate::blocking::{begin_to_wait, wait_until_blocked};

/// The client and its copies.
pub struct Cache {
    client: Client,
    id: i64,
    /// Cached values.
    pub copies: HashMap<String, Value>,
}

impl Cache {
    /// Enables tracking on this connection with these options, which begin with a space if there
    /// are any.
    ///
    /// # Errors
    /// The server refuses.
    pub fn new(mut client: Client, options: &str) -> Result<Self> {
        client.hello(Protocol::Resp3)?;
        let id = client.run("CLIENT ID")?.as_integer().context("an id")?;
        let answer = client.run(&format!("CLIENT TRACKING ON{options}"))?;
        ensure!(answer == Value::ok(), "{answer:?}");
        Ok(Self {
            client,
            id,
            copies: HashMap::new(),
        })
    }

    /// Sends a request and handles everything that arrives before its reply.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn ask(&mut self, words: &[&str]) -> Result<Value> {
        self.client.send(&request(words))?;
        self.reply()
    }

    /// Handles everything that arrives before the reply to a request that was sent.
    fn reply(&mut self) -> Result<Value> {
        loop {
            let frame = self.client.read_raw()?;
            let value = decode(&frame, Protocol::Resp3)?;
            if frame[0] != b'>' {
                return Ok(value);
            }
            self.hear(&value)?;
        }
    }

    /// Handles the invalidations that have arrived so far.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn listen(&mut self) -> Result<()> {
        self.ask(&["PING"]).map(drop)
    }

    /// The value of a key, from the cache if it is there.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn get(&mut self, key: &str) -> Result<Value> {
        if let Some(copy) = self.copies.get(key) {
            return Ok(copy.clone());
        }
        let value = self.ask(&["GET", key])?;
        if !matches!(value, Value::Error(_)) {
            self.copies.insert(key.to_owned(), value.clone());
            // Handles invalidations that came with the reply.
            self.listen()?;
        }
        Ok(value)
    }

    /// Reads a key until its copy stays, that is until it is not invalidated at once.
    ///
    /// # Errors
    /// No copy stays.
    pub fn settle(&mut self, key: &str) -> Result<()> {
        self.wait("a copy that is kept", |cache| {
            cache.get(key)?;
            thread::sleep(POLL);
            cache.listen()?;
            Ok(cache.copies.contains_key(key))
        })
    }

    /// Caches a copy of a key of any type, which is invalidated when the key changes.
    ///
    /// # Errors
    /// The copy is invalidated again and again.
    pub fn keep(&mut self, key: &str) -> Result<()> {
        self.wait("a copy that is kept", |cache| {
            cache.ask(&["EXISTS", key])?;
            cache.copies.insert(key.to_owned(), Value::Null);
            thread::sleep(POLL);
            cache.listen()?;
            Ok(cache.copies.contains_key(key))
        })
    }

    /// Waits until the copy of this key has been invalidated.
    ///
    /// # Errors
    /// It is not invalidated in time.
    pub fn wait_until_told(&mut self, key: &str) -> Result<()> {
        self.wait("news of a change", |cache| {
            cache.listen()?;
            Ok(!cache.copies.contains_key(key))
        })
    }

    /// Waits until a condition holds.
    ///
    /// # Errors
    /// The condition does not hold in time.
    pub fn wait(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        while !holds(self)? {
            if Instant::now() > deadline {
                bail!("waited for {what} in vain");
            }
        }
        Ok(())
    }

    fn hear(&mut self, told: &Value) -> Result<()> {
        let [what, keys] = told.list() else {
            bail!("told {told:?}");
        };
        ensure!(what.text() == "invalidate", "told {told:?}");
        match keys {
            Value::Null => self.copies.clear(),
            keys => keys.list().iter().for_each(|key| {
                self.copies.remove(&key.text());
            }),
        }
        Ok(())
    }
}

/// Number of attempts to make a change whose invalidation must not reach its own client. Copies may
/// also be invalidated for safety, for instance when a leader changes, but not each time.
const ATTEMPTS: usize = 3;

/// The place of the clients, and the prefix of their keys.
pub struct Place<'a> {
    /// Connects to the node whose clients cache.
    pub here: &'a dyn Fn() -> Result<Client>,
    /// Connects to another node.
    pub elsewhere: &'a dyn Fn() -> Result<Client>,
    /// Prefix of all keys.
    pub head: &'a str,
    /// A key that may belong to another group.
    pub foreign: &'a str,
    /// True if the node of these clients runs their scripts itself; otherwise a script invalidates
    /// all copies.
    pub runs_scripts: bool,
}

/// A client that does not want to be told of its own changes, and another one on the same node,
/// which does and was connected later. When the second has been told of a change, the first would
/// have been told, too.
struct Couple {
    own: Cache,
    other: Cache,
}

impl Couple {
    fn new(place: &Place<'_>, options: &str) -> Result<Self> {
        let own = Cache::new((place.here)()?, &format!("{options} NOLOOP"))?;
        let other = Cache::new((place.here)()?, options)?;
        Ok(Self { own, other })
    }

    /// Makes the first client change a key in some way, and checks that only the other one is told.
    fn check(
        &mut self,
        key: &str,
        mut change: impl FnMut(&mut Cache) -> Result<Value>,
    ) -> Result<()> {
        let mut answer = Value::Null;
        for _ in 0..ATTEMPTS {
            self.own.keep(key)?;
            self.other.keep(key)?;
            answer = change(&mut self.own)?;
            ensure!(!matches!(answer, Value::Error(_)), "{answer:?}");
            self.other.wait_until_told(key)?;
            self.own.listen()?;
            if self.own.copies.contains_key(key) {
                return Ok(());
            }
        }
        bail!("told of its own change of {key}, answered {answer:?}");
    }

    /// Makes the first client change a key, and then another client, and checks that the first is
    /// told of the latter change although it has not read the key since.
    fn check_others(&mut self, place: &Place<'_>, key: &str) -> Result<()> {
        self.own.keep(key)?;
        self.own.ask(&["SET", key, "own"])?;
        (place.elsewhere)()?.call(["SET", key, "other"])?;
        self.own.wait_until_told(key)
    }
}

/// Checks that NOLOOP suppresses the invalidations of a client's own changes, however they were
/// made, but no others.
///
/// # Errors
/// NOLOOP has another effect, or a connection breaks.
pub fn check_no_loop(place: &Place<'_>) -> Result<()> {
    let name = |name: &str| format!("{}{name}", place.head);
    let (key, list, target) = (name("k"), name("list"), name("target"));
    let mut couple = Couple::new(place, "")?;
    let script = "redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[1])";
    let requests: [&[&str]; 5] = [
        &["EVAL", script, "1", &key],
        &["SET", &key, "1"],
        &["GETDEL", &key],
        &["MSET", &key, "1", &list, "not one yet"],
        &["DEL", &key, &list, place.foreign],
    ];
    for words in &requests[usize::from(!place.runs_scripts)..] {
        couple.check(&key, |own| own.ask(words))?;
    }
    couple.check(&key, |own| {
        for words in [&["MULTI"][..], &["INCR", &key], &["GET", &key]] {
            own.ask(words)?;
        }
        own.ask(&["EXEC"])
    })?;
    couple.check_others(place, &key)?;
    // A blocking request belongs to its client, whichever client wakes it.
    couple.check(&target, |own| {
        let moves = ["BLMOVE", &list, &target, "LEFT", "RIGHT", "0"];
        own.client.send(&request(moves))?;
        wait_until_blocked(&mut (place.here)()?, own.id)?;
        (place.elsewhere)()?.call(["RPUSH", &list, "x"])?;
        own.reply()
    })?;
    let waiter = begin_to_wait(place.elsewhere, &format!("BLPOP {list} 0"))?;
    couple.own.keep(&list)?;
    couple.own.ask(&["RPUSH", &list, "x"])?;
    couple.own.wait_until_told(&list)?;
    drop(waiter);
    let mut couple = Couple::new(place, &format!(" BCAST PREFIX {}", place.head))?;
    // After the first invalidation it has received all of them.
    couple.own.wait("news", |cache| {
        cache.copies.insert(key.clone(), Value::Null);
        (place.elsewhere)()?.call(["SET", &key, "1"])?;
        cache.listen()?;
        Ok(!cache.copies.contains_key(&key))
    })?;
    couple.check(&key, |own| own.ask(&["SET", &key, "2"]))?;
    couple.check_others(place, &key)
}

//! Runs a sequence on Redis and on one way of Bailiwick, and compares the replies.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value, decode};
use bailiwick_harness::server::{Launch, Server};

use super::ways::{Connection, Deployment, Way};
use super::{CONNECTIONS, DATABASES, Difference, Step, generate, rules};

/// Everything that clients can see of a key, which stands in place of the star.
pub(super) const LOOKS: [&[&str]; 9] = [
    &["GET", "*"],
    &["HGETALL", "*"],
    &["SMEMBERS", "*"],
    &["PEXPIRETIME", "*"],
    &["OBJECT", "ENCODING", "*"],
    &["TYPE", "*"],
    &["ZRANGE", "*", "0", "-1", "WITHSCORES"],
    &["LRANGE", "*", "0", "-1"],
    &["XINFO", "STREAM", "*", "FULL", "COUNT", "0"],
];

/// Redis's SORT tests `errno` without clearing it, so it refuses good numbers after any client's
/// command has parsed one like 5e-324. This command clears it, and changes nothing.
const CLEAR_ERRNO: [&str; 5] = ["ZADD", "referee:absent", "XX", "0", "member"];

/// The two servers.
pub struct Pair {
    pub(super) way: &'static Way,
    pub(super) ours: Box<dyn Deployment>,
    pub(super) theirs: Server,
}

impl Pair {
    /// Starts Redis, and the nodes of a way.
    ///
    /// # Errors
    /// A server does not start.
    pub fn start(way: &'static Way) -> Result<Self> {
        let ours = (way.start)()?;
        let theirs = Launch::redis()?
            .args(["--enable-debug-command", "yes"])
            .start()?;
        Ok(Self { way, ours, theirs })
    }

    /// The versions of the protocol that the way speaks.
    #[must_use]
    pub fn protocols(&self) -> &'static [Protocol] {
        self.ours.protocols()
    }

    /// Whether the way takes the sequences with pushes.
    #[must_use]
    pub fn compares_pushes(&self) -> bool {
        !self.ours.nodes().is_empty()
    }

    /// The version that Redis reports.
    ///
    /// # Errors
    /// Redis does not answer.
    pub fn redis_version(&self) -> Result<String> {
        let info = self.theirs.connect()?.run("INFO server")?.text();
        let line = info
            .lines()
            .find_map(|line| line.strip_prefix("redis_version:"));
        Ok(line.unwrap_or("unknown").to_owned())
    }

    /// The steps that the way takes, in the form in which it takes them.
    pub(super) fn adapt(&self, mut steps: Vec<Step>) -> Vec<Step> {
        let mut is_in_transaction = [false; CONNECTIONS];
        steps.retain(|step| {
            let is_inside = &mut is_in_transaction[step.connection];
            *is_inside = step.is("MULTI") || *is_inside && !step.is("EXEC") && !step.is("DISCARD");
            !self.way.leaves_out(step, *is_inside)
        });
        steps.iter_mut().for_each(|step| self.ours.adapt(step));
        steps
    }

    /// Runs a sequence on both, from empty keyspaces. Returns the first difference.
    ///
    /// # Errors
    /// A connection broke, or the commands did not go the way that they should.
    pub fn run(&self, protocol: Protocol, steps: &[Step]) -> Result<Option<Difference>> {
        let flushed = self
            .connect(Protocol::Resp2)?
            .run(&[Step::new(0, &["FLUSHALL"])])?;
        ensure!(flushed.is_none(), "FLUSHALL: {flushed:?}");
        let mut sessions = Vec::new();
        for _ in 0..CONNECTIONS {
            sessions.push(self.connect(protocol)?);
        }
        let batches = steps.chunk_by(|a, b| a.joined && a.connection == b.connection);
        for (number, batch) in batches.enumerate() {
            self.ours.before_batch(number)?;
            let found = sessions[batch[0].connection].run(batch);
            let found = found.with_context(|| format!("at {}", batch[0]))?;
            if found.is_some() {
                return Ok(found);
            }
            let pause_ms = batch.iter().map(|step| step.pause_ms).max().unwrap_or(0);
            std::thread::sleep(Duration::from_millis(pause_ms));
        }
        if !steps.is_empty() {
            self.ours
                .confirm()
                .context("the commands went another way")?;
        }
        // The digest includes expired keys that have not been removed yet.
        let may_expire = steps.iter().any(|step| generate::has_time(&step.words));
        self.compare_keyspaces(!may_expire)
    }

    fn connect(&self, protocol: Protocol) -> Result<Sessions> {
        self.beside(self.ours.connect(protocol)?, protocol)
    }

    fn beside(&self, ours: Box<dyn Connection>, protocol: Protocol) -> Result<Sessions> {
        let mut theirs = self.theirs.connect()?;
        theirs.hello(protocol)?;
        let referee = Referee {
            aborts_with_cause: ours.aborts_with_cause(),
            ..Referee::new(theirs, protocol)
        };
        Ok(Sessions { ours, referee })
    }

    /// Compares everything that clients can see of both keyspaces, and then their digests.
    fn compare_keyspaces(&self, with_digest: bool) -> Result<Option<Difference>> {
        let (mut looks, mut digests) = (Vec::new(), Vec::new());
        let mut redis = self.theirs.connect()?;
        for database in DATABASES {
            let select = Step::new(0, &["SELECT", database]);
            redis.call(&select.words)?;
            looks.extend([select.clone(), Step::new(0, &["KEYS", "*"])]);
            digests.push(select);
            for key in redis.run("KEYS *")?.list() {
                let Value::Bytes(key) = key else {
                    anyhow::bail!("Redis lists the key {key:?}");
                };
                looks.extend(LOOKS.map(|look| with_key(look, key)));
                digests.push(with_key(&["DEBUG", "DIGEST-VALUE", "*"], key));
            }
        }
        digests.extend(with_digest.then(|| Step::new(0, &["DEBUG", "DIGEST"])));
        if let Some(difference) = self.connect(Protocol::Resp2)?.run(&looks)? {
            return Ok(Some(difference));
        }
        match self.ours.connect_to_copy()? {
            Some(copy) => self.beside(Box::new(copy), Protocol::Resp2)?.run(&digests),
            None => Ok(None),
        }
    }
}

pub(super) fn with_key(words: &[&str], key: &[u8]) -> Step {
    let mut step = Step::new(0, words);
    for word in step.words.iter_mut().filter(|word| *word == b"*") {
        *word = key.to_vec();
    }
    step
}

/// One connection to each server.
struct Sessions {
    ours: Box<dyn Connection>,
    referee: Referee,
}

impl Sessions {
    fn run(&mut self, batch: &[Step]) -> Result<Option<Difference>> {
        let ours = self.ours.exchange(batch).context("Bailiwick")?;
        self.referee.compare(batch, ours)
    }
}

/// A connection to Redis that repeats what one to Bailiwick did, and its queued transaction.
pub(crate) struct Referee {
    aborts_with_cause: bool,
    theirs: Client,
    protocol: Protocol,
    queued: Vec<Vec<Vec<u8>>>,
    /// For each command in Redis's queue, whether it is a step and not [`CLEAR_ERRNO`].
    are_steps: Vec<bool>,
    /// The first command that Redis did not queue, and its error.
    cause: Option<(Vec<Vec<u8>>, Vec<u8>)>,
}

impl Referee {
    pub(crate) fn new(theirs: Client, protocol: Protocol) -> Self {
        Self {
            aborts_with_cause: false,
            theirs,
            protocol,
            queued: Vec::new(),
            are_steps: Vec::new(),
            cause: None,
        }
    }

    /// Runs steps on Redis, and returns the first difference from these replies.
    pub(crate) fn compare(
        &mut self,
        batch: &[Step],
        ours: Vec<Option<Vec<u8>>>,
    ) -> Result<Option<Difference>> {
        let theirs = self.ask(batch).context("Redis")?;
        for ((step, ours), theirs) in batch.iter().zip(ours).zip(theirs) {
            self.note(step, &theirs);
            if let Some(ours) = ours.filter(|ours| !self.agree(step, ours, &theirs)) {
                let step = step.clone();
                return Ok(Some(Difference { step, ours, theirs }));
            }
        }
        Ok(None)
    }

    /// Returns Redis's replies to the steps, with `errno` cleared before each SORT.
    fn ask(&mut self, batch: &[Step]) -> Result<Vec<Vec<u8>>> {
        let sorts = |step: &Step| step.is("SORT") || step.is("SORT_RO");
        let mut replies = Vec::new();
        // Redis reads both at once if they begin a write, so no other client gets between them.
        for part in batch.chunk_by(|_, next| !sorts(next)) {
            let mut sent = Vec::from_iter(sorts(&part[0]).then(|| Step::new(0, &CLEAR_ERRNO)));
            let added = sent.len();
            sent.extend_from_slice(part);
            let received = self.theirs.exchange(&sent)?;
            for (at, mut reply) in received.into_iter().flatten().enumerate() {
                if reply == b"+QUEUED\r\n" {
                    self.are_steps.push(at >= added);
                } else if sent[at].is("MULTI") && reply == b"+OK\r\n" {
                    self.are_steps.clear();
                } else if sent[at].is("EXEC") && self.are_steps.contains(&false) {
                    reply = self.only_of_steps(&reply).unwrap_or(reply);
                }
                replies.extend((at >= added).then_some(reply));
            }
        }
        Ok(replies)
    }

    /// The reply to EXEC without those to [`CLEAR_ERRNO`]; `None` if the transaction did not run.
    fn only_of_steps(&self, reply: &[u8]) -> Option<Vec<u8>> {
        let all = rules::elements(reply, self.protocol)?.into_iter();
        let kept = Vec::from_iter(all.zip(&self.are_steps).filter(|it| *it.1).map(|it| it.0));
        Some([format!("*{}\r\n", kept.len()).into_bytes(), kept.concat()].concat())
    }

    /// Follows the transaction by Redis's reply.
    fn note(&mut self, step: &Step, reply: &[u8]) {
        if reply == b"+QUEUED\r\n" {
            self.queued.push(step.words.clone());
        } else if step.is("MULTI") && reply == b"+OK\r\n" {
            self.queued.clear();
            self.cause = None;
        } else if !step.is("MULTI") && self.cause.is_none() {
            self.cause = Some((step.words.clone(), reply.to_vec()));
        }
    }

    fn agree(&self, step: &Step, ours: &[u8], theirs: &[u8]) -> bool {
        if ours == theirs {
            return true;
        }
        if theirs.starts_with(b"-EXECABORT") && self.aborts_with_cause {
            let cause = self.cause.as_ref();
            return cause.is_some_and(|(words, error)| self.same(words, ours, error));
        }
        let parts = [ours, theirs].map(|reply| rules::elements(reply, self.protocol));
        let (true, [Some(ours_parts), Some(theirs_parts)]) = (step.is("EXEC"), parts) else {
            return self.same(&step.words, ours, theirs);
        };
        let count = self.queued.len();
        count == ours_parts.len()
            && count == theirs_parts.len()
            && (0..count).all(|at| self.same(&self.queued[at], ours_parts[at], theirs_parts[at]))
    }

    fn same(&self, words: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> bool {
        if ours == theirs || rules::same_error(words, ours, theirs) {
            return true;
        }
        if ours.first() != theirs.first() {
            return false;
        }
        match (decode(ours, self.protocol), decode(theirs, self.protocol)) {
            (Ok(ours), Ok(theirs)) => rules::equivalent(words, &ours, &theirs),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_is_judged_without_the_errno_of_earlier_commands() {
        let redis = Launch::redis().unwrap().start().unwrap();
        let mut referee = Referee::new(redis.connect().unwrap(), Protocol::Resp2);
        let mut agrees = |line: &str, reply: &str| {
            let step = Step::new(0, &Vec::from_iter(line.split(' ')));
            let ours = vec![Some(format!("{reply}\r\n").into_bytes())];
            referee.compare(&[step], ours).unwrap().is_none()
        };
        for (line, reply) in [
            ("RPUSH list 1 1 3 inf", ":4"),
            ("ZADD tiny 5e-324 a", ":1"),
            ("SORT list STORE sorted", ":4"),
            ("MULTI", "+OK"),
            ("ZADD tiny 5e-324 b", "+QUEUED"),
            ("SORT list STORE sorted", "+QUEUED"),
            ("EXEC", "*2\r\n:1\r\n:4"),
            ("RPUSH list 1e999", ":5"),
        ] {
            assert!(agrees(line, reply), "{line}");
        }
        assert!(!agrees("SORT list STORE sorted", ":5"));
    }
}

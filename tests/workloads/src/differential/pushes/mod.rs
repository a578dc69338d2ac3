//! Compares what several connections receive, on different nodes with `client-view standalone`:
//! replies, invalidations, messages and keyspace events.
//!
//! Each step runs on Redis first. Bailiwick's connections then wait for the pushes that Redis has
//! sent, and must get no others. The next step begins when all nodes have heard of this one, since a
//! new subscriber or reader could otherwise be told of an earlier write.

mod received;
mod replies;
mod side;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use bailiwick_frame::Protocol;

use super::generate::pushes::{KEYS, READING_SCRIPT, READS_BACK, REDIRECTING, sequence};
use super::{Difference, Pair, Step, minimise};
use received::{Received, Tolerance};
use side::Side;

/// Time after which a push counts as missing, and the same while a sequence is shortened.
const PATIENCE: Duration = Duration::from_secs(10);
const SHORT_PATIENCE: Duration = Duration::from_millis(200);

/// Like [`run_seed`](super::run_seed), for the sequences with pushes.
///
/// # Errors
/// A connection broke, or the way has no such comparison.
pub fn run_push_seed(
    pair: &Pair,
    seed: u64,
    count: usize,
    protocol: Protocol,
) -> Result<Option<(String, String)>> {
    let name = format!("pushes, way {}, seed {seed}, {protocol:?}", pair.way.name);
    let mut steps = sequence(seed, count);
    let mut run = Run::start(pair, protocol, PATIENCE).context(name.clone())?;
    let Some(found) = run.compare(&steps).context(name.clone())? else {
        return pair.ours.confirm().map(|()| None);
    };
    steps.truncate(run.steps_begun);
    drop(run);
    let mut text = format!("{name}: the servers differ at\n{found}\n");
    let run = |steps: &[Step]| Run::start(pair, protocol, SHORT_PATIENCE)?.compare(steps);
    let (shorter, found) = minimise(&steps, found, run).context(text.clone())?;
    text.push_str(&super::describe_shorter(&steps, &shorter, &found));
    Ok(Some((found.signature(), text)))
}

/// One sequence on both servers.
struct Run {
    ours: Side,
    theirs: Side,
    has_several_groups: bool,
    has_outsiders: bool,
    patience: Duration,
    /// For each connection that has used `NOLOOP`, the keys that it has named since their last
    /// invalidation.
    no_loop_keys: [Option<BTreeSet<String>>; REDIRECTING + 1],
    /// Whether each connection uses it now.
    has_no_loop: [bool; REDIRECTING + 1],
    /// A key that a pipeline writes and then reads may be invalidated behind its value, since it is
    /// remembered before the write. These are the connections and keys for which Redis has yet to do so.
    invalidated_ahead: Vec<(usize, String)>,
    steps_begun: usize,
}

impl Run {
    fn start(pair: &Pair, protocol: Protocol, patience: Duration) -> Result<Self> {
        let mut ours = Side::connect(&pair.ours.nodes(), protocol)?;
        ours.show_standalone()?;
        let mut theirs = Side::connect(&[pair.theirs.address().clone()], protocol)?;
        theirs.clear()?;
        ours.clear()?;
        Ok(Self {
            has_several_groups: ours.has_several_groups()?,
            has_outsiders: pair.ours.has_outsiders(),
            ours,
            theirs,
            patience,
            no_loop_keys: Default::default(),
            has_no_loop: Default::default(),
            invalidated_ahead: Vec::new(),
            steps_begun: 0,
        })
    }

    fn compare(&mut self, steps: &[Step]) -> Result<Option<Difference>> {
        for step in steps {
            self.steps_begun += 1;
            if let Some(found) = self
                .compare_step(step)
                .with_context(|| format!("at {step}"))?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn compare_step(&mut self, step: &Step) -> Result<Option<Difference>> {
        let mut expected = self.theirs.record(step).context("Redis")?;
        let mut excused = self.excuse_caught_up(step, &mut expected);
        let theirs = &expected[step.connection];
        let own = self.ours.exchange(step, theirs.replies.len())?;
        // All queued pushes go before the reply to a command that may block.
        let may_be_early = step.has("BLPOP") || step.has("BRPOPLPUSH");
        // An expiry is no change of the client's own.
        let is_in_order = step.pause_ms > 0 || own.invalidates_in_order(theirs, may_be_early);
        if !is_in_order || !replies::agree(step, &own.replies, &theirs.replies, self.has_outsiders)
        {
            return Ok(Some(difference(step, step.connection, &own, theirs)));
        }
        self.ours.settle_like(&mut self.theirs, step)?;
        let mut received = Vec::from_iter(expected.iter().map(|_| Received::default()));
        received[step.connection] = own;
        if let Some(at) = self
            .ours
            .wait_for_pushes(&mut received, &expected, self.patience)?
        {
            return Ok(Some(difference(step, at, &received[at], &expected[at])));
        }
        self.ours.drain(&mut received)?;
        if step.has(READS_BACK) {
            let keys = received[step.connection]
                .invalidated_last()
                .filter(|key| step.has(key));
            self.invalidated_ahead
                .extend(keys.map(|key| (step.connection, key.clone())));
            excused.extend_from_slice(&self.invalidated_ahead);
        }
        for (at, key) in excused {
            received[at].excuse(&key);
            expected[at].excuse(&key);
        }
        Ok(self.compare_pushes(step, &received, &expected))
    }

    fn compare_pushes(
        &mut self,
        step: &Step,
        received: &[Received],
        expected: &[Received],
    ) -> Option<Difference> {
        self.note_no_loop(step);
        // What a script reads in other groups is invalidated if it has changed, by whomever.
        let has_far_reads =
            step.has(READING_SCRIPT) && (self.has_several_groups || self.has_outsiders);
        let is_silent = self.has_no_loop[step.connection] && step.pause_ms == 0 && !has_far_reads;
        for (connection, (ours, theirs)) in received.iter().zip(expected).enumerate() {
            let no_loop_keys = self.no_loop_keys[connection].as_mut();
            let tolerance = Tolerance {
                has_several_groups: self.has_several_groups,
                is_pipeline: step.commands().count() > 1,
                no_loop_keys: no_loop_keys
                    .as_deref()
                    .filter(|_| !is_silent || connection != step.connection),
            };
            if ours.replies.len() != theirs.replies.len()
                || !ours.has_same_pushes(theirs, &tolerance)
            {
                return Some(difference(step, connection, ours, theirs));
            }
            if let Some(keys) = no_loop_keys {
                keys.retain(|key| connection == step.connection || !ours.invalidates(key));
            }
        }
        None
    }

    /// Removes and returns the invalidations of Redis that Bailiwick has sent ahead.
    fn excuse_caught_up(&mut self, step: &Step, expected: &mut [Received]) -> Vec<(usize, String)> {
        let caught_up = self
            .invalidated_ahead
            .extract_if(.., |(at, key)| expected[*at].excuse(key));
        let excused = Vec::from_iter(caught_up);
        // If a write of all keys does not invalidate one, Redis did not track it.
        if KEYS.iter().all(|key| step.has(key)) {
            self.invalidated_ahead.clear();
        }
        excused
    }

    fn note_no_loop(&mut self, step: &Step) {
        if step.has("TRACKING") {
            self.has_no_loop[step.connection] = step.has("NOLOOP");
        }
        let keys = &mut self.no_loop_keys[step.connection];
        if keys.is_some() || step.has("NOLOOP") && !step.has("BCAST") {
            let named = KEYS.into_iter().filter(|key| step.has(key));
            keys.get_or_insert_default()
                .extend(named.map(str::to_owned));
        }
    }
}

fn difference(step: &Step, connection: usize, ours: &Received, theirs: &Received) -> Difference {
    let shown = |it: &Received| format!("{}< {it}", super::letter_of(connection)).into_bytes();
    Difference {
        step: step.clone(),
        ours: shown(ours),
        theirs: shown(theirs),
    }
}

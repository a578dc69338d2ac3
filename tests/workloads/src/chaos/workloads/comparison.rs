//! Generated commands get the same replies as from Redis, on keys in up to three homes.
//!
//! Redis repeats what Bailiwick has answered. After a failure the two may differ, so the client
//! begins another sequence, on new keys. It does the same if a clock is set during a sequence with
//! timestamps, since Redis keeps the right time.

use anyhow::{Context as _, Result, bail};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::request;
use bailiwick_harness::server::{Launch, Server};
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::is_restricted;
use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::Caller;
use crate::chaos::clock_errors::now_ms;
use crate::chaos::context::Context;
use crate::chaos::excuses::Trouble;
use crate::chaos::features::SETTINGS;
use crate::differential::{Confined, Referee, Step};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "comparison",
    fits: |_| true,
    set_up,
};

const GENERATED_STEPS: usize = 500;
/// Redis runs commands when their replies are here. After a longer wait, its times would differ by
/// more than the comparison tolerates.
const LONGEST_WAIT_US: u64 = 8_000_000;

struct Comparison {
    redis: Server,
    clients: [Mutex<Option<Replay>>; 3],
}

struct Replay {
    /// Without the steps that have run.
    sequence: Confined,
    referee: Referee,
    /// True if it only remains to delete its keys.
    is_over: bool,
    /// When it began, if it may give or read timestamps.
    timestamps_since_ms: Option<i64>,
}

impl Replay {
    fn is_comparable(&self, context: &Context) -> bool {
        self.timestamps_since_ms
            .is_none_or(|it| !context.clock_errors.lock().has_any_since(it))
    }
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let redis = Launch::redis()?.start()?;
    // Encodings show in some replies, such as those of approximate trimming.
    for setting in SETTINGS
        .iter()
        .filter(|it| it.name == "small-encodings" && context.scenario.has(it.name))
    {
        for flag in setting.flags.split("--").skip(1) {
            // Redis 7.0 refuses the one for sets, which shows in no reply.
            redis
                .connect()?
                .run(&format!("CONFIG SET {}", flag.trim()))?;
        }
    }
    Ok(Box::new(Comparison {
        redis,
        clients: Default::default(),
    }))
}

impl Workload for Comparison {
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let mut current = self.clients[client].lock();
        let replay = match &mut *current {
            Some(replay) => replay,
            None => current.insert(self.begin(caller.context, rng)?),
        };
        let Confined { steps, looks, keys } = &mut replay.sequence;
        if replay.is_over {
            let deletion = Vec::from_iter(
                [&b"DEL"[..]]
                    .into_iter()
                    .chain(keys.iter().map(Vec::as_slice)),
            );
            if caller.call(&deletion).is_ok() {
                self.redis.connect()?.call(&deletion)?;
                *current = None;
            }
            return Ok(false);
        }
        replay.is_over = steps.is_empty();
        let batch = match steps.chunk_by(|it, _| it.joined).next().map(<[Step]>::len) {
            Some(length) => steps.drain(..length).collect(),
            None => looks.clone(),
        };
        let replies = exchange(caller, &batch);
        let Some(replies) = replies.filter(|_| replay.is_comparable(caller.context)) else {
            // A transaction may be open.
            caller.disconnect();
            replay.is_over = true;
            return Ok(false);
        };
        judge(&mut replay.referee, &batch, replies)?;
        Ok(true)
    }

    fn check(&self, context: &Context) -> Result<()> {
        for replay in self
            .clients
            .iter()
            .filter_map(|it| it.lock().take())
            .filter(|it| !it.is_over && it.is_comparable(context))
        {
            let looks = &replay.sequence.looks;
            let replies = context.eventually("the last looks", || {
                exchange(&mut Caller::new(context, KIND.name, 1), looks).context("they fail")
            })?;
            judge(&mut self.referee()?, looks, replies)?;
        }
        Ok(())
    }
}

impl Comparison {
    fn begin(&self, context: &Context, rng: &mut Rng) -> Result<Replay> {
        let seed = rng.u64(..);
        let all = context.keys(&format!("compared:{seed:x}:"));
        let prefixes = Vec::from_iter((0..rng.usize(1..=3)).map(|_| pick(&all, rng).clone()));
        let began_ms = now_ms();
        let with_timestamps = !context.clock_errors.lock().has_any_since(began_ms);
        let mut sequence = Confined::generate(seed, GENERATED_STEPS, &prefixes, with_timestamps);
        if is_restricted(context) {
            // They may be in a transaction, so no other connection can run them.
            sequence.steps.retain(|it| !needs_all_rights(it));
        }
        Ok(Replay {
            sequence,
            referee: self.referee()?,
            is_over: false,
            timestamps_since_ms: with_timestamps.then_some(began_ms),
        })
    }

    fn referee(&self) -> Result<Referee> {
        Ok(Referee::new(self.redis.connect()?, Protocol::Resp2))
    }
}

/// `PFDEBUG` is in `@admin`, and the patterns of `SORT` need the right to all keys.
fn needs_all_rights(step: &Step) -> bool {
    let has = |name: &str| {
        step.words
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
    };
    has("PFDEBUG") || (has("SORT") || has("SORT_RO")) && (has("BY") || has("GET"))
}

/// Returns the bytes of the replies, unless a fault has made them incomparable.
fn exchange(caller: &mut Caller<'_>, batch: &[Step]) -> Option<Vec<Vec<u8>>> {
    let (context, invoked) = (caller.context, caller.context.now());
    let connection = caller.connection().ok()?;
    let sent = connection.send(&Vec::from_iter(
        batch.iter().flat_map(|it| request(&it.words)),
    ));
    let replies: Result<Vec<_>> =
        sent.and_then(|()| batch.iter().map(|_| connection.read_raw()).collect());
    let replies = replies
        .map_err(|it| caller.note_broken(&batch[0].to_string(), invoked, &it))
        .ok()?;
    for (step, reply) in batch.iter().zip(&replies) {
        let (asked, told) = (
            step.to_string(),
            reply[..reply.len().min(400)].escape_ascii().to_string(),
        );
        context.log(format_args!(
            "comparison@{} since {invoked}: {asked:.400} => {told}",
            caller.node
        ));
        if let Some(error) = told.strip_prefix('-')
            && Trouble::of(error.trim_start_matches("EXECABORT Transaction discarded because of: "))
                != Trouble::Other
        {
            caller.note_error(&asked, invoked, error.to_owned());
            return None;
        }
    }
    (context.now() - invoked < LONGEST_WAIT_US).then_some(replies)
}

fn judge(referee: &mut Referee, batch: &[Step], replies: Vec<Vec<u8>>) -> Result<()> {
    match referee.compare(batch, replies.into_iter().map(Some).collect())? {
        Some(difference) => bail!("the servers differ at\n{difference}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_reply_than_that_of_redis_fails() {
        let redis = Launch::redis().unwrap().start().unwrap();
        let mut referee = Referee::new(redis.connect().unwrap(), Protocol::Resp2);
        let get = &Confined::generate(1, 50, &["own:".to_owned()], true).looks[..1];
        judge(&mut referee, get, vec![b"$-1\r\n".to_vec()]).unwrap();
        assert!(judge(&mut referee, get, vec![b"$0\r\n\r\n".to_vec()]).is_err());
    }
}

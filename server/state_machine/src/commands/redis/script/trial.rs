//! Trial runs: scripts that may write but usually do not are first run as reads, which needs no log
//! entry and no sync.
//!
//! A trial ends at the first action that must be logged: writing, publishing, reading the time
//! (which is unique for each logged script), or `redis.log`. Nothing has changed by then, so the
//! script simply restarts in the log. Its reads behave as they would there (`listing.rs`).
//!
//! **There is no trial** for a script that the group does not know yet, since EVAL stores it; one
//! that has not been logged for long, or it would be evicted; one that recently wrote or was slow
//! ([`NOT_TRIED`]); and, under a memory limit, one whose flags decide whether it may run.

use std::cell::RefCell;

use bailiwick_frame::{Args, Encoder};
use bailiwick_lua::Call;
use bailiwick_lua::Job;
use bailiwick_lua::flags::{ALLOW_OOM, NO_WRITES};
use bailiwick_lua::{Digest, PrehashedMap};
use xxhash_rust::xxh3::xxh3_64;

use super::context::Access;
use super::eval::{NO_SCRIPT, compiled, parse_digest, parse_keys};
use super::functions::{find, parse_call, source};
use super::run::{self, Name, RunOptions};
use super::texts::script_digest;
use crate::commands::{Command, CommandError, Outcome, ReadContext, ReadHandler};

/// Number of calls without a trial after a call that wrote. It doubles while each trial fails, as
/// an aborted script costs as much as several whole ones.
const NOT_TRIED: u8 = 15;
/// Maximum number of writing scripts that a thread remembers.
const MAX_REMEMBERED: usize = 1000;

thread_local! {
    /// By the hash of the argument that names the script.
    static WRITERS: RefCell<PrehashedMap<u64, SkippedTrials>> = RefCell::default();
}

/// The pause in the trials of a script that has written.
#[derive(Default)]
struct SkippedTrials {
    /// Its length, and the calls that are left of it.
    calls: u8,
    left: u8,
    /// Number of trials since it ended.
    trials: u8,
}

/// Whether to run a request's script as a read first, as far as this thread remembers.
pub fn is_worth_trying(args: Args<'_>) -> bool {
    let name = args.get(1).map_or(0, xxh3_64);
    WRITERS.with_borrow_mut(|writers| match writers.get_mut(&name) {
        None => true,
        Some(backoff) if backoff.left == 0 => {
            backoff.trials = backoff.trials.saturating_add(1);
            true
        }
        Some(backoff) => {
            backoff.left -= 1;
            false
        }
    })
}

fn note_writer(args: Args<'_>) {
    WRITERS.with_borrow_mut(|writers| {
        if writers.len() >= MAX_REMEMBERED {
            writers.clear();
        }
        let backoff = writers.entry(xxh3_64(args.arg(1))).or_default();
        let calls = match backoff.trials {
            1 => backoff.calls.saturating_mul(2),
            _ => NOT_TRIED,
        };
        *backoff = SkippedTrials {
            calls,
            left: calls,
            trials: 0,
        };
    });
}

/// The handler for trial runs of a command whose scripts may write. It fails with
/// [`CommandError::Logged`] if the script must run in the log.
#[must_use]
pub fn trial_of(command: &Command, is_memory_bounded: bool) -> Option<ReadHandler> {
    Some(match (command.name, is_memory_bounded) {
        ("eval", false) => eval::<false>,
        ("eval", true) => eval::<true>,
        ("evalsha", false) => evalsha::<false>,
        ("evalsha", true) => evalsha::<true>,
        ("fcall", false) => fcall::<false>,
        ("fcall", true) => fcall::<true>,
        _ => return None,
    })
}

fn eval<const BOUNDED: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let call = parse_keys(args)?;
    let digest = script_digest(args.arg(1));
    try_script::<BOUNDED>(ctx, digest, args.arg(1), &call, out)
}

fn evalsha<const BOUNDED: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let digest = parse_digest(args.arg(1)).ok_or(NO_SCRIPT)?;
    let call = parse_keys(args)?;
    let text = ctx.scripts.text(&digest).ok_or(NO_SCRIPT)?;
    try_script::<BOUNDED>(ctx, digest, text, &call, out)
}

fn try_script<const BOUNDED: bool>(
    ctx: &ReadContext<'_>,
    digest: Digest,
    text: &[u8],
    call: &Call<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    if !ctx.scripts.is_fresh(&digest) {
        return Err(CommandError::Logged);
    }
    let (source, flags) = compiled(digest, text, ctx.level, ctx.script)?;
    let job = Job::Script(source, call);
    let name = Name::Script(&digest);
    try_job::<BOUNDED>(ctx, (&job, name), flags, call, out)
}

fn fcall<const BOUNDED: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (library, name) = find(ctx.scripts, args)?;
    let call = parse_call(args)?;
    let flags = library.functions[&name].flags;
    let job = Job::Call(source(&library), &name, &call);
    let name = Name::Function(&name);
    try_job::<BOUNDED>(ctx, (&job, name), Some(flags), &call, out)
}

fn try_job<const BOUNDED: bool>(
    ctx: &ReadContext<'_>,
    (job, name): (&Job<'_>, Name<'_>),
    flags: Option<u32>,
    call: &Call<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let has = |flag: u32| flags.is_some_and(|flags| flags & flag != 0);
    if BOUNDED && flags.is_some() && !has(NO_WRITES | ALLOW_OOM) {
        return Err(CommandError::Logged);
    }
    let terms = RunOptions {
        request: call.request,
        name,
        may_write: !has(NO_WRITES),
        may_grow: true,
        allows_oom: has(ALLOW_OOM),
        is_trial: true,
        is_at_home: !call.keys.is_empty(),
    };
    let outcome = run::run(Access::Read(ctx), job, &terms, out);
    if matches!(
        outcome,
        Err(CommandError::Logged | CommandError::StepBudget)
    ) {
        note_writer(call.request);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::RequestBuf;

    use super::*;

    #[test]
    fn trials_become_rare_while_they_fail_and_frequent_once_one_succeeds() {
        let mut request = RequestBuf::default();
        request.push([&b"EVAL"[..], b"a script", b"0"]);
        let args = request.get(0);
        let pause_after_write = || {
            note_writer(args);
            (0..).take_while(|_| !is_worth_trying(args)).count()
        };
        assert_eq!(
            [(); 7].map(|()| pause_after_write()),
            [15, 30, 60, 120, 240, 255, 255]
        );
        assert!(is_worth_trying(args), "the last trial has only read");
        assert_eq!(pause_after_write(), 15);
    }
}

//! Requests and questions about the run that several workloads share.

use anyhow::{Result, bail};
use fastrand::Rng;

use super::{Caller, Context, pick};
use crate::chaos::caller::Answer;
use crate::chaos::excuses::Episode;
use crate::chaos::restricted_user;
use crate::registers::padded;

/// By how much a group's time may be off: it follows reports of clocks, which take time to arrive.
pub(super) const CLOCK_SLACK_US: u64 = 500_000;

/// The item that all clients use at the moment, so that they meet although there are many homes.
pub(super) fn in_focus<'i, T>(items: &'i [T], context: &Context) -> &'i T {
    const TURN_US: u64 = 1_500_000;
    &items[(context.now() / TURN_US) as usize % items.len()]
}

/// Repeats a step until it is done. A wrong reply ends that at once.
pub(super) fn finish(context: &Context, mut step: impl FnMut() -> Result<bool>) -> Result<()> {
    context.eventually("the last step", || match step() {
        Ok(false) => bail!("it does not succeed"),
        outcome => Ok(outcome.map(drop)),
    })?
}

/// The words of commands that are separated by semicolons.
pub(super) fn lines(text: &str) -> Vec<Vec<String>> {
    text.split(';')
        .map(|it| it.split_whitespace().map(String::from).collect())
        .collect()
}

/// Whether the guarantees that the released build lacks were in force at this time.
pub(super) fn is_upgraded(context: &Context, at: u64) -> bool {
    let episodes = context.episodes.lock();
    !context.scenario.has("upgrade")
        || episodes
            .iter()
            .any(|it| it.name == "upgrade" && !it.overlaps(at, u64::MAX))
}

/// Whether this error for PING may come from the released build. After a restart, that can refuse
/// PING again, and nothing else, once it learns that it is behind.
pub(crate) fn is_relapse_of_released(context: &Context, error: &str) -> bool {
    error.starts_with("LOADING the node is catching up") && !is_upgraded(context, context.now())
}

/// Since when no node has run the released build, which promises less.
pub(super) fn upgraded_at(context: &Context) -> u64 {
    if !context.scenario.has("upgrade") {
        return 0;
    }
    let episodes = context.episodes.lock();
    let upgrade = episodes.iter().find(|it| it.name == "upgrade");
    upgrade.and_then(|it| it.ended).unwrap_or(u64::MAX)
}

/// Whether the episode has removed, damaged or exchanged files of this node. A stall does not.
pub(super) fn has_taken_files(episode: &Episode, node: u32) -> bool {
    matches!(
        episode.name,
        "replace" | "damaged-file" | "copied-directory"
    ) && episode.impact.failed_disks.contains(&node)
}

/// Whether the callers of steps lack `@admin`, and the right to keys without a colon.
pub(super) fn is_restricted(context: &Context) -> bool {
    context.scenario.has(restricted_user::FEATURE)
}

/// Makes requests as the default user. Their failures are judged like those of the caller.
pub(super) fn as_admin<T>(caller: &mut Caller<'_>, ask: impl FnOnce(&mut Caller<'_>) -> T) -> T {
    if !is_restricted(caller.context) {
        return ask(caller);
    }
    let mut admin = Caller::new(caller.context, "admin", caller.node);
    admin.only_group = caller.only_group;
    admin.expected_errors = caller.expected_errors;
    ask(&mut admin)
}

/// Runs a command on one key: alone, or in a transaction or script that also writes in some home.
pub(super) fn run_in_any_form(caller: &mut Caller<'_>, command: &str, rng: &mut Rng) -> Answer {
    const SCRIPT: &str = "redis.call('SET', ARGV[1], ARGV[2]) return redis.call(unpack(ARGV, 3))";
    let words = Vec::from_iter(command.split(' '));
    let others = caller.context.keys(&format!("bystander:{}", rng.u8(..4)));
    let (other, value) = (pick(&others, rng), padded(0, rng));
    match rng.u8(..5) {
        0 => {
            let reply = caller.transaction(&lines(&format!("{command}; SET {other} {value}")))?;
            Ok(reply.list().first().unwrap_or(&reply).clone())
        }
        1 => {
            let mut keys = [words[1], other];
            rng.shuffle(&mut keys);
            caller.call(
                &[
                    &["EVAL", SCRIPT, "2", keys[0], keys[1], other, &value],
                    &words[..],
                ]
                .concat(),
            )
        }
        _ => caller.call(&words),
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_last_step_has_to_succeed_and_is_not_repeated_after_a_wrong_reply() {
        let mock = Mock::always(Value::Null);
        finish(&mock, || Ok(true)).unwrap();
        assert_fails(finish(&mock, || Ok(false)), "does not succeed");
        let mut first = Some(Err(anyhow::anyhow!("wrong")));
        assert_fails(finish(&mock, || first.take().unwrap_or(Ok(true))), "wrong");
    }
}

//! Holds up or refuses the requests of prefixes over their limits, before they reach a group.
//!
//! A few requests of a pipeline take their turns together, and the connection sleeps until the last one.
//! Meanwhile it reads nothing and holds nothing, so other clients do not notice it.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_frame::Args;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{ProposalRequest, Target};
use bailiwick_state_machine::commands::{self, CommandError, CommandRef, Flag, Handler};

use super::{Admission, Obstacle};
use crate::connection::caller::Caller;

/// Least wait of a pipeline with refusals, so that a client which repeats them cannot keep a thread busy.
const REFUSAL_WAIT_NS: u64 = 100_000_000;

/// Requests that have to wait run together if their turns are within this time. A whole pipeline would
/// hold up the neighbours when it runs, and leave no turns to the other clients of its prefix.
const SLICE_NS: u64 = 5_000_000;
/// Below this rate, the next turn is never in the same slice.
const SLICES_PER_S: u64 = 1_000_000_000 / SLICE_NS;

/// The exceptions in a pipeline.
pub(crate) struct Throttled {
    refused: BTreeMap<usize, CommandError>,
    /// The first request that has not asked for its turn.
    until: usize,
}

impl Admission {
    /// Whether the request at this index has yet to ask for its turn.
    #[inline]
    pub(crate) fn lacks_turn(&self, at: usize) -> bool {
        self.throttled.as_ref().is_some_and(|it| at >= it.until)
    }

    /// Takes the turns of the requests from `first` on, and returns the wait for them, if any.
    #[inline(never)]
    pub(crate) fn take_turns(
        &mut self,
        caller: &Caller,
        request: &ProposalRequest,
        first: usize,
    ) -> Option<Duration> {
        self.throttled = None;
        let core = &caller.node.core;
        let (policies, len) = (core.policies(), request.requests.len());
        let rules = policies.rate_limits();
        let may_count = |at| {
            request
                .args(at)
                .iter()
                .skip(1)
                .any(|word| rules.covers(word))
        };
        if rules.is_empty()
            || !caller.session.login.is_authenticated
            || !(first..len).any(may_count)
        {
            return None;
        }
        let (mut refused, mut until, mut wait_ns) = (BTreeMap::new(), len, 0);
        let (now_ns, mut scopes, mut first_wait_ns) = (boot_ns(), Vec::new(), None);
        for at in first..len {
            let args = request.args(at);
            let Ok(command) = commands::lookup(args) else {
                continue;
            };
            // The requests behind it may be those of another user.
            if command.has(Flag::NoAuth) {
                until = at + 1;
                break;
            }
            // Nobody may use up the turns of keys that are not theirs, and a restore is no tenant.
            if !matches!(command.handler, Handler::Read(_) | Handler::Write(_))
                || commands::is_staged_key(&command)
                || caller.session.login.denies(command, args).is_some()
            {
                continue;
            }
            scopes.clear();
            scopes.extend(
                command
                    .keys
                    .indexes(args)
                    .flat_map(|at| rules.of(args.arg(at))),
            );
            if scopes.is_empty() {
                continue;
            }
            scopes.sort_unstable_by_key(|it| it.name);
            scopes.dedup_by_key(|it| it.name);
            let admitted = core.limits.rates.lock().admit(&scopes, now_ns);
            wait_ns = wait_ns.max(admitted.unwrap_or(REFUSAL_WAIT_NS));
            if let Err(scope) = admitted {
                refused.insert(at, refusal(scope.name, scope.rule));
            } else if wait_ns >= *first_wait_ns.get_or_insert(wait_ns) + SLICE_NS
                || scopes
                    .iter()
                    .any(|it| wait_ns > 0 && it.rule < SLICES_PER_S)
            {
                until = at + 1;
                break;
            }
        }
        if until < len || !refused.is_empty() {
            self.throttled = Some(Box::new(Throttled { refused, until }));
        }
        (wait_ns > 0).then(|| Duration::from_nanos(wait_ns))
    }

    pub(super) fn check_turn(&self, at: usize) -> Result<(), Obstacle> {
        if self.lacks_turn(at) {
            return Err(Obstacle::Unprepared);
        }
        let refusal = self.throttled.as_ref().and_then(|it| it.refused.get(&at));
        refusal.map_or(Ok(()), |error| Err(Obstacle::Refused(error.clone())))
    }
}

/// Returns the error for a write into a full prefix, if this node leads its group. The log would
/// refuse it as well, but the neighbours would have to wait for that entry.
#[inline(never)]
pub(crate) fn refusal_for_memory(
    caller: &Caller,
    target: Target,
    command: CommandRef,
    args: Args<'_>,
) -> Option<CommandError> {
    let core = &caller.node.core;
    if !command.may_grow() || !core.policies().memory_limits().covers(args.get(1)?) {
        return None;
    }
    let group = core
        .group_replicas
        .get(target)
        .filter(|it| it.standing().leads())?;
    // A leader that replays its log, or was deposed, may lack the deletions that made room.
    group.readable(false)?.refusal_for_limit(&command, args)
}

fn refusal(prefix: &[u8], limit: u64) -> CommandError {
    CommandError::composed(format!(
        "THROTTLED Too many requests wait for MAXOPS {limit} of prefix '{}'. Nothing was done",
        prefix.escape_ascii()
    ))
}

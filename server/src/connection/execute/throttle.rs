//! Holds up or refuses the requests of prefixes over their limits, before they reach a group.
//!
//! A few requests of a batch take their turns together, and the connection sleeps until the last one.
//! Meanwhile it reads nothing and holds nothing, so other clients do not notice it.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_frame::Args;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::Target;
use bailiwick_state_machine::commands::{self, CommandError, CommandRef, Flag, Handler};

use super::{Step, Stop};
use crate::connection::{Connection, End};

/// Least wait of a batch with refusals, so that a client which repeats them cannot keep a thread busy.
const REFUSAL_WAIT_NS: u64 = 100_000_000;

/// Requests that have to wait run together if their turns are within this time. A whole pipeline would
/// hold up the neighbours when it runs, and leave no turns to the other clients of its prefix.
const SLICE_NS: u64 = 5_000_000;
/// Below this rate, the next turn is never in the same slice.
const SLICES_PER_S: u64 = 1_000_000_000 / SLICE_NS;

/// The exceptions in a batch. While there are any, each request goes through [`Connection::step`].
pub(in crate::connection) struct Throttled {
    refused: BTreeMap<usize, CommandError>,
    /// The first request that has not asked for its turn.
    until: usize,
}

impl Connection {
    /// Whether the request at this index has yet to ask for its turn.
    #[inline]
    pub(super) fn lacks_turn(&self, at: usize) -> bool {
        self.throttled.as_ref().is_some_and(|it| at >= it.until)
    }

    /// Takes the turns of the requests from `first` on, and returns the wait for them, if any.
    #[inline(never)]
    pub(super) fn take_turns(&mut self, first: usize) -> Option<Duration> {
        self.throttled = None;
        let (core, request) = (
            &self.guard.worker.node.core,
            &self.proposal.as_ref()?.request,
        );
        let (policies, len) = (core.policies(), request.requests.len());
        let rules = policies.rate_limits();
        let may_count = |at| {
            request
                .args(at)
                .iter()
                .skip(1)
                .any(|word| rules.covers(word))
        };
        if rules.is_empty() || !self.session.is_authenticated || !(first..len).any(may_count) {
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
                || command.name == "stagekey"
                || self.session.user.denies(command, args).is_some()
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

    /// Returns the error for a write into a full prefix, if this node leads its group. The log would
    /// refuse it as well, but the neighbours would have to wait for that entry.
    #[inline(never)]
    pub(super) fn refusal_for_memory(
        &self,
        target: Target,
        command: CommandRef,
        args: Args<'_>,
    ) -> Option<CommandError> {
        let core = &self.guard.worker.node.core;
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

    /// Sends the replies so far, and waits.
    pub(super) async fn await_turns(&mut self, wait: Duration) -> Result<(), End> {
        let turn = tokio::time::sleep(wait);
        if !self.proposal().outcome.replies.is_empty() {
            self.flush().await?;
        }
        self.while_pushing(None, async |_| turn.await).await
    }

    /// Deals with a request that has no turn; `None` if it has one.
    #[cold]
    pub(super) fn step_throttled(
        &mut self,
        (at, args): (usize, Args<'_>),
        has_gathered: bool,
        out: &mut Vec<u8>,
    ) -> Option<Step> {
        let error = self.throttled.as_ref()?.refused.get(&at).cloned();
        if self.lacks_turn(at) || has_gathered && error.is_some() {
            return Some(Step::Before(Stop::Propose));
        }
        let error = error?;
        self.break_transaction();
        self.refuse(&error, args, out);
        Some(Step::On)
    }
}

fn refusal(prefix: &[u8], limit: u64) -> CommandError {
    CommandError::composed(format!(
        "THROTTLED Too many requests wait for MAXOPS {limit} of prefix '{}'. Nothing was done",
        prefix.escape_ascii()
    ))
}

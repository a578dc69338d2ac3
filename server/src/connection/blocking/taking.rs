//! Runs a pop, a move or a read of streams whose keys belong to several groups, without waiting.
//!
//! A *look* reads each key, and finds the first one that has something. A *try* then runs the request
//! up to that key: in one group if that has all these keys, and else as a transaction across groups.
//! The look is only a guess. The try is the command itself, so its reply is right unless it is null;
//! then the keys behind may have something, and another look follows.
//!
//! A look takes no locks and writes nothing. If two rounds find all keys empty, unlocked and in the
//! same versions, they were all empty at one moment between the rounds.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::blocked_request::{BlockingContext, is_null};
use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef, RequestBuf};
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::AccessClock;
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{
    ALL_REQUESTS, CommandError, CommandRef, Counters, Inspection, ScriptInput, SourceUse, Sources,
    is_rejection, lookup_logged, recheck_of,
};
use bailiwick_state_machine::state::ReadView;

use super::waiting::recheck_after;
use crate::connection::caller::Caller;
use crate::connection::routing::ask::{ask, ask_to_take, nanos_of, prepared};
use crate::connection::routing::join::leading;
use crate::connection::routing::reroute::deadline;
use crate::node::wait_lines::LineName;
use crate::worker::Worker;

/// Number of rounds after which a look ends although its keys keep changing.
const MAX_ROUNDS: usize = 4;

const OVERTAKEN: CommandError = CommandError::text(
    "TRYAGAIN Other clients have kept taking the elements first. Nothing was done",
);

/// How long a request waits if it finds nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitLength {
    None,
    /// A lock that it meets may last longer.
    Brief,
    Long,
}

/// The result of a look.
enum Sight {
    /// The source with this number can serve so many requests.
    Something { number: usize, supply: usize },
    /// No source had anything for it; if `is_certain`, all were empty at the same moment.
    Nothing { is_certain: bool },
    /// A group could not be asked; this is the error.
    Failed(Vec<u8>),
}

/// A request that has [`Sources`].
pub(super) struct Taking {
    worker: Rc<Worker>,
    pub(super) command: CommandRef,
    /// Once a look has found nothing, `$` and `+` are replaced by what they stood for.
    words: RequestBuf,
    database: usize,
    protocol: Protocol,
    author: u64,
    users: UserNames,
    client: u64,
    /// Time that it took to execute.
    pub(super) nanos: u64,
}

impl Taking {
    pub(super) fn new(caller: &Caller, command: CommandRef, args: Args<'_>) -> Self {
        let (worker, session) = (&caller.worker, &caller.session);
        Self {
            worker: worker.clone(),
            command,
            words: RequestBuf::of(args.iter()),
            database: session.database,
            protocol: session.protocol,
            author: session.client.author(),
            users: caller.user_names(),
            client: session.client.id,
            nanos: 0,
        }
    }

    pub(super) fn args(&self) -> Args<'_> {
        self.words.get(0)
    }

    pub(super) fn sources(&self) -> Sources<'_> {
        Sources::of(&self.command, self.args(), 0).expect("it was checked on arrival")
    }

    /// The name of the line in which it waits for a source.
    pub(super) fn line_of(&self, sources: &Sources<'_>, number: usize) -> LineName {
        let words = sources.awaited(number, self.worker.node.core.lasting_level());
        Arc::new((self.database, words.map(Box::from)))
    }

    /// Returns the reply, or `None` if there is nothing. A request that will wait leaves elements to
    /// the earlier ones of this node, and writes nothing to make sure that there are no more: it is
    /// called if it has missed one.
    pub(super) async fn take(&mut self, wait: WaitLength) -> Option<Vec<u8>> {
        let (sources, will_wait) = (self.sources(), wait != WaitLength::None);
        let (last, is_read) = (sources.last(), sources.usage == SourceUse::Read);
        let is_of_group = matches!(sources.usage, SourceUse::ReadGroup { .. });
        let has_effect = matches!(
            sources.usage,
            SourceUse::ReadGroup {
                only_waits: false,
                ..
            }
        );
        if has_effect || !sources.is_divisible() {
            return self.try_up_to(last).await;
        }
        let deadline = deadline(&self.worker);
        while Instant::now() < deadline {
            let (number, _claim) = match self.look(wait).await {
                Sight::Something { number, supply } if will_wait => {
                    let line = self.line_of(&self.sources(), number);
                    match self.worker.node.wait_lines.claim(line, supply) {
                        None => continue,
                        claim => (number, claim),
                    }
                }
                Sight::Something { number, .. } => (number, None),
                Sight::Nothing { is_certain } if is_certain || will_wait => return None,
                Sight::Nothing { .. } => (last, None),
                Sight::Failed(reply) => return Some(reply),
            };
            let reply = self.try_up_to(number).await;
            // XREAD cannot wait before a look has replaced its `$`.
            if reply.is_some() || is_of_group || number == last && !is_read {
                return reply;
            }
        }
        (is_read || !will_wait).then(|| self.error_reply(&OVERTAKEN.to_string()))
    }

    /// Runs the request on the sources up to this one. Returns its reply, unless that is null.
    pub(super) async fn try_up_to(&mut self, last: usize) -> Option<Vec<u8>> {
        let words = self.sources().request_up_to(last);
        let mut asking = prepared(&self.worker, words.get(0), self.database, self.protocol);
        let request = &mut asking.1.request;
        (request.author, request.client, request.is_atomic) = (self.author, self.client, true);
        request.users.clone_from(&self.users);
        let answered = Box::pin(ask_to_take(&self.worker, asking)).await;
        self.nanos += nanos_of(&answered);
        let (reply, sources) = (answered.outcome.replies, self.sources());
        let is_of_group = matches!(sources.usage, SourceUse::ReadGroup { .. });
        if is_of_group && is_rejection(&reply) && sources.is_divisible() {
            // Any of its groups may have been the first to fail, but the error names the first key.
            let is_error =
                |it: &Inspection| matches!(it, Inspection::Rejected(_) | Inspection::Failed(_));
            let asked = (0..=sources.last()).map(|number| self.inspect(&sources, number));
            let mut seen = leading(asked, |it| is_error(&it.1)).await;
            if let Some((_, Inspection::Rejected(first) | Inspection::Failed(first))) = seen.pop() {
                return Some(first);
            }
        }
        Some(reply).filter(|reply| !is_null(reply))
    }

    /// For XREADGROUP with CLAIM: the time after which an entry may have become idle.
    pub(super) async fn next_claim(&self) -> Option<Duration> {
        recheck_of(&self.command, self.args())?;
        let sources = self.sources();
        let asked = (0..=sources.last()).map(async |number| {
            let words = RequestBuf::of(sources.words_for_stream(number));
            let words = recheck_of(&self.command, words.get(0))?;
            let answered = ask(&self.worker, words.get(0), self.database, self.protocol).await;
            ReplyRef::integer(&answered.outcome.replies).filter(|it| *it >= 0)
        });
        let wait_ms = leading(asked, |_| false).await.into_iter().flatten().min();
        Some(recheck_after(wait_ms))
    }

    pub(super) fn error_reply(&self, text: &str) -> Vec<u8> {
        let mut reply = Vec::new();
        Encoder::new(&mut reply, self.protocol).error(text);
        reply
    }

    pub(super) fn null_reply(&self) -> Vec<u8> {
        let mut reply = Vec::new();
        Encoder::new(&mut reply, self.protocol).null_array();
        reply
    }

    async fn look(&mut self, wait: WaitLength) -> Sight {
        let (sources, will_wait) = (self.sources(), wait != WaitLength::None);
        // Lookouts see what a lock leaves. If all idle workers outwaited it, their reservations would
        // hold up the tries.
        let skips_locks = wait == WaitLength::Long && sources.usage != SourceUse::Read;
        let (mut before, mut is_certain) = (Vec::new(), false);
        for round in 0..MAX_ROUNDS {
            let asked = (0..=sources.last()).map(async |number| {
                // An empty key is often locked by a request that takes from a later one.
                let seen = match round {
                    0 => self.inspect(&sources, number).await,
                    _ => self.inspect_behind_lock(&sources, number).await,
                };
                (self.sight_of(&sources, number, &seen.1, will_wait), seen)
            });
            let mut seen = leading(asked, |it| it.0.is_some()).await;
            if let Some(sight) = seen.last_mut().and_then(|it| it.0.take()) {
                return sight;
            }
            let seen: Vec<_> = seen.into_iter().map(|it| it.1).collect();
            let is_unclear = |it: &Inspection| {
                matches!(it, Inspection::Something(_)) || skips_locks && is_locked(it)
            };
            if seen.iter().any(|it| is_unclear(&it.1)) {
                return Sight::Nothing { is_certain: false };
            }
            is_certain =
                (seen.len() == 1 || seen == before) && !seen.iter().any(|it| is_locked(&it.1));
            before = seen;
            if is_certain {
                break;
            }
        }
        if sources.usage == SourceUse::Read {
            let ids = before.iter().filter_map(|(_, seen)| match seen {
                Inspection::Nothing { id, .. } => Some(&id[..]),
                _ => None,
            });
            self.words = sources.request_behind(&ids.collect::<Vec<_>>());
        }
        Sight::Nothing { is_certain }
    }

    /// What a look ends with at this source; `None` if it goes on.
    fn sight_of(
        &self,
        sources: &Sources<'_>,
        number: usize,
        seen: &Inspection,
        will_wait: bool,
    ) -> Option<Sight> {
        let supply = match seen {
            Inspection::Nothing { .. } => return None,
            Inspection::Failed(reply) => return Some(Sight::Failed(reply.clone())),
            Inspection::Rejected(_) => ALL_REQUESTS,
            Inspection::Something(supply) => *supply,
        };
        let lines = &self.worker.node.wait_lines;
        let is_for_it = !will_wait || lines.has_spare(&self.line_of(sources, number), supply);
        is_for_it.then_some(Sight::Something { number, supply })
    }

    /// Like [`Taking::inspect`], but outwaits a lock: its transaction may have been acknowledged.
    async fn inspect_behind_lock(
        &self,
        sources: &Sources<'_>,
        number: usize,
    ) -> (Target, Inspection) {
        let seen = self.inspect(sources, number).await;
        if !is_locked(&seen.1) {
            return seen;
        }
        let words = RequestBuf::of(sources.supplied(number));
        let answered = ask(&self.worker, words.get(0), self.database, self.protocol).await;
        match ReplyRef::error(&answered.outcome.replies) {
            None => self.inspect(sources, number).await,
            Some(_) => (seen.0, Inspection::Failed(answered.outcome.replies)),
        }
    }

    /// Reads a source, and returns who has answered: versions mean nothing to another group.
    async fn inspect(&self, sources: &Sources<'_>, number: usize) -> (Target, Inspection) {
        let words = sources.inspection(number);
        if let Some(seen) = self.inspect_here(words.get(0)) {
            return seen;
        }
        let answered = ask(&self.worker, words.get(0), self.database, self.protocol).await;
        let seen = Inspection::of_reply(&answered.outcome.replies);
        (answered.request.target, seen)
    }

    /// Reads this node's copy of the group, if that is up to date.
    fn inspect_here(&self, args: Args<'_>) -> Option<(Target, Inspection)> {
        let id = self.worker.owner_of(args.arg(1));
        let group = self.worker.node.core.group_replicas.get(id)?;
        let (state, command) = (group.readable(false)?, lookup_logged(args).ok()?);
        let view = ReadView {
            state: &state,
            now_ms: group.time_ms(&state),
            clock: &AccessClock::default(),
            counters: &Counters::default(),
            entry_level: None,
        };
        if state
            .fresh_expiry(view.now_ms)
            .affects(&command, self.database, args)
        {
            return None;
        }
        let mut reply = Vec::new();
        let out = &mut Encoder::new(&mut reply, self.protocol);
        match view.answer(&command, self.database, args, &ScriptInput::NONE, out) {
            Err(CommandError::NotServed(_)) => None,
            _ => Some((id.into(), Inspection::of_reply(&reply))),
        }
    }
}

fn is_locked(seen: &Inspection) -> bool {
    matches!(seen, Inspection::Nothing { version: None, .. })
}

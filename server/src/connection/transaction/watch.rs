//! WATCH: each key's group reports its state, which EXEC brings back to that group.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bailiwick_cluster::routing::Route;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::{Args, ErrorCode, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::WatchState;
use bailiwick_state_machine::commands::{CommandError, CommandRef};
use bailiwick_state_machine::state::Watched;
use bailiwick_transaction::split::{Part, divide};

use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::routing::across::can_span;
use crate::connection::routing::ask::{ask_on, internal};
use crate::connection::routing::join::all;
use crate::connection::routing::reroute::deadline;
use crate::connection::routing::target_of_key;

const KEYS_MOVE: CommandError =
    CommandError::text("TRYAGAIN The keys keep moving between groups, and are not watched");

/// A key, the group that has reported its state, and that state.
type KeyState<'a> = (&'a [u8], Target, WatchState);

/// WATCH, if this node's copy of the keys' group is up to date. False if the groups have to be
/// [asked](ask_groups).
pub(crate) fn try_here(caller: &mut Caller, args: Args<'_>) -> Result<bool, CommandError> {
    if caller.session.queued.is_some() {
        return Err(CommandError::text("ERR WATCH inside MULTI is not allowed"));
    }
    let core = &caller.node.core;
    let keys = args.from(1);
    let route = core.routes().map(|routes| routes.of_keys(keys.iter()));
    let route = route.unwrap_or(Route::To(ROOT_GROUP.into()));
    let last = caller.session.watched_in.last().map(|it| Route::To(*it));
    if (route == Route::Several || last.is_some_and(|it| it != route))
        && !may_watch_across(caller, keys)
    {
        return Err(CommandError::CROSSSLOT);
    }
    let Route::To(target) = route else {
        return Ok(false);
    };
    let group_replica = core.group_replicas.get(target);
    if group_replica.as_ref().is_some_and(|it| it.busy().is_some()) {
        // While a script runs, the state of the keys is unknown, so EXEC will not run.
        note_watched(
            caller,
            keys.iter()
                .map(|key| (key, target, WatchState::CHANGED))
                .collect(),
        );
        return Ok(true);
    }
    let readable = group_replica.as_ref().and_then(|group_replica| {
        let state = group_replica.readable(false)?;
        Some((group_replica.time_ms(&state), state))
    });
    let Some((now_ms, state)) = readable else {
        return Ok(false);
    };
    // A locked key may have a write that was acknowledged before this request.
    let authority = &state.authority;
    if keys.iter().any(|key| {
        authority
            .not_served(key)
            .or_else(|| authority.homeless(key))
            .is_some()
    }) {
        return Ok(false);
    }
    let state_of = |key| {
        state
            .keyspace
            .watch_state(caller.session.database, key, now_ms)
    };
    let states = keys
        .iter()
        .map(|key| (key, target, state_of(key)))
        .collect();
    drop(state);
    note_watched(caller, states);
    Ok(true)
}

fn may_watch_across(caller: &Caller, keys: Args<'_>) -> bool {
    caller.session.is_atomic
        && caller
            .session
            .watched_in
            .last()
            .is_none_or(|it| it.group().is_some())
        && can_span(&caller.worker, keys.iter())
}

/// Asks the groups for the state of the watched keys. This node's own copy may be out of date;
/// EXEC would then find them changed although nobody changed them.
pub(crate) async fn ask_groups(
    caller: &mut Caller,
    command: CommandRef,
    args: Args<'_>,
) -> Vec<u8> {
    let (started, deadline) = (Instant::now(), deadline(&caller.worker));

    let outcome = loop {
        let parts = divide(1..args.len(), |at| {
            target_of_key(&caller.node, args.arg(at))
        });
        if parts.len() > 1 && !may_watch_across(caller, args.from(1)) {
            break Err(CommandError::CROSSSLOT);
        }
        let asked = all(parts.iter().map(|part| ask_states(caller, args, part))).await;
        if let Some(outcome) = conclude(asked, Instant::now() >= deadline) {
            break outcome;
        }
    };
    caller.note_asked((command, args), started, &[]);
    let outcome = outcome.map(|states| note_watched(caller, states.concat()));
    caller.reply_of(command, outcome.map(|()| b"+OK\r\n".to_vec()))
}

async fn ask_states<'a>(
    caller: &Caller,
    args: Args<'a>,
    part: &Part,
) -> Result<Vec<KeyState<'a>>, CommandError> {
    let (worker, keys) = (&caller.worker, part.keys.iter().map(|at| args.arg(*at)));
    let words = RequestBuf::of(std::iter::once(&b"_WATCH"[..]).chain(keys.clone()));
    let asking = internal(worker, part.target, &words, caller.session.database);
    let answered = ask_on(worker, asking).await;
    let states = watch_states(&answered.outcome.replies, part.keys.len())?;
    Ok((keys
        .zip(states)
        .map(|(key, state)| (key, answered.request.target, state)))
    .collect())
}

/// Remembers the current state of keys, unless they are already watched.
fn note_watched(caller: &mut Caller, states: Vec<KeyState<'_>>) {
    let (database, session) = (caller.session.database, &mut caller.session);
    // Comparing each key with each would take minutes for one large request.
    let mut unwatched: HashSet<&[u8]> = states.iter().map(|it| it.0).collect();
    for held in session.watched.iter().filter(|it| it.database == database) {
        unwatched.remove(&*held.key);
    }
    for (key, target, state) in states {
        if unwatched.remove(key) {
            session.watched.push(Watched {
                database,
                key: key.into(),
                state,
            });
            session.watched_in.push(target);
        }
    }
    let client = &session.client;
    client
        .watched
        .store(session.watched.len() as u32, Ordering::Relaxed);
    client.set(ClientFlag::Watching, true);
}

/// Combines the answers of the parts; `None` if the keys are to be divided anew, and asked for again.
fn conclude<T>(
    answers: Vec<Result<T, CommandError>>,
    is_late: bool,
) -> Option<Result<Vec<T>, CommandError>> {
    match answers.into_iter().collect::<Result<_, _>>() {
        // The keys of a part have been divided meanwhile, and the directory knows it. Clients would
        // take this error for good, and not repeat the request.
        Err(error) if error.code() == ErrorCode::CrossSlot => is_late.then_some(Err(KEYS_MOVE)),
        outcome => Some(outcome),
    }
}

/// Parses the reply of `_WATCH` for this number of keys.
fn watch_states(reply: &[u8], keys: usize) -> Result<Vec<WatchState>, CommandError> {
    match internal_request::parse(reply) {
        Ok(Reply::Bulk(Some(bytes))) if bytes.len() == 8 * keys => {
            let states = bytes.as_chunks().0.iter();
            Ok(states
                .map(|it| WatchState(u64::from_le_bytes(*it)))
                .collect())
        }
        Ok(_) => Err(CommandError::text("ERR unexpected reply from a group")),
        Err(failure) => Err(CommandError::composed(failure.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_a_move_divides_are_asked_for_again_and_never_refused_for_good() {
        let divided = || vec![Ok(1), Err(CommandError::CROSSSLOT)];
        assert_eq!(conclude(divided(), false), None);
        assert_eq!(conclude(divided(), true), Some(Err(KEYS_MOVE)));
        assert_eq!(conclude(vec![Ok(1), Ok(2)], true), Some(Ok(vec![1, 2])));
    }
}

//! Waits for the values on disk that the next requests need, while the thread serves other clients.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::Route;
use bailiwick_group::group::{Group, NodeTier, ROOT_GROUP};
use bailiwick_group::proposal::{ProposalRequest, Target};
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Handler, NodeCommand, lookup, popped_bytes,
};
use bailiwick_state_machine::state::tier::NeededValues;
use tokio::time::{sleep, timeout};

use super::{Admission, Obstacle};
use crate::connection::caller::Caller;
use crate::connection::reads::near::accepts_copy;
use crate::connection::transaction::is_exec;

/// Interval for looking whether enough values have gone to disk.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The first request of a pipeline whose values have not been read.
pub(crate) struct Unfetched {
    at: usize,
    /// Set if they cannot be, or if it would pop more than a reply can hold.
    refusal: Option<CommandError>,
}

/// The values that some requests need.
#[derive(Default)]
pub(crate) struct Fetched {
    values: NeededValues,
    /// The request of each read.
    requests: Vec<usize>,
    /// True if any of them may add data.
    may_grow: bool,
}

impl Admission {
    /// Whether values have to be read before this request runs.
    #[inline]
    pub(crate) fn lacks_values(&self, at: usize) -> bool {
        self.unfetched.as_ref().is_some_and(|it| it.at <= at)
    }

    /// Finds the cold values of the requests from `first` on, as many as are read at once. They stay in
    /// memory while the result is held.
    pub(crate) fn find_cold_values(
        &mut self,
        caller: &Caller,
        request: &ProposalRequest,
        first: usize,
    ) -> Option<Box<Fetched>> {
        self.unfetched = None;
        use NodeCommand::{Auth, Discard, Exec, Hello, Readonly, Readwrite, Reset, Select};
        let core = &caller.node.core;
        let (groups, routes) = (core.group_replicas.all(), core.routes());
        let (mut fetched, mut database, mut locked) =
            (Fetched::default(), caller.session.database, None);
        let mut is_last = !caller.session.login.is_authenticated;
        let mut queued = caller.session.queued.as_ref().filter(|it| !it.is_broken);
        for at in first..request.requests.len() {
            if at > first && (is_last || fetched.values.is_full()) {
                self.unfetched = Some(Box::new(Unfetched { at, refusal: None }));
                break;
            }
            let args = request.args(at);
            let Ok(command) = lookup(args) else { continue };
            // The next requests may be of another user, or run on another node.
            is_last |= matches!(
                command.handler,
                Handler::Node(Auth | Hello | Reset | Readonly | Readwrite)
            );
            if is_last || caller.session.login.denies(command, args).is_some() {
                continue;
            }
            // The pages of commands that were queued earlier have been released since.
            let ended =
                queued.take_if(|_| matches!(command.handler, Handler::Node(Exec | Discard)));
            let steps = ended
                .filter(|_| is_exec(command))
                .into_iter()
                .flat_map(|queued| {
                    let steps = queued.steps.iter();
                    steps.map(move |it| (it.command, queued.arguments.get(it.request), true))
                });
            let mut is_oversized = false;
            for (command, args, is_queued) in steps.chain([(command, args, false)]) {
                if matches!(command.handler, Handler::Node(Select)) {
                    database = parse_canonical_int(args.arg(1)).map_or(database, |it| it as usize);
                }
                let mut look_in = |id| {
                    locked.take_if(|(group, _)| *group != id);
                    let Some(group) = groups.get(&id).filter(|it| it.has_cold_values()) else {
                        return;
                    };
                    if (group.standing().serves() || reads_copy(caller, group, command))
                        && let (_, Some(state)) =
                            locked.get_or_insert_with(|| (id, group.state_unless_held()))
                    {
                        let now_ms = || group.time_ms(state);
                        is_oversized |= !is_queued
                            && popped_bytes(&state.keyspace, database, &command, args, now_ms)
                                .is_some_and(|it| !caller.client.memory.could_hold(it));
                        if is_oversized {
                            return;
                        }
                        let add = if is_queued {
                            NeededValues::add_pages
                        } else {
                            NeededValues::add
                        };
                        add(
                            &mut fetched.values,
                            &state.keyspace,
                            database,
                            &command,
                            args,
                        );
                        fetched.may_grow |= command.may_grow();
                        fetched.requests.resize(fetched.values.reads.len(), at);
                    }
                };
                match routes.as_ref().map(|it| (it, it.of(&command, args))) {
                    None => look_in(ROOT_GROUP),
                    Some((_, Route::To(Target::Group(id)))) => look_in(id),
                    Some((routes, Route::Several)) => {
                        let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
                        BTreeSet::from_iter(keys.map(|it| routes.group_of(it)))
                            .into_iter()
                            .for_each(look_in);
                    }
                    Some(_) => {}
                }
            }
            if is_oversized {
                // An earlier request may shorten the value.
                let refusal = (at == first).then_some(CommandError::REPLY_TOO_LONG);
                self.unfetched = Some(Box::new(Unfetched { at, refusal }));
                break;
            }
        }
        core.group_replicas.tier().count_request(&fetched.values);
        core.group_replicas.tier().load_ahead(&fetched.values);
        let has_to_wait = fetched.may_grow && core.group_replicas.lags_in_spilling();
        (has_to_wait || !fetched.values.is_empty()).then(|| Box::new(fetched))
    }

    /// Reads what [`Admission::find_cold_values`] has found, once there is memory for it.
    pub(crate) async fn fetch_values(&mut self, caller: &Caller, first: usize, fetched: &Fetched) {
        let replicas = &caller.node.core.group_replicas;
        let (mut unread, tier) = (fetched.values.unread().peekable(), replicas.tier());
        let patience = replicas.request_timeout();
        if (fetched.may_grow || unread.peek().is_some()) && replicas.lags_in_spilling() {
            let until = Instant::now() + patience;
            while replicas.lags_in_spilling() && Instant::now() < until {
                sleep(LOOK_AGAIN).await;
            }
        }
        if unread.peek().is_some() {
            let _seen_in_the_reads = timeout(patience, tier.fetch_unread(&fetched.values)).await;
        }
        if let Some((read, error)) = fetched.values.first_missing() {
            // An earlier request may replace the value.
            let at = fetched.requests[read];
            let refusal = (at == first).then(|| NodeTier::refusal(error));
            self.unfetched = Some(Box::new(Unfetched { at, refusal }));
        }
    }

    pub(super) fn check_values(&self, at: usize) -> Result<(), Obstacle> {
        match self.unfetched.as_deref().filter(|it| it.at <= at) {
            None => Ok(()),
            Some(Unfetched {
                at: refused,
                refusal: Some(error),
            }) if *refused == at => Err(Obstacle::Refused(error.clone())),
            Some(_) => Err(Obstacle::Unprepared),
        }
    }
}

/// Whether a command runs on this node even while other members serve its clients.
fn reads_copy(caller: &Caller, group: &Group, command: CommandRef) -> bool {
    matches!(command.handler, Handler::Read(_))
        && group.standing().shows_copies()
        && accepts_copy(caller, group.id().into())
}

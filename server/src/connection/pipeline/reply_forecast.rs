//! Estimates the replies that cannot be made again, before their requests are proposed: those of
//! writes, and of the reads before a write.
//!
//! Writes that return data, and the reads of transactions, are always looked up in this node's copy of
//! their group. Scripts and other reads are looked up only while the connection's replies may be long,
//! or if there are many. Without a copy, a reply is taken to be as long as the connection's last ones.

use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, ProposalRequest};
use bailiwick_state_machine::commands::{CommandRef, ReplySize, ReplyTally, returns_data};

use super::reply_room::ReplyRoom;
use crate::connection::UNLIMITED_BYTES;
use crate::connection::caller::Caller;

/// Size of the replies beyond which a pipeline continues in another proposal.
const PROPOSAL_BYTES: usize = 16 << 20;
/// Number of replies in a proposal about which nothing is known, not even from earlier ones.
const UNKNOWN_REPLIES: usize = 16;
/// Number of scripts and reads in a proposal that are trusted to be as short as the last ones.
const TRUSTED_REQUESTS: usize = 64;

/// What is expected of the first items of a proposal, or of a single request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Forecast {
    /// Number of items that fit into one proposal; at least one.
    pub(crate) items: usize,
    /// The likely size of their replies.
    pub(crate) bytes: usize,
    /// Their least size.
    pub(crate) least_bytes: usize,
    /// Number of their requests that are reads, scripts, or for keys without a copy on this node.
    pub(crate) guesses: usize,
    /// True if a write may have a long reply that is not part of `bytes`.
    pub(crate) is_open_ended: bool,
}

/// Adds up the replies of consecutive requests.
struct Forecaster<'a> {
    caller: &'a Caller,
    usual_bytes: Option<usize>,
    /// False if scripts and reads are not looked up.
    is_wary: bool,
    forecast: Forecast,
    /// Number of replies that could not be estimated.
    unknown: usize,
    tally: ReplyTally<'a>,
}

impl ReplyRoom {
    /// Returns the forecast for a proposal; `None` if it has no replies that may be long and cannot be
    /// made again.
    #[inline]
    pub(crate) fn forecast(&self, caller: &Caller, request: &ProposalRequest) -> Option<Forecast> {
        let last_write = request.items.iter().rposition(Item::is_write)?;
        let items = &request.items[..=last_write];
        let is_short = |item: &Item| match item {
            Item::Command {
                request: at,
                command,
                ..
            } => command.is_write() && !returns_data(command, request.args(*at)),
            Item::Transaction(_) => false,
            Item::Expire(_) => true,
        };
        match items.iter().all(is_short) {
            true => None,
            false => self.forecast_items(caller, request, items),
        }
    }

    /// Returns the forecast for a request that runs by itself; `None` if its reply is short or can be
    /// made again.
    pub(crate) fn forecast_single(
        &self,
        caller: &Caller,
        command: CommandRef,
        args: Args<'_>,
    ) -> Option<Forecast> {
        let mut forecaster = Forecaster::new(caller, self.usual_bytes, 1)
            .filter(|_| returns_data(&command, args))?;
        forecaster.add(command, caller.session.database, args);
        Some(forecaster.forecast)
    }

    #[inline(never)]
    fn forecast_items(
        &self,
        caller: &Caller,
        request: &ProposalRequest,
        items: &[Item],
    ) -> Option<Forecast> {
        let requests = items.iter().map(|item| match item {
            Item::Transaction(it) => it.commands().filter(|it| !it.0.is_write()).count().max(1),
            Item::Command { command, .. } => {
                usize::from(!command.is_write() || command.runs_script())
            }
            Item::Expire(_) => 0,
        });
        let (mut forecaster, mut kept) = (
            Forecaster::new(caller, self.usual_bytes, requests.sum())?,
            Forecast::default(),
        );
        for (at, item) in items.iter().enumerate() {
            let guesses = forecaster.forecast.guesses;
            forecaster.add_item(request, item);
            let sum = forecaster.forecast;
            let is_full = sum.bytes > PROPOSAL_BYTES || forecaster.unknown > UNKNOWN_REPLIES;
            if at > 0 && is_full && item.first_request().is_some() {
                return Some(Forecast {
                    items: at,
                    guesses,
                    ..kept
                });
            }
            // The reads behind the last write of a proposal find their room by themselves.
            if item.is_write() {
                kept = sum;
            }
        }
        let items = match kept.bytes > PROPOSAL_BYTES {
            true => items.len(),
            false => request.items.len(),
        };
        Some(Forecast { items, ..kept })
    }
}

impl<'a> Forecaster<'a> {
    /// Begins a forecast that has so many scripts and reads; `None` if replies are not protected.
    fn new(caller: &'a Caller, usual_bytes: Option<usize>, guesses: usize) -> Option<Self> {
        let settings = caller.node.settings.load();

        settings.protects_replies().then(|| Self {
            caller,
            usual_bytes,
            is_wary: guesses > TRUSTED_REQUESTS
                || usual_bytes.is_none_or(|bytes| guesses * bytes >= UNLIMITED_BYTES),
            forecast: Forecast::default(),
            unknown: 0,
            tally: ReplyTally::default(),
        })
    }

    fn add_item(&mut self, request: &'a ProposalRequest, item: &'a Item) {
        match item {
            Item::Command {
                request: at,
                database,
                command,
            } => self.add(*command, *database, request.args(*at)),
            Item::Transaction(transaction) => {
                let may_be_long = |(command, _, args): (CommandRef, _, _)| {
                    !command.is_write() || returns_data(&command, args)
                };
                if !transaction.commands().any(may_be_long) {
                    return;
                }
                let was_wary = self.is_wary;
                for (command, database, args) in transaction.commands() {
                    // A later step may delete what this one reads.
                    self.is_wary = was_wary || !command.is_write();
                    self.add(command, database, args);
                    self.tally.note_changes(&command, args);
                }
                self.is_wary = was_wary;
            }
            Item::Expire(_) => {}
        }
    }

    fn add(&mut self, command: CommandRef, database: usize, args: Args<'a>) {
        if command.is_write() && !returns_data(&command, args) {
            return;
        }
        let is_guess = !command.is_write() || command.runs_script();
        let usual_bytes = self.usual_bytes;
        let found = match is_guess && !self.is_wary {
            true => None,
            false => self.look_up(command, database, args),
        };
        let forecast = &mut self.forecast;
        forecast.bytes += match found {
            // A script may use other keys than it declares.
            Some(size) if command.runs_script() => size.likely_bytes.max(usual_bytes.unwrap_or(0)),
            Some(size) => size.likely_bytes,
            None => usual_bytes.unwrap_or(0),
        };
        self.unknown += usize::from(found.is_none() && usual_bytes.is_none());
        forecast.least_bytes += found.map_or(0, |it| it.least_bytes);
        forecast.guesses += usize::from(is_guess || found.is_none());
        forecast.is_open_ended |= command.runs_script() || command.is_write() && found.is_none();
    }

    /// Returns the size of a reply; `None` if this node has no copy of one of its keys at hand.
    fn look_up(
        &mut self,
        command: CommandRef,
        database: usize,
        args: Args<'a>,
    ) -> Option<ReplySize> {
        let core = &self.caller.node.core;
        let (routes, mut sum) = (core.routes(), ReplySize::default());
        for key in command.keys.indexes(args).filter_map(|at| args.get(at)) {
            let id = routes.as_ref().map_or(ROOT_GROUP, |it| it.group_of(key));
            let group = core.group_replicas.get(id)?;
            let state = group
                .state_unless_held()
                .filter(|_| group.standing().serves())?;
            let Some(entry) = state.keyspace.entry(database, key) else {
                continue;
            };
            let size = (self.tally).add((key, entry), &command, args, group.time_ms(&state));
            sum.likely_bytes += size.likely_bytes;
            sum.least_bytes += size.least_bytes;
            if size.popped > 0 {
                break;
            }
        }
        Some(sum)
    }
}

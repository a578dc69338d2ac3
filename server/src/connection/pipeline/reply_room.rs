//! Makes room for the replies of writes before they run. See [`bailiwick_group::client_memory`] for
//! the rules.
//!
//! A pipeline is cut where its replies get long, a write waits until there is room for them, and one
//! whose reply cannot fit is refused. The wait needs no timeout: those who hold the room read their
//! replies, or are evicted.

use bailiwick_frame::Args;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Recipient as _};
use bailiwick_state_machine::commands::{CommandError, CommandRef};

use super::reply_forecast::Forecast;
use crate::connection::caller::Caller;
use crate::connection::wire::memory::pauses;
use crate::connection::{End, UNLIMITED_BYTES};

/// What a connection knows about the replies of its writes.
#[derive(Default)]
pub(crate) struct ReplyRoom {
    /// Average size of the last replies that could only be guessed.
    pub(crate) usual_bytes: Option<usize>,
    /// Number of such replies that are under way.
    guesses: usize,
}

/// A request that runs by itself; `None` stands for the gathered items.
type Single<'a> = Option<(CommandRef, Args<'a>)>;

impl ReplyRoom {
    /// Learns from the replies of so many items.
    #[inline]
    pub(crate) fn note_replies(&mut self, items: usize, bytes: usize) {
        if self.guesses > 0 {
            let guesses = std::mem::take(&mut self.guesses);
            self.usual_bytes = Some(bytes / guesses.min(items).max(1));
        }
    }

    /// Hands back the gathered items that belong into a later proposal. Returns whether the others
    /// have to [wait](ReplyRoom::wait). A batch across groups was cut while it was gathered.
    #[inline]
    pub(crate) fn cut_and_check(
        &mut self,
        caller: &Caller,
        proposal: &mut Proposal,
        is_batch: bool,
    ) -> bool {
        let is_overdrawn = caller.node.clients.memory.is_overdrawn();
        let Some(forecast) = self.forecast(caller, &proposal.request) else {
            return is_overdrawn
                && self
                    .forecast_of(caller, &proposal.request, None)
                    .is_open_ended;
        };
        if !is_batch {
            proposal.hand_back(forecast.items);
        }
        self.guesses = forecast.guesses;
        is_overdrawn || forecast.bytes >= UNLIMITED_BYTES
    }

    /// Whether a request that runs by itself has to [wait](ReplyRoom::wait).
    pub(crate) fn check_single(
        &mut self,
        caller: &Caller,
        request: &ProposalRequest,
        single: (CommandRef, Args<'_>),
    ) -> bool {
        let forecast = self.forecast_of(caller, request, Some(single));
        self.guesses = forecast.guesses;
        caller.node.clients.memory.is_overdrawn() || forecast.bytes >= UNLIMITED_BYTES
    }

    /// Waits for room, once the earlier replies have been sent. Returns the refusal if the reply cannot fit.
    pub(crate) async fn wait(
        &self,
        caller: &Caller,
        proposal: &Proposal,
        single: Single<'_>,
    ) -> Result<Option<CommandError>, End> {
        let (client, mut pauses) = (&caller.client, pauses());

        let place = caller.node.clients.memory.line_up();
        let was_taking = client.is_taking();
        client.set_taking(true);
        let fits = loop {
            // Others may have taken the long elements meanwhile.
            let forecast = self.forecast_of(caller, &proposal.request, single);
            let is_alone = proposal.request.items.len() <= 1;
            if is_alone && !client.memory.could_hold(forecast.least_bytes) {
                break false;
            }
            let limit = caller.node.clients.memory.limits().total_bytes;
            let bytes = match forecast.bytes {
                ..UNLIMITED_BYTES if forecast.is_open_ended => 0,
                ..UNLIMITED_BYTES => break true,
                bytes => bytes.min(limit),
            };
            if proposal.outcome.room.try_admit(&place, bytes) {
                break true;
            }
            tokio::time::sleep(pauses.next_delay()).await;
            // It would take an element along.
            if client.has_left() {
                return Err(End::Closed);
            }
        };
        client.set_taking(was_taking);
        Ok((!fits).then(|| match proposal.request.items.first() {
            Some(Item::Transaction(_)) => CommandError::REPLY_TOO_LONG.aborting_exec(),
            _ => CommandError::REPLY_TOO_LONG,
        }))
    }

    #[inline(never)]
    fn forecast_of(
        &self,
        caller: &Caller,
        request: &ProposalRequest,
        single: Single<'_>,
    ) -> Forecast {
        let forecast = match single {
            None => self.forecast(caller, request),
            Some((command, args)) => self.forecast_single(caller, command, args),
        };
        let mut forecast = forecast.unwrap_or_default();
        // A long element may go straight to a waiter, whose reply nobody has foreseen.
        forecast.is_open_ended |= !request.is_read_only() && request.bytes() >= UNLIMITED_BYTES;
        forecast
    }
}

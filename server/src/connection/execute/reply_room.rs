//! Makes room for the replies of writes before they run. See [`bailiwick_group::client_memory`] for
//! the rules.
//!
//! A pipeline is cut where its replies get long, a write waits until there is room for them, and one
//! whose reply cannot fit is refused. The wait needs no timeout: those who hold the room read their
//! replies, or are evicted.

use bailiwick_frame::Args;
use bailiwick_group::proposal::{Item, Recipient as _};
use bailiwick_state_machine::commands::{CommandError, CommandRef, lookup};

use super::reply_forecast::Forecast;
use crate::connection::wire::memory::pauses;
use crate::connection::{Connection, End, UNLIMITED_BYTES};

/// What a connection knows about the replies of its writes.
#[derive(Default)]
pub(in crate::connection) struct ReplyRoom {
    /// Average size of the last replies that could only be guessed.
    pub(super) usual_bytes: Option<usize>,
    /// Number of such replies that are under way.
    guesses: usize,
    /// The answer to the gathered item, if it must not run.
    pub(super) refusal: Option<CommandError>,
}

/// The request whose reply is waited for.
#[derive(Clone, Copy)]
enum Subject<'a> {
    /// The gathered items.
    Items,
    /// The request at this index, which runs by itself.
    Request(usize),
    /// A blocking request that is made again.
    Repeated(CommandRef, Args<'a>),
}

impl ReplyRoom {
    /// Learns from the replies of so many items.
    #[inline]
    pub(in crate::connection) fn note_replies(&mut self, items: usize, bytes: usize) {
        if self.guesses > 0 {
            let guesses = std::mem::take(&mut self.guesses);
            self.usual_bytes = Some(bytes / guesses.min(items).max(1));
        }
    }
}

impl Connection {
    /// Hands back the gathered items that belong into a later proposal. Returns whether the others
    /// have to [wait for room](Connection::await_room_for_items).
    #[inline]
    pub(super) fn items_need_room(&mut self) -> bool {
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let forecast = self.forecast(&proposal.request);
        let is_overdrawn = self.guard.worker.node.clients.memory.is_overdrawn();
        let Some(forecast) = forecast else {
            return is_overdrawn && self.forecast_of(Subject::Items).is_open_ended;
        };
        // A batch across groups was cut while it was gathered.
        if self.batch_fit.is_none() {
            self.proposal().hand_back(forecast.items);
        }
        self.reply_room.guesses = forecast.guesses;
        is_overdrawn || forecast.bytes >= UNLIMITED_BYTES
    }

    /// Waits for the room that the gathered items need, or has them refused.
    pub(super) async fn await_room_for_items(&mut self) -> Result<(), End> {
        if !self.await_room(Subject::Items).await? {
            self.reply_room.refusal = Some(match &self.proposal().request.items[0] {
                Item::Transaction(_) => CommandError::REPLY_TOO_LONG.aborting_exec(),
                _ => CommandError::REPLY_TOO_LONG,
            });
        }
        Ok(())
    }

    /// Waits for the room that the request at this index needs. False if it has been refused.
    pub(super) async fn await_room_for_request(&mut self, at: usize) -> Result<bool, End> {
        let forecast = self.forecast_of(Subject::Request(at));
        self.reply_room.guesses = forecast.guesses;
        let is_overdrawn = self.guard.worker.node.clients.memory.is_overdrawn();
        if !is_overdrawn && forecast.bytes < UNLIMITED_BYTES
            || Box::pin(self.await_room(Subject::Request(at))).await?
        {
            return Ok(true);
        }
        let mut proposal = self.proposal.take().expect("nothing is under way");
        let (args, out) = (proposal.request.args(at), &mut proposal.outcome.replies);
        self.refuse(&CommandError::REPLY_TOO_LONG, args, out);
        self.proposal = Some(proposal);
        Ok(false)
    }

    /// Waits for the room that a blocking request needs when it is made again. It is not refused any
    /// more, because a group may still have it as a waiter.
    pub(in crate::connection) async fn await_room_again(
        &mut self,
        command: CommandRef,
        args: Args<'_>,
    ) -> Result<(), End> {
        self.await_room(Subject::Repeated(command, args))
            .await
            .map(drop)
    }

    /// Appends the reply of a request that has run by itself.
    pub(in crate::connection) fn reply_to(&mut self, command: CommandRef, reply: &[u8]) {
        if command.is_write() {
            let outcome = &self.proposal().outcome;
            outcome.room.owe(outcome.replies.len());
        }
        self.reply_room.note_replies(1, reply.len());
        self.reply_later(reply);
    }

    /// Returns false if the reply cannot fit.
    async fn await_room(&mut self, subject: Subject<'_>) -> Result<bool, End> {
        let (client, mut pauses) = (self.guard.client.clone(), pauses());
        // Earlier replies must not wait with it.
        self.flush().await?;
        let place = self.guard.worker.node.clients.memory.line_up();
        let was_taking = client.is_taking();
        client.set_taking(true);
        let fits = loop {
            // Others may have taken the long elements meanwhile.
            let forecast = self.forecast_of(subject);
            let is_alone = self.proposal().request.items.len() <= 1;
            if is_alone && !client.memory.could_hold(forecast.least_bytes) {
                break false;
            }
            let limit = self.guard.worker.node.clients.memory.limits().total_bytes;
            let bytes = match forecast.bytes {
                ..UNLIMITED_BYTES if forecast.is_open_ended => 0,
                ..UNLIMITED_BYTES => break true,
                bytes => bytes.min(limit),
            };
            if self.proposal().outcome.room.try_admit(&place, bytes) {
                break true;
            }
            tokio::time::sleep(pauses.next_delay()).await;
            // It would take an element along.
            if client.has_left() {
                return Err(End::Closed);
            }
        };
        client.set_taking(was_taking);
        Ok(fits)
    }

    #[inline(never)]
    fn forecast_of(&self, subject: Subject<'_>) -> Forecast {
        let request = &self
            .proposal
            .as_ref()
            .expect("nothing is under way")
            .request;
        let forecast = match subject {
            Subject::Items => self.forecast(request),
            Subject::Request(at) => lookup(request.args(at))
                .ok()
                .and_then(|command| self.forecast_single(command, request.args(at))),
            Subject::Repeated(command, args) => self.forecast_single(command, args),
        };
        let mut forecast = forecast.unwrap_or_default();
        // A long element may go straight to a waiter, whose reply nobody has foreseen.
        forecast.is_open_ended |= !request.is_read_only() && request.bytes() >= UNLIMITED_BYTES;
        forecast
    }
}

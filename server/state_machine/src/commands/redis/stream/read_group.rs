//! XREADGROUP: delivers entries to a consumer of a group, and repeats those that it has not
//! acknowledged.
//!
//! **A request that finds nothing still changes something**: as in Redis 7.2, its consumer is
//! created and its last-seen time updated, even if the request goes on to wait and runs again. This
//! is safe: it happens at steps of the log, with their time, so replicas agree; repeating it has no
//! further effect, so it does not matter how often a request is repeated; and it does not count as
//! a change of the key, so it wakes nobody.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Level;
use bailiwick_keyspace::stream::{Entries, EntryRange, Group, Pending, Slot, Stream};
use bailiwick_keyspace::{ClockOffset, StreamId};
use smallvec::SmallVec;

use super::claim::redelivered;
use super::group::{CONSUMER_CREATED, announce};
use super::pending::delivery_time;
use super::read::{ReadRequest, nothing_new, write_stream_header};
use super::reply::{at_most, write_entry, write_entry_with, write_id};
use super::{id, lag, no_group};
use crate::commands::internal::feeds;
use crate::commands::{CommandError, Outcome, ReadContext, WriteContext};
use crate::waiters::Awaits;

/// A consumer that waits outside the log is not seen. After this time its request goes through the
/// log again, because applications remove consumers that have been idle for long.
const UNSEEN_MAX_MS: i64 = 60_000;

const NO_DOLLAR: CommandError = CommandError::text(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
     consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
     return an empty result set.",
);

pub(super) fn xreadgroup(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (now_ms, offset, level) = (ctx.now_ms, ctx.keyspace.clock_offset, ctx.level);
    let request = ReadRequest::parse(args, true, now_ms, level)?;
    let (group, consumer) = request
        .group
        .expect("a request without a group was refused");
    let ids = check(ctx, &request, group)?;
    let streams = out.deferred_array();
    let mut served = 0;
    for ((key, _), &behind) in request.streams().zip(&ids) {
        let mut is_new = false;
        let serve = |group: &mut Group, entries: &Entries<'_>| {
            let known = group.consumer_count();
            let slot = group.see_consumer(consumer, now_ms);
            is_new = group.consumer_count() > known;
            let start = start_of(behind, group, entries);
            let min_idle_ms = request.min_idle_ms.filter(|_| behind == StreamId::MAX);
            let idle = min_idle_ms.map_or_else(Vec::new, |ms| {
                group.idle(entries, now_ms.saturating_sub(ms), at_most(request.count))
            });
            if start.is_none() && idle.is_empty() {
                return None;
            }
            write_stream_header(key, out);
            let mut delivery = Delivery {
                group,
                entries,
                slot,
                now_ms,
                offset,
                level,
            };
            match start {
                Some(start) if behind != StreamId::MAX => {
                    delivery.repeat(start, request.count, out)
                }
                _ => delivery.deliver(&idle, start, &request, out),
            }
            Some(())
        };
        // As in Redis, WATCH does not notice changes within a group.
        let done = ctx.edit(key, |stream: &mut Stream| {
            (stream.edit_group(group, serve), 0)
        })?;
        if is_new {
            announce(ctx, key, CONSUMER_CREATED);
        }
        served += usize::from(done.flatten().flatten().is_some());
    }
    if served == 0 {
        return nothing_new(ctx.may_wait, &request, &ids, out);
    }
    ctx.note_changes(served as u64);
    match out.protocol() {
        Protocol::Resp2 => out.finish_array(streams, served),
        Protocol::Resp3 => out.finish_map(streams, served),
    }
    Ok(())
}

/// Returns what a request with BLOCK would wait for, if it finds nothing and its consumer was seen
/// recently. With CLAIM, time alone can end the wait, so that is left to the log.
pub(crate) fn would_wait_in_group(ctx: &ReadContext<'_>, args: Args<'_>) -> Option<Awaits> {
    let request = ReadRequest::parse(args, true, ctx.now_ms, ctx.level).ok()?;
    let (group, consumer) = request.group.filter(|_| request.min_idle_ms.is_none())?;
    for (key, word) in request.streams() {
        let stream = ctx.object::<Stream>(key).ok()??;
        let group = stream.group(group)?;
        feeds::check_position(ctx, key, stream, group.last_id).ok()?;
        if word != b">" || stream.top_id() > group.last_id || !is_seen(group, consumer, ctx.now_ms)
        {
            return None;
        }
    }
    Some(request.awaits(&[]))
}

/// Whether a consumer exists, and was seen so recently that it may wait outside the log.
pub(crate) fn is_seen(group: &Group, consumer: &[u8], now_ms: i64) -> bool {
    let seen_ms = group.slot(consumer).map(|it| group.consumer(it).seen_ms);
    seen_ms.is_some_and(|it| now_ms.saturating_sub(it) <= UNSEEN_MAX_MS)
}

/// Returns the error about a missing stream or group.
pub(crate) fn no_group_to_read(key: &[u8], group: &[u8]) -> CommandError {
    no_group(key, group, " in XREADGROUP with GROUP option")
}

/// Returns the IDs after which the consumer reads; the highest possible ID stands for new entries.
fn check(
    ctx: &WriteContext<'_>,
    request: &ReadRequest<'_>,
    group: &[u8],
) -> Result<SmallVec<StreamId, 4>, CommandError> {
    let mut ids = SmallVec::new();
    for (key, word) in request.streams() {
        let stream = ctx.object::<Stream>(key)?;
        let Some((stream, group)) = stream.and_then(|it| Some((it, it.group(group)?))) else {
            return Err(no_group_to_read(key, group));
        };
        ids.push(match word {
            b"$" => return Err(NO_DOLLAR),
            b">" => {
                feeds::check_position(&ctx.reader(), key, stream, group.last_id)?;
                StreamId::MAX
            }
            _ => id::strict(word, 0)?,
        });
    }
    Ok(ids)
}

/// Returns the first ID to read; `None` if there is nothing new.
fn start_of(behind: StreamId, group: &Group, entries: &Entries<'_>) -> Option<StreamId> {
    if behind != StreamId::MAX {
        return behind.next();
    }
    (entries.top_id() > group.last_id)
        .then(|| group.last_id.next())
        .flatten()
}

/// The parameters of a delivery to a consumer.
struct Delivery<'a> {
    group: &'a mut Group,
    entries: &'a Entries<'a>,
    slot: Slot,
    now_ms: i64,
    offset: ClockOffset,
    level: Level,
}

impl Delivery<'_> {
    /// Delivers the idle entries, and then those from `start` on that the group has not read.
    fn deliver(
        &mut self,
        idle: &[(StreamId, Pending)],
        start: Option<StreamId>,
        request: &ReadRequest<'_>,
        out: &mut Encoder<'_>,
    ) {
        let (array, mut count) = (out.deferred_array(), idle.len());
        idle.iter()
            .for_each(|&(id, pending)| self.claim(id, pending, out));
        let history: &[i64] = if request.min_idle_ms.is_some() {
            &[0, 0]
        } else {
            &[]
        };
        let (entries, limit) = (self.entries, at_most(request.count));
        let mut delivered = SmallVec::<StreamId, 16>::new();
        if let Some(start) = start.filter(|_| count < limit) {
            entries.visit(EntryRange::starting_at(start), |entry| {
                lag::advance(self.group, entries, entry.id, self.level);
                write_entry_with(entry, history, out);
                if !request.no_ack {
                    delivered.push(entry.id);
                }
                count += 1;
                count < limit
            });
        }
        if count > 0 && !request.no_ack || !idle.is_empty() {
            self.group.deliver(&delivered, self.slot, self.now_ms);
        }
        out.finish_array(array, count);
    }

    /// Takes over an idle entry. The reply has its idle time and its earlier deliveries.
    fn claim(&mut self, id: StreamId, before: Pending, out: &mut Encoder<'_>) {
        let unix_ms = self.offset.visible(self.now_ms);
        let idle_ms = unix_ms.saturating_sub(delivery_time(before, self.offset));
        let history = [idle_ms, before.deliveries as i64];
        let exists = self
            .entries
            .visit_one(id, |it| write_entry_with(it, &history, out));
        assert!(exists, "only existing entries are claimable");
        let pending = Pending {
            consumer: self.slot,
            delivered_ms: self.now_ms,
            deliveries: redelivered(before.deliveries, self.level),
        };
        self.group.set_pending(id, pending);
    }

    /// Repeats the consumer's pending entries from `start` on.
    fn repeat(&mut self, start: StreamId, count: u64, out: &mut Encoder<'_>) {
        let ids = Vec::from_iter(
            self.group
                .consumer(self.slot)
                .pending_ids(start)
                .take(at_most(count)),
        );
        out.array(ids.len());
        for id in ids {
            if !self.entries.visit_one(id, |entry| write_entry(entry, out)) {
                // The entry was deleted while it was pending.
                out.array(2);
                write_id(id, out);
                out.null_array();
                continue;
            }
            if let Some(pending) = self.group.pending(id) {
                let again = Pending {
                    delivered_ms: self.now_ms,
                    deliveries: redelivered(pending.deliveries, self.level),
                    ..pending
                };
                self.group.set_pending(id, again);
            }
        }
    }
}

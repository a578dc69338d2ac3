//! The way of a request to its coordinator, and of the reply back.
//!
//! The coordinator is this node if it owns the key, otherwise the nearest owner. A forwarded write
//! goes to a second coordinator only if the first has refused it, or it could be executed twice.
//!
//! **Limits.** Between two calls of [`Engine::drain_replies`], the engine makes only so many bytes
//! of replies. Further reads are refused with [`Failure::NoRoom`]. Writes still run, but a long
//! reply is replaced by an error that says so.

use std::collections::{BTreeMap, VecDeque};

use bailiwick_frame::{Args, Encoder, ErrorCode, Protocol, ReplyRef, RequestBuf};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Layout, TimeShift, rdb};
use bailiwick_state_machine::commands::{CommandError, CommandRef, restored_entry};

use super::differences::Marks;
use super::limits::{DISK_BEHIND, TOO_MANY};
use super::writes::OTHERS_FULL;
use super::{Engine, TOO_FEW, UNCERTAIN, take_where};
use crate::codec::{Input, put_bytes, put_varint};
use crate::commands::{self, Access, Command, EXPORT, IMPORT, Plan, RESTORE, Role, Split};
use crate::config::{Conflicts, NodeId};
use crate::export::ExportHashes;
use crate::failure::{Failure, Reply};
use crate::key::Key;
use crate::resolved::ResolvedKey;
use crate::trace::TracedStep;
use crate::wire::Message;

/// Size up to which the reply of a write is kept even if there is no room.
const SHORT_BYTES: usize = 1024;
/// A node without [`Feature::OPEN_EXPORT_HASHES`] would discard a longer export as malformed.
const EXPORT_ARGS_WITHOUT_HASH: usize = 3;
const NO_TIME: CommandError =
    CommandError::text("TRYAGAIN this node is still asking for the time of the open prefix");
const DROPPED: CommandError = CommandError::text(
    "UNCERTAIN The command was executed, but its reply was too long for the memory that a node has \
     for replies; see maxmemory-clients",
);

/// Who gets a reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Client(u64),
    /// A client that gets the exported key in the format of Redis.
    Dump(u64),
    Peer(NodeId, u64),
    /// A command with several keys, and the index of the key.
    Part(u64, usize),
    /// A listing, and the index of the key in its page.
    Listing(u64, usize),
}

/// A command for one key. Its arguments are copied only if it has to wait.
pub(super) struct Request {
    pub origin: Origin,
    pub command: &'static Command,
    pub key: Key,
    pub protocol: Protocol,
    pub deadline_ms: u64,
}

struct Gathering {
    ticket: u64,
    split: &'static Split,
    protocol: Protocol,
    parts: Vec<Vec<u8>>,
    missing: usize,
    /// Size of all parts so far, including those that were not kept.
    bytes: usize,
}

struct Forwarded {
    to: NodeId,
    request: Request,
    args: RequestBuf,
    refused_by: Vec<NodeId>,
}

#[derive(Default)]
pub(super) struct Requests {
    forwarded: BTreeMap<u64, Forwarded>,
    /// The number of forwarded requests and the latest id, by position of the key and coordinator.
    in_flight: BTreeMap<(u64, NodeId), (usize, u64)>,
    /// The first has no coordinator yet, or must not overtake a request for its key that another
    /// coordinator still has.
    parked: VecDeque<(Request, RequestBuf)>,
    gatherings: BTreeMap<u64, Gathering>,
    /// Tickets, with the place of their reply in `reply_bytes`.
    replies: Vec<(u64, std::ops::Range<usize>)>,
    reply_bytes: Vec<u8>,
    /// Limits of one reply, and of all that are made between two drains.
    reply_limits: Option<(usize, usize)>,
    /// The limit of all replies at a time for writes, if it is higher.
    writes_bytes: usize,
    made_bytes: usize,
    /// These two are queued so that no handler runs inside another.
    to_listings: VecDeque<(u64, usize, Vec<u8>)>,
    pub to_self: VecDeque<(Message, u64, Vec<u8>)>,
}

impl Requests {
    /// The number of those that wait for a coordinator.
    pub(super) fn len(&self) -> usize {
        self.parked.len() + self.forwarded.len()
    }
}

/// Whether a coordinator has not executed a request because of its own links or disk. The node
/// that chose it knows nothing of the links, and learns of the disk only with the next report.
fn is_local_refusal(error: &[u8]) -> bool {
    let known = [TOO_FEW, OTHERS_FULL, DISK_BEHIND];
    let error = &*String::from_utf8_lossy(error);
    known.contains(&error) || ErrorCode::of(error) == ErrorCode::Misconf
}

impl Engine {
    /// Limits the size of one reply, and of all that are made at a time.
    pub fn set_reply_limits(&mut self, each_bytes: usize, total_bytes: usize) {
        self.requests.reply_limits = Some((each_bytes, total_bytes));
    }

    /// Lets writes, whose replies cannot be made again, exceed the limit of all replies up to this.
    pub fn set_write_reply_limit(&mut self, bytes: usize) {
        self.requests.writes_bytes = bytes;
    }

    /// Returns the room for the reply to a request; `None` if it has to be refused.
    pub(super) fn reply_room(&self, request: &Request) -> Option<usize> {
        match self.requests.reply_limits {
            // A move or a backup must not fail because of clients.
            Some((each_bytes, total_bytes)) if request.command.role != Role::Export => {
                let total_bytes = match request.command.is_write {
                    true => total_bytes.max(self.requests.writes_bytes),
                    false => total_bytes,
                };
                match self.requests.made_bytes < total_bytes {
                    true => Some(each_bytes),
                    false => request.command.is_write.then_some(SHORT_BYTES),
                }
            }
            _ => Some(usize::MAX),
        }
    }

    /// Counts a reply that was made, or puts an error in its place if it was cut.
    pub(super) fn end_reply(&mut self, request: &Request, reply: &mut Vec<u8>, is_cut: bool) {
        if is_cut {
            *reply = Vec::new();
            let error = match request.command.is_write {
                true => DROPPED,
                false => CommandError::REPLY_TOO_LONG,
            };
            Encoder::new(reply, request.protocol).error(&error.to_string());
        }
        self.requests.made_bytes += reply.len();
    }

    /// Executes a command whose keys are all in this prefix. Every ticket gets one reply. Commands
    /// for the same key take effect in the order of submission.
    pub fn submit(
        &mut self,
        ticket: u64,
        db: u32,
        command: CommandRef,
        args: Args<'_>,
        protocol: Protocol,
    ) {
        let client = Origin::Client(ticket);
        match commands::plan(command, args) {
            Ok(Plan::Single(it)) => self.admit(self.request(client, it, db, args, protocol), args),
            Ok(Plan::Dump(it)) => {
                let origin = Origin::Dump(ticket);
                self.admit(self.request(origin, it, db, args, protocol), args)
            }
            Ok(Plan::Restore) => {
                if let Err(error) = self.submit_restore(client, db, args) {
                    self.refuse(client, &error.to_string());
                }
            }
            Ok(Plan::Split(split)) => {
                let (id, missing) = (self.new_id(), (args.len() - 1) / split.step);
                let gathering = Gathering {
                    ticket,
                    split,
                    protocol,
                    parts: vec![Vec::new(); missing],
                    missing,
                    bytes: 0,
                };
                self.requests.gatherings.insert(id, gathering);
                for index in 0..missing {
                    let rest: Vec<_> = args
                        .from(1 + index * split.step)
                        .iter()
                        .take(split.step)
                        .collect();
                    self.submit_own(Origin::Part(id, index), db, split.part, &rest);
                }
            }
            Err(error) => self.refuse(client, &error.to_string()),
        }
        self.pump();
    }

    fn submit_restore(
        &mut self,
        origin: Origin,
        db: u32,
        args: Args<'_>,
    ) -> Result<(), CommandError> {
        let to_visible = TimeShift(self.clock_offset_ms());
        let (entry, replaces) =
            restored_entry(args, to_visible.time(self.unix_ms().cast_signed()))?;
        let key = ResolvedKey::from_entry(db as usize, &entry)?.shifted(to_visible.reversed());
        if key.expires_at_ms.is_some() && self.awaits_clocks() {
            return Err(NO_TIME);
        }
        let rule = if replaces { "replace" } else { "keep" };
        let rest: [&[u8]; 3] = [&key.key, &key.encode(), rule.as_bytes()];
        self.submit_own(origin, db, RESTORE, &rest);
        Ok(())
    }

    /// Replaces a key on all its owners, also in a sealed prefix. The reply is `+OK` or an error.
    pub fn import(&mut self, ticket: u64, key: &ResolvedKey) {
        self.submit_own(
            Origin::Client(ticket),
            key.db,
            IMPORT,
            &[&key.key, &key.encode()],
        );
        self.pump();
    }

    /// Like [`Engine::import`], but removes the key.
    pub fn import_removal(&mut self, ticket: u64, db: u32, key: &[u8]) {
        self.submit_own(Origin::Client(ticket), db, IMPORT, &[key]);
        self.pump();
    }

    /// Takes out the replies, with their tickets.
    pub fn drain_replies(&mut self, each: &mut dyn FnMut(u64, Reply<'_>)) {
        for (ticket, place) in self.requests.replies.drain(..) {
            each(ticket, Failure::check(&self.requests.reply_bytes[place]));
        }
        self.requests.made_bytes = 0;
        self.requests.reply_bytes.clear();
        self.requests.reply_bytes.shrink_to(super::BATCH_BYTES);
    }

    pub(super) fn submit_export(
        &mut self,
        origin: Origin,
        key: &Key,
        rule: Conflicts,
        known: &ExportHashes,
    ) {
        let rule = if rule == Conflicts::Error {
            "error"
        } else {
            "newest"
        };
        let hash = known
            .get(&(key.db, key.name.to_vec()))
            .map(|it| it.to_le_bytes());
        let mut rest = vec![&key.name[..], rule.as_bytes()];
        rest.extend(hash.as_ref().map(<[u8; 16]>::as_slice));
        self.submit_own(origin, key.db, EXPORT, &rest);
    }

    pub(super) fn submit_own(&mut self, origin: Origin, db: u32, name: &str, rest: &[&[u8]]) {
        let buffer = RequestBuf::of([name.as_bytes()].iter().chain(rest).copied());
        let args = buffer.get(0);
        let command = commands::internal(args).expect("the engine makes valid requests");
        self.admit(
            self.request(origin, command, db, args, Protocol::Resp2),
            args,
        );
    }

    pub(super) fn reply(&mut self, origin: Origin, reply: &[u8]) {
        self.traces.note_reply(origin, reply);
        let requests = &mut self.requests;
        match origin {
            Origin::Client(ticket) => {
                let start = requests.reply_bytes.len();
                requests.reply_bytes.extend_from_slice(reply);
                requests.replies.push((ticket, start..start + reply.len()));
            }
            Origin::Dump(ticket) => match ReplyRef::bulk(reply).and_then(ResolvedKey::decode) {
                Some(key) => {
                    let (dump, mut reply) = (rdb::dump(&key.to_entry(&Layout::new(0))), Vec::new());
                    Encoder::new(&mut reply, Protocol::Resp2).bulk(&dump);
                    self.reply(Origin::Client(ticket), &reply);
                }
                None => self.reply(Origin::Client(ticket), reply),
            },
            Origin::Peer(node, id) => self.send(node, Message::Reply, id, reply),
            Origin::Listing(id, index) => {
                requests.to_listings.push_back((id, index, reply.to_vec()))
            }
            Origin::Part(id, index) => {
                let whole = requests
                    .gatherings
                    .get_mut(&id)
                    .expect("each part is answered once");
                whole.bytes += reply.len();
                let is_too_long = whole.split.access != Access::Write
                    && (requests.reply_limits).is_some_and(|(each, _)| whole.bytes >= each);
                match is_too_long {
                    true => whole.parts.fill(Vec::new()),
                    false => whole.parts[index] = reply.to_vec(),
                }
                whole.missing -= 1;
                if whole.missing == 0
                    && let Some(whole) = requests.gatherings.remove(&id)
                {
                    if is_too_long {
                        let error = CommandError::REPLY_TOO_LONG.to_string();
                        return self.refuse(Origin::Client(whole.ticket), &error);
                    }
                    let mut reply = Vec::new();
                    whole
                        .split
                        .reply(&whole.parts, &mut Encoder::new(&mut reply, whole.protocol));
                    drop(whole.parts);
                    self.reply(Origin::Client(whole.ticket), &reply);
                }
            }
        }
    }

    pub(super) fn refuse(&mut self, origin: Origin, error: &str) {
        let mut reply = Vec::new();
        Encoder::new(&mut reply, Protocol::Resp2).error(error);
        self.reply(origin, &reply);
    }

    /// Does all work that the engine has queued for itself.
    pub(super) fn pump(&mut self) {
        loop {
            if let Some((message, id, body)) = self.requests.to_self.pop_front() {
                self.dispatch(self.me(), message, id, Input(&body), &Marks::default());
            } else if let Some((id, index, reply)) = self.requests.to_listings.pop_front() {
                self.on_key_listed(id, index, &reply);
            } else if self
                .requests
                .parked
                .front()
                .is_some_and(|it| self.is_overdue(it.0.deadline_ms) || self.can_route(&it.0.key))
                && let Some((request, args)) = self.requests.parked.pop_front()
            {
                self.route(request, args.get(0));
            } else {
                return;
            }
        }
    }

    pub(super) fn on_forward(
        &mut self,
        from: NodeId,
        id: u64,
        epoch: u64,
        mut body: Input<'_>,
    ) -> Option<()> {
        let protocol = if body.flag()? {
            Protocol::Resp3
        } else {
            Protocol::Resp2
        };
        let db = body.number()?.try_into().ok()?;
        let buffer = RequestBuf::of(body.repeated(Input::bytes)?);
        let args = buffer.get(0);
        let request = self.request(
            Origin::Peer(from, id),
            commands::internal(args)?,
            db,
            args,
            protocol,
        );
        self.traces.admit(request.origin);
        if self.has_too_many_waiting() {
            self.refuse(request.origin, TOO_MANY);
        } else if self.config.takes_keys(self.me()) {
            self.coordinate(request, args);
        } else if epoch <= self.config.epoch {
            self.route(request, args);
        } else {
            self.refuse(
                request.origin,
                "TRYAGAIN the nodes of the prefix are changing",
            );
        }
        Some(())
    }

    pub(super) fn on_reply(&mut self, id: u64, reply: &[u8]) {
        let Some(mut sent) = self.requests.forwarded.remove(&id) else {
            return;
        };
        let in_flight = self.end_forward(sent.to, &sent.request.key);
        // Only the last request for a key can change its coordinator and keep its place.
        if in_flight == Some((1, id))
            && ReplyRef::error(reply).is_some_and(is_local_refusal)
            && let Some(to) = self.next_owner(&sent)
        {
            sent.refused_by.push(sent.to);
            self.forward(to, sent.request, sent.args.get(0), sent.refused_by);
        } else {
            self.reply(sent.request.origin, reply);
        }
    }

    /// An owner that may have the links or the disk that the coordinator of a request lacked.
    fn next_owner(&self, sent: &Forwarded) -> Option<NodeId> {
        let request = &sent.request;
        // Only the node of the client knows the order of its requests.
        if matches!(request.origin, Origin::Peer(..)) || self.is_overdue(request.deadline_ms) {
            return None;
        }
        self.owners_of(&request.key).iter().copied().find(|it| {
            ![self.me(), sent.to].contains(it)
                && !sent.refused_by.contains(it)
                && self.is_reachable(*it)
                && (self.is_writable(*it) || !request.command.is_write)
                && !self.is_too_old(*it, request)
        })
    }

    pub(super) fn expire_forwards(&mut self) {
        let now_ms = self.timeout_clock_ms();
        self.give_up_forwards(&|_, request| request.deadline_ms <= now_ms);
    }

    pub(super) fn abandon_forwards(&mut self, node: NodeId) {
        self.give_up_forwards(&|to, _| to == node);
    }

    fn give_up_forwards(&mut self, test: &dyn Fn(NodeId, &Request) -> bool) {
        for sent in take_where(&mut self.requests.forwarded, |it| test(it.to, &it.request)) {
            self.end_forward(sent.to, &sent.request.key);
            match sent.request.command.is_write {
                true => self.refuse(sent.request.origin, UNCERTAIN),
                false => self.route(sent.request, sent.args.get(0)),
            }
        }
    }

    /// Returns the entry of `in_flight` as it was.
    fn end_forward(&mut self, to: NodeId, key: &Key) -> Option<(usize, u64)> {
        let in_flight = &mut self.requests.in_flight;
        let before = in_flight.remove(&(key.position, to));
        if let Some((count @ 2.., latest)) = before {
            in_flight.insert((key.position, to), (count - 1, latest));
        }
        before
    }

    fn request(
        &self,
        origin: Origin,
        command: &'static Command,
        db: u32,
        args: Args<'_>,
        protocol: Protocol,
    ) -> Request {
        let key = Key::new(db, args.arg(1), self.config.id);
        Request {
            origin,
            command,
            key,
            protocol,
            deadline_ms: self.deadline_ms(),
        }
    }

    fn admit(&mut self, request: Request, args: Args<'_>) {
        self.traces.admit(request.origin);
        let parked = self.requests.parked.len();
        let unexecuted = self.requests.len() + self.reads.len();
        if self.has_too_many_waiting() {
            self.refuse(request.origin, TOO_MANY);
        } else if parked > 0
            || self.awaits_coordinator()
            || unexecuted > 0 && self.would_overtake(&request.key)
        {
            self.requests
                .parked
                .push_back((request, RequestBuf::of(args.iter())));
        } else {
            self.route(request, args);
        }
    }

    fn can_route(&self, key: &Key) -> bool {
        !self.awaits_coordinator() && !self.would_overtake(key)
    }

    fn awaits_coordinator(&self) -> bool {
        !self.config.takes_keys(self.me())
            && !self
                .reachable_members()
                .any(|it| self.config.takes_keys(it))
            && self.expects_link()
    }

    fn would_overtake(&self, key: &Key) -> bool {
        let to = self.coordinator(key);
        let mut earlier = self
            .requests
            .in_flight
            .range((key.position, 0)..=(key.position, NodeId::MAX));
        earlier.any(|((_, node), _)| Some(*node) != to)
            || to != Some(self.me()) && self.reads.has(key)
    }

    fn route(&mut self, request: Request, args: Args<'_>) {
        match self
            .coordinator(&request.key)
            .filter(|_| !self.is_overdue(request.deadline_ms))
        {
            None => self.refuse(request.origin, TOO_FEW),
            Some(to) if to == self.me() => self.coordinate(request, args),
            Some(to) if self.is_too_old(to, &request) => {
                let error = format!(
                    "ERR node {to} coordinates this key and is too old for DELEX with CONTEXT; upgrade it"
                );
                self.refuse(request.origin, &error);
            }
            Some(to) => self.forward(to, request, args, Vec::new()),
        }
    }

    /// Whether a node would discard the request and the rest of its frame as malformed.
    fn is_too_old(&self, node: NodeId, request: &Request) -> bool {
        request.command.role == Role::ContextRemoval
            && !self.knows(node, Feature::OPEN_CONTEXT_REMOVALS)
    }

    fn forward(&mut self, to: NodeId, request: Request, args: Args<'_>, refused_by: Vec<NodeId>) {
        let (id, mut body) = (self.new_id(), Vec::with_capacity(256));
        body.push((request.protocol == Protocol::Resp3).into());
        put_varint(&mut body, request.key.db.into());
        let is_export = request.command.role == Role::Export;
        let understood = match is_export && !self.knows(to, Feature::OPEN_EXPORT_HASHES) {
            true => EXPORT_ARGS_WITHOUT_HASH,
            false => args.len(),
        };
        for arg in args.iter().take(understood) {
            put_bytes(&mut body, arg);
        }
        self.outbox.trace = self.trace_request(request.origin, TracedStep::Forward(to));
        self.send(to, Message::Forward, id, &body);
        self.outbox.trace = None;
        let in_flight = self.requests.in_flight.entry((request.key.position, to));
        let (count, latest) = in_flight.or_default();
        (*count, *latest) = (*count + 1, id);
        let sent = Forwarded {
            to,
            request,
            args: RequestBuf::of(args.iter()),
            refused_by,
        };
        self.requests.forwarded.insert(id, sent);
    }

    /// If no owner can be reached, another member stands in. An owner whose disk is full or has
    /// stalled prefers one that can write.
    fn coordinator(&self, key: &Key) -> Option<NodeId> {
        let owners = self.owners_of(key);
        let is_owner = owners.contains(&self.me());
        let is_disk_full = self.disk_full_since.is_some();
        if is_owner && !self.journal.is_stalled && !is_disk_full {
            return Some(self.me());
        }
        let members = self
            .config
            .members
            .iter()
            .filter(|it| it.weight > 0 && self.is_reachable(it.id));
        let nearest = members.min_by_key(|member| {
            let rank = owners.iter().position(|owner| *owner == member.id);
            // This node's own report lags behind its disk.
            let is_ready = self.report_of(member.id).is_some_and(|it| !it.is_full)
                && !(is_disk_full && member.id == self.me());
            (
                rank.is_none(),
                !is_ready,
                is_owner && member.id != self.me(),
                member.region != self.options.region,
                rank,
            )
        });
        nearest.map(|member| member.id)
    }
}

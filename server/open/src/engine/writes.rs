//! Executing a command on the coordinator, and bringing its delta to W disks.
//!
//! The delta is encoded once, for the journal and all owners. With W = 1 nobody confirms it: an
//! owner that is away gets a hint, and one that loses it unnoticed finds out by anti-entropy.

use std::collections::BTreeMap;

use bailiwick_frame::{Args, Encoder};
use smallvec::SmallVec;

use super::limits::{DISK_BEHIND, DISK_STALLED};
use super::persistence::Held;
use super::requests::{Origin, Request};
use super::{BATCH_BYTES, Engine, SEALED, TOO_FEW, UNCERTAIN};
use crate::commands::Role;
use crate::config::NodeId;
use crate::context::Dot;
use crate::edit::{Edit, Refusal};
use crate::failure::NO_ROOM;
use crate::journal::Record;
use crate::key::{Key, mix};
use crate::trace::TracedStep;
use crate::wire::Message;

pub(super) const OTHERS_FULL: &str = "CLUSTERDOWN too few nodes of the open prefix have room for \
    the write: others are at maxmemory, or their disks are full or stalled; see their INFO";
/// How much the journal may grow on a full disk, by writes that were already on their way.
const LATE_WRITE_BYTES: u64 = 1 << 20;
/// A large delta is retransmitted later, since a busy node takes time to encode and store it.
const HANDLED_BYTES_PER_MS: u64 = 4096;

#[derive(Default)]
pub(super) struct Writes {
    unconfirmed: BTreeMap<u64, Write>,
    /// For the reply and the delta of the current command.
    buffers: (Vec<u8>, Vec<u8>),
}

impl Writes {
    pub(super) fn len(&self) -> usize {
        self.unconfirmed.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.unconfirmed.values().map(|write| &write.key)
    }
}

struct Write {
    origin: Origin,
    key: Key,
    reply: Vec<u8>,
    delta: Vec<u8>,
    quorum: Quorum,
    stored: SmallVec<NodeId, 4>,
    retry_at_ms: u64,
    deadline_ms: u64,
}

#[derive(Clone, Copy)]
struct Quorum {
    copies: usize,
    only_owners: bool,
    /// Nodes that are full take it too.
    is_removal: bool,
}

impl Engine {
    /// Executes a command and sees to its reply, unless it meets damaged versions: these are
    /// discarded and returned.
    pub(super) fn execute(&mut self, request: &Request, args: Args<'_>) -> Result<(), Vec<Dot>> {
        let (key, quorum) = (&request.key, self.quorum(request));
        let relies_on_others = self.can_rely_on_others(key, args, quorum);
        if request.command.is_write
            && let Some(error) = self.obstacle(request, quorum, relies_on_others)
        {
            self.refuse(request.origin, &error);
            return Ok(());
        }
        let Some(room) = self.reply_room(request) else {
            self.refuse(request.origin, NO_ROOM);
            return Ok(());
        };
        let (mut reply, mut delta) = std::mem::take(&mut self.writes.buffers);
        let mut out = Encoder::limited(&mut reply, request.protocol, &room);
        let mut outcome = Ok(());
        self.edit(key, &mut delta, &mut |edit| {
            outcome = request.command.run(edit, args, &mut out);
        });
        let is_cut = out.is_cut();
        self.end_reply(request, &mut reply, is_cut);
        let is_write = outcome.is_ok() && request.command.is_write;
        if let Some(span) = self.traces.span_of(request.origin).filter(|_| is_write) {
            self.trace_until_persisted(span, TracedStep::Persist);
            self.outbox.trace = Some(span);
        }
        if is_write
            && !delta.is_empty()
            && (relies_on_others || !self.is_quorum(key, &[self.me()], quorum))
        {
            self.await_copies(request, quorum, &reply, &delta);
            self.outbox.trace = None;
        } else {
            self.spread(key, 0, &delta, quorum.is_removal);
            self.outbox.trace = None;
            match outcome {
                Ok(()) if is_write => {
                    let reply = Held::Reply(request.origin, SmallVec::from(&reply[..]));
                    self.hold_until(request.deadline_ms, reply);
                }
                Ok(()) => self.reply(request.origin, &reply),
                Err(Refusal::Error(error)) => self.refuse(request.origin, &error.to_string()),
                Err(Refusal::Damaged) => return Err(self.discard_damaged(key)),
            }
        }
        if reply.capacity() + delta.capacity() <= BATCH_BYTES {
            reply.clear();
            delta.clear();
            self.writes.buffers = (reply, delta);
        }
        Ok(())
    }

    /// Changes a key here. `delta` must be empty, and stays so if nothing has changed.
    pub(super) fn edit(
        &mut self,
        key: &Key,
        delta: &mut Vec<u8>,
        change: &mut dyn FnMut(&mut Edit<'_>),
    ) {
        self.store.update(key, |entry| {
            let mut edit = Edit::new(
                entry,
                &self.options,
                self.config.conflicts,
                self.now.unix_ms,
                &mut self.unused_counter,
            );
            edit.clock_offset = self.steady.offset;
            change(&mut edit);
            edit.finish(delta);
        });
        if !delta.is_empty() {
            self.journal.append(Record::Merge, delta);
            self.forgetting.note_change(key);
        }
    }

    /// Sends a delta to the other owners, and keeps hints for those that are away.
    pub(super) fn spread(&mut self, key: &Key, id: u64, delta: &[u8], is_removal: bool) {
        let (me, owners) = (self.me(), self.placement.owners(self.store.range_of(key)));
        for owner in owners.iter().filter(|it| **it != me && !delta.is_empty()) {
            // What a hint has yet to bring, such as a later expiry, must not be overtaken in vain.
            let can_wait = id == 0 && !is_removal && self.handoff.has_hint(*owner, key);
            if self.accepts(*owner, is_removal) && !can_wait {
                self.outbox.send(*owner, Message::Merge, id, delta);
            } else if owners.contains(&me) {
                self.handoff.add_hint(*owner, key.clone());
            }
        }
    }

    pub(super) fn on_write_stored(&mut self, from: NodeId, id: u64) {
        let Some(write) = self.writes.unconfirmed.get_mut(&id) else {
            return;
        };
        if !write.stored.contains(&from) {
            write.stored.push(from);
        }
        let write = &self.writes.unconfirmed[&id];
        if self.is_quorum(&write.key, &write.stored, write.quorum)
            && !self.could_be_missed(&write.key)
            && let Some(write) = self.writes.unconfirmed.remove(&id)
        {
            self.reply(write.origin, &write.reply);
        }
    }

    pub(super) fn retry_writes(&mut self) {
        for (id, mut write) in std::mem::take(&mut self.writes.unconfirmed) {
            if self.is_overdue(write.deadline_ms) {
                self.refuse(write.origin, UNCERTAIN);
                continue;
            }
            if self.is_overdue(write.retry_at_ms) {
                write.retry_at_ms = self.retry_at_ms(4);
                self.send_write(id, &write);
            }
            self.writes.unconfirmed.insert(id, write);
        }
    }

    /// Whether a write waits for its quorum because the node has just started. It does not wait
    /// for a link that ends later, since it holds up reads of its key that need no other node.
    pub(super) fn awaits_write_quorum(&self, request: &Request) -> bool {
        let able = self
            .reachable_members()
            .filter(|it| self.config.takes_keys(*it));
        request.command.is_write
            && self.expects_first_link()
            && !self.is_overdue(request.deadline_ms)
            && !self.is_quorum(&request.key, &Vec::from_iter(able), self.quorum(request))
    }

    fn quorum(&self, request: &Request) -> Quorum {
        let role = request.command.role;
        let is_import = role == Role::Import;
        Quorum {
            copies: if is_import {
                self.config.copies
            } else {
                self.config.write
            },
            only_owners: is_import || self.config.is_strict(),
            is_removal: matches!(role, Role::Removal | Role::ContextRemoval),
        }
    }

    /// Whether this node's disk has just filled up, and the other owners can store a write without
    /// it. Passing the write on instead could let later ones overtake it.
    fn can_rely_on_others(&self, key: &Key, args: Args<'_>, quorum: Quorum) -> bool {
        let Some(since) = self.disk_full_since else {
            return false;
        };
        let bytes: usize = args.iter().map(<[u8]>::len).sum();
        let mut others = self.owners_of(key).to_vec();
        others.retain(|it| *it != self.me() && self.is_writable(*it));
        self.journal.position + bytes as u64 <= since + LATE_WRITE_BYTES
            && self.is_quorum(key, &others, quorum)
    }

    /// Why a write is not even tried.
    fn obstacle(
        &self,
        request: &Request,
        quorum: Quorum,
        relies_on_others: bool,
    ) -> Option<String> {
        let is_spared = relies_on_others || quorum.is_removal && self.spares_removals;
        if self.config.sealed && request.command.role != Role::Import {
            return Some(SEALED.to_owned());
        } else if self.refusal.is_some() && !is_spared {
            return self.refusal.as_ref().map(|it| self.explain(it));
        } else if self.journal.is_stalled {
            return Some(DISK_STALLED.to_owned());
        } else if self.is_disk_behind() && request.command.role != Role::Import {
            return Some(DISK_BEHIND.to_owned());
        } else if quorum.copies == 1 && !quorum.only_owners {
            return None;
        }
        let has_quorum = |is_removal| {
            let able = self
                .members()
                .filter(|it| self.config.takes_keys(*it) && self.accepts(*it, is_removal));
            let able: SmallVec<NodeId, 8> = able.collect();
            self.is_quorum(&request.key, &able, quorum)
        };
        if has_quorum(quorum.is_removal) {
            return None;
        }
        // Nodes that would take a removal are within reach.
        Some(
            if has_quorum(true) {
                OTHERS_FULL
            } else {
                TOO_FEW
            }
            .to_owned(),
        )
    }

    fn accepts(&self, node: NodeId, is_removal: bool) -> bool {
        if is_removal {
            self.is_reachable(node)
        } else {
            self.is_writable(node)
        }
    }

    fn is_quorum(&self, key: &Key, nodes: &[NodeId], quorum: Quorum) -> bool {
        let counts = |node: &&NodeId| !quorum.only_owners || self.owners_of(key).contains(node);
        nodes.iter().filter(counts).count() >= quorum.copies.min(self.config.copies)
    }

    /// Whether former owners that do not know the new placement yet could answer a read by
    /// themselves.
    fn could_be_missed(&self, key: &Key) -> bool {
        let owners = self.owners_of(key);
        let unaware = || self.members().filter(|it| self.report_of(*it).is_none());
        let is_new = |owner: &NodeId| {
            self.report_of(*owner)
                .map_or(self.is_reachable(*owner), |it| it.ranges_to_take > 0)
        };
        self.config.is_strict()
            && owners.iter().any(is_new)
            && unaware().count() >= self.config.read
            && unaware().any(|it| !owners.contains(&it))
    }

    fn await_copies(&mut self, request: &Request, quorum: Quorum, reply: &[u8], delta: &[u8]) {
        let write = Write {
            origin: request.origin,
            key: request.key.clone(),
            reply: reply.to_vec(),
            delta: delta.to_vec(),
            quorum,
            stored: SmallVec::new(),
            retry_at_ms: self.retry_at_ms(2) + delta.len() as u64 / HANDLED_BYTES_PER_MS,
            deadline_ms: request.deadline_ms,
        };
        let id = self.new_id();
        self.send_write(id, &write);
        self.writes.unconfirmed.insert(id, write);
        self.hold(Held::Send(self.me(), Message::Stored, id, Vec::new()));
    }

    /// Sends to the owners, and to as many stand-ins as the quorum needs.
    fn send_write(&mut self, id: u64, write: &Write) {
        self.spread(&write.key, id, &write.delta, write.quorum.is_removal);
        let owners = self.owners_of(&write.key);
        let is_able =
            |node: &NodeId| *node != self.me() && self.accepts(*node, write.quorum.is_removal);
        let missing = write
            .quorum
            .copies
            .saturating_sub(1 + owners.iter().copied().filter(is_able).count());
        if missing > 0 && !write.quorum.only_owners {
            let others = self
                .members()
                .filter(|it| self.config.takes_keys(*it) && !owners.contains(it));
            let mut others: Vec<NodeId> = others.filter(is_able).collect();
            others.sort_unstable_by_key(|node| mix(*node, write.key.position));
            for node in others.into_iter().take(missing) {
                self.send(node, Message::Merge, id, &write.delta);
            }
        }
    }
}

//! [`NeededValues`]: the cold values and pages that some commands will look at, so that they can be
//! read first.
//!
//! This saves waiting, and finds damage while a write can still be refused. A value that is missed
//! here is read when its command runs.

use std::cell::LazyCell;
use std::sync::Arc;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_keyspace::{Entry, Keyspace, Page, PageNeeds, Unreadable};
use smallvec::SmallVec;

use super::disk_read::DiskRead;
use crate::commands::pages::{
    Consumed, HELD_BYTES, PageRequest, SetOperands, VERIFIED_BYTES, looks_at_values, visit_requests,
};
use crate::commands::{self, Command, Flag, Handler, expired};
use crate::state::entry::{ItemReader, LoggedItem};

/// So much is read ahead at a time, and beyond that only the rest of one command's keys.
const MAX_VALUES: usize = 512;
const MAX_BYTES: usize = 1 << 20;
/// Of these, this much.
const COMMAND_MAX_BYTES: usize = 64 << 20;

/// One expiry brings about this much of cold hashes back into memory.
const EXPIRY_MAX_BYTES: usize = 1 << 20;

/// Room for the pages that a command turns out to need once it has its first ones.
const FURTHER_BYTES: usize = 128 << 10;

/// An entry gets its time at most about this long after its pages were looked for.
const LOGGING_DELAY_MS: i64 = 100;

type Probe = fn(PageRequest<'_>, &Entry, &mut Consumed, &mut PageNeeds);

/// What some commands need. It stays in memory while this is held.
#[derive(Default)]
pub struct NeededValues {
    /// In the order of their commands.
    pub reads: Vec<DiskRead>,
    /// The number of values that were in memory.
    pub hits: u64,
    /// The size of the whole values, and the most that is held for expiry.
    read_bytes: usize,
    /// Holds the pages that were in memory. `None` before the first paged value.
    pages: Option<PageNeeds>,
    /// By the address of the entry.
    consumed: SmallVec<(usize, Consumed), 4>,
    /// The time of their entry, if the commands are logged, and can no longer be refused.
    logged_at_ms: Option<i64>,
}

impl NeededValues {
    /// Whether no more commands should be added.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.reads.len() >= MAX_VALUES || self.bytes() >= MAX_BYTES
    }

    /// Whether there is nothing to read or to hold.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty() && self.bytes() == 0
    }

    /// The size of the values and pages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.read_bytes + self.pages.as_ref().map_or(0, PageNeeds::bytes)
    }

    /// The pages that later commands will probably need, with repetitions.
    #[must_use]
    pub fn ahead(&self) -> &[Page] {
        self.pages.as_ref().map_or(&[], |it| &it.ahead)
    }

    /// Whether a command may have to read the disk when it runs.
    #[must_use]
    pub fn may_read(
        keyspace: &Keyspace,
        database: usize,
        command: &Command,
        args: Args<'_>,
    ) -> bool {
        let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
        let mut entries = keys.filter_map(|key| keyspace.entry(database, key));
        database < keyspace.databases()
            && looks_at_values(command, args)
            && !entries.all(Entry::is_in_memory)
    }

    /// Adds what a command needs.
    pub fn add(&mut self, keyspace: &Keyspace, database: usize, command: &Command, args: Args<'_>) {
        let mut add_step = |database: usize, step: &Command, args: Args<'_>| {
            self.add(keyspace, database, step, args)
        };
        if command.has(Flag::Internal)
            && commands::visit_batch_steps(keyspace, command, args, &mut add_step)
        {
            return;
        }
        if looks_at_values(command, args) {
            let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
            let overwritten = LazyCell::new(|| commands::overwritten_keys(keyspace, command, args));
            for entry in keys.filter_map(|key| keyspace.entry(database, key)) {
                if entry.cold_value().is_some() && overwritten.contains(entry.key()) {
                    continue;
                }
                self.hits += u64::from(entry.cold_value().is_none_or(|it| it.is_loaded()));
                entry.cold_value().inspect(|it| it.count_fetch());
                self.add_value(entry);
            }
            self.add_pages(keyspace, database, command, args);
        }
    }

    /// Adds only the pages that a command needs.
    pub fn add_pages(
        &mut self,
        keyspace: &Keyspace,
        database: usize,
        command: &Command,
        args: Args<'_>,
    ) {
        if !Page::are_used() {
            return;
        }
        let is_refusable_write =
            self.logged_at_ms.is_none() && matches!(command.handler, Handler::Write(_));
        let probe: Probe = match is_refusable_write {
            true => |request, entry, consumed, needs| request.need_warily(entry, consumed, needs),
            false => |request, entry, consumed, needs| request.need(entry, consumed, needs),
        };
        if is_refusable_write
            && let Some(operands) = SetOperands::of(keyspace, database, command, args)
        {
            self.reads.push(DiskRead::of_pages(move || {
                operands.verify(VERIFIED_BYTES).map(|()| None)
            }));
        }
        // The keys of a command share one copy of its arguments.
        let mut copy: Option<(*const u8, Arc<RequestBuf>)> = None;
        visit_requests(keyspace, database, command, args, &mut |entry, request| {
            let Some((mut consumed, max_bytes)) = self.look(entry, request, probe) else {
                return;
            };
            let address = request.args.arg(0).as_ptr();
            copy.take_if(|it| it.0 != address);
            let (_, args) = copy
                .get_or_insert_with(|| (address, Arc::new(RequestBuf::of(request.args.iter()))));
            self.hits = self.hits.saturating_sub(1);
            let (words, request) = (args.clone(), request.with_args(Args::new(&[], &[])));
            self.read_pages(entry, max_bytes, move |entry, needs| {
                probe(request.with_args(words.get(0)), entry, &mut consumed, needs);
            });
        });
    }

    /// Lowers the limit of an expiry, so that the cold hashes which it reads take little memory.
    #[must_use]
    pub fn bound_expiry(keyspace: &Keyspace, now_ms: i64, limit: u64) -> u64 {
        let (due_ms, mut bytes) = (now_ms + LOGGING_DELAY_MS, 0);
        let due = expired::due_hashes(keyspace, due_ms, limit);
        let last = due.iter().position(|(database, key)| {
            let cold = keyspace
                .get(*database, key, now_ms)
                .and_then(Entry::cold_value);
            bytes += cold.map_or(0, |it| it.locator().bytes as usize);
            bytes >= EXPIRY_MAX_BYTES
        });
        last.map_or(limit, |at| expired::limit_to_hashes(limit, at + 1))
    }

    /// Adds the values and pages of the hash fields that an expiry with this limit removes. Returns,
    /// for each read, the bits of a limit that does without it.
    pub fn add_expiry(&mut self, keyspace: &Keyspace, now_ms: i64, limit: u64) -> Vec<u64> {
        let mut sparing_bits = vec![0; self.reads.len()];
        let due_ms = self.logged_at_ms.unwrap_or(now_ms + LOGGING_DELAY_MS);
        let fields = expired::max_fields(limit);
        let mut max_bytes = HELD_BYTES;
        for (database, key) in expired::due_hashes(keyspace, due_ms, limit) {
            // A hash that has expired as a whole is dropped unread.
            let Some(entry) = keyspace.get(database, &key, now_ms) else {
                continue;
            };
            self.add_value(entry);
            if entry.is_paged() {
                max_bytes /= 2;
                self.read_bytes += max_bytes;
                self.read_pages(entry, max_bytes, move |entry, needs| {
                    if let Some(hash) = entry.as_hash() {
                        hash.need_expired(due_ms, fields, needs);
                    }
                });
            }
            sparing_bits.resize(self.reads.len(), expired::sparing_bits(&key));
        }
        sparing_bits
    }

    /// Adds a read that holds the pages which `find` adds up to a size, and verifies further ones.
    fn read_pages(
        &mut self,
        entry: &Entry,
        max_bytes: usize,
        mut find: impl FnMut(&Entry, &mut PageNeeds) + Send + 'static,
    ) {
        let entry = entry.detached().into_owned();
        self.reads.push(DiskRead::of_pages(move || {
            let pages = entry.hold_pages(max_bytes, &mut |needs| {
                needs.verifiable_bytes = VERIFIED_BYTES;
                find(&entry, needs);
            })?;
            Ok((max_bytes > 0).then_some(pages))
        }));
    }

    /// Holds the pages of a request that are in memory. If it needs others, returns what earlier
    /// commands consume, and the size that its read may hold.
    fn look(
        &mut self,
        entry: &Entry,
        request: PageRequest<'_>,
        probe: Probe,
    ) -> Option<(Consumed, usize)> {
        let pages = self
            .pages
            .get_or_insert_with(|| PageNeeds::looking(HELD_BYTES));
        let address = std::ptr::from_ref(entry).addr();
        let known = self.consumed.iter().position(|it| it.0 == address);
        let before = known.map_or_else(Consumed::default, |at| self.consumed.swap_remove(at).1);
        let (mut consumed, misses, bytes) = (before, pages.misses, pages.bytes());
        probe(request, entry, &mut consumed, pages);
        if consumed != Consumed::default() {
            self.consumed.push((address, consumed));
        }
        // A member of a sorted set leads to two more pages.
        let max_bytes = 3 * (pages.bytes() - bytes) + FURTHER_BYTES;
        (pages.misses > misses).then_some((before, max_bytes.min(HELD_BYTES.saturating_sub(bytes))))
    }

    /// Adds the value of an entry that a lookup has returned, if that is a stub.
    pub(crate) fn add_value(&mut self, entry: &Entry) {
        let Some(value) = entry
            .cold_value()
            .filter(|_| self.read_bytes < COMMAND_MAX_BYTES)
        else {
            return;
        };
        let bytes = value.locator().bytes as usize;
        // Otherwise a pipeline on one large key would be cut into single requests.
        let mut recent = self.reads.iter().rev().take(MAX_VALUES);
        let is_same =
            |read: &DiskRead| matches!(read, DiskRead::Value(it) if it.cold_value() == Some(value));
        if bytes <= MAX_BYTES / MAX_VALUES || !recent.any(is_same) {
            self.read_bytes += bytes;
            self.reads.push(entry.into());
        }
    }

    /// Adds what a log entry needs. Applying it reports if it is malformed.
    pub fn add_entry(&mut self, keyspace: &Keyspace, entry: &[u8]) {
        if let Ok((head, mut reader)) = ItemReader::of_entry(entry) {
            self.logged_at_ms = Some(head.time_ms);
            while let Ok(Some(_)) = reader.next_proposal() {
                self.add_items(keyspace, &mut reader);
            }
        }
    }

    /// The same for an encoded proposal.
    pub fn add_proposal(&mut self, keyspace: &Keyspace, proposal: &[u8]) {
        if let Ok((_, mut reader)) = ItemReader::of_proposal(proposal) {
            self.add_items(keyspace, &mut reader);
        }
    }

    fn add_items(&mut self, keyspace: &Keyspace, reader: &mut ItemReader<'_>) {
        while let Ok(Some(item)) = reader.next_item() {
            if let (LoggedItem::Expire(limit), Some(now_ms)) = (&item, self.logged_at_ms) {
                self.add_expiry(keyspace, now_ms, *limit);
            }
            // The fields that have expired are part of the state of a watched key.
            let logged_at_ms = self.logged_at_ms;
            let is_due = |it: &Entry| logged_at_ms.is_some_and(|at_ms| it.is_partly_expired(at_ms));
            for watched in item.watched() {
                let entry = keyspace.entry(watched.database, &watched.key);
                if let Some(entry) = entry.filter(|it| is_due(it)) {
                    self.add_value(entry);
                }
            }
            for call in item.calls() {
                let args = reader.args(call);
                if !args.is_empty()
                    && let Ok(command) = commands::lookup_logged(args)
                {
                    self.add(keyspace, call.database, &command, args);
                }
            }
            reader.forget_args();
        }
    }

    /// The reads that have not ended.
    pub fn unread(&self) -> impl Iterator<Item = DiskRead> {
        self.reads
            .iter()
            .filter(|it| it.outcome().is_none())
            .cloned()
    }

    /// The number of the first read that has not succeeded, and the reason if it has ended.
    #[must_use]
    pub fn first_missing(&self) -> Option<(usize, Option<&Unreadable>)> {
        self.reads
            .iter()
            .enumerate()
            .find_map(|(at, it)| match it.outcome() {
                Some(Ok(())) => None,
                Some(Err(error)) => Some((at, Some(error))),
                None => Some((at, None)),
            })
    }
}

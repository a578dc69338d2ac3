//! Intersections and differences of sets in several places, at the cost of one small set: the *base*.
//!
//! Each operand is asked which members of the base it has. The command then runs on these *narrowed*
//! sets, in a keyspace of their own, so its options, errors and events need no code here.

use std::collections::BTreeSet;

use bailiwick_authority::transactions::KeyCall;
use bailiwick_frame::{Args, ErrorCode, ReplyRef, RequestBuf};
use bailiwick_keyspace::Keyspace;

use super::calls::KeyPlace;
use super::router::{RoutedCommand, RoutedReply};
use super::sandbox::Sandbox;
use crate::commands::key_change::ChangeKind;
use crate::commands::{Command, CommandError, Group, Pages, lookup_logged};

/// Maximum number of members that all operands together are asked for.
const MAX_PROBES: usize = 1 << 16;
/// Asking for a member costs about as much as lending so many.
const PROBE_COST: usize = 4;

#[derive(Clone, Copy)]
enum OperandKind {
    Set,
    SortedSet,
    /// The command is going to refuse it.
    Other,
}

#[derive(Clone, Copy)]
struct Operand<'k> {
    key: &'k [u8],
    kind: OperandKind,
    len: usize,
}

/// Whether the result of a command lies within one of its operands.
#[must_use]
pub fn may_narrow(command: &Command) -> bool {
    matches!(command.pages, Pages::Intersection | Pages::Difference(_))
}

impl RoutedCommand<'_, '_> {
    /// Runs a command that [may be narrowed](may_narrow), unless lending its values costs less.
    pub(super) fn narrow(
        &mut self,
        command: &Command,
        args: Args<'_>,
        keys: &[&[u8]],
    ) -> RoutedReply {
        let (destination, sources) = keys.split_at(usize::from(command.is_write()));
        let router = self.router;
        for key in destination {
            let place = router.source.place(key, self.ctx.keyspace);
            if place.map_err(|it| router.stop(it))? != KeyPlace::AtHand {
                return Err(router.stop(router.source.needs_values(destination)));
            }
        }
        let operands = sources.iter().map(|key| self.measure(command, key));
        let operands = operands.collect::<Result<Vec<_>, _>>()?;
        let base = match command.pages {
            Pages::Intersection => operands.iter().min_by_key(|it| it.len),
            _ => operands.first(),
        };
        let all_members: usize = operands.iter().map(|it| it.len).sum();
        let Some(&base) = base.filter(|base| {
            let probes = (base.len + operands.len()).saturating_mul(operands.len());
            probes <= MAX_PROBES && probes * PROBE_COST <= all_members
        }) else {
            return Err(router.stop(router.source.needs_values(keys)));
        };
        let mut narrowed = self.narrow_all(&operands, base)?;
        let Some(&destination) = destination.first() else {
            return self.run_on(&mut narrowed, command, args);
        };
        let (database, now_ms) = (self.template.database, self.ctx.now_ms);
        if !sources.contains(&destination)
            && let Some(old) = self.ctx.keyspace.get(database, destination, now_ms)
        {
            narrowed.put(database, destination, old, old.access());
        }
        // A Redis replica may have the operands of other groups in another state.
        self.ctx.counters.effects.send_as_value(destination);
        let reply = self.run_on(&mut narrowed, command, args)?;
        match narrowed.entry(database, destination) {
            Some(new) => self
                .ctx
                .keyspace
                .put(database, destination, new, new.access()),
            None => drop(self.ctx.keyspace.remove(database, destination)),
        }
        Ok(reply)
    }

    fn run_on(
        &mut self,
        keyspace: &mut Keyspace,
        command: &Command,
        args: Args<'_>,
    ) -> RoutedReply {
        let counters = self.ctx.counters;
        let (hits, misses, first) = (
            counters.hits.get(),
            counters.misses.get(),
            counters.key_changes.len(),
        );
        std::mem::swap(self.ctx.keyspace, keyspace);
        let reply = self.run_at_hand(command, args);
        std::mem::swap(self.ctx.keyspace, keyspace);
        // The operands were looked up when they were measured.
        counters.hits.set(hits);
        counters.misses.set(misses);
        counters.key_changes.with_list(|list| {
            list.extract_if(first.., |it| it.what == ChangeKind::Missed)
                .for_each(drop);
        });
        reply
    }

    fn measure<'k>(
        &mut self,
        command: &Command,
        key: &'k [u8],
    ) -> Result<Operand<'k>, CommandError> {
        let mut kinds = [
            (OperandKind::Set, b"SCARD"),
            (OperandKind::SortedSet, b"ZCARD"),
        ];
        if command.group == Group::SortedSet {
            kinds.reverse();
        }
        for (kind, count) in kinds {
            match self.count(&[count, key]) {
                Err(error) if error.code() == ErrorCode::WrongType => {}
                counted => {
                    return counted.map(|len| Operand {
                        key,
                        kind,
                        len: len as usize,
                    });
                }
            }
        }
        Ok(Operand {
            key,
            kind: OperandKind::Other,
            len: 1,
        })
    }

    /// Returns a keyspace in which the operands have only members of the base, and fillers.
    fn narrow_all(
        &mut self,
        operands: &[Operand<'_>],
        base: Operand<'_>,
    ) -> Result<Keyspace, CommandError> {
        let listed = match base.kind {
            _ if base.len == 0 => Vec::new(),
            OperandKind::Set => self.piece(&[b"SMEMBERS", base.key])?,
            OperandKind::SortedSet => self.piece(&[b"ZRANGE", base.key, b"0", b"-1"])?,
            OperandKind::Other => Vec::new(),
        };
        // Sorted, since the order of a set differs between its copies.
        let members = BTreeSet::from_iter(items_of(&listed).filter_map(text_of));
        let members = Vec::from_iter(members);
        let lengths = BTreeSet::from_iter(operands.iter().map(|it| it.len));
        let mut sandbox = Sandbox::new(self.ctx.keyspace.empty_like(), self.ctx.level);
        let call = KeyCall {
            database: self.template.database,
            ..KeyCall::default()
        };
        sandbox.keyspace.raise_databases(call.database + 1);
        for operand in operands.iter().filter(|it| it.len > 0) {
            if sandbox.keyspace.entry(call.database, operand.key).is_none() {
                // Scores are added up in the order of the operands' sizes, so fillers keep that order.
                let len = match operand.key == base.key {
                    true => 0,
                    false => members.len() + lengths.range(..operand.len).count(),
                };
                let request = self.creation(*operand, &members, len)?;
                let command = lookup_logged(request.get(0));
                // In a rehearsal, guessed replies may leave a command without members.
                if let Ok(command) = command {
                    sandbox.run(&call, (&command, request.get(0)), self.ctx.now_ms)?;
                }
            }
        }
        Ok(sandbox.keyspace)
    }

    /// The command that creates an operand with those of the members that it has, and with fillers up to
    /// this length. No filler is among the members.
    fn creation(
        &mut self,
        operand: Operand<'_>,
        members: &[&[u8]],
        len: usize,
    ) -> Result<RequestBuf, CommandError> {
        let (probe, add, has_scores): (&[u8], &[u8], _) = match operand.kind {
            OperandKind::Set => (b"SMISMEMBER", b"SADD", false),
            OperandKind::SortedSet => (b"ZMSCORE", b"ZADD", true),
            OperandKind::Other => return Ok(RequestBuf::of([&b"SET"[..], operand.key, b""])),
        };
        let answers = match members.is_empty() {
            true => Vec::new(),
            false => self.piece(&[&[probe, operand.key], members].concat())?,
        };
        let mut present = Vec::from_iter(members.iter().zip(items_of(&answers)).filter_map(
            |(member, answer)| match answer {
                ReplyRef::Integer(1) => Some((&b""[..], *member)),
                score => Some((text_of(score)?, *member)),
            },
        ));
        let numbers = (0_usize..).map(|it| it.to_string().into_bytes());
        let fillers = numbers.filter(|it| members.binary_search(&&it[..]).is_err());
        let fillers = Vec::from_iter(fillers.take(len.saturating_sub(present.len())));
        present.extend(fillers.iter().map(|it| (&b"0"[..], &it[..])));
        let items = present
            .iter()
            .flat_map(|(score, member)| has_scores.then_some(*score).into_iter().chain([*member]));
        Ok(RequestBuf::of(Vec::from_iter(
            [add, operand.key].into_iter().chain(items),
        )))
    }
}

/// The items of an array or set that has no aggregates.
fn items_of(reply: &[u8]) -> impl Iterator<Item = ReplyRef<'_>> {
    let mut rest = ReplyRef::split(reply).map_or(&[][..], |it| it.1);
    std::iter::from_fn(move || {
        let item;
        (item, rest) = ReplyRef::split(rest)?;
        Some(item)
    })
}

fn text_of(item: ReplyRef<'_>) -> Option<&[u8]> {
    match item {
        ReplyRef::Bulk(text) | ReplyRef::Double(text) => Some(text),
        _ => None,
    }
}

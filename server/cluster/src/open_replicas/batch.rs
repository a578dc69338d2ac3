//! [`EngineBatch`]: a proposal whose commands an engine answers in any order.
//!
//! The *parts* of a batch are its commands, or the steps of its transaction, which is always a
//! proposal of its own. *Invariant: each part gets one reply, and replies enter the proposal in the
//! order of the parts.*
//!
//! The size of a reply is not known before it has come, maybe from another node. So a batch begins
//! only as many reads as the connection's last replies suggest, and hands back the rest.

use std::collections::BTreeMap;
use std::time::Instant;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::proposal::{Item, Proposal, Timing, Transaction, TransactionStep, Unserved};
use bailiwick_open::{Engine, Failure, Listing, Reply};
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FanOut, Flag, is_option, scan_request,
};

/// Number of reads that a connection begins at once at first.
const FIRST_WINDOW: usize = 16;
/// Size of the replies that the reads of one batch should have.
const WINDOW_BYTES: usize = 4 << 20;

const NEEDS_ORDER: CommandError = CommandError::text(
    "ERR WATCH, MIGRATE, scripts and blocking commands need one order of all writes, which an \
     open prefix does not have. Nothing was done",
);

pub(super) struct EngineBatch {
    pub(super) proposal: Box<Proposal>,
    parts: usize,
    /// Number of parts whose replies are in the proposal.
    placed: usize,
    /// Size of these replies.
    placed_bytes: usize,
    /// Replies that came before their turn.
    early: BTreeMap<usize, Result<Vec<u8>, Failure>>,
}

impl EngineBatch {
    /// Gives all commands to the engine, under tickets from `first_ticket` on.
    pub(super) fn submit(
        mut proposal: Box<Proposal>,
        engine: &mut Engine,
        first_ticket: u64,
    ) -> Self {
        let window = Some(proposal.read_window).filter(|it| *it > 0);
        let end = proposal
            .request
            .repeatable_from
            .saturating_add(window.unwrap_or(FIRST_WINDOW));
        proposal.hand_back(end);
        let steps = transaction(&proposal).map(|it| it.steps.len());
        if let Some(steps) = steps {
            Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol).array(steps);
        }
        let (parts, mut early) = (
            steps.unwrap_or(proposal.request.items.len()),
            BTreeMap::new(),
        );
        for at in 0..parts {
            let ticket = first_ticket + at as u64;
            match part(&proposal, at) {
                Err(reply) => drop(early.insert(at, Ok(reply.to_vec()))),
                Ok((command, db, args)) => {
                    if let Some(error) = refusal(command) {
                        early.insert(at, Err(Failure::Final(error)));
                    } else if let Some(listing) = listing(command, db, args) {
                        engine.list(ticket, listing);
                    } else {
                        let began = proposal.request.times_each.then(Instant::now);
                        engine.submit(ticket, db, command, args, proposal.request.protocol);
                        if let Some(began) = began {
                            let item = proposal.request.items.get(at).filter(|_| steps.is_none());
                            proposal.outcome.timings.push(Timing {
                                command,
                                calls: 1,
                                nanos: began.elapsed().as_nanos() as u64,
                                request: item.and_then(Item::first_request),
                            });
                        }
                    }
                }
            }
        }
        let mut batch = Self {
            proposal,
            parts,
            placed: 0,
            placed_bytes: 0,
            early,
        };
        batch.place_early(b"");
        batch
    }

    /// Takes the reply to a part.
    pub(super) fn answer(&mut self, at: usize, reply: Reply<'_>, prefix: &[u8]) {
        assert!(
            (self.placed..self.parts).contains(&at),
            "a second reply to part {at}"
        );
        if at == self.placed {
            self.place(reply, prefix);
            self.place_early(prefix);
        } else {
            self.early.insert(at, reply.map(<[u8]>::to_vec));
        }
    }

    fn place_early(&mut self, prefix: &[u8]) {
        while let Some(reply) = self.early.remove(&self.placed) {
            match reply {
                Ok(reply) => self.place(Ok(&reply), prefix),
                Err(failure) => self.place(Err(failure), prefix),
            }
        }
        if self.placed == self.parts {
            self.proposal.outcome.answered = self.proposal.request.items.len();
            let average = self.placed_bytes / self.parts.max(1);
            self.proposal.read_window = (WINDOW_BYTES / average.max(1)).max(1);
        }
    }

    /// Whether the engine has answered all parts, including those that were handed back.
    pub(super) fn is_done(&self) -> bool {
        self.placed == self.parts
    }

    fn place(&mut self, reply: Reply<'_>, prefix: &[u8]) {
        let (at, proposal) = (self.placed, &mut *self.proposal);
        self.placed += 1;
        self.placed_bytes += reply.as_ref().map_or(0, |it| it.len());
        let item = if transaction(proposal).is_some() {
            0
        } else {
            at
        };
        if item >= proposal.request.items.len() {
            // It was handed back meanwhile.
            return;
        }
        let Ok((command, ..)) = part(proposal, at) else {
            proposal.add_reply(item, reply.expect("the connection has made this reply"));
            return;
        };
        let writes = |it: &Item| matches!(it, Item::Command { command, .. } if command.is_write());
        let is_held = match reply {
            Err(Failure::Transient(_)) => true,
            // A read that has found no room cannot be repeated behind a later write.
            Err(Failure::NoRoom) => !proposal.request.items[item..].iter().any(writes),
            // A read behind a write that has to be repeated must see it, so it is repeated too.
            _ => !proposal.outcome.unserved.is_empty() && !command.is_write(),
        };
        match reply.map_err(CommandError::from) {
            _ if is_held && transaction(proposal).is_none() => hold_item(proposal, at, prefix),
            Ok(reply) => _ = proposal.add_reply(item, reply),
            Err(error) => {
                proposal.add_reply(item, format!("-{error}\r\n").as_bytes());
                proposal.outcome.failures.push((command, error));
            }
        }
    }
}

/// The first argument of each command outside a transaction.
pub(super) fn likely_keys(proposal: &Proposal) -> impl Iterator<Item = &[u8]> {
    proposal.request.items.iter().filter_map(|item| match item {
        Item::Command { request, .. } => proposal.request.args(*request).get(1),
        _ => None,
    })
}

/// Returns the error for a transaction that must not begin.
pub(super) fn transaction_error(proposal: &Proposal, lacks_memory: bool) -> Option<CommandError> {
    let transaction = transaction(proposal)?;
    let refused = transaction.commands().find_map(|(command, _, args)| {
        let lacking = (lacks_memory && command.may_grow()).then_some(CommandError::OUT_OF_MEMORY);
        refusal(command)
            .or_else(|| bailiwick_open::check_step(command, args).err())
            .or(lacking)
    });
    let error = refused.or((!transaction.watched.is_empty()).then_some(NEEDS_ORDER))?;
    Some(error.aborting_exec())
}

/// Answers that nothing was done, so that the connection looks for the keys again in a moment.
pub(super) fn hold(proposal: &mut Proposal, prefix: &[u8]) {
    (0..proposal.request.items.len()).for_each(|at| hold_item(proposal, at, prefix));
    proposal.outcome.is_discarded = transaction(proposal).is_some();
    proposal.outcome.answered = proposal.request.items.len();
}

fn hold_item(proposal: &mut Proposal, item: usize, prefix: &[u8]) {
    let not_served = NotServed::Held {
        prefix: prefix.to_vec(),
    };
    let start = proposal.outcome.replies.len();
    Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol)
        .error(&not_served.to_string());
    let reply = start..proposal.outcome.replies.len();
    proposal.outcome.unserved.push(Unserved {
        item,
        reply,
        not_served,
    });
}

fn transaction(proposal: &Proposal) -> Option<&Transaction> {
    match &proposal.request.items[..] {
        [Item::Transaction(transaction)] => Some(transaction),
        _ => None,
    }
}

/// Returns the command of a part with its database, or the reply if the connection has run it.
fn part(proposal: &Proposal, at: usize) -> Result<(CommandRef, u32, Args<'_>), &[u8]> {
    if let Some(transaction) = transaction(proposal) {
        return match &transaction.steps[at] {
            TransactionStep::Command {
                request,
                database,
                command,
            } => Ok((
                *command,
                *database as u32,
                transaction.arguments.get(*request),
            )),
            TransactionStep::Answered(reply) => Err(reply),
        };
    }
    let Item::Command {
        request,
        database,
        command,
    } = proposal.request.items[at]
    else {
        unreachable!("only connections ask an open prefix");
    };
    Ok((command, database as u32, proposal.request.args(request)))
}

/// Refuses the commands that reach a group under an internal name, which no client should read.
fn refusal(command: CommandRef) -> Option<CommandError> {
    (command.has(Flag::Internal) || command.runs_script()).then_some(NEEDS_ORDER)
}

/// Returns this prefix's part of a command about all keys.
fn listing(command: CommandRef, db: u32, args: Args<'_>) -> Option<Listing> {
    match command.fan_out {
        FanOut::Count => Some(Listing::Count { db }),
        FanOut::Flush => Some(Listing::Flush {
            db: (!command.has(Flag::CrossesDatabases)).then_some(db),
        }),
        FanOut::Scan => {
            let request = scan_request(args).ok()?;
            let option = |name| {
                let at = (2..args.len())
                    .step_by(2)
                    .rfind(|at| is_option(args, *at, name))?;
                Some(args.arg(at + 1).to_vec())
            };
            Some(Listing::Scan {
                db,
                cursor: request.cursor,
                count: request.count,
                pattern: option("match"),
                kind: option("type"),
            })
        }
        _ => None,
    }
}

//! [`CallRouter`]: runs each command of rehearsed steps where its keys are.
//!
//! *Invariant: with the same seed, places and replies, the steps make the same calls.*

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bailiwick_authority::transactions::{CallReply, Key, KeyCall, PartCalls};
use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef, RequestBuf};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::Keyspace;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::calls::{CallSource, KeyPlace, Stop, protocol_of, run_like};
use super::part::PartStep;
use super::scratch::run_step;
use super::{finds_keys, is_listing};
use crate::commands::{Command, CommandError, Outcome, WriteCaller, WriteContext, lookup_logged};

/// An encoded reply that is no error.
pub(super) type RoutedReply = Result<Vec<u8>, CommandError>;

/// The state of one run of the steps.
pub struct CallRouter<'a> {
    pub(super) source: &'a dyn CallSource,
    seed: u64,
    /// The protocol of the steps' prepared calls. Replicas that discard the replies do not know the client's.
    is_resp3: Option<bool>,
    /// The steady time that TIME reports under a hold.
    pub(crate) pinned_ms: Option<i64>,
    /// True once a script has called TIME.
    pub(crate) has_read_time: Cell<bool>,
    step_seed: Cell<u64>,
    /// The number of commands that the present step has run.
    commands: Cell<u64>,
    /// The keys that writing commands have named, by position, numbered in the order of their arrival.
    written: RefCell<BTreeMap<(u64, Key), usize>>,
    /// True if there is a census. Only listings need the written keys.
    may_list: bool,
    is_stopped: Cell<bool>,
}

/// The beginning of a script, which is also that of its step.
#[derive(Clone, Copy)]
pub(crate) struct RouterMark<'a> {
    router: &'a CallRouter<'a>,
    calls: usize,
    written: usize,
}

/// One command on its way, as a whole or in pieces.
pub(super) struct RoutedCommand<'a, 'c> {
    pub(super) router: &'a CallRouter<'a>,
    pub(super) ctx: &'a mut WriteContext<'c>,
    /// What its calls have in common; without words.
    pub(super) template: KeyCall,
    /// What they have done together; without a reply.
    total: CallReply,
}

pub(super) fn mix(seed: u64, number: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

impl<'a> CallRouter<'a> {
    pub(super) fn new(source: &'a dyn CallSource, calls: &PartCalls) -> Self {
        let mut prepared = calls.borrowed.iter().flat_map(|it| &it.calls);
        Self {
            source,
            seed: calls.seed.unwrap_or_default(),
            is_resp3: prepared.find(|it| !it.is_scripted).map(|it| it.is_resp3),
            pinned_ms: calls.pin.map(|it| it.steady_ms),
            has_read_time: Cell::new(false),
            step_seed: Cell::new(0),
            commands: Cell::new(0),
            written: RefCell::default(),
            may_list: !calls.key_counts.is_empty(),
            is_stopped: Cell::new(false),
        }
    }

    /// Ends the steps. No client sees the returned error.
    pub(super) fn stop(&self, _: Stop) -> CommandError {
        self.is_stopped.set(true);
        CommandError::CROSSSLOT
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    pub(crate) fn mark(&self) -> RouterMark<'_> {
        RouterMark {
            router: self,
            calls: self.source.mark(),
            written: self.written.borrow().len(),
        }
    }

    /// The place that all keys of a command have, if there is such a one.
    pub(crate) fn place(
        &self,
        scratch: &mut Keyspace,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Option<KeyPlace>, CommandError> {
        let (mut first, mut is_common) = (None, !is_listing(command));
        for at in command.keys.indexes(args) {
            let place = self.source.place(args.arg(at), scratch);
            let place = place.map_err(|it| self.stop(it))?;
            is_common &= *first.get_or_insert(place) == place;
        }
        Ok(is_common.then_some(first.unwrap_or(KeyPlace::AtHand)))
    }

    /// Notes a command, and returns its seed.
    fn begin(&self, scratch: &Keyspace, command: &Command, args: Args<'_>) -> u64 {
        let mut written = self.written.borrow_mut();
        let is_noted = self.may_list && command.is_write();
        for at in command.keys.indexes(args).filter(|_| is_noted) {
            let (key, number) = (args.arg(at), written.len());
            let position = scratch.position_of(key);
            written.entry((position, key.into())).or_insert(number);
        }
        let number = self.commands.replace(self.commands.get() + 1);
        mix(self.step_seed.get(), number)
    }

    /// The keys at these positions that may have been written, with their positions, in order.
    pub(super) fn written_in(&self, positions: &Range<u64>) -> Vec<(u64, Key)> {
        let written = self.written.borrow();
        let bounds = (positions.start, Key::default())..(positions.end, Key::default());
        written.range(bounds).map(|it| it.0.clone()).collect()
    }

    /// Runs the step with this index. The script inputs of `ctx` have this router.
    pub(super) fn run_step(
        &self,
        ctx: &mut WriteContext<'_>,
        caller: WriteCaller,
        index: usize,
        step: &PartStep<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let (command, args) = (&*step.command, step.args);
        if self.is_stopped()
            || ctx
                .script
                .scope
                .is_some_and(|it| !it.admits_keys(command, args))
        {
            return Err(CommandError::CROSSSLOT);
        }
        ctx.random = mix(self.seed, index as u64);
        self.step_seed.set(ctx.random);
        self.commands.set(0);
        if command.runs_script() {
            return run_step(ctx, caller, step, out);
        }
        if self.place(ctx.keyspace, command, args)? == Some(KeyPlace::AtHand) {
            ctx.random = self.begin(ctx.keyspace, command, args);
            return run_step(ctx, caller, step, out);
        }
        let template = KeyCall {
            database: step.database,
            is_resp3: self.is_resp3.unwrap_or(out.protocol() == Protocol::Resp3),
            ..KeyCall::default()
        };
        out.raw(&self.dispatch(ctx, template, command, args)?.reply);
        Ok(())
    }

    /// Runs a command that is no script. `template` is a call without seed and words.
    pub(crate) fn dispatch(
        &self,
        ctx: &mut WriteContext<'_>,
        mut template: KeyCall,
        command: &Command,
        args: Args<'_>,
    ) -> Result<CallReply, CommandError> {
        template.seed = self.begin(ctx.keyspace, command, args);
        let mut routed = RoutedCommand {
            router: self,
            ctx,
            template,
            total: CallReply::default(),
        };
        let reply = routed.run(command, args);
        routed.ctx.counters.work.set(routed.total.work);
        routed.total.reply = reply?;
        Ok(routed.total)
    }
}

impl RouterMark<'_> {
    /// Lets the script start again.
    pub(crate) fn rewind(self) {
        self.router.source.rewind(self.calls);
        self.router.commands.set(0);
        let mut written = self.router.written.borrow_mut();
        written.retain(|_, number| *number < self.written);
    }

    /// Notes that the script was undone, unless all steps are repeated anyway.
    pub(crate) fn undone(self, error: &CommandError) {
        let is_repeated = matches!(error, CommandError::StepBudget | CommandError::NotServed(_));
        if !is_repeated && !self.router.is_stopped() {
            self.router.source.undone(self.calls, error);
        }
    }
}

impl RoutedCommand<'_, '_> {
    fn run(&mut self, command: &Command, args: Args<'_>) -> RoutedReply {
        match self.router.place(self.ctx.keyspace, command, args)? {
            Some(KeyPlace::AtHand) => self.run_at_hand(command, args),
            Some(KeyPlace::Called(group)) if !finds_keys(command, args) => {
                self.call(group, args.iter())
            }
            _ if is_listing(command) => self.list(command, args),
            _ => self.divide(command, args),
        }
    }

    /// Runs a command whose keys have one place.
    pub(super) fn piece(&mut self, words: &[&[u8]]) -> RoutedReply {
        let request = RequestBuf::of(words.iter().copied());
        let command = lookup_logged(request.get(0))?;
        self.run(&command, request.get(0))
    }

    pub(super) fn run_at_hand(&mut self, command: &Command, args: Args<'_>) -> RoutedReply {
        let answer = run_like(self.ctx, &self.template, command, args)?;
        self.account(answer)
    }

    pub(super) fn call<'w>(
        &mut self,
        group: GroupId,
        words: impl Iterator<Item = &'w [u8]>,
    ) -> RoutedReply {
        let call = KeyCall {
            words: words.map(<[u8]>::to_vec).collect(),
            ..self.template
        };
        let answer = self.router.source.call(group, call);
        let answer = answer.map_err(|it| self.router.stop(it))?;
        self.account(answer)
    }

    fn account(&mut self, answer: CallReply) -> RoutedReply {
        self.total.work = self.total.work.saturating_add(answer.work);
        self.total.has_changed |= answer.has_changed;
        self.total.has_removed |= answer.has_removed;
        match ReplyRef::error(&answer.reply) {
            Some(text) => Err(CommandError::composed(
                String::from_utf8_lossy(text).into_owned(),
            )),
            None => Ok(answer.reply),
        }
    }

    /// The reply that `write` encodes.
    pub(super) fn encode(&self, write: impl FnOnce(&mut Encoder<'_>)) -> Vec<u8> {
        let mut reply = Vec::new();
        write(&mut Encoder::new(&mut reply, protocol_of(&self.template)));
        reply
    }
}

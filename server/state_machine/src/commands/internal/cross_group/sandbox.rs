//! [`Sandbox`]: the surroundings of commands whose effects are thrown away.

use bailiwick_authority::authority::Authority;
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::transactions::{CallReply, KeyCall, TimePin};
use bailiwick_frame::Args;
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::{
    AccessClock, Entry, Expiry, Keyspace, NewValue, PageNeeds, Stamp, TimeShift, catch_damage,
};

use super::calls::{REHEARSAL_BYTES, run_call, run_like, with_pin};
use crate::commands::pages::{damage_refusal, hold_for_write};
use crate::commands::{
    Command, CommandError, Counters, ReadContext, ScriptInput, Scripts, WriteContext,
    lookup_logged, would_wait,
};
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::waiters::{Waiter, Waiters};

pub(super) const INPUT: ScriptInput<'static> = ScriptInput {
    is_rehearsal: true,
    ..ScriptInput::NONE
};

/// Owns everything that a [`WriteContext`] can change.
pub(super) struct Sandbox {
    pub(super) keyspace: Keyspace,
    pub(super) scripts: Scripts,
    authority: Authority,
    upstream: Upstream,
    users: ClusterTable,
    settings: ClusterTable,
    nodes: NodeNumbers,
    waiters: Waiters,
    pub(super) clock: AccessClock,
    pub(super) counters: Counters,
    /// `growth_left <= allowed_bytes`.
    growth_left: u64,
    allowed_bytes: u64,
    level: Level,
}

impl Sandbox {
    pub(super) fn new(keyspace: Keyspace, level: Level) -> Self {
        Self {
            keyspace,
            level,
            scripts: Scripts::default(),
            authority: Authority::new(GroupId(0)),
            upstream: Upstream::default(),
            users: ClusterTable::default(),
            settings: ClusterTable::default(),
            nodes: NodeNumbers::default(),
            waiters: Waiters::default(),
            clock: AccessClock::default(),
            counters: Counters::default(),
            growth_left: REHEARSAL_BYTES as u64,
            allowed_bytes: REHEARSAL_BYTES as u64,
        }
    }

    /// Adds room for arguments, which are in memory already.
    pub(super) fn allow_for<'w>(&mut self, words: impl Iterator<Item = &'w [u8]>) {
        self.allow(words.map(<[u8]>::len).sum());
    }

    pub(super) fn allow(&mut self, bytes: usize) {
        self.growth_left += bytes as u64;
        self.allowed_bytes += bytes as u64;
    }

    /// What its commands have [claimed](crate::commands::growth).
    pub(super) fn claimed_bytes(&self) -> u64 {
        self.allowed_bytes - self.growth_left
    }

    /// Runs a call as its participant would.
    pub(super) fn call(
        &mut self,
        call: &KeyCall,
        now_ms: i64,
        pin: Option<TimePin>,
    ) -> Result<CallReply, CommandError> {
        self.keyspace.raise_databases(call.database + 1);
        self.allow_for(call.words.iter().map(Vec::as_slice));
        let input = INPUT;
        let ctx = &mut self.context(now_ms, pin, &input);
        with_pin(ctx, pin, |ctx| run_call(ctx, call))
    }

    /// Like [`Sandbox::call`] without a pin, for a call that is parsed. Also returns the pages that it
    /// has needed, which stay in memory while they are held. Blocks.
    pub(super) fn run(
        &mut self,
        call: &KeyCall,
        (command, args): (&Command, Args<'_>),
        now_ms: i64,
    ) -> Result<(CallReply, Vec<PageNeeds>), CommandError> {
        self.allow_for(args.iter());
        let input = INPUT;
        let ctx = &mut WriteContext {
            database: call.database,
            random: call.seed,
            ..self.context(now_ms, None, &input)
        };
        let held = hold_for_write(ctx, command, args);
        let run =
            held.and_then(|held| Ok((catch_damage(|| run_like(ctx, call, command, args))?, held)));
        let (answer, held) = run.map_err(|error| damage_refusal(&error))?;
        Ok((answer?, held))
    }

    /// Whether a waiter, all of whose keys are here, would find nothing and change nothing.
    pub(super) fn would_wait(&mut self, waiter: &Waiter, now_ms: i64) -> bool {
        let (input, request) = (INPUT, waiter.request());
        let ctx = self.context(now_ms, None, &input);
        let reader = ReadContext {
            database: waiter.database,
            may_wait: true,
            touch: false,
            counters: &Counters::default(),
            ..ctx.reader()
        };
        lookup_logged(request).is_ok_and(|it| would_wait(&reader, &it, request).is_some())
    }

    pub(super) fn context<'a>(
        &'a mut self,
        now_ms: i64,
        pin: Option<TimePin>,
        script: &'a ScriptInput<'a>,
    ) -> WriteContext<'a> {
        WriteContext {
            keyspace: &mut self.keyspace,
            authority: &mut self.authority,
            upstream: &mut self.upstream,
            scripts: &mut self.scripts,
            users: &mut self.users,
            settings: &mut self.settings,
            nodes: &mut self.nodes,
            database: 0,
            // The time of a replica may be before the pin, but that of the attempt is not.
            now_ms: pin.map_or(now_ms, |it| it.steady_ms.max(now_ms)),
            level: self.level,
            random: 0,
            clock: &self.clock,
            counters: &self.counters,
            waiters: &mut self.waiters,
            may_wait: false,
            is_scripted: false,
            script,
            is_proxied: false,
            lacks_memory: false,
            growth_left: &mut self.growth_left,
            is_tiered: false,
        }
    }
}

/// Copies entries into a scratch keyspace.
pub(super) fn load(scratch: &mut Keyspace, entries: &[(usize, Entry)], shift: TimeShift) {
    for (database, entry) in entries {
        let entry = shift.entry(entry);
        let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
        scratch.raise_databases(database + 1);
        let is_there = scratch.restore(
            *database,
            entry.key(),
            NewValue::Same(&entry),
            expiry,
            Stamp::default(),
        );
        assert!(is_there, "a new keyspace takes every key");
    }
}

//! `redis.call` and `redis.pcall`: a script runs a command.
//!
//! The command runs at the script's position in the log, and sees the script's earlier writes. It
//! is checked like a client's command: it must exist and be allowed in scripts, and the group must
//! serve its keys. A key of another group aborts the script, even if it catches errors.
//!
//! Reads must return the same on every replica. Key listings use a deterministic order
//! (`listing.rs`), random choices come from the entry's seed, the memory of a key is computed from
//! its content, and node-local values (INFO, access times) come from the client's node
//! (`answers.rs`). Published messages are collected, and the leader sends them once the entry is
//! applied; a script that is undone publishes nothing.
//!
//! **Time** is frozen during a script. It strictly increases from one logged script to the next,
//! within and across entries ([`Scripts`](super::Scripts)). Under the hold of a transaction across
//! groups, it increases only among scripts that share the held keys.

use bailiwick_authority::authority::{Authority, NotServed, Place};
use bailiwick_authority::transactions::KeyCall;
use bailiwick_frame::{Args, Encoder, KnownError, Protocol};
use bailiwick_ids::{Feature, Level};

use super::context::{Access, Ended, ScriptContext};
use super::node_calls::{answer_to, belongs_into_log, end_by_question, is_debug, run_node_command};
use super::run::calls_of;
use super::{listing, released};
use crate::commands::growth::ELEMENT_BYTES;
use crate::commands::internal::block::asks_to_wait;
use crate::commands::internal::cross_group::{CallRouter, is_listing};
use crate::commands::redis::memory_usage::estimated_usage;
use crate::commands::table::levels;
use crate::commands::table::registry::{find, lookup};
use crate::commands::{
    Command, CommandError, CommandRef, Counters, Flag, Handler, Keys, NO_MIGRATE, NodeCommand,
    Outcome, ReadContext, WriteCaller, WriteContext, check_writable, events, not_served_of, pages,
};

const UNKNOWN: CommandError = CommandError::text("ERR Unknown Redis command called from script");
const WRONG_ARITY: CommandError =
    CommandError::text("ERR Wrong number of args calling Redis command from script");
pub(super) const NOT_ALLOWED: CommandError =
    CommandError::text("ERR This Redis command is not allowed from script");
pub(super) const TOO_LONG: CommandError = CommandError::text(bailiwick_lua::ARGUMENTS_TOO_LONG);
pub(super) const READ_ONLY: CommandError =
    CommandError::text("ERR Write commands are not allowed from read-only scripts.");

pub(crate) const CALL_REPLY_TOO_LONG: CommandError =
    CommandError::text("ERR The reply of a command called from script is too long");
const REPLY_LEFT_OUT: CommandError = CommandError::text(
    "UNCERTAIN A command called from script was executed, but its reply is too long",
);

/// Size from which the reply of a read is only measured at first, so that one that is too long takes
/// no memory.
const MEASURED_FROM_BYTES: usize = 16 << 20;
/// Room behind a measured reply, so that its buffer need not grow.
const MEASURED_SLACK_BYTES: usize = 128;
const REPEATED_BYTES: usize = 64 << 20;

/// Reason why a command did not run, or failed.
enum Failure {
    /// The script receives this error.
    Error(CommandError),
    /// The script is aborted.
    End,
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Self::Error(error)
    }
}

/// Whether the script's user may run a command; `None` if there is no such command.
pub(super) fn is_permitted(running: &ScriptContext<'_, '_>, args: Args<'_>) -> Option<bool> {
    if is_too_new(args, running.level) {
        return None;
    }
    match (lookup(args), running.input.limits) {
        (Err(error), _) if is_unknown(&error) => None,
        (Ok(command), Some(limits)) => Some(limits.check(running, command, args).is_ok()),
        _ => Some(true),
    }
}

/// Runs a command, and returns its work; `None` if it aborts the script instead.
pub(super) fn run(
    running: &mut ScriptContext<'_, '_>,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Option<u64> {
    take_work(&running.access);
    match execute(running, args, reply) {
        Ok(()) => {}
        Err(Failure::Error(error)) => {
            reply.clear();
            Encoder::new(reply, running.protocol).error(&error.to_string());
        }
        Err(Failure::End) => return None,
    }
    Some(take_work(&running.access))
}

fn take_work(access: &Access<'_, '_>) -> u64 {
    access.counters().map_or(0, |it| it.work.take())
}

fn execute(
    running: &mut ScriptContext<'_, '_>,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Result<(), Failure> {
    let counters = match &running.access {
        Access::Write(context) if context.counters.damage.is_on() => context.counters,
        _ => return execute_call(running, args, reply),
    };
    counters.damage.begin_call();
    let outcome = match counters.damage.failure() {
        Some(_) => Err(Failure::End),
        None => execute_call(running, args, reply),
    };
    // The script is undone, since it cannot know what is missing.
    let Some(error) = counters.damage.failure() else {
        return outcome;
    };
    running.ended = Some(Ended::Damaged(error));
    Err(Failure::End)
}

fn execute_call(
    running: &mut ScriptContext<'_, '_>,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Result<(), Failure> {
    let calls = calls_of(&running.access);
    let command = match admitted(running, args) {
        Ok(Some(command)) => command,
        Ok(None) => return Err(Failure::End),
        Err(error) => {
            if let Some(calls) = calls {
                calls.reject(find(args.arg(0)), &error);
            }
            return Err(error.into());
        }
    };
    if let Some(calls) = calls {
        calls.show(command, running.database, args);
        if command.has(Flag::Readonly) {
            let keys = command.keys.indexes(args);
            calls.read(keys.map(|index| args.arg(index)));
        }
    }
    let answer = answer_to(running, command, args);
    let mut run = || match command.handler {
        _ if answer.is_some() => {
            reply.extend(answer.iter().flatten());
            Ok(())
        }
        Handler::Node(which) => run_node_command(running, which, args, reply),
        _ => match running.input.calls {
            Some(router) => run_routed(running, router, &command, args, reply)
                .inspect_err(|error| end_by_shortage(running, error)),
            None => run_bounded(running, &command, args, reply),
        },
    };
    let outcome = match calls {
        Some(calls) => calls.run(command, run),
        None => run(),
    };
    if outcome.is_err() && running.input.calls.is_some_and(CallRouter::is_stopped) {
        running.ended = Some(Ended::Several);
        return Err(Failure::End);
    }
    // A script that went on without this reply would lose the jobs that it has taken.
    if running.level.has(Feature::REPLY_BUDGETS)
        && running.input.calls.is_none()
        && (outcome.as_ref()).is_err_and(|it| *it == CALL_REPLY_TOO_LONG || *it == REPLY_LEFT_OUT)
    {
        running.ended = Some(Ended::LongReply);
        return Err(Failure::End);
    }
    // SORT finds keys by itself.
    if let Err(CommandError::NotServed(not_served)) = outcome {
        running.ended = Some(Ended::NotServed(*not_served));
        return Err(Failure::End);
    }
    Ok(outcome?)
}

/// The command that the arguments name, if it may run here and now; `None` if it ends the script.
fn admitted(
    running: &mut ScriptContext<'_, '_>,
    args: Args<'_>,
) -> Result<Option<CommandRef>, CommandError> {
    if is_too_new(args, running.level) {
        return Err(UNKNOWN);
    }
    let command = known(args)?;
    if running.level < command.since() {
        return Err(UNKNOWN);
    }
    let is_released = running.level.lacks(Feature::SCRIPT_API_7_2);
    if running.level.lacks(Feature::LEVEL_8_COMMANDS)
        && !released::takes(&command, args.len(), running.level)
    {
        return Err(WRONG_ARITY);
    }
    if let Some(limits) = running.input.limits {
        limits.check(running, command, args)?;
    }
    if is_released && matches!(command.handler, Handler::Node(NodeCommand::Migrate)) {
        let end = end_by_keys(running, &released::MIGRATE, args)?;
        running.ended = Some(end.ok_or(NO_MIGRATE)?);
        return Ok(None);
    }
    check_allowed(running, &command, args)?;
    if running.is_trial() && belongs_into_log(running, command) {
        running.ended = Some(Ended::Logged);
        return Ok(None);
    }
    let end = match command.handler {
        Handler::Node(_) => None,
        _ => end_by_keys(running, &command, args)?,
    };
    let end = match end {
        None => end_by_question(running, command, args)?,
        end => end,
    };
    if end.is_some() {
        running.ended = end;
        return Ok(None);
    }
    Ok(Some(command))
}

/// Whether a script may call this.
fn check_allowed(
    running: &ScriptContext<'_, '_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), CommandError> {
    let is_released = running.level.lacks(Feature::SCRIPT_API_7_2);
    let is_refused = match is_released {
        true => command.has(Flag::Noscript) || released::refuses(command),
        false => command.has(Flag::Noscript) && !is_debug(command),
    };
    if is_refused {
        return Err(NOT_ALLOWED);
    }
    if command.is_write() && !running.may_write {
        return Err(READ_ONLY);
    }
    if command.has(Flag::Denyoom) && !running.may_grow {
        return Err(CommandError::OUT_OF_MEMORY);
    }
    if running.level.lacks(Feature::SCRIPT_API_8) && asks_to_wait(command, args) {
        return Err(no_waiting(args.arg(0)));
    }
    Ok(())
}

fn no_waiting(name: &[u8]) -> CommandError {
    CommandError::composed(format!(
        "ERR {} command is not allowed with BLOCK option from scripts",
        String::from_utf8_lossy(name)
    ))
}

fn known(args: Args<'_>) -> Result<CommandRef, CommandError> {
    let known = lookup(args).map_err(|error| match is_unknown(&error) {
        true => UNKNOWN,
        false => WRONG_ARITY,
    })?;
    match known.handler {
        Handler::Container => Err(WRONG_ARITY),
        _ => Ok(known),
    }
}

/// Whether builds of this level do not know the command, and so would not check its arity either.
fn is_too_new(args: Args<'_>, level: Level) -> bool {
    let is_newer = |name| levels::is_newer(name, args.get(1), level);
    level.lacks(Feature::LEVEL_7_COMMANDS) && released::lacks(args, level)
        || args.get(0).is_some_and(is_newer)
}

fn is_unknown(error: &CommandError) -> bool {
    error.is(KnownError::UnknownName)
}

/// Checks whether the keys of a command abort the script.
fn end_by_keys(
    running: &mut ScriptContext<'_, '_>,
    command: &Command,
    args: Args<'_>,
) -> Result<Option<Ended>, CommandError> {
    let authority: &Authority = match &running.access {
        Access::Write(context) => context.authority,
        Access::Read(context) => context.authority,
        Access::Nothing => return Err(NOT_ALLOWED),
    };
    let scope = running.input.scope;
    if scope.is_none()
        && let Some(end) = end_by_readers(running, authority, command, args)?
    {
        return Ok(Some(end));
    }
    if authority.serves_all() && scope.is_none() || command.keys.are_hidden_at(running.level, args)
    {
        return Ok(None);
    }
    if running.level.has(Feature::TRANSACTION_CALLS) && is_listing(command) {
        match scope {
            None => {
                return Ok(Some(Ended::NotServed(NotServed::Scattered {
                    key: Vec::new(),
                })));
            }
            Some(_) if running.input.calls.is_some() => return Ok(None),
            Some(scope) if scope.ask_for_all_keys() => return Ok(Some(Ended::Several)),
            Some(_) => {}
        }
    }
    if command.keys == Keys::None {
        // A script can store the text, so it belongs to the level. " script: ..." is appended to it.
        let name = command.name;
        return Err(CommandError::composed(
            match running.level.has(Feature::UNDECLARED_KEY_ADVICE) {
                true => format!(
                    "ERR '{name}' is not allowed in scripts while keys are in several groups; send it as a \
                 command of its own, or in MULTI."
                ),
                false => {
                    format!(
                        "ERR '{name}' concerns the keys of all groups, of which a script sees one"
                    )
                }
            },
        ));
    }
    let mut keys = command.keys.indexes(args).map(|index| args.arg(index));
    if let Some(scope) = scope {
        return Ok((!scope.admits_keys(command, args)).then_some(Ended::Several));
    }
    Ok(match not_served_of(authority, command, args) {
        Some(NotServed::Gone { .. })
            if running.is_at_home && running.level.lacks(Feature::TRANSACTIONS_ACROSS_GROUPS) =>
        {
            Some(Ended::Several)
        }
        // Otherwise the script may belong to that other group as a whole.
        Some(NotServed::Gone { .. })
            if running.level.has(Feature::TRANSACTIONS_ACROSS_GROUPS)
                && (running.is_at_home
                    || command
                        .keys
                        .indexes(args)
                        .any(|at| authority.place(args.arg(at)) == Place::Here)) =>
        {
            let is_homeless = |key| command.is_write() && authority.homeless(key).is_some();
            let key = keys.find(|key| authority.place(key) != Place::Here || is_homeless(key));
            let key = key.unwrap_or_default().to_vec();
            Some(Ended::NotServed(NotServed::Scattered { key }))
        }
        Some(not_served) => Some(Ended::NotServed(not_served)),
        None => {
            running.is_at_home |= command.keys.indexes(args).next().is_some();
            None
        }
    })
}

/// Keeps a script from changing `FRESH` keys of which their readers were not told. It runs again as
/// a transaction, which names them.
fn end_by_readers(
    running: &ScriptContext<'_, '_>,
    authority: &Authority,
    command: &Command,
    args: Args<'_>,
) -> Result<Option<Ended>, CommandError> {
    let (policies, is_keyless) = (authority.policies(), command.keys == Keys::None);
    let Access::Write(context) = &running.access else {
        return Ok((is_keyless && authority.is_of_copy()).then_some(Ended::Several));
    };
    // A batch of a Redis master is announced as a change of all keys.
    if !policies.has_readers() || !command.is_write() || context.keyspace.ignores_expiry {
        return Ok(None);
    }
    if is_keyless && policies.all_readers().any(|(_, it)| it.is_fresh) {
        return Err(CommandError::composed(format!(
            "ERR '{}' may change the keys of a FRESH prefix; call it outside of a script",
            command.name
        )));
    }
    let is_declared = |key: &[u8]| {
        running.terms.is_some_and(|terms| {
            let mut declared = Keys::counted(2).indexes(terms.request);
            declared.any(|at| terms.request.arg(at) == key)
        })
    };
    let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
    let key = keys.find(|key| {
        policies.is_fresh(key) && authority.place(key) == Place::Here && !is_declared(key)
    });
    Ok(key.map(|key| Ended::NotServed(NotServed::Scattered { key: key.to_vec() })))
}

/// Runs a command of a rehearsed script. Quotas are judged here, for the undivided command.
#[inline(never)]
fn run_routed(
    running: &mut ScriptContext<'_, '_>,
    router: &CallRouter<'_>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Outcome {
    let Access::Write(context) = &mut running.access else {
        return Err(NOT_ALLOWED);
    };
    if command.is_write() {
        check_writable(context.upstream.mode, command)?;
        running.may_grow = true;
        // A rehearsal loads the marks of full prefixes with the keys.
        router.place(context.keyspace, command, args)?;
        running.overdraft.before(context, command, args)?;
    }
    let template = KeyCall {
        database: running.database,
        is_resp3: running.protocol == Protocol::Resp3,
        is_scripted: true,
        ..KeyCall::default()
    };
    let answer = router.dispatch(context, template, command, args)?;
    if answer.has_changed {
        running
            .overdraft
            .after(context, command, args, answer.has_removed);
    }
    if !command.is_write() && answer.reply.len() > running.input.memory().text_bytes() {
        return Err(CALL_REPLY_TOO_LONG);
    }
    *reply = answer.reply;
    Ok(())
}

fn end_by_shortage(running: &mut ScriptContext<'_, '_>, error: &CommandError) {
    match error {
        CommandError::NoRoom | CommandError::NoRoomForRest => running.ended = Some(Ended::NoRoom),
        CommandError::Full(prefix) => running.ended = Some(Ended::Full(prefix.clone())),
        _ => {}
    }
}

/// Claims memory for the words of a script's command, which the script's entry does not carry.
#[inline]
pub(crate) fn claim_words(
    ctx: &mut WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
) -> Outcome {
    match command.may_grow() && ctx.is_growth_limited() {
        true => ctx.claim(args.iter().map(|word| word.len() + ELEMENT_BYTES).sum()),
        false => Ok(()),
    }
}

fn run_bounded(
    running: &mut ScriptContext<'_, '_>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let is_logged = matches!(running.access, Access::Write(_));
    let read_bytes = (!is_logged || running.level.has(Feature::MEMORY_BUDGETS))
        .then(|| running.input.memory().text_bytes());
    let (chance, protocol) = (running.chance.get(), running.protocol);
    bound_reply(command, read_bytes, protocol, reply, |out| {
        running.chance.set(chance);
        run_keyspace_command(running, command, args, out)
    })
}

/// Runs a command unless its reply is too long; a read may run twice. The limits are fixed, so that
/// all replicas agree. Without `read_bytes`, the limit for reads, there are none.
#[inline]
pub(crate) fn bound_reply(
    command: &Command,
    read_bytes: Option<usize>,
    protocol: Protocol,
    reply: &mut Vec<u8>,
    mut run: impl FnMut(&mut Encoder<'_>) -> Outcome,
) -> Outcome {
    let (first_bytes, max_bytes) = match read_bytes {
        Some(bytes) if !command.is_write() => (MEASURED_FROM_BYTES, bytes),
        Some(_) if command.has(Flag::RepeatsValues) => (REPEATED_BYTES, REPEATED_BYTES),
        _ => (usize::MAX, usize::MAX),
    };
    let out = &mut Encoder::limited(reply, protocol, &first_bytes);
    run(out)?;
    // Not `is_cut`: the buffer may have had room from an earlier call.
    let bytes = out.position();
    if bytes > max_bytes {
        return Err(match command.is_write() {
            true => REPLY_LEFT_OUT,
            false => CALL_REPLY_TOO_LONG,
        });
    }
    if !out.is_cut() {
        return Ok(());
    }
    assert!(
        !command.is_write(),
        "no memory for {bytes} bytes of a script"
    );
    *reply = Vec::with_capacity(bytes + MEASURED_SLACK_BYTES);
    run(&mut Encoder::new(reply, protocol))
}

fn run_keyspace_command(
    running: &mut ScriptContext<'_, '_>,
    command: &Command,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let (database, chance) = (running.database, &running.chance);
    match (&mut running.access, command.handler) {
        (Access::Write(context), Handler::Write(handler)) => {
            let call = WriteCaller::Script.admit(context, command, handler)?;
            running.may_grow = true;
            let claimed = claim_words(context, command, args);
            let before = (context.database, context.may_wait);
            (context.database, context.may_wait, context.is_scripted) = (database, false, true);
            let outcome = noted(context.counters, command, args, || {
                claimed.and_then(|()| running.overdraft.run(context, call, args, out))
            });
            (context.database, context.may_wait) = before;
            context.is_scripted = false;
            outcome.inspect_err(|error| end_by_shortage(running, error))
        }
        (Access::Write(context), Handler::Read(handler)) => {
            let context = ReadContext {
                database,
                chance: Some(chance),
                may_wait: false,
                is_scripted: true,
                ..context.reader()
            };
            match listing::replacement(command) {
                Some(replacement) => replacement(&context, args, out),
                None if command.has(Flag::Estimated) => estimated_usage(&context, args, out),
                None => pages::run_read(&context, command, handler, args, out),
            }
        }
        (Access::Read(context), Handler::Read(handler)) => {
            let context = ReadContext {
                database,
                may_wait: false,
                is_scripted: true,
                ..**context
            };
            // A cursor from a trial run must also be valid in a logged run.
            let is_trial = running.terms.is_some_and(|terms| terms.is_trial);
            let replacement = listing::replacement(command).filter(|_| is_trial);
            pages::run_read(&context, command, replacement.unwrap_or(handler), args, out)
        }
        _ => Err(NOT_ALLOWED),
    }
}

/// Runs a command, and attributes its key changes to it rather than to the script.
fn noted(
    counters: &Counters,
    command: &Command,
    args: Args<'_>,
    run: impl FnOnce() -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let key_changes = &counters.key_changes;
    if !key_changes.is_on() {
        return run();
    }
    let from = key_changes.len();
    let outcome = run();
    events::name(command, args, key_changes, from);
    outcome
}

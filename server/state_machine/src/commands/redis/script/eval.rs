//! EVAL, EVALSHA, their read-only forms, and SCRIPT.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_lua::Call;
use bailiwick_lua::Job;
use bailiwick_lua::flags::{ALLOW_OOM, NO_WRITES};
use bailiwick_lua::hex;
use bailiwick_lua::{Digest, ScriptSource, SourceKind};

use super::context::Access;
use super::run::{self, Name, RunOptions};
use super::store::digest_of;
use super::texts::script_digest;
use super::{ScriptInput, flags};
use crate::commands::flags::{ALLOW_BUSY, KEEPS_KEYS, MOVABLEKEYS, NOSCRIPT, READONLY, STALE};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, Family, FanOut, Flag, Group,
    Keys, NodeCommand, Outcome, Pages, ReadContext, Returns, Split, WriteContext, is_option, parse,
};

pub(super) const NO_SCRIPT: CommandError =
    CommandError::text("NOSCRIPT No matching script. Please use EVAL.");
const FLUSH_OPTIONS: CommandError =
    CommandError::text("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
/// The error for SCRIPT DEBUG, which needs Redis's debugger.
const NO_DEBUGGER: CommandError =
    CommandError::text("ERR SCRIPT DEBUG is not supported: scripts run on all replicas at once");

/// Flags of all commands that run a script.
pub(super) const RUNS: u64 =
    NOSCRIPT | STALE | Flag::SkipMonitor as u64 | Flag::NoMandatoryKeys as u64 | MOVABLEKEYS;

const EVAL: Family = Family {
    arity: -3,
    flags: RUNS,
    categories: Category::Scripting as u32,
    keys: Keys::counted(2),
    group: Group::Scripting,
    since: "2.6.0",
    complexity: "Depends on the script that is executed.",
    fan_out: FanOut::Anywhere,
    split: Split::Never,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "eval",
        summary: "Executes a Lua script.",
        syntax: "script numkeys [key [key ...]] [arg [arg ...]]",
        ..EVAL.write(Change::Any, Returns::Script, Pages::Unknown, eval)
    },
    Command {
        name: "evalsha",
        summary: "Executes a Lua script that is known by its SHA-1.",
        syntax: "sha1 numkeys [key [key ...]] [arg [arg ...]]",
        ..EVAL.write(Change::Any, Returns::Script, Pages::Unknown, evalsha)
    },
    Command {
        name: "eval_ro",
        flags: RUNS | READONLY,
        since: "7.0.0",
        summary: "Executes a Lua script that only reads.",
        syntax: "script numkeys [key [key ...]] [arg [arg ...]]",
        ..EVAL.read(Returns::Script, Pages::Unknown, eval_ro)
    },
    Command {
        name: "evalsha_ro",
        flags: RUNS | READONLY,
        since: "7.0.0",
        summary: "Executes a Lua script that only reads and is known by its SHA-1.",
        syntax: "sha1 numkeys [key [key ...]] [arg [arg ...]]",
        ..EVAL.read(Returns::Script, Pages::Unknown, evalsha_ro)
    },
    Command {
        name: "script",
        group: Group::Scripting,
        since: "2.6.0",
        summary: "Looks after scripts.",
        ..DEFAULT.container(SUBCOMMANDS)
    },
];

const SUB: Family = Family {
    flags: NOSCRIPT,
    categories: Category::Scripting as u32,
    group: Group::Scripting,
    since: "2.6.0",
    parent: "script",
    fan_out: FanOut::Everywhere,
    effects: EffectRule::None,
    ..DEFAULT
};

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "debug",
        arity: 3,
        since: "3.2.0",
        summary: "Is refused: there is no debugger.",
        syntax: "<YES | SYNC | NO>",
        fan_out: FanOut::Anywhere,
        ..SUB.read(Returns::Short, Pages::None, debug)
    },
    Command {
        name: "exists",
        arity: -3,
        complexity: "O(N) where N is the number of SHA-1s",
        summary: "Tells which scripts are known.",
        syntax: "sha1 [sha1 ...]",
        tips: &[
            "request_policy:all_shards",
            "response_policy:agg_logical_and",
        ],
        ..SUB.read(Returns::Short, Pages::None, exists)
    },
    Command {
        name: "flush",
        arity: -2,
        complexity: "O(N) where N is the number of scripts",
        summary: "Forgets all scripts.",
        syntax: "[ASYNC | SYNC]",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..SUB.write(Change::Removes, Returns::Short, Pages::None, flush)
    },
    SUB.help("5.0.0"),
    Command {
        name: "kill",
        arity: 2,
        flags: NOSCRIPT | ALLOW_BUSY,
        summary: "Ends the script that runs, if it only reads.",
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        ..SUB.node(NodeCommand::ScriptKill)
    },
    Command {
        name: "load",
        arity: 3,
        flags: NOSCRIPT | STALE | KEEPS_KEYS,
        complexity: "O(N) where N is the length of the script",
        summary: "Remembers a script without executing it.",
        syntax: "script",
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..SUB.write(Change::Any, Returns::Short, Pages::None, load)
    },
];

/// Parses the arguments after the script's name.
pub(super) fn parse_keys(args: Args<'_>) -> Result<Call<'_>, CommandError> {
    let keys = parse::integer(args.arg(2))?;
    if keys > args.len() as i64 - 3 {
        let text = "ERR Number of keys can't be greater than number of args";
        return Err(CommandError::text(text));
    }
    let Ok(keys) = usize::try_from(keys) else {
        return Err(CommandError::text("ERR Number of keys can't be negative"));
    };
    let all = args.from(3);
    Ok(Call {
        request: args,
        keys: all.before(keys),
        arguments: all.from(keys),
    })
}

fn eval(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let call = parse_keys(args)?;
    let digest = script_digest(args.arg(1));
    run_script(ctx, digest, args.arg(1), &call, out)
}

fn evalsha(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let digest = parse_digest(args.arg(1)).ok_or(NO_SCRIPT)?;
    let call = parse_keys(args)?;
    let text = ctx.scripts.get(&digest).ok_or(NO_SCRIPT)?;
    run_script(ctx, digest, &text, &call, out)
}

fn eval_ro(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let call = parse_keys(args)?;
    let digest = script_digest(args.arg(1));
    read_script(ctx, digest, args.arg(1), &call, out)
}

fn evalsha_ro(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let digest = parse_digest(args.arg(1)).ok_or(NO_SCRIPT)?;
    let call = parse_keys(args)?;
    let text = ctx.scripts.text(&digest).ok_or(NO_SCRIPT)?;
    read_script(ctx, digest, text, &call, out)
}

/// The values of hexadecimal digits; 255 for other bytes.
static DIGITS: [u8; 256] = {
    let (mut digits, mut byte) = ([u8::MAX; 256], 0);
    while byte < digits.len() {
        if let Some(value) = (byte as u8 as char).to_digit(16) {
            digits[byte] = value as u8;
        }
        byte += 1;
    }
    digits
};

/// The SHA-1 that is written in hexadecimal digits.
pub(super) fn parse_digest(text: &[u8]) -> Option<Digest> {
    let mut digest = Digest::default();
    if text.len() != 2 * digest.len() {
        return None;
    }
    let mut all_bits = 0;
    for (byte, &[high, low]) in digest.iter_mut().zip(text.as_chunks().0) {
        let (high, low) = (DIGITS[usize::from(high)], DIGITS[usize::from(low)]);
        all_bits |= high | low;
        *byte = high << 4 | low;
    }
    (all_bits < 16).then_some(digest)
}

/// A script that can be compiled, and whether it may write.
pub(super) fn compiled<'a>(
    digest: Digest,
    text: &'a [u8],
    level: Level,
    input: &ScriptInput<'_>,
) -> Result<(ScriptSource<'a>, Option<u32>), CommandError> {
    let (body, flags) = flags::of_script(text, level)?;
    let source = ScriptSource {
        kind: SourceKind::Script,
        digest,
        body,
    };
    bailiwick_lua::compile(source, level, input.memory()).map_err(|problem| {
        let text = format!("ERR Error compiling script (new function): {problem}");
        CommandError::composed(text)
    })?;
    Ok((source, flags))
}

fn run_script(
    ctx: &mut WriteContext<'_>,
    digest: Digest,
    text: &[u8],
    call: &Call<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (source, flags) = compiled(digest, text, ctx.level, ctx.script)?;
    if ctx.script.is_read_only && flags.is_some_and(|flags| flags & NO_WRITES == 0) {
        return Err(CANNOT_WRITE);
    }
    flags::check_memory(flags, ctx.lacks_memory)?;
    let terms = RunOptions {
        request: call.request,
        name: Name::Script(&digest),
        may_write: flags.is_none_or(|flags| flags & NO_WRITES == 0),
        may_grow: !ctx.lacks_memory || flags.is_some(),
        allows_oom: flags.is_some_and(|flags| flags & ALLOW_OOM != 0),
        is_trial: false,
        is_at_home: !call.keys.is_empty(),
    };
    let job = Job::Script(source, call);
    let outcome = run::run(Access::Write(ctx), &job, &terms, out);
    if !matches!(
        outcome,
        Err(CommandError::NotServed(_) | CommandError::StepBudget)
    ) {
        ctx.scripts.note_use(digest, text);
    }
    outcome
}

fn read_script(
    ctx: &ReadContext<'_>,
    digest: Digest,
    text: &[u8],
    call: &Call<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (source, flags) = compiled(digest, text, ctx.level, ctx.script)?;
    if flags.is_some_and(|flags| flags & NO_WRITES == 0) {
        return Err(CANNOT_WRITE);
    }
    let terms = RunOptions {
        request: call.request,
        name: Name::Script(&digest),
        may_write: false,
        may_grow: true,
        allows_oom: false,
        is_trial: false,
        is_at_home: !call.keys.is_empty(),
    };
    let job = Job::Script(source, call);
    run::run(Access::Read(ctx), &job, &terms, out)
}

/// The error for a read-only call of a script that is declared to write.
pub(super) const CANNOT_WRITE: CommandError =
    CommandError::text("ERR Can not execute a script with write flag using *_ro command.");

fn load(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let text = args.arg(2);
    let digest = digest_of(text);
    compiled(digest, text, ctx.level, ctx.script)?;
    ctx.scripts.load(digest, text);
    out.bulk(hex(&digest).as_bytes());
    Ok(())
}

fn exists(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(args.len() - 2);
    for digest in args.iter().skip(2) {
        let is_known = parse_digest(digest).is_some_and(|digest| ctx.scripts.contains(&digest));
        out.integer(is_known.into());
    }
    Ok(())
}

/// Checks the options of SCRIPT FLUSH.
///
/// # Errors
/// They are not those of Redis.
pub fn check_script_flush(args: Args<'_>) -> Outcome {
    match args.len() {
        2 => Ok(()),
        3 if is_option(args, 2, "async") || is_option(args, 2, "sync") => Ok(()),
        _ => Err(FLUSH_OPTIONS),
    }
}

fn flush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    check_script_flush(args)?;
    // While the root group has all keys, only it gets the command. Its leader passes the generation on.
    match ctx.level.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
        && ctx.authority.groups().any(|(id, _)| id != GroupId(0))
    {
        true => ctx.scripts.raise_generation(ctx.scripts.generation() + 1),
        false => ctx.scripts.flush(),
    }
    out.ok();
    Ok(())
}

fn debug(_: &ReadContext<'_>, _: Args<'_>, _: &mut Encoder<'_>) -> Outcome {
    Err(NO_DEBUGGER)
}

//! The internal commands with which nodes copy scripts and libraries from one group to another.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Level;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::eval::parse_digest;
use super::functions::{dump_libraries, restore};
use super::store::Scripts;
use super::{flags, payload};
use crate::commands::flags::{INTERNAL, LEVEL_7, LEVEL_8, READONLY, WRITE};
use crate::commands::{
    Change, Command, DEFAULT, FanOut, Group, Handler, Keys, Outcome, Pages, ReadContext, Returns,
    WriteContext, is_option, lookup_logged,
};

/// Size of the version and the checksum with which a dump ends.
const TRAILER_BYTES: usize = 10;

pub(crate) static COMMANDS: &[Command] = &[
    // sha1 -> the text of the script, or null.
    DEFAULT.with(LEVEL_7).query("_scripttext", 2, script_text),
    // -> the reply of FUNCTION DUMP, which itself is not served while a prefix is frozen.
    Command {
        name: "_libraries",
        arity: 1,
        flags: INTERNAL | READONLY | LEVEL_8,
        ..DEFAULT.read(Returns::Part, Pages::None, |ctx, _, out| {
            out.bulk(&dump_libraries(ctx.scripts));
            Ok(())
        })
    },
    // library -> the time of its last FUNCTION DELETE, or null if this replica remembers none.
    Command {
        name: "_deletedat",
        arity: 2,
        flags: INTERNAL | READONLY | LEVEL_8,
        ..DEFAULT.read(Returns::Part, Pages::None, |ctx, args, out| {
            match ctx.scripts.removals.libraries.time_ms(args.arg(1)) {
                Some(time_ms) => out.integer(time_ms),
                None => out.null(),
            }
            Ok(())
        })
    },
    // digest dump FLUSH -> OK, as for FUNCTION RESTORE; 0 if the present dump has another digest.
    Command {
        name: "_setlibraries",
        arity: 4,
        flags: INTERNAL | WRITE | LEVEL_7,
        group: Group::Scripting,
        ..DEFAULT.write(
            Change::Removes,
            Returns::Short,
            Pages::None,
            compare_and_restore,
        )
    },
];

/// A digest of the libraries in a reply of FUNCTION DUMP, whichever version has written it.
#[must_use]
pub fn digest_of_dump(dump: &[u8]) -> [u8; 8] {
    xxh3_64(&dump[..dump.len().saturating_sub(TRAILER_BYTES)]).to_le_bytes()
}

/// How a request names the script that it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptCall {
    Text,
    Digest,
    Function,
}

/// Whether a request is `EVALSHA` or `EVALSHA_RO`, by its name alone, which is cheaper than a lookup.
#[must_use]
#[inline]
pub fn calls_by_digest(args: Args<'_>) -> bool {
    let start = args.get(0).and_then(|name| name.get(..7));
    start.is_some_and(|it| it.eq_ignore_ascii_case(b"evalsha"))
}

impl Command {
    /// `None` if it is not `EVAL`, `EVALSHA`, `FCALL` or a read-only form of these.
    #[must_use]
    pub fn script_call(&self) -> Option<ScriptCall> {
        match self.name {
            "eval" | "eval_ro" => Some(ScriptCall::Text),
            "evalsha" | "evalsha_ro" => Some(ScriptCall::Digest),
            "fcall" | "fcall_ro" => Some(ScriptCall::Function),
            _ => None,
        }
    }

    /// The SHA-1 of the script that a request calls by that name.
    #[must_use]
    pub fn script_name<'a>(&self, args: Args<'a>) -> Option<&'a [u8]> {
        // The rights of a limited user come first: `_AS user rules`.
        let has_rights = matches!(self.name, "_as" | "_as_ro");
        let args = args.from(if has_rights { 3 } else { 0 });
        args.get(1).filter(|_| calls_by_digest(args))
    }

    /// Whether a request is `FCALL` or `FCALL_RO`, also within an internal command.
    #[must_use]
    pub fn calls_function(&self, args: Args<'_>) -> bool {
        let Keys::Inner { at } = self.keys else {
            return self.name.starts_with("fcall");
        };
        let inner = args.from(at.into());
        !inner.is_empty() && lookup_logged(inner).is_ok_and(|it| it.calls_function(inner))
    }

    /// The SHA-1s of the scripts that a request calls or asks about.
    pub fn needed_scripts<'a>(&self, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let asks = (self.parent, self.name) == ("script", "exists");
        let asked = if asks { 2..args.len() } else { 0..0 };
        asked
            .map(move |at| args.arg(at))
            .chain(self.script_name(args))
    }

    /// Whether it loads or removes scripts or libraries.
    #[must_use]
    pub fn changes_scripts(&self) -> bool {
        self.fan_out == FanOut::Everywhere && matches!(self.handler, Handler::Write(_))
    }

    /// Whether it changes libraries, and so has to run in the root group.
    #[must_use]
    pub fn changes_libraries(&self) -> bool {
        self.changes_scripts() && self.parent == "function"
    }
}

impl Scripts {
    /// The reply to a FUNCTION LOAD or RESTORE, if a dump has all of its libraries with the same code.
    #[must_use]
    pub fn reply_if_loaded(args: Args<'_>, dump: &[u8]) -> Option<Vec<u8>> {
        let present = payload::read(dump, Level::CURRENT).ok()?;
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        let wanted = if is_option(args, 1, "load") {
            let code = args.arg(args.len() - 1);
            let (_, name) = flags::of_library(code).ok()?;
            out.bulk(name.as_bytes());
            vec![code.to_vec()]
        } else {
            out.ok();
            payload::read(args.arg(2), Level::CURRENT).ok()?
        };
        wanted
            .iter()
            .all(|it| present.contains(it))
            .then_some(reply)
    }

    /// Whether a request is a FUNCTION LOAD without REPLACE, of a library whose name is in this dump.
    #[must_use]
    pub fn is_name_taken(args: Args<'_>, dump: &[u8]) -> bool {
        if args.len() != 3 || !is_option(args, 1, "load") {
            return false;
        }
        let present = payload::read(dump, Level::CURRENT).unwrap_or_default();
        let mut headers = present.iter().filter_map(|it| flags::of_library(it).ok());
        flags::of_library(args.arg(2)).is_ok_and(|(_, name)| headers.any(|it| it.1 == name))
    }

    /// A number that changes with each SCRIPT FLUSH, and means nothing to other replicas.
    #[must_use]
    pub fn flushes(&self) -> u64 {
        self.removals.script_flushes
    }

    /// A number that changes with the libraries, and costs less than a dump.
    #[must_use]
    pub fn libraries_digest(&self) -> u64 {
        let mut hasher = Xxh3::new();
        self.libraries().for_each(|it| hasher.update(&it.digest));
        hasher.digest()
    }
}

fn script_text(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match parse_digest(args.arg(1)).and_then(|digest| ctx.scripts.text(&digest)) {
        Some(text) => out.bulk(text),
        None => out.null(),
    }
    Ok(())
}

fn compare_and_restore(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    if digest_of_dump(&dump_libraries(ctx.scripts)) != args.arg(1) {
        out.integer(0);
        return Ok(());
    }
    restore(ctx, args, out)
}

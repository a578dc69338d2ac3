//! `_AS name rules request..`: runs a script for a user with restricted permissions.
//!
//! The commands of a script are known only when it runs, which it does on every replica. So the
//! client's node prepends the user's rules to the request, and each command is checked against
//! them. `_AS_RO` does the same for a script that only reads, and so needs no entry.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Level;

use super::ScriptInput;
use super::context::ScriptContext;
use crate::acl::{self, Rules};
use crate::commands::flags::{INTERNAL, LEVEL_9, READONLY, UNSYNCED, WRITE};
use crate::commands::table::levels::names_new_command;
use crate::commands::{
    Change, Command, CommandError, CommandRef, DEFAULT, Family, Group, Handler, Keys, Outcome,
    Pages, ReadContext, Returns, WriteCaller, WriteContext, lookup_logged,
};

/// Index of the first argument of the wrapped request.
pub(super) const REQUEST_AT: u8 = 3;
/// Maximum number of parsed rule sets that a thread caches.
const MAX_KEPT: usize = 64;

const MALFORMED: CommandError = CommandError::text("ERR malformed internal command");

const AS: Family = Family {
    arity: -(REQUEST_AT as i16 + 1),
    keys: Keys::Inner { at: REQUEST_AT },
    group: Group::Scripting,
    syntax: "name rules command [arg ...]",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_as",
        flags: WRITE | INTERNAL | UNSYNCED,
        since: "0.1.0",
        summary: "Runs a script of a user that may not do everything.",
        ..AS.write(Change::Any, Returns::Script, Pages::Inner, run_as)
    },
    Command {
        name: "_as_ro",
        flags: READONLY | INTERNAL | LEVEL_9,
        since: "0.4.0",
        summary: "Runs a script that only reads, of a user that may not do everything.",
        ..AS.read(Returns::Script, Pages::Inner, read_as)
    },
];

/// The permissions of a restricted user.
pub struct Limits {
    name: String,
    rules: Rules,
}

impl Limits {
    /// Checks whether the user may run this command; the error names what is denied.
    pub(super) fn check(
        &self,
        running: &ScriptContext<'_, '_>,
        command: CommandRef,
        args: Args<'_>,
    ) -> Outcome {
        let Some(denied) = self.rules.denies_at(running.level, command, args) else {
            return Ok(());
        };
        if let Some(counters) = running.access.counters() {
            counters.calls.deny(|| denied.describe(command, args));
        }
        Err(acl::refusal(&self.name, denied, command))
    }
}

thread_local! {
    /// By name and rules, with a space between them.
    static KEPT: RefCell<HashMap<Vec<u8>, Arc<Limits>>> = RefCell::default();
}

fn run_as(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let limits = limits_of(args.arg(1), args.arg(2), ctx.level)?;
    let script = ScriptInput {
        limits: Some(&limits),
        ..*ctx.script
    };
    let (counters, request) = (ctx.counters, args.from(REQUEST_AT.into()));
    (counters.calls).unless_repeated(|| run_wrapped(ctx, &script, request, out))
}

fn read_as(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (limits, request) = (
        limits_of(args.arg(1), args.arg(2), ctx.level)?,
        args.from(REQUEST_AT.into()),
    );
    let Handler::Read(handler) = lookup_logged(request)?.handler else {
        return Err(MALFORMED);
    };
    let script = &ScriptInput {
        limits: Some(&limits),
        ..*ctx.script
    };
    (ctx.counters.calls).unless_repeated(|| handler(&ReadContext { script, ..*ctx }, request, out))
}

/// Runs the request inside `_AS` or `_GIVEN`, with other inputs for its script.
pub(super) fn run_wrapped(
    ctx: &mut WriteContext<'_>,
    script: &ScriptInput<'_>,
    request: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let command = lookup_logged(request)?;
    let (command, script) = script.logged_form(&command).unwrap_or((command, *script));
    ctx.with_script(&script, |ctx| match command.handler {
        Handler::Write(handler) => WriteCaller::Wrapper.run(ctx, &command, handler, request, out),
        Handler::Read(handler) => handler(&ctx.reader(), request, out),
        Handler::Node(_) | Handler::Container => Err(MALFORMED),
    })
}

fn limits_of(name: &[u8], rules: &[u8], level: Level) -> Result<Arc<Limits>, CommandError> {
    // Members of a lower level cannot parse rules about commands that they do not know.
    if names_new_command(rules, level) {
        return Err(MALFORMED);
    }
    let key = [name, b" ", rules].concat();
    KEPT.with_borrow_mut(|kept| {
        if let Some(held) = kept.get(&key) {
            return Ok(held.clone());
        }
        let text = std::str::from_utf8(rules).map_err(|_| MALFORMED)?;
        let rules = Rules::default().changed(text.split(' '));
        let limits = Arc::new(Limits {
            name: String::from_utf8_lossy(name).into_owned(),
            rules: rules.map_err(|_| MALFORMED)?,
        });
        if kept.len() >= MAX_KEPT {
            kept.clear();
        }
        kept.insert(key, limits.clone());
        Ok(limits)
    })
}

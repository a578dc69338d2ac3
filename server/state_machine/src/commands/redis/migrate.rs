//! MIGRATE: its arguments, and its two steps in the group of a key.
//!
//! A log cannot wait for another server. So the client's node reads a key with `_DUMPED`, sends it,
//! and removes it with `_DELDUMPED`, which does nothing if the key has changed in between.

use std::ops::Range;
use std::time::Duration;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Entry, TimeShift, rdb};
use xxhash_rust::xxh3::Xxh3Default;

use super::dump::put_dump;
use crate::commands::flags::{
    INTERNAL, LEVEL_6, MOVABLEKEYS, NO_MULTI, NOSCRIPT, READONLY, UNSYNCED, WRITE,
};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Keys, NodeCommand, Outcome, Pages,
    ReadContext, Returns, WriteContext, is_option, key_uses, parse,
};

/// Index of the first option.
const OPTIONS_AT: usize = 6;

/// Timeout that Redis uses if none above 0 is given.
const DEFAULT_TIMEOUT_MS: u64 = 1000;

/// The reply in the log, where only the released build puts MIGRATE.
pub(crate) const NO_MIGRATE: CommandError = CommandError::text(
    "ERR MIGRATE is not supported: DUMP here and RESTORE there, or use 'bailiwick export' and \
     'bailiwick import'",
);

const KEY_AND_KEYS: CommandError = CommandError::text(
    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
);

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "migrate",
        arity: -6,
        flags: WRITE | MOVABLEKEYS | NOSCRIPT | NO_MULTI,
        categories: Category::Keyspace as u32 | Category::Dangerous as u32,
        keys: Keys::Migrated,
        since: "2.6.0",
        complexity: "O(N) where N is the size of the values",
        summary: "Moves or copies keys to another server.",
        syntax: "host port key destination-db timeout [COPY] [REPLACE] \
                 [AUTH password | AUTH2 username password] [KEYS key [key ...]]",
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::REMOVE, key_uses::REMOVE],
        ..DEFAULT.node(NodeCommand::Migrate)
    },
    Command {
        name: "_dumped",
        arity: 2,
        flags: INTERNAL | READONLY | LEVEL_6,
        keys: Keys::FIRST,
        ..DEFAULT.read(Returns::Whole, Pages::All, dumped)
    },
    Command {
        name: "_deldumped",
        arity: 3,
        flags: INTERNAL | WRITE | LEVEL_6 | UNSYNCED,
        keys: Keys::FIRST,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::All, delete_dumped)
    },
];

/// The options of MIGRATE.
pub struct MigrateOptions {
    pub copy: bool,
    pub replace: bool,
    /// Indexes of the password, or of user and password.
    pub credentials: Range<usize>,
    /// Indexes of the keys.
    pub keys: Range<usize>,
}

impl MigrateOptions {
    /// Parses the options of a request.
    ///
    /// # Errors
    /// One is unknown or incomplete.
    pub fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let mut options = Self {
            copy: false,
            replace: false,
            credentials: 0..0,
            keys: 3..4,
        };
        let mut at = OPTIONS_AT;
        while at < args.len() {
            let is = |option| is_option(args, at, option);
            match () {
                () if is("copy") => options.copy = true,
                () if is("replace") => options.replace = true,
                () if is("auth") => options.credentials = at + 1..at + 2,
                () if is("auth2") => options.credentials = at + 1..at + 3,
                () if is("keys") && !args.arg(3).is_empty() => return Err(KEY_AND_KEYS),
                () if is("keys") => options.keys = at + 1..args.len(),
                () => return Err(CommandError::Syntax),
            }
            at = (at + 1).max(options.credentials.end).max(options.keys.end);
        }
        (at == args.len())
            .then_some(options)
            .ok_or(CommandError::Syntax)
    }

    /// Returns how long the other server may be silent.
    ///
    /// # Errors
    /// The timeout or the database is not a number.
    pub fn timeout(args: Args<'_>) -> Result<Duration, CommandError> {
        parse::integer(args.arg(4))?;
        Ok(Duration::from_millis(match parse::integer(args.arg(5))? {
            ..=0 => DEFAULT_TIMEOUT_MS,
            timeout_ms => timeout_ms.unsigned_abs(),
        }))
    }

    /// Whether an argument may be a credential, also in an invalid request.
    #[must_use]
    pub fn is_secret(args: Args<'_>, index: usize) -> bool {
        let is_behind = |option, distance| {
            index >= OPTIONS_AT + distance && is_option(args, index - distance, option)
        };
        is_behind("auth", 1) || is_behind("auth2", 1) || is_behind("auth2", 2)
    }
}

/// `_DUMPED key`: the fingerprint, and the TTL and value for RESTORE; nothing if the key is absent.
fn dumped(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let Some(entry) = ctx.get(args.arg(1)) else {
        out.array(0);
        return Ok(());
    };
    let at_ms = entry.expires_at_ms();
    out.array(3);
    out.bulk(fingerprint(entry).as_bytes());
    out.bulk_display(at_ms.map_or(0, |at_ms| (at_ms - ctx.now_ms).max(1)));
    // The fingerprint is of steady times, so that a step of the clock is no change of the key.
    put_dump(
        &TimeShift(ctx.keyspace.clock_offset.0).entry(entry),
        None,
        out,
    );
    Ok(())
}

/// `_DELDUMPED key fingerprint`: 1 if the key was unchanged and has been removed.
fn delete_dumped(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let is_same = |entry: &Entry| fingerprint(entry).as_bytes() == args.arg(2);
    let is_removed = ctx.peek(args.arg(1)).is_some_and(is_same) && ctx.remove(args.arg(1));
    out.integer(is_removed.into());
    Ok(())
}

/// The version alone misses changes in consumer groups. The content alone misses that the other
/// server is a node of this cluster, and has restored the key onto itself.
fn fingerprint(entry: &Entry) -> String {
    let mut hash = Xxh3Default::new();
    rdb::dump_in_pieces(entry, None, &mut |piece| hash.update(piece));
    let at_ms = entry.expires_at_ms().unwrap_or(0);
    format!("{:x}-{at_ms:x}-{:x}", entry.version(), hash.digest128())
}

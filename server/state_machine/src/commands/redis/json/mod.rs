//! The `JSON.*` commands. The crate `bailiwick_json` has the documents and the paths; here are
//! arguments, keys and replies.
//!
//! With a path that begins with `$`, a command replies with one element for each match, which is null
//! if its type does not fit. With a legacy path, it replies for one match, or fails.

pub(crate) mod array;
pub(crate) mod get;
pub(crate) mod inspect;
mod reply;
pub(crate) mod scalar;
pub(crate) mod set;
#[cfg(test)]
mod tests;

use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};
use bailiwick_json::{
    Document, DocumentRef, Editor, JsonError, Kind, Node, Path, Place, Printer, Results, Style,
    Work,
};
use bailiwick_keyspace::Entry;

use crate::commands::context::held;
use crate::commands::flags::{DENYOOM, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Command, CommandError, Counters, DEFAULT, EffectRule, Family, Group, Keys, Outcome,
    WriteContext, parse,
};

const READS: Family = Family {
    arity: -2,
    syntax: "key [path]",
    flags: READONLY | LEVEL_7,
    categories: Category::Json as u32,
    keys: Keys::FIRST,
    group: Group::Json,
    effects: EffectRule::DOCUMENT,
    since: "8.0.0",
    complexity: "O(N) for the N bytes of the values that the path visits",
    ..DEFAULT
};
const WRITES: Family = Family {
    flags: WRITE | LEVEL_7,
    ..READS
};
const GROWS: Family = Family {
    flags: WRITES.flags | DENYOOM,
    ..READS
};

const WRONG_TYPE: CommandError = CommandError::text("Existing key has wrong Redis type");
const NO_KEY: CommandError =
    CommandError::text("ERR could not perform this operation on a key that doesn't exist");

/// What the result of a calculation may be longer than its request.
const NUMBER_MAX_BYTES: usize = 24;

impl From<JsonError> for CommandError {
    fn from(error: JsonError) -> Self {
        match error {
            JsonError::NoRoom => Self::NoRoom,
            _ => Self::composed(error.to_string()),
        }
    }
}

/// Whether Redis makes the same document of a write that has succeeded here.
pub(crate) fn has_same_effect_in_redis(command: &Command, args: Args<'_>) -> bool {
    let is_portable = |path| Path::parse(path).is_ok_and(|it| it.is_portable());
    match command.name {
        "json.mset" => {
            set::has_distinct_keys(args) && args.iter().skip(2).step_by(3).all(is_portable)
        }
        // Rounding differs between systems, and FORMAT is refused on a connection with RESP2.
        "json.numpowby" => false,
        // Redis fails at the elements of an array of numbers.
        "json.merge" | "json.clear"
            if Path::parse(path_at(args, 2)).is_ok_and(|it| it.may_select_elements()) =>
        {
            false
        }
        // Redis before 8.8 and Valkey lack this option.
        "json.set" if (4..args.len()).any(|at| parse::is_option(args, at, "fpha")) => false,
        "json.arrpop" if parse::is_option(args, 2, "format") => false,
        _ => is_portable(path_at(args, 2)),
    }
}

/// Whether a Redis with `json-auto-create-deep-paths` creates the missing objects of this command's
/// path. `name` is in lower case.
#[must_use]
pub fn may_create_path(name: &[u8], args: Args<'_>) -> bool {
    let count = match name {
        b"json.mset" => usize::MAX,
        b"json.strappend" => usize::from(args.len() > 3),
        b"json.set" | b"json.merge" | b"json.numincrby" => 1,
        b"json.arrappend" | b"json.arrinsert" => 1,
        _ => 0,
    };
    let mut paths = args.iter().skip(2).step_by(3).take(count);
    paths.any(|path| !Path::is_root(path))
}

/// The text that a successful write has left at its path, if that is below the root, and `JSON.SET`
/// with the same path has the same effect in Redis.
pub(crate) fn written_value(
    ctx: &WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
) -> Option<Vec<u8>> {
    if !matches!(
        command.name,
        "json.numpowby" | "json.clear" | "json.merge" | "json.set"
    ) || Path::is_root(path_at(args, 2))
    {
        return None;
    }
    let path = Path::parse(args.arg(2))
        .ok()
        .filter(|it| it.is_singular() && it.is_portable())?;
    let document = document_of(ctx.peek(args.arg(1))).ok()??;
    // Not metered, since only the nodes that have a replica do this.
    let (work, mut text) = (Work::for_bytes(document.text_len()), Vec::new());
    let root = Node::root(document, &work);
    let node = root.at(*path.select(root).ok()?.first()?);
    Printer::new(Style::default(), &work, &mut |it| {
        text.extend_from_slice(it)
    })
    .value(node)
    .ok()?;
    Some(text)
}

/// Whether a command can add more to a document than its request carries.
pub(crate) fn may_claim(command: &Command) -> bool {
    command.group == Group::Json && (command.may_grow() || command.name.starts_with("json.num"))
}

/// The argument at an index, or else the legacy path of the root.
pub(crate) fn path_at(args: Args<'_>, index: usize) -> &[u8] {
    args.get(index).unwrap_or(b".")
}

fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    parse::integer(arg).map_err(|_| CommandError::text("Couldn't parse as integer"))
}

/// The error for a legacy path without a match of the right type.
fn no_match_or(other_cause: &str) -> CommandError {
    CommandError::composed(format!("{} or {other_cause}", JsonError::NoMatch))
}

/// The result with which a write answers a legacy path.
fn last<'r, R>(results: &'r [Option<R>], mismatch: &str) -> Result<&'r R, CommandError> {
    results
        .iter()
        .flatten()
        .next_back()
        .ok_or_else(|| no_match_or(mismatch))
}

fn document_of(entry: Option<&Entry>) -> Result<Option<DocumentRef<'_>>, CommandError> {
    entry
        .map(held::<Document>)
        .transpose()
        .map_err(|_| WRONG_TYPE)
}

/// Gives a command its budget, and notes what it has used for a script that may have called it.
#[inline]
fn metered<R>(counters: &Counters, level: Level, bytes: usize, run: impl FnOnce(&Work) -> R) -> R {
    let mut work = Work::for_bytes(bytes);
    work.matches_bare_names = level.lacks(Feature::VALKEY_9_VALUES);
    work.divides_strings = level.has(Feature::VALKEY_9_VALUES);
    let result = run(&work);
    counters.work.set(work.spent());
    result
}

/// The bytes that a request may add to documents: those that it carries, and what it can claim.
#[derive(Clone, Copy)]
struct GrowthRoom {
    carried: usize,
    total: usize,
}

impl GrowthRoom {
    fn of(ctx: &WriteContext<'_>, args: Args<'_>) -> Self {
        let carried = NUMBER_MAX_BYTES + args.iter().map(|it| it.len() + 1).sum::<usize>();
        let claimable = usize::try_from(*ctx.growth_left).unwrap_or(usize::MAX);
        Self {
            carried,
            total: carried.saturating_add(claimable),
        }
    }

    fn claim(self, ctx: &mut WriteContext<'_>, added: usize) -> Outcome {
        ctx.claim(added.saturating_sub(self.carried))
    }
}

/// Edits the document at the first key; `None` if there is none.
fn edit<R>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    change: impl FnOnce(&mut Editor<'_>) -> Result<R, JsonError>,
) -> Result<Option<R>, CommandError> {
    let (room, mut added) = (GrowthRoom::of(ctx, args), 0);
    let (counters, level) = (ctx.counters, ctx.level);
    let edited = ctx.edit(args.arg(1), |document: &mut Document| {
        let len = document.view().text_len();
        let outcome = metered(counters, level, len + room.carried, |work| {
            Editor::run(document, work, room.total, change)
        });
        added = document.view().text_len().saturating_sub(len);
        let has_changed = matches!(outcome, Ok((_, true)));
        (outcome.map(|it| it.0), has_changed.into())
    });
    room.claim(ctx, added)?;
    Ok(edited.map_err(|_| WRONG_TYPE)?.transpose()?)
}

/// Changes each match of a type in the document at the first key.
fn edit_each<R>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    (path, kind): (&[u8], Kind),
    change: impl FnMut(&mut Editor<'_>, Place) -> Result<R, JsonError>,
) -> Result<Results<R>, CommandError> {
    edit(ctx, args, |editor| {
        editor.each(&Path::parse(path)?, kind, change)
    })?
    .ok_or(NO_KEY)
}

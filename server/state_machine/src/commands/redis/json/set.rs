//! The commands that set, merge and remove values.

use std::collections::{BTreeMap, HashSet};

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_json::{Condition, Document, Editor, JsonError, Node, Path, Precision, Text, Work};

use super::{
    GROWS, GrowthRoom, NO_KEY, WRITES, WRONG_TYPE, document_of, edit, metered, path_at, reply,
};
use crate::commands::key_change::class;
use crate::commands::{
    Change, Command, CommandError, Event, Keys, Outcome, Pages, Returns, Split, WriteContext,
    is_option,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "json.set",
        arity: -4,
        summary: "Sets a document, or the values at a path.",
        syntax: "key path value [NX | XX] [FPHA FP16 | BF16 | FP32 | FP64]",
        ..GROWS.write(Change::Any, Returns::Short, Pages::JSON_REPLACED, set)
    },
    Command {
        name: "json.mset",
        arity: -4,
        summary: "Sets values in several documents atomically.",
        syntax: "key path value [key path value ...]",
        keys: Keys::Range {
            first: 1,
            last: -1,
            step: 3,
        },
        split: Split::Never,
        ..GROWS.write(Change::Any, Returns::Short, Pages::JSON_REPLACED, mset)
    },
    Command {
        name: "json.merge",
        arity: -4,
        summary: "Applies a merge patch to the values at a path.",
        syntax: "key path value",
        ..GROWS.write(Change::Any, Returns::Short, Pages::JSON_MERGE, merge)
    },
    Command {
        name: "json.del",
        summary: "Removes the values at a path.",
        ..WRITES.write(
            Change::Removes,
            Returns::Short,
            Pages::JSON_REPLACED,
            delete,
        )
    },
    Command {
        name: "json.forget",
        summary: "Another name of JSON.DEL.",
        event: Event::As("json.del"),
        ..WRITES.write(
            Change::Removes,
            Returns::Short,
            Pages::JSON_REPLACED,
            delete,
        )
    },
    Command {
        name: "json.clear",
        summary: "Empties the containers at a path, and sets its numbers to 0.",
        ..WRITES.write(Change::Shrinks, Returns::Short, Pages::JSON_ENDS, clear)
    },
];

const NOT_AT_ROOT: CommandError = CommandError::text("ERR new objects must be created at the root");

/// The options behind the value.
struct JsonSetOptions {
    condition: Condition,
    precision: Option<Precision>,
}

fn options(args: Args<'_>, takes_precision: bool) -> Result<JsonSetOptions, CommandError> {
    let (mut condition, mut precision, mut at) = (Condition::Always, None, 4);
    while at < args.len() {
        let is = |option| is_option(args, at, option);
        match (condition, args.get(at + 1)) {
            (Condition::Always, _) if is("nx") => condition = Condition::IfAbsent,
            (Condition::Always, _) if is("xx") => condition = Condition::IfPresent,
            (_, Some(b"JSON" | b"STRING")) if is("format") => at += 1,
            (_, Some(_)) if is("format") => return Err(CommandError::text("ERR wrong format")),
            (_, name) if takes_precision && is("fpha") => {
                let name = name.ok_or_else(|| CommandError::arity("json.set"))?;
                precision = Some(
                    Precision::named(name).ok_or(CommandError::text("ERR invalid FPHA type"))?,
                );
                at += 1;
            }
            _ => return Err(CommandError::Syntax),
        }
        at += 1;
    }
    Ok(JsonSetOptions {
        condition,
        precision,
    })
}

fn set(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = options(args, ctx.level.has(Feature::VALKEY_9_VALUES))?;
    let (path, condition) = (args.arg(2), options.condition);
    let exists = document_of(ctx.peek(args.arg(1)))?.is_some();
    let mut value = Text::parse(args.arg(3))?;
    if let Some(precision) = options.precision {
        value = value.with_precision(precision)?;
    }
    if exists && !Path::is_root(path) {
        let is_set = edit(ctx, args, |it| {
            it.set(&Path::parse(path)?, &value, condition)
        })?;
        return confirm(is_set == Some(true), out);
    }
    match (condition, exists) {
        (Condition::IfAbsent, true) | (Condition::IfPresent, false) => reply::null(out),
        _ => set_root(ctx, args, value, out),
    }
}

fn merge(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if options(args, false)?.condition != Condition::Always {
        return Err(CommandError::Syntax);
    }
    let exists = document_of(ctx.peek(args.arg(1)))?.is_some();
    let patch = Text::parse(args.arg(3))?;
    if !exists {
        return set_root(ctx, args, patch, out);
    }
    let is_merged = edit(ctx, args, |it| it.merge(&Path::parse(args.arg(2))?, patch))?;
    confirm(is_merged == Some(true), out)
}

fn set_root(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    value: Text,
    out: &mut Encoder<'_>,
) -> Outcome {
    if !Path::is_root(args.arg(2)) {
        return Err(NOT_AT_ROOT);
    }
    let document = Document::new(value, ctx.level.has(Feature::VALKEY_9_VALUES));
    GrowthRoom::of(ctx, args).claim(ctx, document.view().text_len())?;
    store(ctx, args.arg(1), document)?;
    confirm(true, out)
}

/// Unlike SET, this keeps the key's expiry.
fn store(ctx: &mut WriteContext<'_>, key: &[u8], document: Document) -> Outcome {
    let replaced = ctx.edit_or_create(key, |old: &mut Document| {
        (std::mem::replace(old, document), 1)
    });
    replaced.map(drop).map_err(|_| WRONG_TYPE)
}

fn confirm(is_done: bool, out: &mut Encoder<'_>) -> Outcome {
    if is_done {
        out.ok()
    } else {
        out.null()
    }
    Ok(())
}

pub(super) fn has_distinct_keys(mset: Args<'_>) -> bool {
    let mut seen = HashSet::new();
    mset.iter().skip(1).step_by(3).all(|key| seen.insert(key))
}

fn mset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() % 3 != 1 {
        return Err(CommandError::arity("json.mset"));
    }
    metered(ctx.counters, ctx.level, 0, |work| set_all(ctx, args, work))?;
    confirm(true, out)
}

/// Works on clones, which share their chunks, and stores them when nothing can fail any more.
fn set_all(ctx: &mut WriteContext<'_>, args: Args<'_>, work: &Work) -> Outcome {
    let (room, mut added) = (GrowthRoom::of(ctx, args), 0);
    work.grant(room.carried);
    let mut changed = BTreeMap::<&[u8], Document>::new();
    for at in (1..args.len()).step_by(3) {
        let [key, path, json] = [at, at + 1, at + 2].map(|it| args.arg(it));
        let stored = document_of(ctx.peek(key))?;
        if Path::is_root(path) {
            let document = Document::new(Text::parse(json)?, work.divides_strings);
            added += document.view().text_len();
            changed.insert(key, document);
            continue;
        }
        let stored = stored.ok_or(NOT_AT_ROOT)?;
        let (path, value) = (Path::parse(path)?, Text::parse(json)?);
        let growth_bytes = room.total.saturating_sub(added);
        let set = |document: &mut Document, condition| {
            let len = document.view().text_len();
            let (is_set, _) = Editor::run(document, work, growth_bytes, |it| {
                it.set(&path, &value, condition)
            })?;
            Ok::<_, JsonError>(is_set.then(|| document.view().text_len().saturating_sub(len)))
        };
        // As in Redis, a path is judged by the document from before the command.
        work.grant(stored.text_len());
        let mut document = stored.to_document(work);
        let Some(grown) = set(&mut document, Condition::Always)? else {
            continue;
        };
        let Some(draft) = changed.get_mut(key) else {
            changed.insert(key, document);
            added += grown;
            continue;
        };
        let was_absent = path.select(Node::root(stored, work))?.is_empty();
        added += match set(
            draft,
            if was_absent {
                Condition::IfAbsent
            } else {
                Condition::IfPresent
            },
        ) {
            Err(error) if error.is_limit() => return Err(error.into()),
            outcome => outcome.ok().flatten().unwrap_or(0),
        };
    }
    room.claim(ctx, added)?;
    for key in args.iter().skip(1).step_by(3) {
        if let Some(document) = changed.remove(key) {
            store(ctx, key, document)?;
        }
    }
    Ok(())
}

fn delete(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, path) = (args.arg(1), path_at(args, 2));
    let deleted = match Path::is_root(path) {
        true => document_of(ctx.peek(key))?.map(|_| {
            let key_changes = &ctx.counters.key_changes;
            key_changes.announce(ctx.database, key, (class::MODULE, "json.del"));
            (1, true)
        }),
        false => edit(ctx, args, |it| {
            Ok((it.delete(&Path::parse(path)?)?, it.root().is_empty()))
        })?,
    };
    let (count, is_nothing_left) = deleted.unwrap_or_default();
    if count > 0 && is_nothing_left {
        ctx.remove(key);
    }
    reply::length(&count, out);
    Ok(())
}

fn clear(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let count = edit(ctx, args, |it| it.clear(&Path::parse(path_at(args, 2))?))?;
    reply::length(&count.ok_or(NO_KEY)?, out);
    Ok(())
}

//! The commands that change arrays.

use bailiwick_frame::{Args, Encoder};
use bailiwick_json::{Document, Kind, Node, Path, Style, Text, Work};

use super::reply::{self, ReplyFormat};
use super::{GROWS, WRITES, edit_each, integer, last, path_at};
use crate::commands::{
    Change, Command, CommandError, Outcome, Pages, Returns, WriteContext, is_option,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "json.arrappend",
        arity: -4,
        summary: "Appends values to the arrays at a path.",
        syntax: "key path value [value ...]",
        ..GROWS.write(
            Change::Any,
            Returns::Short,
            Pages::JSON_ENDS,
            |ctx, args, out| insert(ctx, args, out, None),
        )
    },
    Command {
        name: "json.arrinsert",
        arity: -5,
        summary: "Inserts values into the arrays at a path.",
        syntax: "key path index value [value ...]",
        ..GROWS.write(
            Change::Any,
            Returns::Short,
            Pages::JSON_INSERT,
            |ctx, args, out| insert(ctx, args, out, Some(integer(args.arg(3))?)),
        )
    },
    Command {
        name: "json.arrpop",
        summary: "Removes and returns an element of the arrays at a path.",
        syntax: "key [path [index]]",
        ..WRITES.write(Change::Shrinks, Returns::Part, Pages::JSON_POP, pop)
    },
    Command {
        name: "json.arrtrim",
        arity: -5,
        summary: "Shortens the arrays at a path to a range.",
        syntax: "key path start stop",
        ..WRITES.write(Change::Shrinks, Returns::Short, Pages::JSON_TRIM, trim)
    },
];

fn insert(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    index: Option<i64>,
) -> Outcome {
    let values = args.iter().skip(3 + usize::from(index.is_some()));
    let values = values.map(Text::parse).collect::<Result<Vec<_>, _>>()?;
    let path = args.arg(2);
    let lens = edit_each(ctx, args, (path, Kind::Array), |it, at| {
        it.insert(at, index, &values)
    })?;
    answer(path, &lens, out, reply::length)
}

fn trim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (path, first, last) = (args.arg(2), integer(args.arg(3))?, integer(args.arg(4))?);
    let lens = edit_each(ctx, args, (path, Kind::Array), |it, at| {
        it.trim(at, first, last)
    })?;
    answer(path, &lens, out, reply::length)
}

fn pop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (format, at) = match args.get(3).filter(|_| is_option(args, 2, "format")) {
        // Unlike Redis, this accepts RESP2, since other replicas do not know the protocol.
        Some(word) => (ReplyFormat::parse(word, b"STRINGS")?, 4),
        None => (ReplyFormat::Text, 2),
    };
    let path = path_at(args, at);
    // Redis takes what is not a number for no index.
    let index = args
        .get(at + 1)
        .and_then(|it| integer(it).ok())
        .unwrap_or(-1);
    if format != ReplyFormat::Text && Path::is_legacy(path) {
        return Err(CommandError::text(
            "Legacy paths are supported only with FORMAT STRINGS",
        ));
    }
    let popped = edit_each(ctx, args, (path, Kind::Array), |it, at| it.pop(at, index))?;
    answer(path, &popped, out, |element: &Option<Document>, out| {
        let Some(element) = element else {
            return out.null();
        };
        let work = Work::for_bytes(0);
        let write = || format.write(Node::root(element.view(), &work), Style::default(), out);
        work.for_free(write)
            .expect("only the budget can refuse a reply");
    })
}

/// A legacy path gets the result of its last match.
fn answer<R>(
    path: &[u8],
    results: &[Option<R>],
    out: &mut Encoder<'_>,
    write: impl Fn(&R, &mut Encoder<'_>),
) -> Outcome {
    match Path::is_legacy(path) {
        true => write(last(results, "not an array")?, out),
        false => reply::each(results, out, write),
    }
    Ok(())
}

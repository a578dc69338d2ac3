//! The commands that change numbers, strings and truth values. A legacy path gets the result of its
//! last match.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_json::{Arithmetic, JsonError, Kind, Path, Text};

use super::{GROWS, WRITES, edit_each, last, reply};
use crate::commands::{Change, Command, Outcome, Pages, Returns, WriteContext};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "json.numincrby",
        arity: -4,
        summary: "Adds to the numbers at a path.",
        syntax: "key path value",
        ..WRITES.write(
            Change::Any,
            Returns::Short,
            Pages::JSON_START,
            |ctx, args, out| calculate(ctx, args, out, Arithmetic::Add),
        )
    },
    Command {
        name: "json.nummultby",
        arity: -4,
        summary: "Multiplies the numbers at a path.",
        syntax: "key path value",
        ..WRITES.write(
            Change::Any,
            Returns::Short,
            Pages::JSON_START,
            |ctx, args, out| calculate(ctx, args, out, Arithmetic::Multiply),
        )
    },
    Command {
        name: "json.numpowby",
        arity: -4,
        summary: "Raises the numbers at a path to a power.",
        syntax: "key path value",
        ..WRITES.write(
            Change::Any,
            Returns::Short,
            Pages::JSON_START,
            |ctx, args, out| calculate(ctx, args, out, Arithmetic::Power),
        )
    },
    Command {
        name: "json.toggle",
        arity: -3,
        summary: "Negates the truth values at a path.",
        syntax: "key path",
        ..GROWS.write(Change::Any, Returns::Short, Pages::JSON_START, toggle)
    },
    Command {
        name: "json.strappend",
        arity: -3,
        summary: "Appends to the strings at a path.",
        syntax: "key [path] value",
        ..GROWS.write(Change::Any, Returns::Short, Pages::JSON_ENDS, strappend)
    },
];

fn calculate(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    operation: Arithmetic,
) -> Outcome {
    let (path, operand) = (args.arg(2), Text::parse(args.arg(3)));
    let results = edit_each(ctx, args, (path, Kind::Number), |editor, place| {
        editor.calculate(place, operation, valid(&operand)?)
    })?;
    if out.protocol() == Protocol::Resp3 {
        reply::each(&results, out, |it, out| reply::number(*it, out));
        return Ok(());
    }
    let mut text = Vec::new();
    if Path::is_legacy(path) {
        last(&results, "does not contains a number")?.put(&mut text);
    } else {
        text.push(b'[');
        for result in results {
            match result {
                Some(number) => number.put(&mut text),
                None => text.extend_from_slice(b"null"),
            }
            text.push(b',');
        }
        text.pop_if(|last| *last == b',');
        text.push(b']');
    }
    out.bulk(&text);
    Ok(())
}

fn toggle(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let path = args.arg(2);
    let results = edit_each(ctx, args, (path, Kind::Boolean), |it, at| it.toggle(at))?;
    match Path::is_legacy(path) {
        true => out.bulk_display(last(&results, "not a bool")?),
        false => reply::each(&results, out, |it, out| out.integer((*it).into())),
    }
    Ok(())
}

fn strappend(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (path, more) = match args.get(3) {
        Some(more) => (args.arg(2), Text::parse(more)),
        None => (&b"."[..], Text::parse(args.arg(2))),
    };
    let results = edit_each(ctx, args, (path, Kind::String), |it, at| {
        it.append(at, valid(&more)?)
    })?;
    match Path::is_legacy(path) {
        true => reply::length(last(&results, "not a string")?, out),
        false => reply::each(&results, out, reply::length),
    }
    Ok(())
}

/// Redis looks at an operand only when it has a match for it.
fn valid(operand: &Result<Text, JsonError>) -> Result<&Text, JsonError> {
    operand.as_ref().map_err(|it| it.clone().with_code())
}

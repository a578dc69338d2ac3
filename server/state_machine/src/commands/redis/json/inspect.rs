//! The reads that reply in Redis's protocol and not in JSON.
//!
//! What they say to a missing key or match differs from one to the next, as it does in Redis.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_json::{Document, JsonError, Kind, Node, Path, Text};

use super::reply::{self, ELEMENT_WORK};
use super::{NO_KEY, READS, document_of, integer, no_match_or, path_at};
use crate::commands::{
    Command, CommandError, Keys, Outcome, Pages, ReadContext, Returns, is_option,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "json.type",
        summary: "Returns the types of the values at a path.",
        ..READS.read(Returns::Short, Pages::JSON_START, type_of)
    },
    Command {
        name: "json.strlen",
        summary: "Returns the lengths of the strings at a path, in bytes.",
        ..READS.read(Returns::Short, Pages::JSON_START, strlen)
    },
    Command {
        name: "json.arrlen",
        summary: "Returns the lengths of the arrays at a path.",
        ..READS.read(Returns::Short, Pages::JSON_ENDS, arrlen)
    },
    Command {
        name: "json.arrindex",
        arity: -4,
        summary: "Finds a value in the arrays at a path.",
        syntax: "key path value [start [stop]]",
        ..READS.read(Returns::Short, Pages::JSON_TEXT, arrindex)
    },
    Command {
        name: "json.objlen",
        summary: "Counts the members of the objects at a path.",
        ..READS.read(Returns::Short, Pages::JSON_ENDS, objlen)
    },
    Command {
        name: "json.objkeys",
        summary: "Returns the names in the objects at a path.",
        ..READS.read(Returns::Part, Pages::JSON_NAMES, objkeys)
    },
    Command {
        name: "json.resp",
        summary: "Returns the values at a path as nested replies.",
        ..READS.read(Returns::Part, Pages::JSON_TEXT, resp)
    },
    Command {
        name: "json.debug",
        summary: "Returns the memory of the values at a path.",
        syntax: "<MEMORY key [path] | HELP>",
        keys: Keys::Range {
            first: 2,
            last: 2,
            step: 1,
        },
        ..READS.read(Returns::Short, Pages::JSON_ENDS, debug)
    },
];

/// A reply that does not depend on the document.
type FixedReply = fn(&mut Encoder<'_>) -> Outcome;

const FAIL_NO_KEY: FixedReply = |_| Err(NO_KEY);
const FAIL_NO_MATCH: FixedReply = |_| Err(JsonError::NoMatch.into());

/// What a read says where it finds no value to answer for.
struct Misses {
    no_key: FixedReply,
    legacy_no_key: FixedReply,
    /// False if a legacy path that is invalid or has no match gives null.
    must_match: bool,
    /// The type that it is for, and the reply if a legacy path leads to another.
    only: Option<(Kind, FixedReply)>,
}

const MISSES: Misses = Misses {
    no_key: FAIL_NO_KEY,
    legacy_no_key: reply::null,
    must_match: true,
    only: None,
};

/// Runs a read whose arguments begin with a key and a path.
fn inspect(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    misses: Misses,
    write: &dyn Fn(Node<'_>, &mut Encoder<'_>) -> Outcome,
) -> Outcome {
    let path = path_at(args, 2);
    let is_legacy = Path::is_legacy(path);
    let Some(document) = document_of(ctx.get(args.arg(1)))? else {
        return if is_legacy {
            (misses.legacy_no_key)(out)
        } else {
            (misses.no_key)(out)
        };
    };
    reply::read(ctx, document, out, |root, out| {
        let is_lenient = is_legacy && !misses.must_match;
        let mut matches = match Path::parse(path) {
            Err(_) if is_lenient => return reply::null(out),
            parsed => parsed?.select(root)?,
        };
        match matches.len() {
            len if !is_legacy => out.array(len),
            0 if is_lenient => out.null(),
            0 => return FAIL_NO_MATCH(out),
            _ => matches.truncate(1),
        }
        let mut cursor = root.cursor();
        matches.iter().try_for_each(|place| {
            let node = cursor.at(*place);
            root.work().spend(ELEMENT_WORK)?;
            match misses.only.filter(|(kind, _)| *kind != node.kind()) {
                None => write(node, out),
                Some((_, mismatch)) if is_legacy => mismatch(out),
                Some(_) => reply::null(out),
            }
        })
    })
}

fn count(count: usize, out: &mut Encoder<'_>) -> Outcome {
    out.integer(count as i64);
    Ok(())
}

fn type_of(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let misses = Misses {
        no_key: reply::null,
        must_match: false,
        ..MISSES
    };
    reply::all_or_nothing(out, |out| {
        if out.protocol() == Protocol::Resp3 {
            out.array(1);
        }
        inspect(ctx, args, out, misses, &|node, out| {
            out.bulk(node.type_name().as_bytes());
            Ok(())
        })
    })
}

fn strlen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let misses = Misses {
        only: Some((Kind::String, |_| Err(JsonError::Expected("string").into()))),
        ..MISSES
    };
    inspect(ctx, args, out, misses, &|it, out| {
        count(it.string_len(), out)
    })
}

fn arrlen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let misses = Misses {
        only: Some((Kind::Array, |_| Err(no_match_or("not an array")))),
        ..MISSES
    };
    inspect(ctx, args, out, misses, &|it, out| count(it.len(), out))
}

fn objlen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let misses = Misses {
        no_key: |_| Err(no_match_or("not an object")),
        must_match: false,
        only: Some((Kind::Object, |_| Err(JsonError::Expected("object").into()))),
        ..MISSES
    };
    inspect(ctx, args, out, misses, &|it, out| count(it.len(), out))
}

fn objkeys(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let misses = Misses {
        must_match: false,
        only: Some((Kind::Object, |_| Err(no_match_or("not an object")))),
        ..MISSES
    };
    inspect(ctx, args, out, misses, &|object, out| {
        out.array(object.len());
        object.children().try_for_each(|it| {
            out.bulk(&it.name());
            Ok(())
        })
    })
}

fn arrindex(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let bound = |at| args.get(at).map_or(Ok(0), integer);
    let (start, stop) = (bound(4)?, bound(5)?);
    if args.len() > 6 {
        return Err(CommandError::arity("json.arrindex"));
    }
    let wanted = Document::from(Text::parse(args.arg(3)).map_err(JsonError::with_code)?);
    let misses = Misses {
        no_key: FAIL_NO_MATCH,
        legacy_no_key: FAIL_NO_MATCH,
        only: Some((Kind::Array, |_| Err(JsonError::Expected("array").into()))),
        ..MISSES
    };
    inspect(ctx, args, out, misses, &|array, out| {
        let (len, wanted) = (array.len() as i64, Node::root(wanted.view(), array.work()));
        let start = if start < 0 {
            len + start
        } else {
            start.min(len - 1)
        };
        let mut indexes = start.max(0)..if stop > 0 { stop } else { len + stop };
        let mut elements = array.children_from(indexes.start as usize);
        while let Some(element) = elements.advance()
            && let Some(index) = indexes.next()
        {
            if element.is_identical(wanted)? {
                return count(index as usize, out);
            }
        }
        out.integer(-1);
        Ok(())
    })
}

fn resp(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    inspect(
        ctx,
        args,
        out,
        Misses {
            no_key: reply::null,
            ..MISSES
        },
        &write_nested,
    )
}

fn write_nested(node: Node<'_>, out: &mut Encoder<'_>) -> Outcome {
    node.work().spend(ELEMENT_WORK)?;
    match node.kind() {
        Kind::Boolean => out.simple(if node.is_true() { "true" } else { "false" }),
        Kind::Array => {
            out.array(1 + node.len());
            out.simple("[");
            node.children().try_for_each(|it| write_nested(it, out))?;
        }
        Kind::Object => {
            out.array(1 + 2 * node.len());
            out.simple("{");
            let mut members = node.children();
            while let Some(member) = members.advance() {
                out.bulk(&member.name());
                write_nested(member, out)?;
            }
        }
        _ => reply::scalar(node, out),
    }
    Ok(())
}

fn debug(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if is_option(args, 1, "help") {
        out.array(2);
        out.bulk(b"MEMORY <key> [path] - the bytes that each value at the path takes");
        out.bulk(b"HELP - these lines");
        return Ok(());
    }
    if !is_option(args, 1, "memory") {
        return Err(CommandError::text(
            "ERR unknown subcommand - try `JSON.DEBUG HELP`",
        ));
    }
    if args.len() < 3 {
        return Err(CommandError::arity("json.debug"));
    }
    let misses = Misses {
        no_key: |out| {
            out.array(0);
            Ok(())
        },
        legacy_no_key: |out| count(0, out),
        ..MISSES
    };
    inspect(ctx, args.from(1), out, misses, &|it, out| {
        count(it.memory_bytes(), out)
    })
}

//! `JSON.GET` and `JSON.MGET`.

use std::collections::HashSet;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_json::{JsonError, Matches, Node, Path, Printer, Style, Work};
use smallvec::SmallVec;

use super::reply::{self, ReplyFormat};
use super::{READS, document_of, metered};
use crate::commands::{
    Command, CommandError, FanOut, Keys, Outcome, Pages, ReadContext, Returns, Split,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "json.get",
        summary: "Returns the values at paths of a document as JSON.",
        syntax: "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]",
        ..READS.read(Returns::Part, Pages::JSON_PATHS, get)
    },
    Command {
        name: "json.mget",
        arity: -3,
        summary: "Returns the values at a path of several documents as JSON.",
        syntax: "key [key ...] path",
        keys: Keys::Range {
            first: 1,
            last: -2,
            step: 1,
        },
        fan_out: FanOut::Each,
        split: Split::Never,
        ..READS.read(Returns::Part, Pages::JSON_LAST_PATH, mget)
    },
];

const NEEDS_RESP3: CommandError =
    CommandError::text("ERR FORMAT argument is not supported on RESP2");

struct GetOptions<'a> {
    paths: SmallVec<&'a [u8], 2>,
    style: Style<'a>,
    format: ReplyFormat,
}

impl<'a> GetOptions<'a> {
    fn parse(args: Args<'a>, protocol: Protocol) -> Result<Self, CommandError> {
        let (mut paths, mut style, mut format) =
            (SmallVec::new(), Style::default(), ReplyFormat::Text);
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
            let mut value = || words.next().ok_or_else(|| CommandError::arity("json.get"));
            match () {
                () if is("indent") => style.indent = value()?,
                () if is("newline") => style.newline = value()?,
                () if is("space") => style.space = value()?,
                () if is("format") && protocol == Protocol::Resp2 => return Err(NEEDS_RESP3),
                () if is("format") => format = ReplyFormat::parse(value()?, b"STRING")?,
                () if is("noescape") => {}
                () => paths.push(word),
            }
        }
        if paths.is_empty() {
            paths.push(&b"."[..]);
        }
        Ok(Self {
            paths,
            style,
            format,
        })
    }
}

/// The paths of a `JSON.GET`; none if its options are invalid.
pub(crate) fn paths_of_get(args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    GetOptions::parse(args, Protocol::Resp3)
        .into_iter()
        .flat_map(|it| it.paths)
}

fn get(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let GetOptions {
        paths,
        style,
        format,
    } = GetOptions::parse(args, out.protocol())?;
    let Some(document) = document_of(ctx.get(args.arg(1)))? else {
        return reply::null(out);
    };
    reply::read(ctx, document, out, |root, out| {
        match (format, &paths[..]) {
            (ReplyFormat::Text, [path]) => one_path(root, path, style, out)?,
            (ReplyFormat::Text, _) => several_paths(root, &paths, style, out)?,
            _ => {
                out.array(paths.len());
                let mut cursor = root.cursor();
                for path in &paths {
                    let matches =
                        Path::parse(path).map_or(Ok(Matches::new()), |it| it.select(root))?;
                    out.array(matches.len());
                    matches
                        .iter()
                        .try_for_each(|it| format.write(cursor.at(*it), style, out))?;
                }
            }
        }
        Ok(())
    })
}

fn mget(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    metered(ctx.counters, ctx.level, 0, |work| {
        reply::all_or_nothing(out, |out| each_key(ctx, args, work, out))
    })
}

fn each_key(ctx: &ReadContext<'_>, args: Args<'_>, work: &Work, out: &mut Encoder<'_>) -> Outcome {
    let (count, path) = (args.len() - 2, args.arg(args.len() - 1));
    out.array(count);
    for key in args.iter().skip(1).take(count) {
        let written = document_of(ctx.get(key)).ok().flatten().map(|document| {
            work.grant(document.text_len());
            work.spend(path.len() * reply::ELEMENT_WORK)?;
            one_path(Node::root(document, work), path, Style::default(), out)
        });
        match written {
            Some(Ok(())) => {}
            Some(Err(error)) if error.is_limit() => return Err(error.into()),
            _ => out.null(),
        }
    }
    Ok(())
}

fn one_path(
    root: Node<'_>,
    path: &[u8],
    style: Style<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), JsonError> {
    let (matches, is_legacy) = (Path::parse(path)?.select(root)?, Path::is_legacy(path));
    reply::text(style, root.work(), out, |it| {
        print(it, root, &matches, is_legacy)
    })
}

/// Writes an object with the paths as names. As in Redis, invalid ones are left out.
fn several_paths(
    root: Node<'_>,
    paths: &[&[u8]],
    style: Style<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), JsonError> {
    let is_legacy = paths.iter().all(|it| Path::is_legacy(it));
    let (mut seen, mut members) = (HashSet::new(), Vec::new());
    for text in paths.iter().filter(|it| seen.insert(**it)) {
        if let (Ok(name), Ok(path)) = (str::from_utf8(text), Path::parse(text)) {
            members.push((name, path.select(root)?));
        }
    }
    reply::text(style, root.work(), out, |printer| {
        printer.object(&members, |it, matches| print(it, root, matches, is_legacy))
    })
}

fn print(
    printer: &mut Printer<'_>,
    root: Node<'_>,
    matches: &Matches,
    is_legacy: bool,
) -> Result<(), JsonError> {
    match is_legacy {
        true => printer.value(
            root.cursor()
                .at(*matches.first().ok_or(JsonError::NoMatch)?),
        ),
        false => printer.array(root, matches),
    }
}

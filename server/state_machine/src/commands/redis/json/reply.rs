//! The forms of replies that several commands have.

use bailiwick_frame::Encoder;
use bailiwick_json::{DocumentRef, JsonError, Kind, Node, Number, Printer, Style, Work};

use super::metered;
use crate::commands::{CommandError, Outcome, ReadContext};

/// The work of writing one value as a reply of its own, apart from its bytes.
pub(super) const ELEMENT_WORK: usize = 16;

/// The argument of the option FORMAT.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyFormat {
    Text,
    /// The types of RESP3 for all but strings and containers.
    Scalars,
    /// The types of RESP3 throughout.
    Expanded,
}

impl ReplyFormat {
    /// `text` is what the command calls [`ReplyFormat::Text`].
    pub(super) fn parse(word: &[u8], text: &[u8]) -> Result<Self, CommandError> {
        match word {
            b"EXPAND" => Ok(Self::Expanded),
            b"EXPAND1" => Ok(Self::Scalars),
            _ if word == text => Ok(Self::Text),
            _ => Err(CommandError::text("ERR wrong reply format")),
        }
    }

    pub(super) fn write(
        self,
        node: Node<'_>,
        style: Style<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), JsonError> {
        node.work().spend(ELEMENT_WORK)?;
        match (self, node.kind()) {
            (Self::Text, _) | (Self::Scalars, Kind::String | Kind::Array | Kind::Object) => {
                text(style, node.work(), out, |it| it.value(node))?;
            }
            (_, Kind::Boolean) => out.boolean(node.is_true()),
            (_, Kind::Array) => {
                out.array(node.len());
                node.children()
                    .try_for_each(|it| self.write(it, style, out))?;
            }
            (_, Kind::Object) => {
                out.map(node.len());
                let mut members = node.children();
                while let Some(member) = members.advance() {
                    out.bulk(&member.name());
                    self.write(member, style, out)?;
                }
            }
            _ => scalar(node, out),
        }
        Ok(())
    }
}

/// Writes a number, a string or null.
pub(super) fn scalar(node: Node<'_>, out: &mut Encoder<'_>) {
    match node.number() {
        Some(value) => number(value, out),
        None if node.kind() == Kind::String => out.bulk(&node.string()),
        None => out.null(),
    }
}

pub(super) fn number(number: Number, out: &mut Encoder<'_>) {
    match number {
        Number::Integer(integer) => out.integer(integer),
        Number::Float(float) => out.double(float),
    }
}

/// Writes a text as a bulk string. It is measured first, so that it takes no memory but the reply's.
pub(super) fn text(
    style: Style<'_>,
    work: &Work,
    out: &mut Encoder<'_>,
    print: impl Fn(&mut Printer<'_>) -> Result<(), JsonError>,
) -> Result<(), JsonError> {
    let mut len = 0;
    print(&mut Printer::new(style, work, &mut |piece| {
        len += piece.len()
    }))?;
    out.bulk_of_len(len, |out| {
        work.for_free(|| print(&mut Printer::new(style, work, &mut |piece| out.raw(piece))))
    })
}

/// Runs a read of a document, and takes back what it has written if it fails.
pub(super) fn read(
    ctx: &ReadContext<'_>,
    document: DocumentRef<'_>,
    out: &mut Encoder<'_>,
    write: impl FnOnce(Node<'_>, &mut Encoder<'_>) -> Outcome,
) -> Outcome {
    metered(ctx.counters, ctx.level, document.text_len(), |work| {
        all_or_nothing(out, |out| write(Node::root(document, work), out))
    })
}

pub(super) fn all_or_nothing(
    out: &mut Encoder<'_>,
    write: impl FnOnce(&mut Encoder<'_>) -> Outcome,
) -> Outcome {
    let start = (!out.is_cut()).then(|| out.position());
    let outcome = write(out);
    if let (Err(_), Some(start)) = (&outcome, start) {
        out.rewind(start);
    }
    outcome
}

/// Writes an element for each match of a write.
pub(super) fn each<R>(
    results: &[Option<R>],
    out: &mut Encoder<'_>,
    write: impl Fn(&R, &mut Encoder<'_>),
) {
    out.array(results.len());
    for result in results {
        match result {
            Some(result) => write(result, out),
            None => out.null(),
        }
    }
}

pub(super) fn length(len: &usize, out: &mut Encoder<'_>) {
    out.integer(*len as i64);
}

pub(super) fn null(out: &mut Encoder<'_>) -> Outcome {
    out.null();
    Ok(())
}

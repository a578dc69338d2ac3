//! The commands with which nodes move keys into and out of a prefix. Clients cannot send them.

use std::ops::RangeInclusive;

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::CommandError;

use super::{Command, Outcome, Role};
use crate::config::Conflicts;
use crate::edit::{Edit, Refusal};
use crate::export::ExportedKey;
use crate::resolved::{ResolvedKey, ResolvedValue};
use crate::state::{Kind, WHOLE};

/// Takes a key, and an encoded [`ResolvedKey`] unless the key is to be removed.
pub(crate) const IMPORT: &str = "open.import";
/// Takes a key, `newest` or `error`, and the hash that the caller knows, if any.
pub(crate) const EXPORT: &str = "open.export";
/// Takes a key, an encoded [`ResolvedKey`], and `replace` or `keep`. It is a write like a client's.
pub(crate) const RESTORE: &str = "open.restore";

static COMMANDS: [(Command, RangeInclusive<usize>); 3] = [
    (
        Command::new((IMPORT, None, import), Role::Import, true),
        2..=3,
    ),
    (
        Command::new((EXPORT, None, export), Role::Export, false),
        3..=4,
    ),
    (
        Command::new((RESTORE, None, restore), Role::Ordinary, true),
        4..=4,
    ),
];

/// The command of such a request, if it has the right number of arguments.
pub(super) fn command(args: Args<'_>) -> Option<&'static Command> {
    let mut fitting = COMMANDS.iter().filter(|it| it.1.contains(&args.len()));
    fitting.find_map(|(it, _)| (it.name.as_bytes() == args.arg(0)).then_some(it))
}

fn restore(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.arg(3) == b"keep" && edit.kind().is_some() {
        return Err(Refusal::new("BUSYKEY Target key name already exists."));
    }
    import(edit, args, out)
}

fn import(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let resolved = args
        .get(2)
        .map(|it| ResolvedKey::decode(it).ok_or(CommandError::Syntax))
        .transpose()?;
    edit.clear();
    out.ok();
    let Some(resolved) = resolved else {
        return Ok(());
    };
    match &resolved.value {
        ResolvedValue::String(string) => edit.assign(WHOLE, string),
        ResolvedValue::Set(all) => all.iter().for_each(|it| edit.assign((Kind::Set, it), b"")),
        ResolvedValue::Hash(all) => all
            .iter()
            .for_each(|it| edit.assign((Kind::Hash, &it.0), &it.1)),
        ResolvedValue::SortedSet(all) => {
            for (member, score) in all {
                edit.assign((Kind::SortedSet, member), &score.to_le_bytes());
            }
        }
    }
    if let Some(at_ms) = resolved.expires_at_ms {
        edit.set_expiry(at_ms);
    }
    Ok(())
}

/// Also the coordinator's part of `DUMP`.
pub(super) fn export(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    edit.conflicts = if args.get(2) == Some(b"error") {
        Conflicts::Error
    } else {
        Conflicts::Newest
    };
    let Some(kind) = edit.kind() else {
        out.null();
        return Ok(());
    };
    edit.expect(kind)?;
    out.bulk(&ExportedKey::encode(&resolve(edit, kind)?, args.get(3)));
    Ok(())
}

pub(crate) fn resolve(edit: &Edit<'_>, kind: Kind) -> Result<ResolvedKey, Refusal> {
    Ok(ResolvedKey {
        db: edit.key().db,
        key: edit.key().name.to_vec(),
        expires_at_ms: edit.expires_at_ms(),
        value: resolved_value(edit, kind)?,
    })
}

fn resolved_value(edit: &Edit<'_>, kind: Kind) -> Result<ResolvedValue, Refusal> {
    let value = |name| {
        edit.value((kind, name))
            .map(|it| it.unwrap_or_default().into_owned())
    };
    let elements = || edit.elements().iter(kind);
    Ok(match kind {
        Kind::String => ResolvedValue::String(value(WHOLE.1)?),
        Kind::Set => ResolvedValue::Set(elements().map(|it| it.0.to_vec()).collect()),
        Kind::Hash => {
            let fields = elements().map(|(name, _)| value(name).map(|it| (name.to_vec(), it)));
            ResolvedValue::Hash(fields.collect::<Result<_, _>>()?)
        }
        Kind::SortedSet => ResolvedValue::SortedSet(
            elements()
                .filter_map(|it| Some((it.0.to_vec(), it.1.score()?)))
                .collect(),
        ),
    })
}

//! The *generation* of a group's scripts: the latest SCRIPT FLUSH of the cluster that the group has heard of.
//!
//! **Invariant: the generation never falls, and no script outlives a rise of it or is copied into a
//! higher one.** So a flush can be repeated, and both flushes and copies can arrive late.

use bailiwick_frame::{Args, Encoder};

use super::eval::{compiled, parse_digest};
use super::store::digest_of;
use crate::commands::flags::{FOR_CLIENT, INTERNAL, KEEPS_KEYS, LEVEL_8, WRITE};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Group, Outcome, Pages, ReadContext, Returns,
    WriteContext, parse,
};

pub(crate) static COMMANDS: &[Command] = &[
    // sha1... -> `FoundScripts`.
    DEFAULT
        .with(LEVEL_8 | FOR_CLIENT)
        .query("_findscripts", -1, find),
    // generation -> the group's generation afterwards.
    DEFAULT
        .with(LEVEL_8)
        .step("_flushscripts", 2, Change::Removes, flush),
    // generation text -> the reply of SCRIPT LOAD, or the group's generation if that is higher.
    Command {
        name: "_loadscript",
        arity: 3,
        flags: INTERNAL | WRITE | LEVEL_8 | KEEPS_KEYS | FOR_CLIENT,
        group: Group::Scripting,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, load)
    },
];

/// The reply to `_FINDSCRIPTS`: a string of the generation, and a byte for each name.
#[derive(Debug, PartialEq, Eq)]
pub struct FoundScripts {
    pub generation: u64,
    /// Whether the group has each of the scripts.
    pub exist: Vec<bool>,
}

impl FoundScripts {
    /// Reads the content of the reply.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (generation, exist) = bytes.split_first_chunk()?;
        Some(Self {
            generation: u64::from_le_bytes(*generation),
            exist: exist.iter().map(|it| *it == 1).collect(),
        })
    }
}

fn find(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let exists = |name| parse_digest(name).is_some_and(|it| ctx.scripts.contains(&it));
    let mut reply = ctx.scripts.generation().to_le_bytes().to_vec();
    reply.extend(args.iter().skip(1).map(|it| u8::from(exists(it))));
    out.bulk(&reply);
    Ok(())
}

fn flush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.scripts.raise_generation(generation_in(args)?);
    out.integer(ctx.scripts.generation().cast_signed());
    Ok(())
}

fn load(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (generation, text) = (generation_in(args)?, args.arg(2));
    if generation < ctx.scripts.generation() {
        out.integer(ctx.scripts.generation().cast_signed());
        return Ok(());
    }
    let digest = digest_of(text);
    compiled(digest, text, ctx.level, ctx.script)?;
    ctx.scripts.raise_generation(generation);
    ctx.scripts.load(digest, text);
    out.bulk(bailiwick_lua::hex(&digest).as_bytes());
    Ok(())
}

fn generation_in(args: Args<'_>) -> Result<u64, CommandError> {
    u64::try_from(parse::integer(args.arg(1))?).map_err(|_| CommandError::Syntax)
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::codec::Reader;

    use crate::commands::Scripts;
    use crate::commands::redis::script::tests::call;
    use crate::commands::testing::Fixture;

    #[test]
    fn late_flushes_and_late_copies_change_nothing() {
        let mut fixture = Fixture::default();
        for (line, generation, scripts) in [
            ("SCRIPT LOAD return(1)", 0, 1),
            ("_FLUSHSCRIPTS 5", 5, 0),
            ("_LOADSCRIPT 4 return(1)", 5, 0),
            ("_LOADSCRIPT 5 return(2)", 5, 1),
            ("EVAL return(3) 0", 5, 2),
            ("_FLUSHSCRIPTS 5", 5, 2),
            ("_FLUSHSCRIPTS 4", 5, 2),
            ("_LOADSCRIPT 6 return(4)", 6, 1),
        ] {
            call(&mut fixture, &Vec::from_iter(line.split(' '))).unwrap();
            let state = (fixture.scripts.generation(), fixture.scripts.len());
            assert_eq!(state, (generation, scripts), "{line}");
            let mut bytes = Vec::new();
            fixture.scripts.put(&mut bytes);
            let restored = Scripts::take(&mut Reader::new(&bytes));
            assert_eq!(restored.as_ref(), Ok(&fixture.scripts), "{line}");
        }
    }
}

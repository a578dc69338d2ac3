//! Comparing a string before it is replaced or removed: IFEQ, IFNE, IFDEQ and IFDNE of SET and
//! DELEX, and DIGEST, whose reply the last two compare with.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::RawString;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::commands::flags::{FAST, LEVEL_6, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Family, Group, Keys, Outcome, Pages,
    ReadContext, Returns, StringRef, WriteContext, key_uses,
};

const DIGEST_DIGITS: usize = 16;

const ROW: Family = Family {
    categories: Category::String as u32,
    keys: Keys::FIRST,
    group: Group::String,
    since: "8.4.0",
    complexity: "O(N) where N is the length of the string",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "delex",
        arity: -2,
        flags: WRITE | FAST | LEVEL_6,
        summary: "Removes a key, depending on its string or its digest if asked for.",
        syntax: "key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]",
        key_uses: &[key_uses::TRIM],
        actual_key_uses: Some(key_uses::of_delex),
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, delex)
    },
    Command {
        name: "digest",
        arity: 2,
        flags: READONLY | FAST | LEVEL_6,
        summary: "Replies with the XXH3 hash of the string at a key.",
        syntax: "key",
        ..ROW.read(Returns::Short, Pages::None, digest)
    },
];

/// How a string is compared with an argument.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    Different,
    DigestEqual,
    DigestDifferent,
}

impl Comparison {
    /// Returns the comparison that an option asks for.
    pub(crate) fn named(option: &[u8]) -> Option<Self> {
        let all = [
            ("ifeq", Self::Equal),
            ("ifne", Self::Different),
            ("ifdeq", Self::DigestEqual),
            ("ifdne", Self::DigestDifferent),
        ];
        let found = all
            .into_iter()
            .find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, comparison)| comparison)
    }

    /// Compares a key's string. An absent one differs from everything.
    pub(crate) fn holds(
        self,
        held: Option<StringRef<'_>>,
        given: &[u8],
    ) -> Result<bool, CommandError> {
        let is_equal = match (held, self) {
            (None, _) => false,
            (Some(held), Self::Equal | Self::Different) => held.equals(given),
            (Some(_), _) if given.len() != DIGEST_DIGITS => {
                return Err(CommandError::text(
                    "ERR must be exactly 16 hexadecimal characters",
                ));
            }
            (Some(held), _) => digest_of(held).as_bytes().eq_ignore_ascii_case(given),
        };
        Ok(is_equal == matches!(self, Self::Equal | Self::DigestEqual))
    }
}

fn delex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    const NO_STRING: CommandError =
        CommandError::text("ERR Key should be of string type if conditions are specified");
    const UNKNOWN: CommandError =
        CommandError::text("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    let key = args.arg(1);
    let removes = match args.len() {
        2 => true,
        4 => match ctx.peek_string(key).map_err(|_| NO_STRING)? {
            None => false,
            held => Comparison::named(args.arg(2))
                .ok_or(UNKNOWN)?
                .holds(held, args.arg(3))?,
        },
        _ => return Err(CommandError::arity("delex")),
    };
    out.integer((removes && ctx.remove(key)).into());
    Ok(())
}

fn digest(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    match ctx.string(args.arg(1))? {
        Some(held) => out.bulk(digest_of(held).as_bytes()),
        None => out.null(),
    }
    Ok(())
}

fn digest_of(string: StringRef<'_>) -> String {
    let digest = string.with_raw(|string| match string {
        RawString::Flat(bytes) => xxh3_64(bytes),
        RawString::Chunked(_) => {
            let mut hasher = Xxh3::new();
            string
                .slices(0..string.len())
                .for_each(|it| hasher.update(it));
            hasher.digest()
        }
    });
    format!("{digest:0DIGEST_DIGITS$x}")
}

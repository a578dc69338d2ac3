//! Replies of the COMMAND family and of every container's HELP, generated from the command table.
//!
//! These functions are pure: the `node` module calls them with the whole request, whose arity was
//! checked. Clients parse these replies to find keys, route commands and show hints, so their
//! structure is identical to Redis's. The texts are our own, and data that the table does not
//! contain (history, deprecations) are left out, as Redis does for commands without any.

mod help;
mod info;
mod keys;
mod syntax;

use bailiwick_frame::{Args, Encoder};

use super::key_uses;
use super::registry::{all, find};
use crate::commands::glob::Glob;
use crate::commands::{Command, CommandError, Group, Outcome, categories_of, is_option};

pub use help::write_help;
pub use keys::{write_getkeys, write_getkeysandflags};

use syntax::{Argument, ArgumentKind};

/// A command's use of a key, as far as ACL rules can restrict it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// True if it reveals anything about the value.
    pub reads: bool,
    /// True if it changes or removes the value.
    pub writes: bool,
}

impl KeyUse {
    /// Both reading and writing.
    pub const ALL: Self = Self {
        reads: true,
        writes: true,
    };

    /// Returns the union of both uses.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            reads: self.reads || other.reads,
            writes: self.writes || other.writes,
        }
    }

    /// Whether this includes all of the other use.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.or(other) == self
    }
}

/// Returns the uses of a request's keys, in order; the last one applies to all remaining keys.
pub fn key_uses(command: &Command, args: Args<'_>) -> impl Iterator<Item = KeyUse> + use<> {
    let uses = key_uses::actual(command, args).iter();
    uses.map(|flags| KeyUse {
        reads: flags.contains(&"access"),
        writes: ["insert", "update", "delete"]
            .iter()
            .any(|flag| flags.contains(flag)),
    })
}

/// `COMMAND`: describes all commands.
pub fn write_command(_: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(all().count());
    for command in all() {
        info::write_entry(command, out);
    }
    Ok(())
}

/// `COMMAND COUNT`: returns the number of commands, counting containers as one.
pub fn write_count(_: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(all().count() as i64);
    Ok(())
}

/// `COMMAND INFO [name ...]`: describes these commands, with null for one that does not exist.
pub fn write_info(args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() <= 2 {
        return write_command(args, out);
    }
    out.array(args.len() - 2);
    for name in args.iter().skip(2) {
        if with_named(name, |command| info::write_entry(command, out)).is_none() {
            out.null();
        }
    }
    Ok(())
}

/// `COMMAND LIST [FILTERBY ...]`: names of commands and subcommands.
pub fn write_list(args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let filter = match args.len() {
        2 => Filter::All,
        5 if is_option(args, 2, "filterby") => Filter::parse(args)?,
        _ => return Err(CommandError::Syntax),
    };
    let list = out.deferred_array();
    let mut count = 0;
    for command in all().flat_map(|command| std::iter::once(command).chain(command.subcommands)) {
        let name = command.full_name();
        if filter.wants(command, &name) {
            out.bulk(name.as_bytes());
            count += 1;
        }
    }
    out.finish_array(list, count);
    Ok(())
}

/// `COMMAND DOCS [name ...]`: documents these commands, or all; unknown names are skipped.
pub fn write_docs(args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() <= 2 {
        out.map(all().count());
        all().for_each(|command| write_doc(command, out));
        return Ok(());
    }
    out.map(
        args.iter()
            .skip(2)
            .filter_map(|name| with_named(name, |_| ()))
            .count(),
    );
    for name in args.iter().skip(2) {
        with_named(name, |command| write_doc(command, out));
    }
    Ok(())
}

/// Calls `f` with the command of this full name, such as `get` or `object|freq`, ignoring case.
fn with_named<R>(full_name: &[u8], f: impl FnOnce(&Command) -> R) -> Option<R> {
    let mut parts = full_name.splitn(2, |&byte| byte == b'|');
    let command = find(parts.next()?)?;
    match parts.next() {
        None => Some(f(&command)),
        Some(name) => subcommand(&command, name).map(f),
    }
}

fn subcommand(command: &Command, name: &[u8]) -> Option<&'static Command> {
    command
        .subcommands
        .iter()
        .find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name))
}

/// Filter of `COMMAND LIST`.
enum Filter {
    All,
    Module(Vec<u8>),
    Category(Vec<u8>),
    /// A pattern in lower case, like all names.
    Pattern(Vec<u8>),
}

impl Filter {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let value = args.arg(4).to_ascii_lowercase();
        match () {
            () if is_option(args, 3, "module") => Ok(Self::Module(value)),
            () if is_option(args, 3, "aclcat") => Ok(Self::Category(value)),
            () if is_option(args, 3, "pattern") => Ok(Self::Pattern(value)),
            () => Err(CommandError::Syntax),
        }
    }

    fn wants(&self, command: &Command, full_name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Module(wanted) => super::modules::module_of(command)
                .is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(wanted)),
            Self::Category(wanted) => {
                categories_of(command).any(|category| category.as_bytes() == wanted)
            }
            Self::Pattern(pattern) => Glob::new(pattern).matches(full_name.as_bytes()),
        }
    }
}

/// Writes a command's name followed by its documentation, as an entry of a map.
fn write_doc(command: &Command, out: &mut Encoder<'_>) {
    let arguments = syntax::parse(command).expect("a test parses the notation of every row");
    let (has_arguments, has_subcommands) = (!arguments.is_empty(), !command.subcommands.is_empty());
    out.bulk(command.full_name().as_bytes());
    out.map(4 + usize::from(has_arguments) + usize::from(has_subcommands));
    write_pair("summary", command.summary, out);
    write_pair("since", command.since, out);
    write_pair("group", group_name(command.group), out);
    write_pair("complexity", command.complexity, out);
    if has_arguments {
        out.bulk(b"arguments");
        let last_spec = key_uses::of(command).len().saturating_sub(1);
        write_arguments(
            &arguments,
            &mut KeySpecs {
                next: 0,
                last: last_spec,
            },
            out,
        );
    }
    if has_subcommands {
        out.bulk(b"subcommands");
        out.map(command.subcommands.len());
        command
            .subcommands
            .iter()
            .for_each(|sub| write_doc(sub, out));
    }
}

/// Assigns key arguments to key specifications: one to each, and all remaining ones to the last.
struct KeySpecs {
    next: usize,
    last: usize,
}

fn write_arguments(arguments: &[Argument], specs: &mut KeySpecs, out: &mut Encoder<'_>) {
    out.array(arguments.len());
    for argument in arguments {
        write_argument(argument, specs, out);
    }
}

fn write_argument(argument: &Argument, specs: &mut KeySpecs, out: &mut Encoder<'_>) {
    let flags = [
        (argument.optional, "optional"),
        (argument.multiple, "multiple"),
        (argument.multiple_token, "multiple_token"),
    ];
    let flags: Vec<&str> = flags
        .into_iter()
        .filter(|flag| flag.0)
        .map(|flag| flag.1)
        .collect();
    let is_group = matches!(argument.kind, ArgumentKind::OneOf | ArgumentKind::Block);
    let is_key = argument.kind == ArgumentKind::Key;
    // Name and type, followed by the optional fields that are present.
    let present = [true, is_key, argument.token.is_some(), !flags.is_empty()];
    out.map(2 + present.into_iter().filter(|&present| present).count());
    write_pair("name", &argument.name, out);
    write_pair("type", argument.kind.name(), out);
    if !is_group {
        write_pair("display_text", &argument.name, out);
    }
    if is_key {
        out.bulk(b"key_spec_index");
        out.integer(specs.next as i64);
        specs.next = (specs.next + 1).min(specs.last);
    }
    if let Some(token) = argument.token {
        write_pair("token", token, out);
    }
    if !flags.is_empty() {
        out.bulk(b"flags");
        out.set(flags.len());
        flags.iter().for_each(|flag| out.simple(flag));
    }
    if is_group {
        out.bulk(b"arguments");
        write_arguments(&argument.arguments, specs, out);
    }
}

fn write_pair(key: &str, value: &str, out: &mut Encoder<'_>) {
    out.bulk(key.as_bytes());
    out.bulk(value.as_bytes());
}

fn group_name(group: Group) -> &'static str {
    match group {
        Group::Generic => "generic",
        Group::String => "string",
        Group::List => "list",
        Group::Set => "set",
        Group::SortedSet => "sorted-set",
        Group::Hash => "hash",
        Group::Geo => "geo",
        Group::Bitmap => "bitmap",
        Group::HyperLogLog => "hyperloglog",
        Group::Stream => "stream",
        Group::Bloom => "bf",
        Group::Cuckoo => "cf",
        Group::CountMin => "cms",
        Group::TopK => "topk",
        Group::TDigest => "tdigest",
        Group::Json => "json",
        Group::Transactions => "transactions",
        Group::Connection => "connection",
        Group::Server => "server",
        Group::Cluster => "cluster",
        Group::Scripting => "scripting",
        Group::Pubsub => "pubsub",
    }
}

#[cfg(test)]
mod tests;

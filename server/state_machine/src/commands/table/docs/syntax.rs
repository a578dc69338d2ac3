//! Parser for the syntax line in a command's row, which returns the arguments as a tree.
//!
//! ```text
//! name            an argument; what kind of value it takes follows from its name
//! TOKEN           a word that stands for itself
//! TOKEN name      an argument introduced by a word
//! a | b           one of several
//! [a]             optional
//! <a>             a group
//! a b [a b ...]   repeated; with `[TOKEN a [TOKEN a ...]]` the token is repeated too
//! ```
//!
//! A token before several names at the end of a group introduces them all: `[AUTH user password]`.
//! The syntax lines only come from our own rows, so one that cannot be parsed is a bug; a test
//! checks all rows.

use crate::commands::redis::sketch::is_sketch_command;
use crate::commands::{Command, Group};

/// Type of an argument, in Redis's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArgumentKind {
    Key,
    String,
    Integer,
    Double,
    Pattern,
    UnixTime,
    PureToken,
    OneOf,
    Block,
}

impl ArgumentKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Double => "double",
            Self::Pattern => "pattern",
            Self::UnixTime => "unix-time",
            Self::PureToken => "pure-token",
            Self::OneOf => "oneof",
            Self::Block => "block",
        }
    }
}

/// An argument, or a group of arguments.
///
/// Invariant: `arguments` is empty unless `kind` is `OneOf` or `Block`, and never empty there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Argument {
    pub(super) name: String,
    pub(super) kind: ArgumentKind,
    /// The word before it, or the word itself for [`ArgumentKind::PureToken`].
    pub(super) token: Option<&'static str>,
    pub(super) optional: bool,
    pub(super) multiple: bool,
    /// True if the token is repeated with the argument.
    pub(super) multiple_token: bool,
    pub(super) arguments: Vec<Argument>,
}

/// Parses the arguments of a command; `None` if its syntax line is malformed.
pub(super) fn parse(command: &Command) -> Option<Vec<Argument>> {
    let tokens = tokenize(command.syntax);
    Reader { command }.sequence(&tokens)
}

impl Argument {
    fn new(name: impl Into<String>, kind: ArgumentKind) -> Self {
        Self {
            name: name.into(),
            kind,
            token: None,
            optional: false,
            multiple: false,
            multiple_token: false,
            arguments: Vec::new(),
        }
    }

    fn group(kind: ArgumentKind, arguments: Vec<Argument>) -> Self {
        // Two names are enough to distinguish groups.
        let names: Vec<&str> = arguments
            .iter()
            .take(2)
            .map(|arg| arg.name.as_str())
            .collect();
        Self {
            name: names.join("_"),
            arguments,
            ..Self::new("", kind)
        }
    }

    /// Combines a sequence into one argument.
    fn joined(mut sequence: Vec<Argument>) -> Option<Self> {
        match sequence.len() {
            0 => None,
            1 => sequence.pop(),
            _ => Some(Self::group(ArgumentKind::Block, sequence)),
        }
    }

    fn introduced_by(self, token: &'static str) -> Self {
        let inner = if self.token.is_none() {
            self
        } else {
            Self::group(ArgumentKind::Block, vec![self])
        };
        Self {
            token: Some(token),
            ..inner
        }
    }

    fn repeated(self) -> Self {
        Self {
            multiple: true,
            multiple_token: self.token.is_some(),
            ..self
        }
    }
}

struct Reader<'a> {
    command: &'a Command,
}

impl Reader<'_> {
    /// Parses the content of brackets: alternatives, or a sequence as one argument.
    fn group(&self, tokens: &[&'static str]) -> Option<Argument> {
        if let Some(repeated) = whole_repetition(tokens) {
            return self.group(repeated).map(Argument::repeated);
        }
        let mut alternatives = Vec::new();
        for alternative in split_at_bars(tokens)? {
            alternatives.push(Argument::joined(self.sequence(alternative)?)?);
        }
        match alternatives.len() {
            1 => alternatives.pop(),
            _ => Some(Argument::group(ArgumentKind::OneOf, alternatives)),
        }
    }

    fn sequence(&self, tokens: &[&'static str]) -> Option<Vec<Argument>> {
        // Each argument with the position of its first token.
        let mut items: Vec<(usize, Argument)> = Vec::new();
        let mut at = 0;
        while at < tokens.len() {
            let start = at;
            let argument = match tokens[at] {
                "[" => {
                    let inner = between(tokens, at)?;
                    at += inner.len() + 2;
                    if let Some((&"...", repeated)) = inner.split_last() {
                        if !tokens[..start].ends_with(repeated) {
                            return None;
                        }
                        repeat_from(&mut items, start - repeated.len())?;
                        continue;
                    }
                    Argument {
                        optional: true,
                        ..self.group(inner)?
                    }
                }
                "<" => {
                    let inner = between(tokens, at)?;
                    at += inner.len() + 2;
                    self.group(inner)?
                }
                "]" | ">" | "|" | "..." => return None,
                word if is_token(word) => {
                    let (argument, taken) = self.after_token(word, &tokens[at + 1..])?;
                    at += 1 + taken;
                    argument
                }
                word => {
                    at += 1;
                    self.leaf(word)
                }
            };
            items.push((start, argument));
        }
        Some(items.into_iter().map(|(_, argument)| argument).collect())
    }

    /// Parses what a token introduces, and returns how many of the following tokens belong to it.
    fn after_token(&self, token: &'static str, rest: &[&'static str]) -> Option<(Argument, usize)> {
        if rest.first() == Some(&"<") {
            let inner = between(rest, 0)?;
            return Some((self.group(inner)?.introduced_by(token), inner.len() + 2));
        }
        let names = rest.iter().take_while(|word| is_name(word)).count();
        // After the last name of a group, the token can only apply to all names.
        let taken = if names == rest.len() {
            names
        } else {
            names.min(1)
        };
        if taken == 0 {
            let name = token.to_ascii_lowercase();
            return Some((
                Argument::new(name, ArgumentKind::PureToken).introduced_by(token),
                0,
            ));
        }
        let introduced = rest[..taken].iter().map(|name| self.leaf(name)).collect();
        Some((Argument::joined(introduced)?.introduced_by(token), taken))
    }

    fn leaf(&self, name: &'static str) -> Argument {
        Argument::new(name, self.kind_of(name))
    }

    /// Returns the type of an argument with this name.
    fn kind_of(&self, name: &str) -> ArgumentKind {
        match name {
            "key" | "newkey" | "key1" | "key2" | "destkey" | "sourcekey" | "source"
            | "destination" => ArgumentKind::Key,
            "src" | "dst" => ArgumentKind::Key,
            "pattern" => ArgumentKind::Pattern,
            "increment" if self.command.name.ends_with("incrbyfloat") => ArgumentKind::Double,
            "width" | "depth" | "capacity" | "expansion" | "bucketsize" | "maxiterations"
            | "iterator" | "compression" | "topk"
                if is_sketch_command(self.command) =>
            {
                ArgumentKind::Integer
            }
            "error_rate" | "error" | "probability" | "decay" | "quantile"
                if is_sketch_command(self.command) =>
            {
                ArgumentKind::Double
            }
            "score" | "longitude" | "latitude" | "radius" | "width" | "height" => {
                ArgumentKind::Double
            }
            "min" | "max" if self.takes_scores() => ArgumentKind::Double,
            // These can be ranks, scores or members.
            "start" | "stop" if self.command.name == "zrange" => ArgumentKind::String,
            "start" | "end" if self.command.group == Group::Stream => ArgumentKind::String,
            "float" => ArgumentKind::Double,
            "weight" | "numfields" | "integer" => ArgumentKind::Integer,
            "value" if self.command.group == Group::Bitmap => ArgumentKind::Integer,
            "seconds" | "milliseconds" | "count" | "cursor" | "increment" | "decrement"
            | "numkeys" | "limit" | "rank" | "num-matches" | "offset" | "start" | "stop"
            | "end" | "index" | "index1" | "index2" | "db" | "destination-db" | "bit" | "len"
            | "min-match-len" | "protover" | "timeout" | "client-id" | "node-id" | "other-id"
            | "version" => ArgumentKind::Integer,
            "k" | "ratio" | "slot" if self.command.parent == "hotkeys" => ArgumentKind::Integer,
            "ms" | "entries-read" | "entries-added" => ArgumentKind::Integer,
            // These are an idle time, and the ends of a range in a stream.
            "min-idle-time" if self.command.name == "xpending" => ArgumentKind::Integer,
            _ if name.starts_with("unix-time-") => ArgumentKind::UnixTime,
            _ => ArgumentKind::String,
        }
    }

    /// Whether the ends of a range are scores.
    fn takes_scores(&self) -> bool {
        self.command.name == "zcount" || self.command.name.ends_with("byscore")
    }
}

/// Marks the arguments from token `start` on as repeated, as one group if there are several.
fn repeat_from(items: &mut Vec<(usize, Argument)>, start: usize) -> Option<()> {
    if let Some(first) = items.iter().position(|&(at, _)| at == start) {
        let repeated = items.drain(first..).map(|(_, argument)| argument).collect();
        items.push((start, Argument::joined(repeated)?.repeated()));
        return Some(());
    }
    // `TOKEN name [name ...]`: only the part after the token is repeated.
    let (at, last) = items.last_mut()?;
    last.multiple = *at + 1 == start && last.token.is_some();
    last.multiple.then_some(())
}

fn tokenize(syntax: &'static str) -> Vec<&'static str> {
    let is_mark = |c: char| matches!(c, '[' | ']' | '<' | '>' | '|');
    syntax
        .split_inclusive(is_mark)
        .flat_map(|piece| match piece.strip_suffix(is_mark) {
            Some(words) => [words, &piece[words.len()..]],
            None => [piece, ""],
        })
        .flat_map(str::split_whitespace)
        .collect()
}

/// Returns the tokens inside the bracket that opens at `open`.
fn between<'t>(tokens: &'t [&'static str], open: usize) -> Option<&'t [&'static str]> {
    let mut depth = 0usize;
    for (at, token) in tokens.iter().enumerate().skip(open) {
        match *token {
            "[" | "<" => depth += 1,
            "]" | ">" => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if depth == 0 {
            return Some(&tokens[open + 1..at]);
        }
    }
    None
}

/// Returns the `a` of `a [a ...]`, if there is nothing else.
fn whole_repetition<'t>(tokens: &'t [&'static str]) -> Option<&'t [&'static str]> {
    (0..tokens.len())
        .filter(|&at| tokens[at] == "[")
        .find_map(|open| {
            let inner = between(tokens, open)?;
            let (&last, repeated) = inner.split_last()?;
            let whole = open + inner.len() + 2 == tokens.len();
            (whole && last == "..." && repeated == &tokens[..open]).then_some(repeated)
        })
}

fn split_at_bars<'t>(tokens: &'t [&'static str]) -> Option<Vec<&'t [&'static str]>> {
    let (mut depth, mut start, mut parts) = (0usize, 0, Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        match *token {
            "[" | "<" => depth += 1,
            "]" | ">" => depth = depth.checked_sub(1)?,
            "|" if depth == 0 => {
                parts.push(&tokens[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&tokens[start..]);
    Some(parts)
}

fn is_token(word: &str) -> bool {
    word.contains(|c: char| c.is_ascii_uppercase())
        && !word.contains(|c: char| c.is_ascii_lowercase())
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphanumeric()) && !is_token(word)
}

#[cfg(test)]
mod tests;

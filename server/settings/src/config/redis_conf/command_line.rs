//! The command line of redis-server: `[FILE] [--name word...]... [-]`.
//!
//! A start is *like redis-server* if it names a file or standard input in that way, or if the program
//! is called by that name. Then all settings among the flags are directives. In any other start,
//! only those are that the module `flags` cannot read.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use super::reader::{DirectiveReader, is_statement};
use super::syntax::{self, Directive};
use crate::config::{ConfigError, find};

/// A command line, divided into directives and other flags.
#[derive(Debug, Default)]
pub(in crate::config) struct CommandLine {
    pub(in crate::config) is_like_redis: bool,
    /// The `redis.conf`.
    pub(in crate::config) file: Option<PathBuf>,
    /// The program's name, and the arguments for the module `flags`.
    pub(in crate::config) flags: Vec<OsString>,
    reads_stdin: bool,
    directives: Vec<Directive>,
}

impl CommandLine {
    pub(in crate::config) fn divide(program: OsString, mut words: Vec<OsString>) -> Self {
        let called = Path::new(&program).file_name().unwrap_or_default();
        let has_its_name = called == "redis-server" || called == "valkey-server";
        let mut line = Self {
            flags: vec![program],
            ..Self::default()
        };
        match words.first().map(|first| first.as_bytes()) {
            Some(b"-v") => words[0] = "--version".into(),
            None | Some([b'-', ..]) => {}
            Some(first) if first.ends_with(b".toml") => words.insert(0, "--config".into()),
            Some(_) if is_path(&words[0]) => line.file = Some(words.remove(0).into()),
            Some(_) => {}
        }
        let dash = match words.as_slice() {
            [first, ..] if first == "-" => Some(0),
            [.., before, last] if last == "-" && !is_flag(before) => Some(words.len() - 1),
            _ => None,
        };
        line.reads_stdin = dash.map(|at| words.remove(at)).is_some();
        let names_toml = words
            .iter()
            .any(|word| word.as_bytes().starts_with(b"--config"));
        line.is_like_redis = line.file.is_some() || line.reads_stdin || has_its_name && !names_toml;
        for flag in words.chunk_by(|_, next| !is_flag(next)) {
            line.add(flag);
        }
        line
    }

    /// Applies standard input and the directives among the flags.
    pub(in crate::config) fn apply(&self, reader: &mut DirectiveReader) -> Result<(), ConfigError> {
        if self.reads_stdin {
            reader.read(&mut io::stdin(), Path::new("standard input"))?;
        }
        self.directives
            .iter()
            .try_for_each(|directive| reader.apply(directive, "--"))
    }

    /// Adds a flag and the words behind it.
    fn add(&mut self, flag: &[OsString]) {
        let directive = directive_of(flag).unwrap_or_default();
        let name = directive
            .first()
            .map_or_else(String::new, |it| syntax::name_of(it));
        match find(&name).map(|(row, _)| row.name) {
            None if is_statement(&name) => self.directives.push(directive),
            Some("appendonly" | "save") => self.directives.push(directive),
            Some(_) if self.is_like_redis => self.directives.push(directive),
            Some(name) if syntax::is_list(name) && directive.len() > 2 => {
                let mut joined = format!("--{name}=").into_bytes();
                joined.extend(directive[1..].join(&b' '));
                self.flags.push(OsString::from_vec(joined));
            }
            _ => self.flags.extend_from_slice(flag),
        }
    }
}

fn is_flag(word: &OsString) -> bool {
    word.as_bytes().starts_with(b"--") || word == "-h" || word == "-V"
}

/// Whether a word is meant as a file, rather than a misspelled command.
fn is_path(word: &OsString) -> bool {
    word.as_bytes().iter().any(|byte| b"./".contains(byte)) || Path::new(word).is_file()
}

/// Reads `--name word...`, `--name=word`, or `--name word` as one argument, which charts have.
fn directive_of(flag: &[OsString]) -> Option<Directive> {
    let first = flag[0].as_bytes().strip_prefix(b"--")?;
    let mut words = match first.iter().position(|byte| b"= ".contains(byte)) {
        Some(at) if first[at] == b'=' => vec![first[..at].to_vec(), first[at + 1..].to_vec()],
        _ => syntax::split(first)?,
    };
    words.extend(flag[1..].iter().map(|word| word.as_bytes().to_vec()));
    Some(words)
}

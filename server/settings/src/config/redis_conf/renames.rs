//! `rename-command`: the names under which this node's clients know commands.

use bailiwick_state_machine::commands::{self, Command, Flag, Handler, NodeCommand};

/// The commands that have another name, or none. Invariant: no name stands for two commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames {
    /// Each command's name in the table, and its new name; empty for none.
    names: Vec<(&'static str, Vec<u8>)>,
    script_rules: String,
}

/// The changed meaning of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renamed {
    /// It stands for this command.
    To(&'static str),
    /// It no longer stands for any.
    Away,
}

impl Renames {
    /// Whether all commands have their usual names.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the meaning of a name, unless it is the usual one.
    #[must_use]
    pub fn meaning(&self, name: &[u8]) -> Option<Renamed> {
        let is_it = |known: &[u8]| !known.is_empty() && known.eq_ignore_ascii_case(name);
        if let Some((command, _)) = self.names.iter().find(|(_, new)| is_it(new)) {
            return Some(Renamed::To(command));
        }
        let is_gone = self.names.iter().any(|(old, _)| is_it(old.as_bytes()));
        is_gone.then_some(Renamed::Away)
    }

    /// Returns the ACL rules that keep scripts from these commands, each after a space.
    #[must_use]
    pub fn script_rules(&self) -> &str {
        &self.script_rules
    }

    /// Gives the command that is called `old` at present a new name, or none.
    pub(super) fn rename(&mut self, old: &[u8], new: &[u8]) -> Result<(), String> {
        let missing = || format!("there is no command {}", old.escape_ascii());
        let command = self.command(old).ok_or_else(missing)?;
        if self.command(new).is_some_and(|other| other != command) {
            return Err("another command has the new name; choose a different one".to_owned());
        }
        self.names.retain(|(known, _)| *known != command);
        if !command.as_bytes().eq_ignore_ascii_case(new) {
            self.names.push((command, new.to_vec()));
        }
        let renamed = self
            .names
            .iter()
            .filter_map(|it| commands::find(it.0.as_bytes()));
        let scripted = renamed.filter(|command| runs_in_scripts(command));
        self.script_rules = scripted.flat_map(|command| [" -", command.name]).collect();
        Ok(())
    }

    fn command(&self, name: &[u8]) -> Option<&'static str> {
        match self.meaning(name) {
            Some(Renamed::To(command)) => Some(command),
            Some(Renamed::Away) => None,
            None => commands::find(name).map(|command| command.name),
        }
    }
}

fn runs_in_scripts(command: &Command) -> bool {
    let is_help = matches!(command.handler, Handler::Node(NodeCommand::Help));
    match command.subcommands {
        [] => !command.has(Flag::Noscript) && !is_help,
        subcommands => subcommands.iter().any(runs_in_scripts),
    }
}

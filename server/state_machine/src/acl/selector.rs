//! [`Selector`]: a set of commands, keys and channels. A user may do what at least one of its
//! selectors allows.

use std::sync::LazyLock;

use bailiwick_authority::policy::{FeedRule, FeedShape};
use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};

use super::RuleError;
use crate::commands::Keys;
use crate::commands::docs::{KeyUse, key_uses};
use crate::commands::{
    Command, CommandRef, Flag, Handler, NodeCommand, by_id, categories_of, category_names,
    changes_stage, count, glob_matches, sort_patterns,
};

/// Position of the prefix in `PREFIX CREATE` and similar commands.
const PREFIX_AT: usize = 2;

/// Commands and categories of Redis and Valkey that do not exist here, so that rules about them
/// change nothing. Other unknown names are refused: a misspelled FLUSHALL would stay allowed.
const ABSENT: &str = "@array @search @timeseries \
    client|capa client|import-source clusterscan commandlog failover module|load \
    module|loadex module|unload restore-asking script|show trimslots";

/// A pattern of keys that may be used.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    allows: KeyUse,
    pattern: Vec<u8>,
}

/// A set of commands with the keys and channels they may be used on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selector {
    has_all_keys: bool,
    keys: Vec<KeyPattern>,
    has_all_channels: bool,
    channels: Vec<Vec<u8>>,
    /// True if `changes` start from all commands, false if they start from none.
    begins_with_all: bool,
    /// Commands added and removed after that, as written in the rules.
    changes: Vec<String>,
    /// True for each allowed command, by command number.
    commands: Vec<bool>,
    /// Commands that are allowed only with this first argument.
    first_arguments: Vec<(usize, String)>,
}

impl Default for Selector {
    /// Returns a selector that allows nothing.
    fn default() -> Self {
        Self {
            has_all_keys: false,
            keys: Vec::new(),
            has_all_channels: false,
            channels: Vec::new(),
            begins_with_all: false,
            changes: Vec::new(),
            commands: vec![false; count()],
            first_arguments: Vec::new(),
        }
    }
}

/// Something that a selector does not allow. Of several denials the greatest one is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The command.
    Command,
    /// The key that is this argument.
    Key(usize),
    /// The channel that is this argument.
    Channel(usize),
}

/// Key uses of each command, by command number.
static USES: LazyLock<Vec<Vec<KeyUse>>> = LazyLock::new(|| {
    let none = Args::new(&[], &[]);
    (0..count())
        .map(|id| key_uses(&by_id(id), none).collect())
        .collect()
});

impl Selector {
    /// Applies a rule.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word);
        if is("allkeys") || is("~*") {
            self.has_all_keys = true;
            self.keys.clear();
        } else if is("resetkeys") {
            self.has_all_keys = false;
            self.keys.clear();
        } else if is("allchannels") || is("&*") {
            self.has_all_channels = true;
            self.channels.clear();
        } else if is("resetchannels") {
            self.has_all_channels = false;
            self.channels.clear();
        } else if is("allcommands") || is("+@all") {
            self.begin_with(true);
        } else if is("nocommands") || is("-@all") {
            self.begin_with(false);
        } else if is("alldbs") {
            // Valkey writes this for every user. Here all users have all databases.
        } else if let Some(pattern) = rule.strip_prefix('~') {
            self.add_keys(KeyUse::ALL, pattern)?;
        } else if let Some(rest) = rule.strip_prefix('%') {
            let (letters, pattern) = rest.split_once('~').ok_or(RuleError::Syntax)?;
            self.add_keys(use_of(letters)?, pattern)?;
        } else if let Some(pattern) = rule.strip_prefix('&') {
            self.add_channel(pattern)?;
        } else if let Some(name) = rule.strip_prefix('+') {
            self.change_commands(name, true)?;
        } else if let Some(name) = rule.strip_prefix('-') {
            self.change_commands(name, false)?;
        } else {
            return Err(RuleError::Syntax);
        }
        Ok(())
    }

    fn begin_with(&mut self, all: bool) {
        self.begins_with_all = all;
        self.changes.clear();
        self.commands.fill(all);
        self.first_arguments.clear();
    }

    fn add_keys(&mut self, allows: KeyUse, pattern: &str) -> Result<(), RuleError> {
        if self.has_all_keys {
            return Err(RuleError::KeysAfterAll);
        }
        let pattern = checked_pattern(pattern)?;
        match self.keys.iter_mut().find(|held| held.pattern == pattern) {
            Some(held) => held.allows = held.allows.or(allows),
            None => self.keys.push(KeyPattern { allows, pattern }),
        }
        Ok(())
    }

    fn add_channel(&mut self, pattern: &str) -> Result<(), RuleError> {
        if self.has_all_channels {
            return Err(RuleError::ChannelsAfterAll);
        }
        let pattern = checked_pattern(pattern)?;
        if !self.channels.contains(&pattern) {
            self.channels.push(pattern);
        }
        Ok(())
    }

    /// Allows or forbids commands: a command with its subcommands, a subcommand, a category
    /// (`@name`), or a command with a first argument.
    fn change_commands(&mut self, name: &str, allowed: bool) -> Result<(), RuleError> {
        let name = name.to_ascii_lowercase();
        let mut is_known = false;
        for id in 0..count() {
            if is_meant(&by_id(id), &name) {
                is_known = true;
                self.commands[id] = allowed;
                self.first_arguments.retain(|(held, _)| *held != id);
            }
        }
        // A category may exist and be empty.
        is_known |= name
            .strip_prefix('@')
            .is_some_and(|name| category_names().any(|known| known == name));
        if !is_known {
            if ABSENT.split(' ').any(|absent| absent == name) {
                return Ok(());
            }
            if !allowed {
                return Err(RuleError::Unknown);
            }
            self.allow_first_argument(&name)?;
        }
        // Earlier changes that are repeated or covered by this one have no effect any more.
        let is_over = |held: &String| {
            let rest = held[1..].strip_prefix(&name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.changes.retain(|held| !is_over(held));
        let sign = if allowed { '+' } else { '-' };
        self.changes.push(format!("{sign}{name}"));
        Ok(())
    }

    /// Allows `command|argument`, for a command without subcommands.
    fn allow_first_argument(&mut self, name: &str) -> Result<(), RuleError> {
        let (command, argument) = name.rsplit_once('|').ok_or(RuleError::Unknown)?;
        let known = (0..count())
            .map(by_id)
            .find(|known| !known.has(Flag::Internal) && known.full_name() == command);
        let known = known.ok_or(RuleError::Unknown)?;
        if !known.parent.is_empty() {
            return Err(RuleError::FirstArgument);
        }
        if !known.subcommands.is_empty() {
            return Err(RuleError::Unknown);
        }
        if argument.is_empty() {
            return Err(RuleError::Syntax);
        }
        self.first_arguments.push((known.id(), argument.to_owned()));
        Ok(())
    }

    /// Returns what the selector denies of a request, by the rules of this level. Since the current
    /// level, the channels of SPUBLISH and similar commands do not count as keys, although they are
    /// in the position of keys.
    pub(super) fn denies(
        &self,
        command: CommandRef,
        args: Args<'_>,
        level: Level,
    ) -> Option<Denied> {
        if !self.allows_command(command, args) {
            return Some(Denied::Command);
        }
        if level.has(Feature::PREFIX_AND_CHANNEL_PERMISSIONS)
            && changes_prefix(command)
            && args
                .get(PREFIX_AT)
                .is_some_and(|prefix| !self.allows_prefix(prefix))
        {
            return Some(Denied::Key(PREFIX_AT));
        }
        if changes_stage(&command) && !self.writes_all_keys() {
            return Some(Denied::Key(args.len() - 1));
        }
        let names_keys =
            level.lacks(Feature::PREFIX_AND_CHANNEL_PERMISSIONS) || !names_shard_channels(command);
        if names_keys && !self.has_all_keys && !command.keys.are_hidden_at(level, args) {
            let uses = match command.actual_key_uses {
                Some(_) => &key_uses(&command, args).collect::<Vec<_>>(),
                None => &USES[command.id()],
            };
            for (nth, at) in command.keys.indexes(args).enumerate() {
                let key_use = uses.get(nth).or(uses.last()).copied();
                if !self.allows_key(args.arg(at), key_use.unwrap_or(KeyUse::ALL)) {
                    return Some(Denied::Key(at));
                }
            }
            if matches!(command.keys, Keys::Sorted { .. }) && !self.reads_all_keys() {
                // Such a pattern reads keys that are known only when the command runs.
                if let Some(at) = sort_patterns(args).first() {
                    return Some(Denied::Key(*at));
                }
            }
        }
        if self.has_all_channels {
            return None;
        }
        let (mut channels, is_pattern) = channels_of(command, args);
        let denied = channels.find(|at| !self.allows_channel(args.arg(*at), is_pattern));
        denied.map(Denied::Channel)
    }

    fn allows_command(&self, command: CommandRef, args: Args<'_>) -> bool {
        // A user who may not authenticate could never switch to another user.
        self.commands[command.id()]
            || command.has(Flag::NoAuth)
            || self.first_arguments.iter().any(|(id, argument)| {
                let given = args.get(1);
                *id == command.id()
                    && given.is_some_and(|given| given.eq_ignore_ascii_case(argument.as_bytes()))
            })
    }

    fn writes_all_keys(&self) -> bool {
        let is_all = |held: &KeyPattern| held.allows.writes && held.pattern == b"*";
        self.has_all_keys || self.keys.iter().any(is_all)
    }

    pub(super) fn reads_all_keys(&self) -> bool {
        let is_all = |held: &KeyPattern| held.allows.reads && held.pattern == b"*";
        self.has_all_keys || self.keys.iter().any(is_all)
    }

    pub(super) fn reads_key(&self, key: &[u8]) -> bool {
        let is_meant = |held: &KeyPattern| held.allows.reads && glob_matches(&held.pattern, key);
        self.has_all_keys || self.keys.iter().any(is_meant)
    }

    fn allows_key(&self, key: &[u8], key_use: KeyUse) -> bool {
        self.has_all_keys
            || self
                .keys
                .iter()
                .any(|held| held.allows.covers(key_use) && glob_matches(&held.pattern, key))
    }

    /// Whether all keys of a prefix may be read, and the streams of its feed be written.
    pub(super) fn allows_feed(&self, prefix: &[u8], rule: &FeedRule) -> bool {
        let (read, write) = (
            KeyUse {
                reads: true,
                writes: false,
            },
            KeyUse {
                reads: false,
                writes: true,
            },
        );
        self.allows_all_under(prefix, read)
            && match rule.shape() {
                FeedShape::Single => self.allows_key(&rule.stream, write),
                _ => self.allows_all_under(rule.head(), write),
            }
    }

    fn allows_all_under(&self, prefix: &[u8], key_use: KeyUse) -> bool {
        let covers = |held: &KeyPattern| {
            held.allows.covers(key_use)
                && ends_with_star(&held.pattern)
                && glob_matches(&held.pattern, prefix)
        };
        self.has_all_keys || self.keys.iter().any(covers)
    }

    /// Whether the limits of a prefix may be changed. That takes the rights to a shorter prefix, or
    /// a tenant could lift its own.
    pub(super) fn allows_limits(&self, prefix: &[u8]) -> bool {
        self.allows_prefix(&prefix[..prefix.len().saturating_sub(1)])
    }

    /// Whether the home of a prefix may be changed: all keys with it must be writable. A selector
    /// without patterns is that of an operator who places data without seeing it, and is not limited.
    fn allows_prefix(&self, prefix: &[u8]) -> bool {
        let (reads, writes) = (false, true);
        self.keys.is_empty() || self.allows_all_under(prefix, KeyUse { reads, writes })
    }

    /// Whether both have the same rules about commands.
    pub(super) fn has_commands_of(&self, other: &Self) -> bool {
        self.changes == other.changes && self.commands == other.commands
    }

    /// Subscribing to a pattern requires that this very pattern was allowed.
    fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.has_all_channels
            || self.channels.iter().any(|pattern| match is_pattern {
                true => pattern == channel,
                false => glob_matches(pattern, channel),
            })
    }

    /// Whether nothing is denied.
    pub(super) fn allows_all(&self) -> bool {
        self.has_all_keys && self.has_all_channels && self.commands.iter().all(|is| *is)
    }

    /// Whether it allows all channels that the other selector does, comparing patterns literally.
    pub(super) fn keeps_channels_of(&self, other: &Self) -> bool {
        self.has_all_channels
            || !other.has_all_channels
                && other
                    .channels
                    .iter()
                    .all(|channel| self.channels.contains(channel))
    }

    /// Returns the rules about commands.
    pub(super) fn command_rules(&self) -> String {
        let first = if self.begins_with_all {
            "+@all"
        } else {
            "-@all"
        };
        let changes = self.changes.iter().map(String::as_str);
        std::iter::once(first)
            .chain(changes)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns the rules about keys.
    pub(super) fn key_rules(&self) -> String {
        if self.has_all_keys {
            return "~*".to_owned();
        }
        let rule = |held: &KeyPattern| {
            let letters = match held.allows {
                KeyUse::ALL => "",
                KeyUse { reads: true, .. } => "%R",
                KeyUse { .. } => "%W",
            };
            format!("{letters}~{}", String::from_utf8_lossy(&held.pattern))
        };
        self.keys.iter().map(rule).collect::<Vec<_>>().join(" ")
    }

    /// Returns the rules about channels.
    pub(super) fn channel_rules(&self) -> String {
        if self.has_all_channels {
            return "&*".to_owned();
        }
        let rule = |pattern: &Vec<u8>| format!("&{}", String::from_utf8_lossy(pattern));
        self.channels.iter().map(rule).collect::<Vec<_>>().join(" ")
    }

    /// Returns all rules; parsing them yields the same selector.
    pub(super) fn rules(&self) -> String {
        let reset = if self.has_all_channels {
            ""
        } else {
            "resetchannels"
        };
        let all = [
            self.key_rules(),
            reset.to_owned(),
            self.channel_rules(),
            self.command_rules(),
        ];
        all.into_iter()
            .filter(|rules| !rules.is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// Whether a rule for this name applies to the command.
fn is_meant(command: &Command, name: &str) -> bool {
    if let Some(category) = name.strip_prefix('@') {
        return categories_of(command).any(|held| held == category);
    }
    !command.has(Flag::Internal) && (command.parent == name || command.full_name() == name)
}

fn use_of(letters: &str) -> Result<KeyUse, RuleError> {
    match letters.to_ascii_uppercase().as_str() {
        "R" => Ok(KeyUse {
            reads: true,
            writes: false,
        }),
        "W" => Ok(KeyUse {
            reads: false,
            writes: true,
        }),
        "RW" | "WR" => Ok(KeyUse::ALL),
        _ => Err(RuleError::Syntax),
    }
}

/// Rejects patterns that could not be listed as single words.
fn checked_pattern(pattern: &str) -> Result<Vec<u8>, RuleError> {
    let is_bad = |byte: u8| byte.is_ascii_whitespace() || byte == 0;
    match pattern.bytes().any(is_bad) {
        true => Err(RuleError::Syntax),
        false => Ok(pattern.as_bytes().to_vec()),
    }
}

/// Whether a pattern ends with a wildcard `*`, rather than one that is escaped or in a class.
fn ends_with_star(pattern: &[u8]) -> bool {
    let (mut bytes, mut is_in_class, mut is_star) = (pattern.iter(), false, false);
    while let Some(byte) = bytes.next() {
        is_star = *byte == b'*' && !is_in_class;
        match byte {
            b'\\' => _ = bytes.next(),
            b'[' => is_in_class = true,
            b']' => is_in_class = false,
            _ => {}
        }
    }
    is_star
}

fn changes_prefix(command: CommandRef) -> bool {
    use NodeCommand as C;
    matches!(
        command.handler,
        Handler::Node(
            C::PrefixCreate | C::PrefixMove | C::PrefixSet | C::PrefixDrop | C::PrefixReclaim
        )
    )
}

fn names_shard_channels(command: CommandRef) -> bool {
    use NodeCommand as C;
    matches!(
        command.handler,
        Handler::Node(C::Spublish | C::Ssubscribe | C::Sunsubscribe)
    )
}

/// Returns the range of arguments that are channels, and whether they are patterns.
fn channels_of(command: CommandRef, args: Args<'_>) -> (std::ops::Range<usize>, bool) {
    use NodeCommand as C;
    match command.handler {
        Handler::Node(C::Publish | C::Spublish) => (1..2, false),
        Handler::Node(C::Subscribe | C::Ssubscribe) => (1..args.len(), false),
        Handler::Node(C::Psubscribe) => (1..args.len(), true),
        _ => (0..0, false),
    }
}

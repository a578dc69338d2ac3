//! [`Rules`]: the permissions and passwords of a user.

use bailiwick_authority::policy::FeedRule;
use bailiwick_frame::Args;
use bailiwick_ids::Level;
use sha2::{Digest as _, Sha256};

use super::selector::{Denied, Selector};
use crate::commands::{CommandRef, is_container_category};

/// SHA-256 hash of a password.
type PasswordHash = [u8; 32];

/// Reason why a rule is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The rule cannot be parsed.
    #[error("Syntax error")]
    Syntax,
    /// The rule is not valid UTF-8, and not a password.
    #[error("Only passwords may hold bytes that are not UTF-8")]
    NotText,
    /// The rule names something that does not exist.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// The rule would allow a first argument of a subcommand.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgument,
    /// The rule adds a key pattern when all keys are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    KeysAfterAll,
    /// The rule adds a channel pattern when all channels are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    ChannelsAfterAll,
    /// The rule removes a password that the user does not have.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The rule's password hash is malformed.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    Hash,
}

/// An invalid rule, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// A selector is not closed.
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Parenthesis(String),
    /// This rule is invalid.
    #[error("Error in ACL SETUSER modifier '{0}': {1}")]
    Rule(String, RuleError),
}

/// The permissions and passwords of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub(super) is_on: bool,
    pub(super) needs_no_password: bool,
    /// Has no effect here, where all restored payloads are checked.
    skips_sanitizing: bool,
    passwords: Vec<PasswordHash>,
    /// The user's own selector, followed by those that were added in parentheses.
    selectors: Vec<Selector>,
}

impl Default for Rules {
    /// Returns the rules of a new user, which allow nothing.
    fn default() -> Self {
        Self {
            is_on: false,
            needs_no_password: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            selectors: vec![Selector::default()],
        }
    }
}

impl Rules {
    /// Returns these rules with changes applied in order. Applies all changes or none.
    ///
    /// # Errors
    /// Fails if one of the changes is invalid.
    pub fn changed<'r, R>(&self, rules: impl Iterator<Item = &'r R>) -> Result<Self, RulesError>
    where
        R: AsRef<[u8]> + ?Sized + 'r,
    {
        let mut changed = self.clone();
        // A selector may be spread over several arguments.
        let mut unfinished: Option<Vec<u8>> = None;
        for rule in rules {
            let rule = match unfinished.take() {
                Some(begun) => [&begun, rule.as_ref()].join(&b' '),
                None => rule.as_ref().to_vec(),
            };
            if rule.starts_with(b"(") && !rule.ends_with(b")") {
                unfinished = Some(rule);
                continue;
            }
            changed
                .apply(&rule)
                .map_err(|error| RulesError::Rule(shown(&rule), error))?;
        }
        match unfinished {
            Some(begun) => {
                let first = begun.split(|byte| *byte == b' ').next();
                Err(RulesError::Parenthesis(shown(first.unwrap_or_default())))
            }
            None => Ok(changed),
        }
    }

    fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match rule {
            [b'>', password @ ..] => {
                self.add_password(hash_of(password));
                return Ok(());
            }
            [b'<', password @ ..] => return self.remove_password(&hash_of(password)),
            _ => {}
        }
        let rule = std::str::from_utf8(rule).map_err(|_| RuleError::NotText)?;
        match rule.to_ascii_lowercase().as_str() {
            "" => {}
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            "nopass" => {
                self.needs_no_password = true;
                self.passwords.clear();
            }
            "resetpass" => {
                self.needs_no_password = false;
                self.passwords.clear();
            }
            "sanitize-payload" => self.skips_sanitizing = false,
            "skip-sanitize-payload" => self.skips_sanitizing = true,
            "clearselectors" => self.selectors.truncate(1),
            "reset" => *self = Self::default(),
            _ => return self.apply_other(rule),
        }
        Ok(())
    }

    fn apply_other(&mut self, rule: &str) -> Result<(), RuleError> {
        if let Some(hash) = rule.strip_prefix('#') {
            self.add_password(parse_hash(hash)?);
        } else if let Some(hash) = rule.strip_prefix('!') {
            self.remove_password(&parse_hash(hash)?)?;
        } else if let Some(inner) = rule
            .strip_prefix('(')
            .and_then(|rest| rest.strip_suffix(')'))
        {
            let mut selector = Selector::default();
            for rule in inner.split(' ').filter(|rule| !rule.is_empty()) {
                selector.apply(rule)?;
            }
            self.selectors.push(selector);
        } else {
            self.selectors[0].apply(rule)?;
        }
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) {
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        self.needs_no_password = false;
    }

    fn remove_password(&mut self, hash: &PasswordHash) -> Result<(), RuleError> {
        let before = self.passwords.len();
        self.passwords.retain(|held| held != hash);
        match self.passwords.len() < before {
            true => Ok(()),
            false => Err(RuleError::NoSuchPassword),
        }
    }

    /// Whether anybody can be this user.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// The SHA-256 of each password that authenticates the user.
    #[must_use]
    pub fn password_digests(&self) -> &[[u8; 32]] {
        if self.is_on { &self.passwords } else { &[] }
    }

    /// Whether this password authenticates the user.
    pub fn admits(&self, password: &[u8]) -> bool {
        let given = hash_of(password);
        self.is_on && (self.needs_no_password || self.passwords.contains(&given))
    }

    /// Returns what the rules deny of a request, if anything.
    #[must_use]
    pub fn denies(&self, command: CommandRef, args: Args<'_>) -> Option<Denied> {
        self.denies_at(Level::CURRENT, command, args)
    }

    /// Like [`Rules::denies`], for commands called by a script in the log, which runs by the rules
    /// of this level.
    #[must_use]
    pub fn denies_at(&self, level: Level, command: CommandRef, args: Args<'_>) -> Option<Denied> {
        let mut denied = None;
        for selector in &self.selectors {
            denied = denied.max(Some(selector.denies(command, args, level)?));
        }
        denied
    }

    /// Whether a pattern lets the user read every key.
    #[must_use]
    pub fn may_read_everything(&self) -> bool {
        self.selectors.iter().any(Selector::reads_all_keys)
    }

    /// Whether a pattern lets the user read this key, with whichever commands.
    #[must_use]
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.selectors.iter().any(|it| it.reads_key(key))
    }

    /// Whether the user may have the keys of a prefix copied into the streams of this rule.
    #[must_use]
    pub fn may_feed(&self, prefix: &[u8], rule: &FeedRule) -> bool {
        self.selectors.iter().any(|it| it.allows_feed(prefix, rule))
    }

    /// Whether the user may change limits with this call of `PREFIX SET` or `PREFIX CREATE`.
    #[must_use]
    pub fn may_limit(&self, command: CommandRef, args: Args<'_>) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|it| {
            it.allows_limits(args.arg(2)) && it.denies(command, args, Level::CURRENT).is_none()
        })
    }

    /// Whether nothing is denied.
    pub(super) fn allows_all(&self) -> bool {
        self.selectors.iter().any(Selector::allows_all)
    }

    /// Whether all channels that the other rules allow are still allowed.
    pub fn keeps_channels_of(&self, other: &Self) -> bool {
        let is_kept =
            |held: &Selector| self.selectors.iter().any(|own| own.keeps_channels_of(held));
        other.selectors.iter().all(is_kept)
    }

    /// Whether everybody whom the other rules admit is still admitted.
    pub fn keeps_passwords_of(&self, other: &Self) -> bool {
        let has_all = other.passwords.iter().all(|it| self.passwords.contains(it));
        !other.is_on
            || self.is_on && (self.needs_no_password || has_all && !other.needs_no_password)
    }

    /// Returns the flags of the user, in Redis's order.
    pub(super) fn flags(&self) -> impl Iterator<Item = &'static str> {
        let sanitizing = match self.skips_sanitizing {
            true => "skip-sanitize-payload",
            false => "sanitize-payload",
        };
        [
            Some(if self.is_on { "on" } else { "off" }),
            self.needs_no_password.then_some("nopass"),
            Some(sanitizing),
        ]
        .into_iter()
        .flatten()
    }

    /// Returns the password hashes as hexadecimal digits.
    pub(super) fn password_hashes(&self) -> impl ExactSizeIterator<Item = String> {
        self.passwords.iter().map(|hash| hex(hash))
    }

    /// Returns the user's own selector and the added ones.
    pub(super) fn selectors(&self) -> (&Selector, &[Selector]) {
        (&self.selectors[0], &self.selectors[1..])
    }

    /// Returns the permissions as rules from which they can be restored, without passwords.
    #[must_use]
    pub fn permissions(&self) -> String {
        let (own, added) = self.selectors();
        let added = added
            .iter()
            .map(|selector| format!(" ({})", selector.rules()));
        own.rules() + &added.collect::<String>()
    }

    /// Like [`Rules::permissions`], in words that replicas of every level understand.
    #[must_use]
    pub fn permissions_for_log(&self) -> String {
        let permissions = self.permissions();
        let portable = |rule: &'_ str| match rule.trim_end_matches(')').split_once('@') {
            Some(("+" | "-", name)) if is_container_category(name) => rule.replacen('@', "", 1),
            // Earlier builds accept HOTKEYS only as a whole. Scripts cannot use it anyway.
            _ => match rule.split_once("hotkeys|") {
                Some((sign @ ("+" | "-"), rest)) => {
                    format!(
                        "{sign}hotkeys{}",
                        if rest.ends_with(')') { ")" } else { "" }
                    )
                }
                _ => rule.to_owned(),
            },
        };
        permissions
            .split(' ')
            .map(portable)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Whether both are written alike and allow the same commands. The text alone is ambiguous if a
    /// rule contains a space.
    #[must_use]
    pub fn means_the_same_as(&self, other: &Self) -> bool {
        let mut pairs = self.selectors.iter().zip(&other.selectors);
        self.to_string() == other.to_string()
            && self.selectors.len() == other.selectors.len()
            && pairs.all(|(own, other)| own.has_commands_of(other))
    }
}

/// Formats all rules as in a line of the ACL file.
impl std::fmt::Display for Rules {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.flags().try_for_each(|flag| write!(out, "{flag} "))?;
        self.password_hashes()
            .try_for_each(|hash| write!(out, "#{hash} "))?;
        out.write_str(&self.permissions())
    }
}

/// Formats a rule for an error message.
fn shown(rule: &[u8]) -> String {
    String::from_utf8_lossy(rule).into_owned()
}

fn hash_of(password: &[u8]) -> PasswordHash {
    Sha256::digest(password).into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn parse_hash(text: &str) -> Result<PasswordHash, RuleError> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 64 || !text.bytes().all(is_digit) {
        return Err(RuleError::Hash);
    }
    let mut hash = PasswordHash::default();
    for (byte, digits) in hash.iter_mut().zip(text.as_bytes().chunks(2)) {
        let digits = std::str::from_utf8(digits).map_err(|_| RuleError::Hash)?;
        *byte = u8::from_str_radix(digits, 16).map_err(|_| RuleError::Hash)?;
    }
    Ok(hash)
}

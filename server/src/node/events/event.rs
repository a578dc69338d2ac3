//! [`Event`], whose JSON is a line of the file `EVENTS` and of `bailiwick events --json`. Fields may be
//! added, but not changed or removed: users' scripts read them.

use bailiwick_backup::moment::Moment;
use bailiwick_settings::clock;
use serde::{Deserialize, Serialize};

use crate::clients::Client;

/// Maximum size of each text of an event.
const TEXT_BYTES_MAX: usize = 512;
/// Number of bytes that are kept of the name of a key.
const KEY_BYTES_MAX: usize = 128;

/// What an event is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EventKind {
    /// An administrative command.
    Command,
    Flush,
    Restore,
    /// A refused login.
    Login,
    /// A command that its user may not run.
    Denial,
    Election,
    Move,
    Health,
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Other,
}

/// Something that has happened on a node. It has no secret and no value of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Event {
    /// In the form of RFC 3339.
    pub(crate) time: String,
    pub(crate) time_ms: i64,
    /// Set when it is read, since a node gets its number only when it joins a cluster.
    pub(crate) node: u64,
    /// Rises from each event of a node to the next, also across restarts.
    pub(crate) sequence: u64,
    pub(crate) kind: EventKind,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) user: String,
    /// The client's address and port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) client: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) client_name: String,
    pub(crate) text: String,
    /// The beginning of a denied key or channel, with escapes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) result: String,
    /// The moment to which a restore has to return, in order to undo it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) restore_at: String,
    /// The number of events that it stands for; it has the details of the last.
    pub(crate) count: u64,
}

impl EventKind {
    /// All that this version records.
    pub(crate) const ALL: [Self; 8] = [
        Self::Command,
        Self::Flush,
        Self::Restore,
        Self::Login,
        Self::Denial,
        Self::Election,
        Self::Move,
        Self::Health,
    ];

    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether clients without any right can cause it.
    pub(super) fn is_refusal(self) -> bool {
        matches!(self, Self::Login | Self::Denial)
    }
}

impl Event {
    /// An event of this moment.
    pub(crate) fn new(kind: EventKind, text: impl Into<String>) -> Self {
        Self {
            time_ms: clock::now_ms(),
            kind,
            text: text.into(),
            count: 1,
            ..Self::default()
        }
    }

    /// The same for one that a client has caused.
    pub(crate) fn of_client(kind: EventKind, client: &Client, text: String) -> Self {
        Self {
            user: client.user_name(),
            client: client.address.clone(),
            client_name: client.own_name(),
            ..Self::new(kind, text)
        }
    }

    pub(crate) fn set_key(&mut self, key: &[u8]) {
        self.key = shown_key(key);
    }

    /// Whether it may name a key that begins with these bytes.
    pub(super) fn has_key_under(&self, head: &[u8]) -> bool {
        !self.key.is_empty() && self.key.starts_with(&shown_key(head))
    }

    /// Cuts its texts to their maximum size.
    pub(super) fn shorten(&mut self) {
        for text in [
            &mut self.user,
            &mut self.client_name,
            &mut self.text,
            &mut self.result,
        ] {
            if text.len() > TEXT_BYTES_MAX {
                *text = format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
            }
        }
    }

    /// Completes it for the record.
    pub(super) fn stamp(&mut self, sequence: u64) {
        self.sequence = sequence;
        self.time = Moment(self.time_ms).to_string().replace(' ', "T");
    }

    /// Its JSON and a line end.
    pub(super) fn line(&self) -> String {
        serde_json::to_string(self).expect("an event has only text and numbers") + "\n"
    }
}

/// Escapes byte by byte, so that the text of a key begins with that of its prefix.
fn shown_key(key: &[u8]) -> String {
    key[..key.len().min(KEY_BYTES_MAX)]
        .escape_ascii()
        .to_string()
}

//! The filters of `CLIENT LIST` and `CLIENT KILL`: those of Redis and of Valkey.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::Args;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::CommandError;

use super::control::Viewer;
use super::line::flags;
use super::switch;
use crate::clients::{Client, ClientFlag};
use crate::node::Node;

/// The letters that Redis or Valkey show as flags. Some never occur here.
const FLAG_LETTERS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

/// A selection of clients: those that meet all of its conditions.
pub(crate) struct ClientFilter<'a> {
    /// Each with whether it must hold, or must not (`NOT-`).
    conditions: Vec<(ClientCondition<'a>, bool)>,
    skips_own: bool,
}

enum ClientCondition<'a> {
    Ids(BTreeSet<u64>),
    Class(Class),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    LibraryName(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Flags(&'a [u8]),
    Database(u32),
    MinAgeSeconds(i64),
    MinIdleSeconds(i64),
}

impl<'a> ClientFilter<'a> {
    /// Selects the client with this address.
    pub(super) fn of_address(address: &'a [u8]) -> Self {
        Self {
            conditions: vec![(ClientCondition::Address(address), true)],
            skips_own: false,
        }
    }

    /// Parses filters; `skips_own` is the default of `SKIPME`. A repeated filter replaces the
    /// earlier one, except that IDs add up.
    pub(crate) fn parse(
        mut args: Args<'a>,
        mut skips_own: bool,
        node: &Node,
    ) -> Result<Self, CommandError> {
        let mut conditions: Vec<(ClientCondition<'a>, bool)> = Vec::new();
        while !args.is_empty() {
            let word = args.arg(0).to_ascii_lowercase();
            let value = args.get(1).ok_or(CommandError::Syntax)?;
            if word == b"skipme" {
                skips_own = switch(value, "yes", "no")?;
                args = args.from(2);
                continue;
            }
            let negated = word.strip_prefix(b"not-");
            let (name, holds) = (negated.unwrap_or(&word), negated.is_none());
            let (condition, values) = match name {
                b"id" => ids(args.from(1))?,
                _ => (ClientCondition::parse((name, holds), value, node)?, 1),
            };
            let kind = std::mem::discriminant(&condition);
            let mut earlier = conditions.iter_mut();
            let earlier = earlier.find(|it| (std::mem::discriminant(&it.0), it.1) == (kind, holds));
            match (earlier, condition) {
                (Some((ClientCondition::Ids(ids), _)), ClientCondition::Ids(more)) => {
                    ids.extend(more)
                }
                (Some(earlier), condition) => earlier.0 = condition,
                (None, condition) => conditions.push((condition, holds)),
            }
            args = args.from(1 + values);
        }
        Ok(Self {
            conditions,
            skips_own,
        })
    }

    /// Returns the IDs of which a client must have one, if the filter names any.
    pub(super) fn ids(&self) -> Option<&BTreeSet<u64>> {
        self.conditions.iter().find_map(|it| match it {
            (ClientCondition::Ids(ids), true) => Some(ids),
            _ => None,
        })
    }

    /// Returns the selected clients, in the order in which they connected.
    pub(super) fn select(&self, node: &Node, viewer: Viewer) -> Vec<Arc<Client>> {
        let (here, now_ms) = (node.id(), clock::monotonic_ms());
        let mut clients = node.clients.all();
        clients.retain(|client| {
            let (id, mut conditions) = (viewer.id_of(here, client), self.conditions.iter());
            !(self.skips_own && viewer.is(here, client))
                && conditions.all(|(it, holds)| it.holds(client, id, now_ms) == *holds)
        });
        clients
    }
}

impl<'a> ClientCondition<'a> {
    fn parse(
        (name, holds): (&[u8], bool),
        value: &'a [u8],
        node: &Node,
    ) -> Result<Self, CommandError> {
        let shown = String::from_utf8_lossy(value);
        let not = if holds { "" } else { "NOT-" };
        let refuse = |text: String| Err(CommandError::composed(format!("ERR {text}")));
        Ok(match name {
            b"type" => Self::Class(Class::parse(value)?),
            b"addr" => Self::Address(value),
            b"laddr" => Self::LocalAddress(value),
            b"ip" => Self::Ip(value),
            b"name" => Self::Name(value),
            b"lib-name" => Self::LibraryName(value),
            b"lib-ver" => Self::LibraryVersion(value),
            b"maxage" if holds => Self::MinAgeSeconds(seconds(value, "maxage")?),
            b"idle" if holds => Self::MinIdleSeconds(seconds(value, "idle")?),
            b"user" if node.users.get(&shown).is_some() => Self::User(value),
            b"user" => return refuse(format!("No such user '{shown}'")),
            b"flags" if value.iter().all(|it| FLAG_LETTERS.contains(it)) => Self::Flags(value),
            b"flags" => {
                let filter = if holds { "provided" } else { "NOT-FLAGS" };
                return refuse(format!(
                    "Unknown flags found in the {filter} filter: {shown}"
                ));
            }
            b"db" => match (parse_canonical_int(value), databases(node) as i64) {
                (Some(number), end) if (0..end).contains(&number) => Self::Database(number as u32),
                (Some(_), end) => {
                    return refuse(format!(
                        "{not}DB number should be between 0 and {}",
                        end - 1
                    ));
                }
                (None, _) => return refuse(format!("{not}DB is not an integer or out of range")),
            },
            _ => return Err(CommandError::Syntax),
        })
    }

    fn holds(&self, client: &Client, id: u64, now_ms: i64) -> bool {
        let is_given = |text: &str, wanted: &[u8]| !text.is_empty() && text.as_bytes() == wanted;
        let seconds_since = |ms: i64| (now_ms - ms) / 1000;
        match *self {
            Self::Ids(ref ids) => ids.contains(&id),
            Self::Class(class) => class.holds(client),
            Self::Address(address) => client.address.as_bytes() == address,
            Self::LocalAddress(address) => client.local_address.as_bytes() == address,
            Self::Ip(ip) => client.address.rsplit_once(':').is_some_and(|(host, _)| {
                !client.has(ClientFlag::Unix) && is_given(host.trim_matches(['[', ']']), ip)
            }),
            Self::User(user) => is_given(&client.user.lock(), user),
            Self::Name(name) => is_given(&client.name.lock(), name),
            Self::LibraryName(name) => is_given(&client.library.lock().0, name),
            Self::LibraryVersion(version) => is_given(&client.library.lock().1, version),
            Self::Flags(wanted) => {
                let letters = flags(client);
                wanted.iter().all(|it| letters.as_bytes().contains(it))
            }
            Self::Database(number) => client.database.load(Ordering::Relaxed) == number,
            Self::MinAgeSeconds(min_s) => seconds_since(client.created_ms) >= min_s,
            Self::MinIdleSeconds(min_s) => {
                seconds_since(client.active_ms.load(Ordering::Relaxed)) >= min_s
            }
        }
    }
}

/// Classes for `TYPE`. Nodes do not follow one another through the clients' port.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Normal,
    Pubsub,
    Replica,
    Other,
}

impl Class {
    fn parse(name: &[u8]) -> Result<Self, CommandError> {
        match &*name.to_ascii_lowercase() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::Pubsub),
            b"slave" | b"replica" => Ok(Self::Replica),
            b"master" | b"primary" => Ok(Self::Other),
            _ => Err(CommandError::composed(format!(
                "ERR Unknown client type '{}'",
                String::from_utf8_lossy(name)
            ))),
        }
    }

    fn holds(self, client: &Client) -> bool {
        match self {
            Self::Normal => !client.has(ClientFlag::Pubsub) && !client.has(ClientFlag::Replica),
            Self::Replica => client.has(ClientFlag::Replica),
            Self::Pubsub => client.has(ClientFlag::Pubsub),
            Self::Other => false,
        }
    }
}

/// Parses the IDs with which the arguments begin, and returns their number as well.
fn ids<'a>(args: Args<'_>) -> Result<(ClientCondition<'a>, usize), CommandError> {
    let ids: Vec<i64> = args.iter().map_while(parse_canonical_int).collect();
    if ids.is_empty() || ids.iter().any(|&id| id < 1) {
        return Err(CommandError::text("ERR client-id should be greater than 0"));
    }
    let set = ids.iter().map(|id| id.unsigned_abs()).collect();
    Ok((ClientCondition::Ids(set), ids.len()))
}

/// Returns the number of databases. A node outside the root group has it from the directory.
fn databases(node: &Node) -> usize {
    bailiwick_control::databases::in_force(&node.core).max(1)
}

fn seconds(value: &[u8], name: &str) -> Result<i64, CommandError> {
    let problem = match parse_canonical_int(value) {
        Some(seconds @ 1..) => return Ok(seconds),
        Some(_) => "should be greater than 0",
        None => "is not an integer or out of range",
    };
    Err(CommandError::composed(format!("ERR {name} {problem}")))
}

//! What nodes without a link ask of each other: a number, or a comparison of their rosters.
//!
//! Both can be repeated. The key of a node that joins is on its disk before it asks, so it gets the
//! same number after any crash.
//!
//! A stranger, who has neither passed the gate of the peer port nor a known key, is told nothing and
//! changes nothing.
//!
//! ```text
//! request = JOIN u8 | row | level u8, from level 7  or  COMPARE u8 | card
//! reply   = DONE u8 | card  or  UNAVAILABLE u8 | text  or  REFUSED u8 | text
//! card    = the sender's number | its data directory's number | its roster
//! ```

use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_directory::cluster_file::{Address, NodeEntry};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::codec::{Reader, put_tagged};
use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::link::{self, CallMessage, LinkSecurity};
use bailiwick_replication::{Feature, Level, NodeId};

use super::codec::take_node;
use super::{JoinError, Roster, RosterRow, RosterService};

const JOIN: u8 = 1;
const COMPARE: u8 = 2;
const DONE: u8 = 3;
const UNAVAILABLE: u8 = 4;
const REFUSED: u8 = 5;

const CLOSED: &str = "the cluster's file admits nodes by their keys or certificates; add this node \
                      to it, or give the cluster a secret";
const MEMORY_SHARDS: &str = "a node with shards and storage memory admits no others, because it \
                             would forget its cluster at a restart";
const STRANGER: &str = "the cluster has a password, and one of the nodes has not proved it; start \
                        that with --requirepass and an administrator's password, or give all nodes \
                        a cluster secret";
const TOO_OLD: &str = "the cluster has a spread prefix, whose keys this version cannot find; \
                       upgrade the node first";
const OUTDATED: &str = "some nodes of the cluster run an earlier version; upgrade them first";

/// A node with the key that it has proved to own, and its roster.
struct Card {
    sender: MemberId,
    key: PublicKey,
    /// True if it has passed the gate.
    is_proved: bool,
    roster: Roster,
}

/// Asks the node at a peer address to let this one in, whatever number its entry has. Returns the
/// cluster's roster, with a row for this node's key.
///
/// # Errors
/// That node or the root group does not answer, or refuses.
pub fn ask_to_join(
    peer: &Address,
    own: &LinkSecurity,
    entry: &NodeEntry,
) -> Result<Roster, JoinError> {
    let mut request = vec![JOIN];
    RosterRow::joined(entry).put(&mut request);
    request.push(Level::CURRENT.0);
    Ok(ask(peer, own, &request)?.roster)
}

impl RosterService {
    /// Merges this node's roster and that of the node at a peer address, on both. Blocks.
    ///
    /// # Errors
    /// No node of this cluster answers there.
    pub fn compare_with(&self, peer: &Address) -> Result<(), JoinError> {
        self.accept(&ask(peer, &self.security(), &self.card(COMPARE))?)
    }

    /// The credentials of this node.
    #[must_use]
    pub fn security(&self) -> LinkSecurity {
        let config = self.host.config();
        LinkSecurity {
            key: self.host.key().secret(),
            secret: config.secret.clone(),
            encryption: config.encryption,
            certificates: self.host.links().certificates(),
            gate: config.gate.clone(),
        }
    }

    /// The reply to a request. Blocks while the root group decides.
    pub(super) fn answer(&self, request: &CallMessage) -> Vec<u8> {
        let outcome = match request.payload.as_slice() {
            [JOIN, row @ ..] => {
                let mut reader = Reader::new(row);
                let row = RosterRow::take(&mut reader);
                let level = reader
                    .array()
                    .map_or(Feature::JOINING.level(), |[level]| Level(level));
                row.map(|row| self.admit(row.entry, level, request))
            }
            [COMPARE, card @ ..] => take_card(card, request).map(|card| self.accept(&card)),
            _ => None,
        };
        match outcome.unwrap_or_else(|| Err(malformed())) {
            Ok(()) => self.card(DONE),
            Err(JoinError::Unavailable(text)) => [&[UNAVAILABLE], text.as_bytes()].concat(),
            Err(JoinError::Refused(text)) => [&[REFUSED], text.as_bytes()].concat(),
        }
    }

    /// Runs a command in the root group, unless a node that could not follow is linked.
    pub(super) fn decide(&self, command: &[&[u8]]) -> Result<Reply, JoinError> {
        let outdated = || JoinError::Unavailable(OUTDATED.to_owned());
        if !self.host.all_know(Feature::JOINING) {
            return Err(outdated());
        }
        let reply = internal_request::run(&self.core, ROOT_GROUP, command);
        reply.map_err(|failure| {
            if failure.is_unsupported() {
                outdated()
            } else {
                failure.into()
            }
        })
    }

    fn admit(
        &self,
        mut entry: NodeEntry,
        level: Level,
        call: &CallMessage,
    ) -> Result<(), JoinError> {
        let key = PublicKey::new(call.key);
        if self.config.has_memory_shards {
            return Err(JoinError::refused(MEMORY_SHARDS));
        }
        if self.is_closed() {
            return Err(JoinError::refused(CLOSED));
        }
        let roster = self.roster();
        if roster.row_with(key).is_some_and(|row| !row.is_forgotten) {
            // It corrects its addresses by itself.
            return Ok(());
        }
        if !call.is_proved {
            tracing::warn!(%key, "a node that has not proved the cluster's password asks to join");
            return Err(JoinError::refused(STRANGER));
        }
        let view = self.core.cluster_node().map(|it| it.directory.snapshot());
        if level.lacks(Feature::SPREAD_PREFIXES)
            && view.is_some_and(|it| it.spread_prefixes().next().is_some())
        {
            return Err(JoinError::refused(TOO_OLD));
        }
        let known = roster.rows().chain(&self.given_rows);
        let highest = known
            .map(|row| row.entry.id.0)
            .fold(0, u64::max)
            .to_string();
        let Reply::Integer(number) =
            self.decide(&[b"_NODEJOIN", key.bytes(), highest.as_bytes()])?
        else {
            return Err(malformed());
        };
        (entry.id, entry.key) = (NodeId(number.unsigned_abs()), Some(key));
        tracing::info!(node = number, peer = %entry.peer, %key, "a node joins the cluster");
        self.update(&mut |exchange| exchange.merge(&[RosterRow::joined(&entry)]));
        Ok(())
    }

    /// Merges the roster of another node. It may have joined while this one was away, and is then
    /// trusted as far as one that asks to join.
    fn accept(
        &self,
        Card {
            sender,
            key,
            is_proved,
            roster,
        }: &Card,
    ) -> Result<(), JoinError> {
        let (own, keys) = (self.roster(), self.host.peer_keys());
        let has_right_key = keys.check(sender.node, sender.disk, *key).is_ok();
        let is_known = has_right_key && keys.knows(sender.node, sender.disk);
        let has_row = || {
            own.row(sender.node)
                .is_some_and(|it| it.entry.key == Some(*key))
        };
        if !is_proved && !is_known && !has_row() {
            return Err(JoinError::refused(STRANGER));
        }
        if !own.is_of_same_cluster(roster) {
            return Err(JoinError::Refused(format!(
                "the nodes belong to two clusters, '{}' and '{}', which cannot be merged",
                own.name, roster.name
            )));
        }
        if own.is_forgotten(sender.node) {
            // It learns of that from this node's roster.
            return Ok(());
        }
        if !has_right_key {
            return Err(JoinError::Refused(format!(
                "node {} has another key",
                sender.node
            )));
        }
        if self.is_closed() && !is_known {
            return Err(JoinError::refused(CLOSED));
        }
        // A linked node announces its addresses over its link, and the caller may be a copy of it.
        let is_linked = self.host.linked(sender.node).is_some() && own.row(sender.node).is_some();
        let rows = roster
            .rows()
            .filter(|row| !is_linked || row.entry.id != sender.node);
        let rows: Vec<RosterRow> = rows.cloned().collect();
        self.update(&mut |exchange| exchange.merge(&rows));
        Ok(())
    }

    /// Whether only the list in the cluster's file keeps strangers out.
    fn is_closed(&self) -> bool {
        let has_keys = self.given_rows.iter().any(|row| row.entry.key.is_some());
        let config = self.host.config();
        config.has_file
            && config.secret.is_none()
            && (has_keys || self.host.links().has_certificates())
    }

    fn card(&self, kind: u8) -> Vec<u8> {
        let (mut out, me) = (Vec::new(), self.host.me());
        put_tagged(&mut out, kind, &[me.node.0, me.disk]);
        out.extend(self.roster().encode());
        out
    }
}

fn ask(peer: &Address, own: &LinkSecurity, request: &[u8]) -> Result<Card, JoinError> {
    // The operator may have named another address, at which the node has advertised this one.
    let unreachable = |error| JoinError::Unavailable(format!("peer address {peer}: {error}"));
    let mut addresses = peer.resolve().map_err(unreachable)?;
    // If the node that answers first cannot help, the next attempt reaches another one.
    fastrand::shuffle(&mut addresses);
    let reply = match link::call(&addresses, own, request) {
        Err(link::CallError::Broken(error)) => return Err(unreachable(error)),
        other => other?,
    };
    // Control characters could forge lines of logs and replies.
    let printable = |text| String::from_utf8_lossy(text).replace(char::is_control, " ");
    match reply.payload.as_slice() {
        [DONE, card @ ..] => take_card(card, &reply).ok_or_else(malformed),
        [UNAVAILABLE, text @ ..] => Err(JoinError::Unavailable(printable(text))),
        [REFUSED, text @ ..] => Err(JoinError::Refused(printable(text))),
        _ => Err(malformed()),
    }
}

fn take_card(bytes: &[u8], call: &CallMessage) -> Option<Card> {
    let mut reader = Reader::new(bytes);
    let sender = MemberId {
        node: take_node(&mut reader)?,
        disk: reader.varint().ok()?,
    };
    let roster = Roster::decode(&bytes[reader.at()..])?;
    Some(Card {
        sender,
        key: PublicKey::new(call.key),
        is_proved: call.is_proved,
        roster,
    })
}

fn malformed() -> JoinError {
    JoinError::refused("the nodes do not understand each other; compare their versions")
}

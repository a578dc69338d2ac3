//! The bytes of a roster, between nodes and in the file `ROSTER`.
//!
//! ```text
//! file   = roster | xxh3 u64
//! roster = format u8 | cluster's name | root group's name | count | first member* | row*
//! row    = number | version | flags u8 | region | client | cluster | peer | key | certificate name
//! ```
//!
//! Numbers are LEB128. Texts follow their length, and are empty for what a node does not have.

use std::{fs, io};

use bailiwick_directory::cluster_file::{Listen, NodeEntry, is_name};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};
use bailiwick_replication::{DataDir, Error, NodeId, spare};
use xxhash_rust::xxh3::xxh3_64;

use super::roster::{Roster, RosterRow};

const FILE: &str = "ROSTER";
const FORMAT: u8 = 1;
/// Maximum length of a text: a host name with a port.
const TEXT_BYTES_MAX: usize = 262;

impl Roster {
    /// Reads the roster in a data directory, and repairs a damaged copy of it; `None` if there is none.
    ///
    /// # Errors
    /// A description of why the file cannot be used.
    pub fn load(data: &DataDir) -> Result<Option<Self>, String> {
        let path = data.path().join(FILE);
        let damaged = || format!("{} is damaged, or of a later version", path.display());
        let original = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
            Ok(bytes) => Self::of_file(&bytes).map(Some).ok_or_else(damaged),
        };
        let roster = match (
            original,
            spare::read(&path).and_then(|it| Self::of_file(&it)),
        ) {
            (Ok(Some(roster)), _) => roster,
            (_, Some(spare)) => {
                tracing::warn!(file = %path.display(), "the roster was missing or damaged; using its spare copy");
                spare
            }
            (original, None) => return original,
        };
        if let Err(error) = roster.save(data) {
            tracing::warn!(%error, "the roster has only one intact copy");
        }
        Ok(Some(roster))
    }

    fn of_file(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        (xxh3_64(content) == u64::from_le_bytes(*checksum)).then(|| Self::decode(content))?
    }

    /// Replaces the roster in a data directory.
    ///
    /// # Errors
    /// The file cannot be written; the old one stays.
    pub fn save(&self, data: &DataDir) -> Result<(), Error> {
        let mut bytes = self.encode();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        data.replace_with_spare(FILE, &bytes)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        put_bytes(&mut out, self.name.as_bytes());
        put_bytes(&mut out, self.root.name.as_bytes());
        put_varint(&mut out, self.root.nodes.len() as u64);
        for node in &self.root.nodes {
            put_varint(&mut out, node.0);
        }
        self.rows().for_each(|row| row.put(&mut out));
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes.strip_prefix(&[FORMAT])?);
        let (name, root_name) = (take_name(&mut reader)?, take_name(&mut reader)?);
        let founders = (0..reader.length().ok()?).map(|_| take_node(&mut reader));
        let mut roster = Self::new(name, root_name, founders.collect::<Option<_>>()?);
        for row in take_rows(&mut reader)? {
            roster.merge(&row);
        }
        Some(roster)
    }
}

impl RosterRow {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.entry.id.0);
        put_varint(out, self.version);
        let flags = [
            self.is_joined,
            self.was_in_root,
            self.is_forgotten,
            self.is_erased,
        ]
        .map(u8::from);
        out.push(flags[0] | flags[1] << 1 | flags[2] << 2 | flags[3] << 3);
        for text in self.description() {
            put_bytes(out, text.as_bytes());
        }
    }

    /// What a node says about itself.
    pub(super) fn description(&self) -> [String; 6] {
        let entry = &self.entry;
        [
            entry.region.clone(),
            entry.client.to_string(),
            entry.cluster.iter().map(ToString::to_string).collect(),
            entry.peer.to_string(),
            entry.key.iter().map(ToString::to_string).collect(),
            self.certificate_name.clone(),
        ]
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Option<Self> {
        let (id, version) = (take_node(reader)?, reader.varint().ok()?);
        let [flags] = reader.array().ok()?;
        Some(Self {
            entry: NodeEntry {
                id,
                listen: Listen::default(),
                region: take_name(reader)?.to_owned(),
                zone: String::new(),
                client: take_text(reader)?.parse().ok()?,
                cluster: take_text(reader)?.parse().ok(),
                peer: take_text(reader)?.parse().ok()?,
                key: PublicKey::parse(take_text(reader)?),
            },
            certificate_name: take_text(reader)?.to_owned(),
            version,
            is_joined: flags & 1 != 0,
            was_in_root: flags & 2 != 0,
            is_forgotten: flags & 4 != 0,
            is_erased: flags & 8 != 0,
        })
    }
}

/// Reads rows up to the end.
pub(super) fn take_rows(reader: &mut Reader<'_>) -> Option<Vec<RosterRow>> {
    let mut rows = Vec::new();
    while !reader.is_done() {
        rows.push(RosterRow::take(reader)?);
    }
    Some(rows)
}

pub(super) fn take_node(reader: &mut Reader<'_>) -> Option<NodeId> {
    let number = u32::try_from(reader.varint().ok()?).ok()?;
    (number > 0).then_some(NodeId(number.into()))
}

fn take_text<'a>(reader: &mut Reader<'a>) -> Option<&'a str> {
    let text = str::from_utf8(reader.string().ok()?).ok()?;
    (text.len() <= TEXT_BYTES_MAX).then_some(text)
}

fn take_name<'a>(reader: &mut Reader<'a>) -> Option<&'a str> {
    take_text(reader).filter(|name| is_name(name))
}

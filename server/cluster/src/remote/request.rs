//! [`RemoteRequest`]: what one node can have another do, and its encoding.
//!
//! ```text
//! request = kind u8 | fields, as numbers in LEB128
//! ```

use bailiwick_directory::directory::SurveyOrder;
use bailiwick_group::group::{Change, ChangeGuard};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::{PageLocator, PageName, PageRecord};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::tier::ValueName;

/// A request for another node. Its reply is in Redis's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteRequest {
    /// `GROUP INFO`, for a member.
    GroupInfo(GroupId),
    /// A change, for a member.
    Change(GroupId, Change, Option<ChangeGuard>),
    /// `GROUP RECOVER`, for a member.
    Recover { group: GroupId, is_forced: bool },
    /// `CLUSTER PLAN`, for the root group's leader.
    Plan,
    /// The encoded rules, for a member of the root group.
    Placement,
    /// Whether a node has room for more data: OK, or an error.
    Room {
        /// The part of it that the node does not have in memory yet; with 0, only its disk counts.
        memory_bytes: u64,
        disk_bytes: u64,
    },
    /// A node's sizes and samples of ranges, for the planner.
    RangeLoads,
    /// The readers of a group, for its leader.
    Readers(GroupId),
    /// What a node has of a prefix.
    Check(Vec<u8>),
    /// The same, after it has purged its files.
    Purge(Vec<u8>),
    /// What a node uses of the limits of prefixes, for the root group's leader.
    Limits(Vec<u8>),
    /// The counts of a node's requests.
    Survey(SurveyOrder),
    /// The state of a node's continuous backup.
    Backup,
    /// Uploads the latest writes to the backup now, for a node that shuts down.
    Upload,
    /// A step of a single snapshot.
    Capture(Vec<u8>),
    /// The copy of a value, for a member.
    Value(GroupId, ValueName),
    /// The content of a page, for a member.
    Page(GroupId, Box<PageName>),
    /// The subscribers among the clients of a node.
    Subscribers(Vec<u8>),
    /// A node's part in a command that covers all nodes.
    Question(Vec<u8>),
}

impl RemoteRequest {
    /// Whether the answer takes as long as the work, which may be to copy a group.
    pub(super) fn is_long(&self) -> bool {
        matches!(
            self,
            Self::Change(..) | Self::Recover { .. } | Self::Purge(_) | Self::Capture(_)
        )
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let (kind, numbers) = match *self {
            Self::GroupInfo(group) => (1, vec![group.0.into()]),
            Self::Change(group, ..) => (2, vec![group.0.into()]),
            Self::Recover { group, is_forced } => (3, vec![group.0.into(), is_forced.into()]),
            Self::Plan => (4, Vec::new()),
            Self::Placement => (5, Vec::new()),
            Self::Room {
                memory_bytes,
                disk_bytes,
            } => (6, vec![memory_bytes, disk_bytes]),
            Self::RangeLoads => (7, Vec::new()),
            Self::Readers(group) => (20, vec![group.0.into()]),
            Self::Check(_) => (16, Vec::new()),
            Self::Purge(_) => (17, Vec::new()),
            Self::Subscribers(_) => (62, Vec::new()),
            Self::Question(_) => (64, Vec::new()),
            Self::Backup => (50, Vec::new()),
            Self::Capture(_) => (51, Vec::new()),
            Self::Upload => (52, Vec::new()),
            Self::Limits(_) => (60, Vec::new()),
            Self::Value(group, ref name) => (61, vec![group.0.into(), name.version.into()]),
            Self::Page(group, _) => (63, vec![group.0.into()]),
            Self::Survey(it) => (40, vec![it.id, it.parent, it.salt, it.keep_ms]),
        };
        out.push(kind);
        numbers
            .into_iter()
            .for_each(|number| put_varint(out, number));
        match self {
            Self::Change(_, change, guard) => change.put(*guard, out),
            Self::Check(it)
            | Self::Limits(it)
            | Self::Purge(it)
            | Self::Capture(it)
            | Self::Question(it)
            | Self::Subscribers(it) => put_bytes(out, it),
            Self::Value(_, name) => put_bytes(out, &name.key),
            Self::Page(_, name) => put_page_name(name, out),
            _ => {}
        }
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let group = |reader: &mut Reader<'_>| {
            let malformed = DecodeError::Malformed(reader.at());
            let number = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
            Ok::<_, DecodeError>(GroupId(number))
        };
        Ok(match reader.array()? {
            [1] => Self::GroupInfo(group(reader)?),
            [2] => {
                let (group, (change, guard)) = (group(reader)?, Change::take(reader)?);
                Self::Change(group, change, guard)
            }
            [3] => Self::Recover {
                group: group(reader)?,
                is_forced: reader.varint()? != 0,
            },
            [4] => Self::Plan,
            [5] => Self::Placement,
            [6] => Self::Room {
                memory_bytes: reader.varint()?,
                disk_bytes: reader.varint()?,
            },
            [7] => Self::RangeLoads,
            [20] => Self::Readers(group(reader)?),
            [16] => Self::Check(reader.string()?.to_vec()),
            [17] => Self::Purge(reader.string()?.to_vec()),
            [62] => Self::Subscribers(reader.string()?.to_vec()),
            [64] => Self::Question(reader.string()?.to_vec()),
            [50] => Self::Backup,
            [51] => Self::Capture(reader.string()?.to_vec()),
            [52] => Self::Upload,
            [60] => Self::Limits(reader.string()?.to_vec()),
            [61] => Self::Value(
                group(reader)?,
                ValueName {
                    version: reader.varint()? as u32,
                    key: reader.string()?.to_vec(),
                },
            ),
            [63] => Self::Page(group(reader)?, Box::new(take_page_name(reader)?)),
            [40] => Self::Survey(SurveyOrder {
                id: reader.varint()?,
                parent: reader.varint()?,
                salt: reader.varint()?,
                keep_ms: reader.varint()?,
            }),
            _ => return Err(DecodeError::Malformed(0)),
        })
    }
}

fn put_page_name(name: &PageName, out: &mut Vec<u8>) {
    let (record, locator) = (&name.record, name.record.locator);
    put_bytes(out, &name.key);
    for number in [
        name.tree,
        name.from_front,
        name.from_back,
        record.items,
        record.count,
        record.content_bytes,
    ] {
        put_varint(out, number as u64);
    }
    put_bytes(out, &record.key);
    for number in [locator.id.into(), locator.bytes.into(), locator.fingerprint] {
        put_varint(out, number);
    }
}

fn take_page_name(reader: &mut Reader<'_>) -> Result<PageName, DecodeError> {
    Ok(PageName {
        key: reader.string()?.to_vec(),
        tree: reader.length()?,
        from_front: reader.length()?,
        from_back: reader.length()?,
        record: PageRecord {
            items: reader.length()?,
            count: reader.length()?,
            content_bytes: reader.length()?,
            key: reader.string()?.to_vec(),
            locator: PageLocator {
                id: reader.varint()? as u32,
                bytes: reader.varint()? as u32,
                fingerprint: reader.varint()?,
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::NodeId;

    use super::*;

    #[test]
    fn a_request_is_read_as_it_was_written() {
        let (group, old, new) = (GroupId(300), NodeId(2), NodeId(700));
        let guard = ChangeGuard {
            configuration: u32::MAX,
            overrides_choice: true,
        };
        for request in [
            RemoteRequest::GroupInfo(group),
            RemoteRequest::Change(group, Change::Add(new), None),
            RemoteRequest::Change(group, Change::Swap { old, new }, Some(guard)),
            RemoteRequest::Recover {
                group,
                is_forced: true,
            },
            RemoteRequest::Plan,
            RemoteRequest::RangeLoads,
            RemoteRequest::Placement,
            RemoteRequest::Room {
                memory_bytes: 7,
                disk_bytes: 1 << 40,
            },
        ] {
            let mut bytes = Vec::new();
            request.put(&mut bytes);
            assert_eq!(RemoteRequest::take(&mut Reader::new(&bytes)), Ok(request));
        }
    }
}

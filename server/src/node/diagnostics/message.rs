//! The messages between nodes for SLOWLOG and HOTKEYS.
//!
//! ```text
//! message = WHO     entry group reads node incarnation sequence request
//!         | CLIENT  entry address name
//!         | ORDER   tracking group*
//!         | REPORT  tracking nanos bytes (key nanos bytes)*
//! ```
//!
//! Numbers are LEB128, and texts are preceded by their length.

use std::collections::BTreeSet;

use bailiwick_group::group::batch_clients::BatchName;
use bailiwick_keyspace::codec::{Reader, put_bytes, put_tagged, put_varint};
use bailiwick_replication::GroupId;

use crate::hotkeys::{ReadReport, Usage};

const WHO: u8 = 1;
const CLIENT: u8 = 2;
const ORDER: u8 = 3;
const REPORT: u8 = 4;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DiagnosticMessage {
    /// Asks for the client of a request, which has this id in the asker's slow log.
    Who {
        entry: u64,
        batch: BatchName,
        request: usize,
    },
    Client {
        entry: u64,
        address: String,
        name: String,
    },
    /// Asks for the reads since the last order, and to count those in these groups from now on.
    Order {
        tracking: u64,
        groups: BTreeSet<GroupId>,
    },
    Report {
        tracking: u64,
        report: ReadReport,
    },
}

impl DiagnosticMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Who {
                entry,
                batch,
                request,
            } => {
                let (group, (node, incarnation)) = (batch.group.0.into(), batch.origin);
                let (reads, request) = (batch.reads.into(), *request as u64);
                put_tagged(
                    &mut out,
                    WHO,
                    &[
                        *entry,
                        group,
                        reads,
                        node.into(),
                        incarnation,
                        batch.sequence,
                        request,
                    ],
                );
            }
            Self::Client {
                entry,
                address,
                name,
            } => {
                put_tagged(&mut out, CLIENT, &[*entry]);
                put_bytes(&mut out, address.as_bytes());
                put_bytes(&mut out, name.as_bytes());
            }
            Self::Order { tracking, groups } => {
                put_tagged(&mut out, ORDER, &[*tracking]);
                groups
                    .iter()
                    .for_each(|group| put_varint(&mut out, group.0.into()));
            }
            Self::Report { tracking, report } => {
                put_tagged(
                    &mut out,
                    REPORT,
                    &[*tracking, report.total.nanos, report.total.bytes],
                );
                for (key, usage) in &report.keys {
                    put_bytes(&mut out, key);
                    put_varint(&mut out, usage.nanos);
                    put_varint(&mut out, usage.bytes);
                }
            }
        }
        out
    }

    /// `None` for a message that is malformed, or of a later build.
    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let reader = &mut Reader::new(payload);
        let ([tag], id) = (reader.array().ok()?, reader.varint().ok()?);
        Some(match tag {
            WHO => Self::Who {
                entry: id,
                batch: BatchName {
                    group: GroupId(number(reader)?),
                    reads: number::<u8>(reader)? > 0,
                    origin: (number(reader)?, number(reader)?),
                    sequence: number(reader)?,
                },
                request: number(reader)?,
            },
            CLIENT => Self::Client {
                entry: id,
                address: text(reader)?,
                name: text(reader)?,
            },
            ORDER => {
                let mut groups = BTreeSet::new();
                while !reader.is_done() {
                    groups.insert(GroupId(number(reader)?));
                }
                Self::Order {
                    tracking: id,
                    groups,
                }
            }
            REPORT => {
                let (total, mut keys) = (usage(reader)?, Vec::new());
                while !reader.is_done() {
                    keys.push((reader.string().ok()?.to_vec(), usage(reader)?));
                }
                Self::Report {
                    tracking: id,
                    report: ReadReport { total, keys },
                }
            }
            _ => return None,
        })
    }
}

fn number<N: TryFrom<u64>>(reader: &mut Reader<'_>) -> Option<N> {
    reader.varint().ok()?.try_into().ok()
}

fn text(reader: &mut Reader<'_>) -> Option<String> {
    Some(String::from_utf8_lossy(reader.string().ok()?).into_owned())
}

fn usage(reader: &mut Reader<'_>) -> Option<Usage> {
    Some(Usage {
        nanos: number(reader)?,
        bytes: number(reader)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_read_back_and_their_parts_are_never_taken_for_them() {
        let batch = BatchName {
            group: GroupId(300),
            reads: true,
            origin: (u32::MAX, 1 << 50),
            sequence: 9,
        };
        let total = Usage {
            nanos: 1 << 40,
            bytes: 5,
        };
        let report = ReadReport {
            total,
            keys: vec![(b"key".to_vec(), total)],
        };
        for message in [
            DiagnosticMessage::Who {
                entry: 1,
                batch,
                request: 700,
            },
            DiagnosticMessage::Client {
                entry: 2,
                address: "a:1".into(),
                name: "b".into(),
            },
            DiagnosticMessage::Order {
                tracking: 3,
                groups: [GroupId(0), GroupId(999)].into(),
            },
            DiagnosticMessage::Report {
                tracking: u64::MAX,
                report,
            },
        ] {
            let bytes = message.encode();
            let is_read = |end| DiagnosticMessage::decode(&bytes[..end]).as_ref() == Some(&message);
            assert!(is_read(bytes.len()) && !(0..bytes.len()).any(is_read));
        }
    }
}

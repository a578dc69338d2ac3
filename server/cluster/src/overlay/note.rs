//! [`Note`]: the content of broadcasts, of look-ups, and of messages between neighbours.
//!
//! A note is its kind and its fields. Numbers are LEB128, bytes follow their length, and a list is
//! the last field and runs to the end. Answers to look-ups and broadcasts are lists of records.

use bailiwick_directory::directory::Scope;
use bailiwick_directory::directory::membership::{Bulletin, Edition};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::NodeId;
use bailiwick_ring::Interval;
use bytes::Bytes;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Note {
    Bulletins(Vec<Bulletin>),
    /// The digest of the sender's bulletins.
    Digest(u64),
    /// The editions that the sender has; it wants newer bulletins.
    Editions(Vec<(NodeId, Edition)>),
    Records(Vec<Bytes>),
    /// The digest of the sender's records in a scope, and the lengths of prefixes that it knows.
    Compare(Scope, u64, Vec<usize>),
    /// Asks for the records of a prefix, and offers those that the sender has.
    Find(Vec<u8>, Vec<Bytes>),
    /// Asks for the held records of the prefixes that begin with this.
    List(Vec<u8>),
    /// A message for the service with this number.
    Service(u64, Vec<u8>),
}

impl Note {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.kind()];
        let out = &mut bytes;
        match self {
            Self::Bulletins(bulletins) => bulletins.iter().for_each(|it| it.encode(out)),
            Self::Digest(digest) => put_varint(out, *digest),
            Self::Editions(editions) => {
                for (node, edition) in editions {
                    put_varint(out, node.0);
                    edition.encode(out);
                }
            }
            Self::Records(records) => out.extend(encode_records(records)),
            Self::Compare(scope, digest, lengths) => {
                if let Scope::Held(interval) = scope {
                    put_varint(out, interval.after);
                    put_varint(out, interval.last);
                }
                put_varint(out, *digest);
                lengths.iter().for_each(|it| put_varint(out, *it as u64));
            }
            Self::Find(prefix, records) => {
                put_bytes(out, prefix);
                out.extend(encode_records(records));
            }
            Self::List(head) => put_bytes(out, head),
            Self::Service(number, message) => {
                put_varint(out, *number);
                put_bytes(out, message);
            }
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        Ok(match reader.varint()? {
            1 => Self::Bulletins(list(reader, Bulletin::decode)?),
            2 => Self::Digest(reader.varint()?),
            3 => Self::Editions(list(reader, |it| {
                Ok((NodeId(it.varint()?), Edition::decode(it)?))
            })?),
            4 => Self::Records(list(reader, record)?),
            5 => Self::Compare(Scope::Common, reader.varint()?, list(reader, length)?),
            6 => {
                let (after, last) = (reader.varint()?, reader.varint()?);
                Self::Compare(
                    Scope::Held(Interval { after, last }),
                    reader.varint()?,
                    list(reader, length)?,
                )
            }
            7 => Self::Find(reader.string()?.to_vec(), list(reader, record)?),
            8 => Self::List(reader.string()?.to_vec()),
            9 => Self::Service(reader.varint()?, reader.string()?.to_vec()),
            _ => return Err(DecodeError::Malformed(0)),
        })
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Bulletins(_) => 1,
            Self::Digest(_) => 2,
            Self::Editions(_) => 3,
            Self::Records(_) => 4,
            Self::Compare(Scope::Common, ..) => 5,
            Self::Compare(Scope::Held(_), ..) => 6,
            Self::Find(..) => 7,
            Self::List(_) => 8,
            Self::Service(..) => 9,
        }
    }
}

pub(super) fn encode_records(records: &[Bytes]) -> Vec<u8> {
    let mut out = Vec::new();
    records.iter().for_each(|it| put_bytes(&mut out, it));
    out
}

/// The records of an answer; none if it is malformed.
pub(super) fn decode_records(bytes: &[u8]) -> Vec<Bytes> {
    list(&mut Reader::new(bytes), record).unwrap_or_default()
}

fn record(reader: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    reader.string().map(Bytes::copy_from_slice)
}

fn length(reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
    Ok(reader.varint()? as usize)
}

fn list<T>(
    reader: &mut Reader<'_>,
    item: fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    std::iter::from_fn(|| (!reader.is_done()).then(|| item(reader))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_back_as_they_were_written() {
        let records = || vec![Bytes::from("one"), Bytes::from("two")];
        let edition = Edition {
            incarnation: 9,
            version: 4,
            is_down: true,
        };
        for note in [
            Note::Digest(u64::MAX),
            Note::Editions(vec![(NodeId(3), edition)]),
            Note::Records(records()),
            Note::Compare(Scope::Common, 1, vec![3, 1024]),
            Note::Compare(Scope::Held(Interval { after: 7, last: 2 }), 1, Vec::new()),
            Note::Find(b"eu:".to_vec(), records()),
            Note::List(Vec::new()),
            Note::Service(5, b"users".to_vec()),
        ] {
            let bytes = note.encode();
            assert!(Note::decode(&bytes[..bytes.len() - 1]).is_err());
            assert_eq!(Note::decode(&bytes).unwrap(), note);
        }
    }
}

//! The messages of `Service::Turns`.
//!
//! ```text
//! message = 0 number hash* | 1 number is_busy release* | 2 number release* | 3 number
//! release = group id verdict
//! ```

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::GroupId;
use bailiwick_transaction::Release;

/// Each has the number that the asking node has given to the turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnMessage {
    /// Lines up for the keys with these hashes.
    Ask { number: u64, keys: Vec<u64> },
    /// `is_busy` if another node was ahead. The releases are those of the turn before.
    Grant {
        number: u64,
        is_busy: bool,
        releases: Vec<Release>,
    },
    /// Ends a turn, or the wait for it.
    Done { number: u64, releases: Vec<Release> },
    /// No turn has begun that could send the releases of this one.
    Unclaimed { number: u64 },
}

impl TurnMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (numbers, releases) = match self {
            Self::Ask { number, keys } => ([&[0, *number], &keys[..]].concat(), &[][..]),
            Self::Grant {
                number,
                is_busy,
                releases,
            } => (vec![1, *number, u64::from(*is_busy)], &releases[..]),
            Self::Done { number, releases } => (vec![2, *number], &releases[..]),
            Self::Unclaimed { number } => (vec![3, *number], &[][..]),
        };
        let mut out = Vec::new();
        numbers.into_iter().for_each(|it| put_varint(&mut out, it));
        for release in releases {
            put_varint(&mut out, release.group.0.into());
            put_bytes(&mut out, &release.id);
            put_bytes(&mut out, &release.verdict);
        }
        out
    }

    /// `None` if it is malformed, or of a newer version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes);
        let (kind, number) = (reader.varint().ok()?, reader.varint().ok()?);
        Some(match kind {
            0 => Self::Ask {
                number,
                keys: take_rest(reader, Reader::varint)?,
            },
            1 => Self::Grant {
                number,
                is_busy: reader.varint().ok()? == 1,
                releases: take_rest(reader, take_release)?,
            },
            2 => Self::Done {
                number,
                releases: take_rest(reader, take_release)?,
            },
            3 => Self::Unclaimed { number },
            _ => return None,
        })
    }
}

fn take_rest<'a, T>(
    reader: &mut Reader<'a>,
    take: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Option<Vec<T>> {
    std::iter::from_fn(|| (!reader.is_done()).then(|| take(reader).ok())).collect()
}

fn take_release(reader: &mut Reader<'_>) -> Result<Release, DecodeError> {
    let group = u32::try_from(reader.varint()?).map_err(|_| DecodeError::Malformed(reader.at()))?;
    Ok(Release {
        group: GroupId(group),
        id: reader.string()?.to_vec(),
        verdict: reader.string()?.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_written() {
        let release = Release {
            group: GroupId(300),
            id: b"1-2-3".to_vec(),
            verdict: vec![0, 255],
        };
        let (number, releases) = (1 << 40, vec![release.clone(), release]);
        for message in [
            TurnMessage::Ask {
                number,
                keys: vec![0, u64::MAX],
            },
            TurnMessage::Grant {
                number,
                is_busy: true,
                releases: releases.clone(),
            },
            TurnMessage::Done { number, releases },
            TurnMessage::Unclaimed { number },
        ] {
            let bytes = message.encode();
            assert_eq!(TurnMessage::decode(&bytes[..bytes.len() - 1]), None);
            assert_eq!(TurnMessage::decode(&bytes), Some(message));
        }
    }
}

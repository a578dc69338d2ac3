//! The messages of shared heartbeats, which only nodes of level 7 get.
//!
//! Format: a kind byte and the time of the beat; then a beat's digest, or an echo's groups (u32),
//! each with its token, if it lists them. Numbers are little-endian.

use bytes::{BufMut, Bytes, BytesMut};

use crate::GroupId;
use crate::consensus::MessageError;

const BEAT: u8 = 1;
const SAME: u8 = 2;
const LIST: u8 = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum HeartbeatMessage {
    /// `sent_at` is on the sender's clock.
    Beat { sent_at: u64, digest: u64 },
    /// The groups whose leases were renewed; `None` for those of the beat.
    Echo {
        sent_at: u64,
        groups: Option<Vec<(GroupId, u64)>>,
    },
}

impl HeartbeatMessage {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(17);
        match self {
            HeartbeatMessage::Beat { sent_at, digest } => {
                out.put_u8(BEAT);
                out.put_u64_le(*sent_at);
                out.put_u64_le(*digest);
            }
            HeartbeatMessage::Echo { sent_at, groups } => {
                out.put_u8(if groups.is_some() { LIST } else { SAME });
                out.put_u64_le(*sent_at);
                for (id, token) in groups.iter().flatten() {
                    out.put_u32_le(id.0);
                    out.put_u64_le(*token);
                }
            }
        }
        out.freeze()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<HeartbeatMessage, MessageError> {
        let (kind, rest) = bytes.split_first().ok_or(MessageError(0))?;
        let (sent_at, rest) = rest.split_first_chunk().ok_or(MessageError(1))?;
        let sent_at = u64::from_le_bytes(*sent_at);
        let malformed = MessageError(bytes.len() - rest.len());
        let groups = match (*kind, rest.as_chunks::<12>()) {
            (BEAT, _) => {
                let digest = u64::from_le_bytes(rest.try_into().map_err(|_| malformed)?);
                return Ok(HeartbeatMessage::Beat { sent_at, digest });
            }
            (SAME, ([], [])) => None,
            (LIST, (groups, [])) => Some(groups.iter().map(group).collect()),
            _ => return Err(malformed),
        };
        Ok(HeartbeatMessage::Echo { sent_at, groups })
    }
}

fn group(bytes: &[u8; 12]) -> (GroupId, u64) {
    let [a, b, c, d, token @ ..] = *bytes;
    (
        GroupId(u32::from_le_bytes([a, b, c, d])),
        u64::from_le_bytes(token),
    )
}

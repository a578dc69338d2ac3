//! [`GroupState`]: the root group's reply to `_GROUPSTATE`.

use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::GroupId;

use super::internal_request::Reply;

/// What the root group knows about the name of a group.
pub struct GroupState {
    /// The last group that had the name.
    pub group: GroupId,
    /// The stamp of its cordon.
    pub stamp: u64,
    /// All groups that exist.
    pub all: Vec<GroupId>,
}

impl GroupState {
    /// `None` if the reply is null or malformed.
    #[must_use]
    pub fn read(reply: &Reply) -> Option<Self> {
        let Reply::Bulk(Some(bytes)) = reply else {
            return None;
        };
        let take_group =
            |reader: &mut Reader<'_>| Some(GroupId(reader.varint().ok()?.try_into().ok()?));
        let mut reader = Reader::new(bytes);
        let (group, stamp) = (take_group(&mut reader)?, reader.varint().ok()?);
        let mut all = Vec::new();
        while !reader.is_done() {
            all.push(take_group(&mut reader)?);
        }
        Some(Self { group, stamp, all })
    }
}

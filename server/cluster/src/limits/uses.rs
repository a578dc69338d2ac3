//! [`LimitUses`]: who uses how much of which limit, and the share that follows from it.
//!
//! ```text
//! uses = (resource u8 | name | count | (user | amount)*)*
//! ```

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

/// Size from which on a message takes no further limits. Those are not divided.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Groups use bytes.
    Memory = 0,
    /// Nodes use requests in a thousand seconds.
    Rate = 1,
    /// The bytes that a group with feeds still uses after trimming them; from level 8 on.
    TrimmedMemory = 2,
    /// The bytes that a group can neither trim nor evict, if the limit evicts; from level 8 on.
    ProtectedMemory = 3,
    /// The partitions that groups have lately gained or lost; from level 9 on. A user is the hash of a
    /// partition in its upper half, and the group in its lower. An amount is twice the bytes, plus 1 if
    /// the group has them.
    Relocations = 4,
}

/// Amounts by limit and by the number of their user. A limit without users only asks for those of
/// other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitUses(BTreeMap<(Resource, Vec<u8>), BTreeMap<u64, u64>>);

impl LimitUses {
    /// Records a use of a resource of this prefix.
    pub fn add(&mut self, resource: Resource, name: &[u8], used: Option<(u64, u64)>) {
        self.0
            .entry((resource, name.to_vec()))
            .or_default()
            .extend(used);
    }

    /// Whether no use is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the same limits without users.
    pub(super) fn questions(&self) -> Self {
        Self(
            self.0
                .keys()
                .map(|it| (it.clone(), BTreeMap::new()))
                .collect(),
        )
    }

    /// Returns only the uses of rate limits.
    #[must_use]
    pub fn rates(&self) -> Self {
        let mut rates = self.clone();
        rates
            .0
            .retain(|(resource, _), _| *resource == Resource::Rate);
        rates
    }

    /// Removes the uses of a resource.
    pub fn remove(&mut self, resource: Resource) {
        self.0.retain(|limit, _| limit.0 != resource);
    }

    /// Adds the further users that `other` knows of the limits that are named here.
    pub fn complete(&mut self, other: &Self) {
        for (limit, users) in &mut self.0 {
            for (user, amount) in other.0.get(limit).into_iter().flatten() {
                users.entry(*user).or_insert(*amount);
            }
        }
    }

    /// Returns the amounts of all users of a limit but one.
    pub fn beside(&self, resource: Resource, name: &[u8], user: u64) -> Vec<u64> {
        let users = self.0.get(&(resource, name.to_vec())).into_iter().flatten();
        users.filter(|it| *it.0 != user).map(|it| *it.1).collect()
    }

    /// Returns the amounts of a limit by user.
    pub fn by_user(&self, resource: Resource, name: &[u8]) -> BTreeMap<u64, u64> {
        let users = self.0.get(&(resource, name.to_vec()));
        users.cloned().unwrap_or_default()
    }

    /// Appends as many uses as fit into a message.
    pub fn put(&self, out: &mut Vec<u8>) {
        for ((resource, name), users) in &self.0 {
            if out.len() >= MESSAGE_BYTES_MAX {
                break;
            }
            out.push(*resource as u8);
            put_bytes(out, name);
            put_varint(out, users.len() as u64);
            for (user, amount) in users {
                put_varint(out, *user);
                put_varint(out, *amount);
            }
        }
    }

    /// Reads the output of [`Self::put`].
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut uses = Self::default();
        while !reader.is_done() {
            let resource = match reader.array()? {
                [0] => Resource::Memory,
                [2] => Resource::TrimmedMemory,
                [3] => Resource::ProtectedMemory,
                [4] => Resource::Relocations,
                _ => Resource::Rate,
            };
            let users = uses
                .0
                .entry((resource, reader.string()?.to_vec()))
                .or_default();
            for _ in 0..reader.varint()? {
                users.insert(reader.varint()?, reader.varint()?);
            }
        }
        Ok(uses)
    }
}

/// Returns the most that one user may have of a limit: an equal part of what is left by the others
/// that use less than that (max-min fairness).
pub fn fair_share(limit: u64, mut others: Vec<u64>) -> u64 {
    others.sort_unstable();
    let (mut left, mut users) = (limit, others.len() as u64 + 1);
    for amount in others {
        if amount < left / users {
            (left, users) = (left - amount, users - 1);
        }
    }
    left / users
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modest_users_keep_what_they_have_and_the_others_get_equal_parts() {
        assert_eq!(fair_share(90, vec![]), 90);
        assert_eq!(fair_share(90, vec![10, 0]), 80);
        assert_eq!(fair_share(90, vec![u64::MAX, 10]), 40);
        assert_eq!(fair_share(90, vec![90, 31]), 30);
    }
}

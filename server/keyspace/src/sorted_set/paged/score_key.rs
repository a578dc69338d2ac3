//! [`ScoreKey`]: what the directory knows of the first member of a leaf.

use bailiwick_tree::Shared;
use xxhash_rust::xxh3::xxh3_64;

use super::{Before, Scored};

/// Longer members are abbreviated, since keys stay in memory.
const PREFIX_BYTES: usize = 256;

#[derive(Clone, PartialEq)]
pub(crate) struct ScoreKey {
    pub(super) score: f64,
    /// A short member, or the prefix and the hash of a long one.
    pub(super) name: Shared<[u8]>,
}

impl ScoreKey {
    pub(super) fn of((member, score): Scored<'_>) -> Self {
        let name = match prefix_of(member) {
            Some(prefix) => Shared::from([prefix, &xxh3_64(member).to_le_bytes()].concat()),
            None => Shared::from(member),
        };
        Self { score, name }
    }

    /// Returns the lowest place that the member can have.
    pub(super) fn lowest(&self) -> Scored<'_> {
        (prefix_of(&self.name).unwrap_or(&self.name[..]), self.score)
    }

    /// Whether the member passes; `None` if that depends on what is left out.
    pub(super) fn passes(&self, before: Before<'_>) -> Option<bool> {
        let passes = before(self.lowest());
        match prefix_of(&self.name) {
            Some([head @ .., last]) if passes => {
                let above = [head, &[last + 1]].concat();
                before((&above, self.score)).then_some(true)
            }
            _ => Some(passes),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<usize>() + self.name.len()
    }
}

/// Returns the prefix of a long member. Its last byte can be incremented, for an upper bound.
fn prefix_of(member: &[u8]) -> Option<&[u8]> {
    let last = (PREFIX_BYTES..member.len()).find(|at| member[*at] < u8::MAX)?;
    Some(&member[..=last])
}

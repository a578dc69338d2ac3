//! A group's *residues*: the rules `WITHIN` whose keys have left it, or were lent to it.
//!
//! Its old entries and checkpoints still have them, and a new member would be sent these. So the rule
//! binds the group until all members have purged their files.

use super::Authority;

impl Authority {
    /// Returns the prefixes of the rules, each with a stamp that rises whenever it is noted.
    pub fn residues(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.residues.iter().map(|(it, stamp)| (&**it, *stamp))
    }

    /// Notes that the log has this key, or keys of this prefix, which the group does not keep.
    pub fn note_residue(&mut self, key: &[u8], now_ms: i64) {
        if let Some((prefix, _)) = self.policies.within(key) {
            let next = self.residues.get(prefix).map_or(0, |stamp| stamp + 1);
            self.set_residue(prefix, Some(next.max(now_ms.unsigned_abs())));
        }
    }

    /// Forgets a residue that all members have purged, unless it was noted again since.
    pub fn forget_residue(&mut self, prefix: &[u8], stamp: u64) {
        if self.residues.get(prefix) == Some(&stamp) {
            self.set_residue(prefix, None);
        }
    }
}

//! Bounds the memory that short commands take within one log entry.
//!
//! `maxmemory` is checked between entries. That is enough for commands that carry their data, since
//! an entry has a limited size. But `SETRANGE key 500000000 x` does not, nor does `COPY`, nor a
//! script. So the leader logs a [`MemoryBudget`] with the entry, and such commands *claim* their
//! bytes from it before they allocate them.
//!
//! *Invariant: a claim is computed from arguments and content only,* never from the size of
//! allocations, which differs between replicas.

use super::redis::{json, sketch};
use super::{CommandError, Flag, Outcome, WriteContext, find};

/// What is claimed for an element of a list or a set beside its bytes, and for a word that a script
/// passes to a write.
pub(super) const ELEMENT_BYTES: usize = 24;
/// The same for a member of a sorted set.
pub(super) const SCORED_BYTES: usize = 48;

/// The memory that the commands of one entry may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// For data that the entry does not carry.
    pub growth_bytes: u64,
    /// For the Lua state of a script.
    pub script_bytes: u64,
    /// True if the leader has `storage tiered`; never below level 8.
    pub is_tiered: bool,
}

impl MemoryBudget {
    /// The budget of an entry that names none.
    pub const UNLIMITED: Self = Self {
        growth_bytes: u64::MAX,
        script_bytes: u64::MAX,
        is_tiered: false,
    };
}

/// Whether the command of this name may take memory from its entry's budget. A leader lets only one
/// entry with such a command be in flight, since each entry's budget is all the memory that is free.
#[must_use]
pub fn may_claim(name: &str) -> bool {
    find(name.as_bytes()).is_some_and(|it| {
        it.has(Flag::Claims) || it.runs_script() || sketch::may_claim(&it) || json::may_claim(&it)
    })
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::UNLIMITED
    }
}

impl WriteContext<'_> {
    /// Whether claims can fail at all, so that it is worth computing them.
    #[inline]
    pub(super) fn is_growth_limited(&self) -> bool {
        *self.growth_left != u64::MAX
    }

    /// Takes bytes from the entry's budget, or fails without taking any.
    #[inline]
    pub(super) fn claim(&mut self, bytes: usize) -> Outcome {
        if self.is_growth_limited() {
            let left = self.growth_left.checked_sub(bytes as u64);
            *self.growth_left = left.ok_or(CommandError::NoRoom)?;
        }
        Ok(())
    }

    /// Claims what the string at `key` needs to have this length.
    pub(super) fn claim_string(&mut self, key: &[u8], len: usize) -> Outcome {
        if !self.is_growth_limited() {
            return Ok(());
        }
        let present = self.peek_string(key)?.map_or(0, |found| found.len());
        self.claim(len.saturating_sub(present))
    }

    /// Begins to count a value whose size is known only while it is built.
    pub(super) fn tally(&self) -> GrowthTally {
        GrowthTally {
            bytes: 0,
            limit_bytes: usize::try_from(*self.growth_left).unwrap_or(usize::MAX),
        }
    }
}

/// The size of a value so far; it has to be claimed at the end.
pub(super) struct GrowthTally {
    pub(super) bytes: usize,
    limit_bytes: usize,
}

impl GrowthTally {
    /// Counts bytes; false if the claim is going to fail, so that they must not be allocated.
    pub(super) fn add(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.has_room()
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes <= self.limit_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::{Fixture, check, run};

    /// Values of 100 KB, and a budget that is too small for a copy of any of them.
    fn fixture() -> Fixture {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SETRANGE text 99999 x");
        for n in 0..1000 {
            run(&mut fixture, &format!("SADD set {n:0100}"));
            run(&mut fixture, &format!("GEOADD places 1 1 {n:0100}"));
        }
        run(&mut fixture, "PFADD sketch a");
        run(&mut fixture, "PFDEBUG TODENSE sketch");
        fixture.growth_left = 4000;
        fixture
    }

    #[test]
    fn a_short_command_that_would_exceed_the_budget_changes_nothing() {
        let mut fixture = fixture();
        for line in [
            "SETRANGE new 40000000 x",
            "SETBIT new 4000000000 1",
            "BITFIELD new SET u8 4000000000 1",
            "BITOP NOT new text",
            "COPY text new",
            "COPY set new",
            "SORT set BY nosort GET # STORE new",
            "SUNIONSTORE new set",
            "SINTERSTORE new set set",
            "SDIFFSTORE new set none",
            "ZUNIONSTORE new 1 places",
            "ZRANGESTORE new places 0 -1",
            "GEOSEARCHSTORE new places FROMLONLAT 1 1 BYRADIUS 1 km",
            "PFMERGE new sketch",
            r#"EVAL "for i = 1, 1000 do redis.pcall('rpush', 'new', i) end" 0"#,
            r#"EVAL "redis.call('set', 'new', 1) redis.pcall('setrange', 'text', 2e5, 'x')" 0"#,
        ] {
            let refusal = format!("-{}", CommandError::NoRoom);
            check(&mut fixture, &[(line, &refusal), ("EXISTS new", "0")]);
            assert_eq!(fixture.growth_left, 4000, "{line}");
        }
    }

    #[test]
    fn only_what_is_added_counts_and_claims_add_up() {
        let refusal = format!("-{}", CommandError::NoRoom);
        check(
            &mut fixture(),
            &[
                ("SETRANGE text 5 x", "100000"),
                ("SETBIT text 700000 1", "0"),
                ("SINTERSTORE new set none", "0"),
                ("ZRANGESTORE new places 0 1", "2"),
                ("SETRANGE text 102999 x", "103000"),
                ("SETRANGE text 105999 x", &refusal),
            ],
        );
    }

    #[test]
    fn commands_that_claim_are_known_by_name() {
        assert!(
            ["copy", "evalsha", "fcall"]
                .into_iter()
                .all(super::may_claim)
        );
        assert!(!["set", "hset", "unknown"].into_iter().any(super::may_claim));
    }

    #[test]
    fn a_compressed_dump_counts_with_its_full_size() {
        let mut dump = vec![0, 0xc3, 0x40, 62, 0x40 | 0x14, 0xa1, 0, b'a'];
        dump.extend([0xe0, 0xff, 0].repeat(20));
        bailiwick_keyspace::rdb::put_footer(&mut dump);
        let escaped: String = dump.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        let (line, mut fixture) = (format!("RESTORE new 0 \"{escaped}\""), fixture());
        assert_eq!(
            run(&mut fixture, &line),
            format!("-{}", CommandError::NoRoom)
        );
        fixture.growth_left = 6000;
        run(&mut fixture, &line);
        check(&mut fixture, &[("STRLEN new", "5281")]);
    }
}

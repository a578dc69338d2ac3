//! Loans between groups whose clocks differ. `here:` decides writes, and `x:` decides reads.

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::ClockOffset;

use super::{InstantGroups, START_MS, execute};

const HERE: usize = 0;
const X: usize = 2;
const YEAR_MS: i64 = 365 * 86_400_000;

impl InstantGroups {
    /// The steady time of `here:` is ahead of all others by `lead_ms`, and only it has an offset.
    fn with_clock(lead_ms: i64, offset_ms: i64, delay_ms: i64) -> Self {
        let mut groups = Self::new();
        groups.times_ms.get_mut()[HERE] += lead_ms;
        groups.states.get_mut()[HERE].keyspace.clock_offset = ClockOffset(offset_ms);
        groups.delay_ms = delay_ms;
        groups
    }

    /// Runs a command in one group, without delay.
    fn run_in(&self, at: usize, line: &str) -> String {
        let words = RequestBuf::of(line.split(' ').map(str::as_bytes));
        let (state, time_ms) = (&mut self.states.borrow_mut()[at], self.times_ms.get()[at]);
        let reply = execute(state, (self.level, time_ms), |entry| {
            entry.command(0, words.get(0))
        });
        String::from_utf8_lossy(&reply).replace("\r\n", "|")
    }

    /// Runs a command in a script, for which `here:` borrows `x:k`.
    fn run_borrowed(&self, line: &str) -> String {
        let script = "EVAL return(redis.call(unpack(ARGV))) 2 here:k x:k";
        self.cost(&format!("{script} {line}")).0
    }
}

/// Leads and offsets with which the steady times agree, or the visible ones, or neither.
fn clocks() -> impl Iterator<Item = (i64, i64)> {
    [1000, 5000, 60_000, 3_600_000, 20 * YEAR_MS]
        .into_iter()
        .flat_map(|it| [it, -it])
        .flat_map(|it| [(0, it), (it, -it), (it, 0), (it, 1000 - it), (it, it)])
}

#[test]
fn lifetimes_survive_loans_and_verdicts() {
    for clock in clocks() {
        let groups = InstantGroups::with_clock(clock.0, clock.1, 0);
        let take = "SET x:k v NX PX 300";
        assert_eq!(groups.run_borrowed(take), "+OK|", "{clock:?}");
        assert_eq!(groups.run_in(X, "PTTL x:k"), ":300|", "{clock:?}");
        assert_eq!(groups.run_borrowed(take), "$-1|", "{clock:?}");
        assert_eq!(groups.cost("RENAME x:k here:k").0, "+OK|", "{clock:?}");
        assert_eq!(groups.run_in(HERE, "PTTL here:k"), ":300|", "{clock:?}");

        groups.run_in(X, "HSET x:k f v");
        groups.run_in(X, "HPEXPIRE x:k 300 FIELDS 1 f");
        let left = groups.run_borrowed("HPTTL x:k FIELDS 1 f");
        assert_eq!(left, "*1|:300|", "{clock:?}");
    }
}

#[test]
fn a_snapshot_finds_borrowed_keys_alive() {
    for clock in clocks() {
        let groups = InstantGroups::with_clock(clock.0, clock.1, 10);
        groups.run_in(HERE, "SADD here:k m");
        groups.run_in(HERE, "PEXPIRE here:k 300");
        let (reply, _, entries) = groups.cost("SUNION here:k x:k");
        assert_eq!((&*reply, entries), ("*1|$1|m|", 0), "{clock:?}");
    }
}

#[test]
fn untouched_deadlines_return_exactly() {
    for clock in clocks() {
        let groups = InstantGroups::with_clock(clock.0, clock.1, 777);
        groups.run_in(X, "HSET x:k f v");
        groups.run_in(X, "HEXPIRE x:k 30 FIELDS 1 f");
        groups.run_in(X, "EXPIRE x:k 40");
        let questions = ["PEXPIRETIME x:k", "HPEXPIRETIME x:k FIELDS 1 f"];
        let deadlines = || questions.map(|it| groups.run_in(X, it));
        let before = deadlines();
        assert_eq!(groups.run_borrowed("HSET x:k g v"), ":1|", "{clock:?}");
        assert_eq!(deadlines(), before, "{clock:?}");
    }
}

#[test]
fn with_agreeing_clocks_timestamps_are_exact_however_late_a_loan_is() {
    let at_ms = START_MS + YEAR_MS;
    for lead_ms in [0, YEAR_MS, -YEAR_MS] {
        for (delay_ms, entries) in [(0, 4), (400, 4), (2000, 7), (3_600_000, 7)] {
            let groups = InstantGroups::with_clock(lead_ms, -lead_ms, delay_ms);
            let (case, expected) = ((lead_ms, delay_ms), format!(":{at_ms}|"));
            groups.run_borrowed(&format!("SET x:k v PXAT {at_ms}"));
            assert_eq!(groups.run_in(X, "PEXPIRETIME x:k"), expected, "{case:?}");
            assert_eq!(groups.run_borrowed("PEXPIRETIME x:k"), expected, "{case:?}");
            assert_eq!(groups.cost("RENAME x:k here:k").2, entries, "{case:?}");
        }
    }
}

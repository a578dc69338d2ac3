//! Has the keyspace keep accounts for the rules `MAXMEMORY`. No replicated state depends on them.

use bailiwick_frame::Args;

use super::State;
use crate::commands::{Command, CommandError, limits};

/// Number of keys that one step looks at, which takes a few tenths of a millisecond.
const STEP_KEYS: usize = 1024;

impl State {
    /// Returns the error if a command would add to a prefix that is full, and that has not made room since
    /// it was marked.
    #[must_use]
    pub fn refusal_for_limit(&self, command: &Command, args: Args<'_>) -> Option<CommandError> {
        if self.keyspace.ledger.full().is_empty() {
            return None;
        }
        let name = *limits::full_prefixes(&self.keyspace, command, args).first()?;
        let limit_bytes = self.authority.policies().memory_limits().named(name)?.rule;
        let account = self.keyspace.ledger.account(name)?;
        let is_over = account.usage.bytes > account.share_of(limit_bytes).free_bytes;
        (is_over && !self.upstream.is_following()).then(|| limits::refusal(&self.authority, name))
    }

    /// Measures the overdrafts of full prefixes from their present size. A checkpoint has its marks
    /// before its keys, which must not count as growth.
    pub(super) fn renew_overdrafts(&mut self) {
        let ledger = &mut self.keyspace.ledger;
        for (name, mark) in ledger.full().clone().iter() {
            ledger.mark(name, None);
            ledger.mark(name, Some(*mark));
        }
    }

    /// Brings the accounts a step closer to the rules and the keys, if they are behind.
    #[inline]
    pub fn keep_accounts(&mut self) {
        let policies = self.authority.policies();
        if self.keyspace.ledger.version() != policies.version() {
            self.keyspace
                .set_account_rules(policies.version(), policies.account_rules());
        }
        if self.keyspace.ledger.is_counting() {
            self.keyspace.count_keys(STEP_KEYS);
        }
    }
}

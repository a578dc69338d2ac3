//! Has the keyspace keep accounts for the rules `MAXMEMORY`. No replicated state depends on them.

use super::State;

/// Number of keys that one step looks at, which takes a few tenths of a millisecond.
const STEP_KEYS: usize = 1024;

impl State {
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

//! Refuses `NO` for a rule that a prefix only inherits, because it would have no effect.

use bailiwick_keyspace::{PrefixMap, Scopes};

use super::{LimitChange, Policies, PolicyChange, PolicyError};

impl Policies {
    /// Checks that each rule that a change removes is the prefix's own, or does not apply to it.
    ///
    /// # Errors
    /// Only a shorter prefix has the rule.
    pub fn check_removals(&self, prefix: &[u8], change: &PolicyChange) -> Result<(), PolicyError> {
        // Without `..`, so that a new kind of rule cannot be overlooked.
        let PolicyChange {
            within,
            readers,
            delimiter,
            follow_seconds,
            feed,
            limits,
        } = change;
        let LimitChange {
            memory_bytes,
            disk_bytes,
            on_disk,
            eviction,
            ops,
        } = limits;
        let limited_by = |rules: &Scopes<u64>| {
            let own = rules.get(prefix).map(|_| prefix);
            own.or_else(|| Some(rules.of(prefix).next()?.prefix))
        };
        let check = |rule: &str, is_removed: bool, holder: Option<&[u8]>| match holder
            .filter(|it| is_removed && *it != prefix)
        {
            Some(holder) => Err(PolicyError(format!(
                "'{}' inherits {rule} from '{}', and cannot be exempt from it; change the rule there",
                prefix.escape_ascii(),
                holder.escape_ascii()
            ))),
            None => Ok(()),
        };
        let followed = self.each(prefix).filter(|it| it.1.follow_seconds.is_some());
        check(
            "MAXDISK",
            *disk_bytes == Some(None),
            limited_by(&self.memory_limits),
        )?;
        check(
            "MAXMEMORY",
            *memory_bytes == Some(None),
            limited_by(&self.memory_limits),
        )?;
        check("MAXOPS", *ops == Some(None), limited_by(&self.rate_limits))?;
        check(
            "WITHIN",
            *within == Some(None),
            holder(&self.within, prefix),
        )?;
        check(
            "READERS",
            *readers == Some(None),
            holder(&self.readers, prefix),
        )?;
        check("EACH", *delimiter == Some(None), holder(&self.each, prefix))?;
        check("FEED", *feed == Some(None), holder(&self.feeds, prefix))?;
        check(
            "FOLLOW",
            *follow_seconds == Some(None),
            followed.map(|it| it.0),
        )?;
        check(
            "STORE",
            *on_disk == Some(None),
            holder(&self.stores, prefix),
        )?;
        check(
            "MAXMEMORY-POLICY",
            *eviction == Some(None),
            holder(&self.evictions, prefix),
        )
    }
}

fn holder<'k, T: Clone>(rules: &PrefixMap<T>, prefix: &'k [u8]) -> Option<&'k [u8]> {
    rules.longest(prefix).map(|it| it.0)
}

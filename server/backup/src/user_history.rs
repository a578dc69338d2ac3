//! [`UserHistory`]: the recent versions of a node's own users, which are in no log.

use std::collections::BTreeMap;

use crate::layout::Users;
use crate::moment::Moment;

/// Each version costs an object with all users, and an upload has to end in time.
const MAX_CHANGES: usize = 32;

/// The rules of the users that a change has affected, as they were before it. `None` for a new user.
pub type EarlierRules = BTreeMap<String, Option<String>>;

/// The changes that have yet to be uploaded, by their moments.
#[derive(Clone, Debug, Default)]
pub struct UserChanges(BTreeMap<Moment, EarlierRules>);

impl UserChanges {
    /// Adds the latest change. Beyond the limit, the two that are closest in time become one, which
    /// has the later moment.
    pub fn push(&mut self, moment: Moment, earlier: EarlierRules) {
        let moment = moment.max(self.moments().next_back().unwrap_or_default());
        let known = self.0.entry(moment).or_default();
        for (name, rules) in earlier {
            known.entry(name).or_insert(rules);
        }
        if self.0.len() > MAX_CHANGES
            && let Some((first, second)) = self.closest_pair()
            && let Some(earliest) = self.0.remove(&first)
        {
            self.0.entry(second).or_default().extend(earliest);
        }
    }

    /// Drops the changes up to a moment that has been uploaded.
    pub fn forget_until(&mut self, uploaded: Moment) {
        self.0.retain(|moment, _| *moment > uploaded);
    }

    fn moments(&self) -> impl DoubleEndedIterator<Item = Moment> {
        self.0.keys().copied()
    }

    fn closest_pair(&self) -> Option<(Moment, Moment)> {
        let pairs = self.moments().zip(self.moments().skip(1));
        pairs.min_by_key(|(first, second)| second.since(*first))
    }
}

/// The users that are in force, and the changes that have led to them.
#[derive(Clone, Debug, Default)]
pub struct UserHistory {
    pub latest: Users,
    pub changes: UserChanges,
}

impl UserHistory {
    /// The users at a moment.
    pub(crate) fn at(&self, moment: Moment) -> Users {
        let mut users = self.latest.clone();
        let later = self.changes.0.iter().rev().take_while(|it| *it.0 > moment);
        for (name, rules) in later.flat_map(|it| it.1) {
            match rules {
                Some(rules) => users.insert(name.clone(), rules.clone()),
                None => users.remove(name),
            };
        }
        users
    }

    /// The moments after `since` and up to `until` at which a backup needs the users, in order: just
    /// before the first change, at each change, and at the end.
    pub(crate) fn moments(&self, since: Moment, until: Moment) -> Vec<Moment> {
        let changes = || (self.changes.moments()).filter(|it| since < *it && *it <= until);
        let before = changes().next().map(|first| Moment(first.0 - 1));
        before.into_iter().chain(changes()).chain([until]).collect()
    }
}

impl From<Users> for UserHistory {
    fn from(latest: Users) -> Self {
        let changes = UserChanges::default();
        Self { latest, changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_beyond_the_limit_is_exact_before_and_after_it() {
        let mut history = UserHistory::default();
        let mut change = |moment_ms: i64| {
            let earlier = history.latest.insert("app".into(), moment_ms.to_string());
            let earlier = EarlierRules::from([("app".into(), earlier)]);
            history.changes.push(Moment(moment_ms), earlier);
        };
        [1000, 1000].into_iter().for_each(&mut change);
        (5000..6000).chain([9000]).for_each(&mut change);
        assert_eq!(history.changes.0.len(), MAX_CHANGES);
        let rules_at = |moment_ms| history.at(Moment(moment_ms)).remove("app");
        assert_eq!(rules_at(999), None);
        for (moment_ms, rules) in [
            (4999, "1000"),
            (5999, "5999"),
            (8999, "5999"),
            (9000, "9000"),
        ] {
            assert_eq!(rules_at(moment_ms).unwrap(), rules);
        }
    }
}

//! The users that are in force on a node.
//!
//! [`Users`] work as in Redis. In a cluster, [`ClusterUsers`] keeps them the same on all nodes. The
//! rights of a user are in [`bailiwick_state_machine::acl`].

mod change;
mod cluster;
mod definitions;
mod file;
mod log;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bailiwick_backup::moment::Moment;
use bailiwick_backup::user_history::{EarlierRules, UserChanges, UserHistory};
use bailiwick_state_machine::acl::{DEFAULT_USER, Rules, User};
use bailiwick_state_machine::commands::CommandError;
use parking_lot::Mutex;

pub use change::UserChange;
pub use cluster::ClusterUsers;
pub use cluster::KIND as USERS;
pub use definitions::decode as decode_definitions;
pub use definitions::{Definitions, of as definitions_of};
pub use file::{AclFileError, read as read_file};
pub use log::{AclLog, AclLogContext, AclLogEntry};

/// The users of a node.
pub struct Users {
    by_name: Mutex<BTreeMap<String, Arc<User>>>,
    default: Arc<User>,
    /// The `requirepass` from which the default user's password was last set.
    requirepass: Mutex<Vec<u8>>,
    shares_default: AtomicBool,
    cluster_version: AtomicU64,
    /// Held while the file is written.
    saving: Mutex<()>,
    on_change: Box<dyn Fn(&Revoked) + Send + Sync>,
    /// Gives a change its moment; unset while the node loads its users.
    clock: OnceLock<Box<dyn Fn() -> Moment + Send + Sync>>,
    /// Only locked after `by_name`, if both are.
    changes: Mutex<UserChanges>,
    /// Recent denials.
    pub log: Mutex<AclLog>,
}

/// The users whose clients are affected by a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    /// Users with other rules than before.
    pub changed: BTreeSet<String>,
    /// Users that may no longer listen to all of their channels.
    pub fewer_channels: BTreeSet<String>,
    /// Users whose clients must not stay connected.
    pub logged_out: BTreeSet<String>,
}

/// A change of users in progress.
struct UserEditor<'a> {
    by_name: &'a mut BTreeMap<String, Arc<User>>,
    revoked: Revoked,
    earlier: EarlierRules,
    logs_out: bool,
}

impl Users {
    /// Returns the default user alone, who may do everything without a password. `on_change` is
    /// called after each change that affects clients.
    #[must_use]
    pub fn new(on_change: Box<dyn Fn(&Revoked) + Send + Sync>) -> Self {
        let rules = definitions::parse("on nopass ~* &* +@all");
        let default = Arc::new(User::new(DEFAULT_USER, rules.unwrap_or_default()));
        Self {
            by_name: Mutex::new(BTreeMap::from([(DEFAULT_USER.to_owned(), default.clone())])),
            default,
            requirepass: Mutex::default(),
            shares_default: AtomicBool::new(false),
            cluster_version: AtomicU64::new(0),
            saving: Mutex::default(),
            on_change,
            clock: OnceLock::new(),
            changes: Mutex::default(),
            log: Mutex::default(),
        }
    }

    /// Returns the user that every new connection starts as.
    #[must_use]
    pub fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    /// Returns the user of this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<Arc<User>> {
        self.by_name.lock().get(name).cloned()
    }

    /// Returns all users, by name.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<User>> {
        self.by_name.lock().values().cloned().collect()
    }

    /// Returns the user with this name and password.
    #[must_use]
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        let user = self.get(std::str::from_utf8(name).ok()?)?;
        let is_admitted = user.rules().admits(password);
        is_admitted.then_some(user)
    }

    /// Whether the default user is the cluster's rather than the node's own.
    #[must_use]
    pub fn shares_default(&self) -> bool {
        self.shares_default.load(Ordering::Acquire)
    }

    /// Returns the version of the cluster's users that is in force; 0 if the node has its own.
    #[must_use]
    pub fn cluster_version(&self) -> u64 {
        self.cluster_version.load(Ordering::Acquire)
    }

    /// Changes users on this node, and returns the number that `ACL DELUSER` removed.
    ///
    /// # Errors
    /// A rule is invalid; nothing has changed.
    pub fn apply(&self, change: &UserChange) -> Result<usize, CommandError> {
        match change {
            UserChange::Set(name, rules, channels) => self.edit(|users| {
                let before = users.by_name.get(name).map(|user| user.rules());
                let rules = channels.complete(rules, before.is_none());
                let after = before.unwrap_or_default().changed(rules.iter());
                users.set(name, after.map_err(change::invalid)?);
                Ok(0)
            }),
            UserChange::Remove(names) => self.edit(|users| {
                users.retain(&|name| !names.contains(name));
                Ok(users.revoked.logged_out.len())
            }),
            UserChange::Replace(wanted) => {
                self.replace(wanted);
                Ok(0)
            }
        }
    }

    /// Replaces all users. The default user stays as it is if it is not in `wanted`.
    pub fn replace(&self, wanted: &BTreeMap<String, Rules>) {
        self.edit(|users| {
            users.retain(&|name| wanted.contains_key(name));
            wanted
                .iter()
                .for_each(|(name, rules)| users.set(name, rules.clone()));
        });
    }

    /// Sets the password of the node's own default user from the setting if that has changed; an
    /// empty one removes the password.
    pub fn set_requirepass(&self, password: &[u8]) {
        let mut held = self.requirepass.lock();
        if *held != password && !self.shares_default() {
            password.clone_into(&mut held);
            // Setting a password cannot fail.
            let _ = self.apply(&UserChange::of_requirepass(password));
        }
    }

    /// The rules of each user, as text.
    pub fn definitions(&self) -> Definitions {
        self.history().latest
    }

    /// Keeps the changes from now on for backups, with the moments of this clock.
    pub(crate) fn record_changes(&self, clock: Box<dyn Fn() -> Moment + Send + Sync>) {
        self.clock.get_or_init(|| clock);
    }

    /// The users, with the changes that no backup has yet.
    pub(crate) fn history(&self) -> UserHistory {
        let (rules, changes) = {
            let by_name = self.by_name.lock();
            let rules = by_name.iter().map(|it| (it.0.clone(), it.1.rules()));
            (Vec::from_iter(rules), self.changes.lock().clone())
        };
        let latest = rules.into_iter().map(|it| (it.0, it.1.to_string()));
        let latest = latest.collect();
        UserHistory { latest, changes }
    }

    /// Drops the changes up to a moment that the backup has.
    pub(crate) fn forget_changes_until(&self, uploaded: Moment) {
        self.changes.lock().forget_until(uploaded);
    }

    /// Replaces all users by a version of the cluster's. `in_force` is the version before it, if any.
    /// With `logs_out`, the clients of users that lost a password have to authenticate again.
    fn install(&self, version: u64, wanted: &Definitions, in_force: &Definitions, logs_out: bool) {
        // Parsing is slow, so it is limited to what has changed, and holds no lock.
        let changed = wanted
            .iter()
            .filter(|(name, rules)| in_force.get(*name) != Some(rules));
        let parse = |(user, rules)| {
            let parsed = definitions::parse(String::as_str(rules)).inspect_err(|error| {
                tracing::error!(user, %error, "this node refuses a user whose rules it does not know; upgrade it");
            });
            (String::as_str(user), parsed.unwrap_or_default())
        };
        let changed: Vec<_> = changed.map(parse).collect();
        let _requirepass = self.requirepass.lock();
        self.shares_default
            .store(wanted.contains_key(DEFAULT_USER), Ordering::Release);
        self.edit(|users| {
            users.logs_out = logs_out;
            users.retain(&|name| wanted.contains_key(name));
            changed
                .into_iter()
                .for_each(|(name, rules)| users.set(name, rules));
        });
        self.cluster_version.store(version, Ordering::Release);
    }

    fn edit<T>(&self, change: impl FnOnce(&mut UserEditor<'_>) -> T) -> T {
        let mut by_name = self.by_name.lock();
        let mut editor = UserEditor {
            by_name: &mut by_name,
            revoked: Revoked::default(),
            earlier: EarlierRules::new(),
            logs_out: false,
        };
        let (outcome, revoked) = (change(&mut editor), editor.revoked);
        // Under the lock, so that a reader has all changes whose moments precede its seal.
        if let Some(clock) = self.clock.get().filter(|_| !editor.earlier.is_empty()) {
            self.changes.lock().push(clock(), editor.earlier);
        }
        drop(by_name);
        if revoked != Revoked::default() {
            (self.on_change)(&revoked);
        }
        outcome
    }
}

impl UserEditor<'_> {
    fn set(&mut self, name: &str, rules: Rules) {
        let Some(user) = self.by_name.get(name) else {
            self.earlier.entry(name.to_owned()).or_insert(None);
            self.by_name
                .insert(name.to_owned(), Arc::new(User::new(name, rules)));
            return;
        };
        let before = user.rules();
        if *before == rules {
            return;
        }
        if !rules.keeps_channels_of(&before) {
            self.revoked.fewer_channels.insert(name.to_owned());
        }
        if self.logs_out && !rules.keeps_passwords_of(&before) {
            self.revoked.logged_out.insert(name.to_owned());
        }
        self.revoked.changed.insert(name.to_owned());
        let earlier = self.earlier.entry(name.to_owned());
        earlier.or_insert_with(|| Some(before.to_string()));
        user.set_rules(rules);
    }

    /// Removes the other users and all their rights, but never the default user.
    fn retain(&mut self, is_kept: &dyn Fn(&String) -> bool) {
        self.by_name.retain(|name, user| {
            let stays = name == DEFAULT_USER || is_kept(name);
            if !stays {
                let earlier = self.earlier.entry(name.clone());
                earlier.or_insert_with(|| Some(user.rules().to_string()));
                user.set_rules(Rules::default());
                self.revoked.logged_out.insert(name.clone());
            }
            stays
        });
    }
}

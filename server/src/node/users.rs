//! Changes of a node's users, with or without a cluster, and their effect on its clients.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_services::acl::{self, AclFileError, Revoked, UserChange};
use bailiwick_state_machine::acl::Rules;
use bailiwick_state_machine::commands::CommandError;

use super::Node;
use crate::clients::{Client, ClientFlag, Clients};

const RIGHTS_CHANGED: CommandError = CommandError::text(
    "NOPERM The rights of this connection have changed meanwhile; nothing was done",
);

impl Node {
    /// Changes users on the order of a client, if any, and returns the number that `ACL DELUSER`
    /// removed. In a cluster this waits for other nodes.
    ///
    /// # Errors
    /// A rule is invalid, or the root group does not answer.
    pub fn change_users(
        &self,
        change: &UserChange,
        client: Option<&Client>,
    ) -> Result<usize, CommandError> {
        let timeout = Duration::from_millis(self.settings.load().request_timeout_ms);
        let deadline = Instant::now() + timeout;
        // This node's users may be out of date, and newer ones may not allow the order.
        let rights = || Some(self.users.get(&client?.user_name())?.rules().permissions());
        let before = rights();
        let check = || {
            let is_closing = client.is_some_and(|client| client.closing.load(Ordering::Acquire));
            (!is_closing && rights() == before)
                .then_some(())
                .ok_or(RIGHTS_CHANGED)
        };
        if let Some(cluster) = self.cluster_users.get()
            && !cluster.wait_until_ready(deadline)
        {
            return Err(self.why_not_ready());
        }
        client.inspect(|client| client.changes_users.store(true, Ordering::Release));
        let outcome = match self.cluster_users.get() {
            Some(cluster) => cluster.change(change, &check, deadline),
            None => self.users.apply(change),
        };
        client.inspect(|client| client.changes_users.store(false, Ordering::Release));
        outcome
    }

    /// Reads the `aclfile` at the start or on SIGHUP.
    ///
    /// # Errors
    /// The file cannot be used; nothing has changed.
    pub fn read_acl_file(&self, path: &Path) -> Result<(), AclFileError> {
        let channels = self.settings.load().default_channels;
        self.take_users(&acl::read_file(path, channels)?);
        Ok(())
    }

    /// Puts the users of an `aclfile` or a `redis.conf` in force.
    pub fn take_users(&self, file: &BTreeMap<String, Rules>) {
        match self.cluster_users.get() {
            Some(cluster) => cluster.read_file(file),
            None => self.users.replace(file),
        }
    }
}

/// Disconnects the clients that may not stay, and has waiting requests of changed users checked.
pub(super) fn revoke(clients: &Clients, revoked: &Revoked) {
    for client in clients.all() {
        let user = client.user_name();
        if revoked.changed.contains(&user) {
            client.change_rights();
        }
        let lost_channels =
            client.has(ClientFlag::Pubsub) && revoked.fewer_channels.contains(&user);
        if !lost_channels && !revoked.logged_out.contains(&user) {
            continue;
        }
        if client.changes_users.load(Ordering::Acquire) {
            // It gets the reply to its own order first.
            client.closing.store(true, Ordering::Release);
        } else {
            client.kill();
        }
    }
}

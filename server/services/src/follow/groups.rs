//! [`GroupClient`]: requests of a following node to groups. All of them may be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::routing::internal_request::{self, Failure, Reply, SentRequest};
use bailiwick_frame::ErrorCode;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{NodeTier, ROOT_GROUP};
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::{rare, wait};
use bailiwick_state_machine::upstream::{MasterTime, Upstream};

use super::progress::take_group;
use super::{FollowHost, Result, fail};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Is told why a request did not succeed, and returns whether to try again.
pub(super) type RetryRule = Box<dyn Fn(&str) -> bool + Send>;

pub(super) struct GroupClient {
    pub(super) host: Arc<dyn FollowHost>,
    pub(super) retries: RetryRule,
}

impl GroupClient {
    pub(super) fn send(&self, group: GroupId, words: &[&[u8]]) -> Result<SentRequest> {
        let _open = self.host.following().log_gate.read();
        let core = self.host.core();
        if core.attention.has(Condition::Closing) {
            return fail("the node is shutting down");
        }
        Ok(internal_request::send(core, group, words))
    }

    /// Waits for the reply to `words`, which are sent again until there is one. `None` if the group
    /// does not answer and serves no prefix, like one that was given up with `PREFIX RECLAIM`.
    pub(super) fn finish(
        &self,
        mut sent: SentRequest,
        group: GroupId,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>> {
        // A node that has just started may not know the group's prefixes yet.
        let patient_until =
            Instant::now() + Duration::from_millis(self.host.settings().request_timeout_ms / 2);
        loop {
            match bulk(sent) {
                Ok(_) if rare::fails("following-answer-lost") => {}
                Ok(reply) => return Ok(Some(reply)),
                Err(failure) if failure.code() == ErrorCode::Fenced => {
                    return fail(failure.to_string());
                }
                Err(_) if Instant::now() >= patient_until && self.serves_nothing(group) => {
                    return Ok(None);
                }
                Err(failure) => self.pause(&failure.to_string())?,
            }
            sent = self.send(group, words)?;
        }
    }

    pub(super) fn ask_root(&self, words: &[&[u8]]) -> Result<Vec<u8>> {
        let reply = self.finish(self.send(ROOT_GROUP, words)?, ROOT_GROUP, words)?;
        Ok(reply.expect("the root group is never given up"))
    }

    /// Runs `_UPSTREAM`, and also returns the other groups.
    pub(super) fn upstream(&self, verb: &[u8]) -> Result<(Upstream, BTreeSet<GroupId>)> {
        while self
            .host
            .core()
            .host()
            .is_some_and(|it| !it.all_know(Feature::REPLICATION_FROM_REDIS))
        {
            self.pause("a node runs a version that cannot follow Redis; upgrade it first")?;
        }
        let reply = self.ask_root(&[b"_UPSTREAM", verb])?;
        let reader = &mut Reader::new(&reply);
        Ok((Upstream::take(reader)?, take_other_groups(reader)?))
    }

    /// Whether this node's directory has a group besides the root group.
    pub(super) fn knows_other_groups(&self) -> bool {
        let node = self.host.core().cluster_node();
        node.is_some_and(|it| it.directory.view().groups().any(|it| it.id != ROOT_GROUP))
    }

    /// Returns a batch that recreates a key, from whichever group has it. The inner error says that
    /// its value is damaged, which no retry would change.
    pub(super) fn fetch(
        &self,
        database: usize,
        key: &[u8],
        time: impl Fn() -> Option<MasterTime>,
    ) -> Result<std::result::Result<Vec<u8>, String>> {
        let database = database.to_string();
        let takes_time = self.host.core().has(Feature::STEADY_TIME);
        loop {
            let group = self
                .host
                .core()
                .routes()
                .map_or(ROOT_GROUP, |it| it.group_of(key));
            let encoded = time().filter(|_| takes_time).map(MasterTime::encode);
            let mut words: Vec<&[u8]> = vec![b"_RECREATE", key, database.as_bytes()];
            words.extend(encoded.as_deref());
            match bulk(self.send(group, &words)?) {
                Ok(batch) => return Ok(Ok(batch)),
                Err(Failure::Refused(text))
                    if ErrorCode::of(&text) == ErrorCode::Io && text != NodeTier::TIMEOUT =>
                {
                    return Ok(Err(text));
                }
                Err(failure) => self.pause(&failure.to_string())?,
            }
        }
    }

    /// Runs `_FINGERPRINT`. `None` if the group is too old for that, or was given up.
    pub(super) fn fingerprint(&self, group: GroupId) -> Result<Option<Vec<u8>>> {
        let host = self.host.core().host();
        if host.is_some_and(|it| !it.all_know(Feature::MASTER_FINGERPRINTS)) {
            return Ok(None);
        }
        loop {
            match bulk(self.send(group, &[b"_FINGERPRINT"])?) {
                Ok(fingerprint) => return Ok(Some(fingerprint)),
                Err(failure) if failure.is_unsupported() || self.serves_nothing(group) => {
                    return Ok(None);
                }
                Err(failure) => self.pause(&failure.to_string())?,
            }
        }
    }

    /// Waits before another attempt, or fails with `reason` if there shall be none.
    pub(super) fn pause(&self, reason: &str) -> Result<()> {
        if !(self.retries)(reason) || !wait::pause(RETRY_PAUSE) {
            return fail(reason);
        }

        Ok(())
    }

    fn serves_nothing(&self, group: GroupId) -> bool {
        let node = self
            .host
            .core()
            .cluster_node()
            .filter(|_| group != ROOT_GROUP);
        node.is_some_and(|node| {
            let view = node.directory.view();
            (view.group(group).is_some() || view.is_dropped(group))
                && view.owners_with(b"").all(|(_, owner)| owner.group != group)
        })
    }
}

/// Reads the groups at the end of a reply of the root group.
pub(super) fn take_other_groups(reader: &mut Reader<'_>) -> Result<BTreeSet<GroupId>> {
    let mut groups = BTreeSet::new();
    while !reader.is_done() {
        groups.insert(take_group(reader)?);
    }
    groups.remove(&ROOT_GROUP);
    Ok(groups)
}

fn bulk(sent: SentRequest) -> std::result::Result<Vec<u8>, Failure> {
    match sent.wait()? {
        Reply::Bulk(Some(bytes)) => Ok(bytes),
        _ => Err(Failure::Refused(
            "ERR unexpected reply from a group".to_owned(),
        )),
    }
}

//! Reaches the keys of all groups and open prefixes for DEBUG, which is not routed by key.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::Group;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Mailbox, Proposal};
use bailiwick_keyspace::rdb::{self, Value, stream_value};
use bailiwick_keyspace::{AccessClock, Entry, NewValue, Object, Stamp};
use bailiwick_runtime::Wait;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::CommandError;

use crate::node::Node;

const UNREADABLE: CommandError =
    CommandError::text("ERR This node cannot read the value; ask a member of its group");

/// A key as its group has it.
pub(super) struct FoundKey {
    /// It may have expired.
    pub(super) entry: Option<Entry>,
    pub(super) now_ms: i64,
}

/// One database of the whole cluster.
pub(super) struct AllKeys {
    pub(super) node: Arc<Node>,
    pub(super) database: usize,
}

impl AllKeys {
    /// Finds a key in this node's replica, or else fetches a copy. Blocks.
    pub(super) fn find(&self, key: &[u8]) -> Result<FoundKey, CommandError> {
        let core = &self.node.core;
        let target = core.routes().map(|routes| routes.target_of(key));
        let serves = |group| core.replica_serves(group, key);
        let replica = match target {
            None => core.group().cloned(),
            Some(target) if target.group().is_some_and(serves) => core.group_replicas.get(target),
            Some(_) => return self.fetch(key),
        };
        self.find_in(replica.as_deref(), key)
    }

    /// Finds a key in one replica.
    pub(super) fn find_in(
        &self,
        replica: Option<&Group>,
        key: &[u8],
    ) -> Result<FoundKey, CommandError> {
        let group = replica.ok_or(CommandError::Loading)?;
        let state = group.glance().ok_or_else(|| group.busy_error())?;
        Ok(FoundKey {
            entry: state.keyspace.entry(self.database, key).cloned(),
            now_ms: group.time_ms(&state),
        })
    }

    fn fetch(&self, key: &[u8]) -> Result<FoundKey, CommandError> {
        let replies = self.run(&[vec![b"DUMP", key], vec![b"PTTL", key]])?;
        let now_ms = clock::now_ms();
        let [Reply::Bulk(Some(dump)), Reply::Integer(ttl_ms @ -1..)] = &replies[..] else {
            return Ok(FoundKey {
                entry: None,
                now_ms,
            });
        };
        let group = self.node.core.group().ok_or(CommandError::Loading)?;
        let layout = group.state().keyspace.layout();
        let expires_at_ms = (*ttl_ms >= 0).then(|| now_ms.saturating_add(*ttl_ms));
        let entry_of =
            |value: NewValue<'_>| Entry::new(key, value, expires_at_ms, Stamp::default());
        let entry = match rdb::restore(dump, &layout).map_err(|_| UNREADABLE)? {
            Value::String(bytes) => entry_of(NewValue::from_bytes(&bytes)),
            Value::Object(object) => entry_of(NewValue::Object(object)),
            Value::Stream(parsed) => {
                let stream = stream_value::from_rdb(&parsed, &layout.thresholds);
                entry_of(NewValue::Object(Object::Stream(stream.ok_or(UNREADABLE)?)))
            }
        };
        entry.set_access(AccessClock::new(Default::default(), now_ms, 1).backdated(Some(0), None));
        Ok(FoundKey {
            entry: Some(entry),
            now_ms,
        })
    }

    /// Runs commands, whose first argument is their only key, at the same time. Blocks.
    pub(super) fn run(&self, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, CommandError> {
        let core = &self.node.core;
        let error_of = |failure: Failure| CommandError::composed(failure.to_string());
        let mut proposals = Vec::new();
        for words in commands {
            let target = core
                .routes()
                .map_or(ROOT_GROUP.into(), |it| it.target_of(words[1]));
            let mut proposal =
                internal_request::proposal(target, words, Arc::default(), 0).map_err(error_of)?;
            if let Item::Command { database, .. } = &mut proposal.request.items[0] {
                *database = self.database;
            }
            proposals.push(proposal);
        }
        let mailboxes = Vec::from_iter(proposals.iter().map(|it| it.mailbox.clone()));
        core.submit(&mut proposals);
        let answer = |mailbox: &Arc<Mailbox>| {
            internal_request::answer(&*self.pursue(mailbox)?).map_err(error_of)
        };
        mailboxes.iter().map(answer).collect()
    }

    /// Waits for a proposal, and sends it after its key until it is served or time is up.
    fn pursue(&self, mailbox: &Mailbox) -> Result<Box<Proposal>, CommandError> {
        let core = &self.node.core;
        let timeout_ms = self.node.settings.load().request_timeout_ms;
        let (wait, mut policy) = (Wait::at_most(Duration::from_millis(timeout_ms)), None);
        loop {
            let answered = mailbox.wait_unless(|| core.attention.has(Condition::Ended));
            let mut proposal = answered.ok_or(CommandError::UNCERTAIN)?;
            let Some(lost) = proposal.outcome.unserved.first() else {
                return Ok(proposal);
            };
            let policy = policy.get_or_insert_with(|| RetryPolicy::new(&proposal));
            let routes = core.routes();
            let mut next = policy.next(routes.as_ref(), &proposal, &lost.not_served);
            if let (Next::Locate { locator, pause }, Some(routes)) = (&mut next, &routes)
                && wait.again_within(*pause)
            {
                while let Some((group, words)) = locator.request(routes.view()) {
                    let words = Vec::from_iter(words.iter().map(Vec::as_slice));
                    locator.answered(routes.view(), internal_request::run(core, group, &words));
                }
                next = policy.located(routes, &proposal, locator);
            }
            proposal.request.target = match next {
                Next::Ask { target, pause } if wait.again_within(pause) => target,
                Next::Refused(error) => return Err(error),
                _ => return Ok(proposal),
            };
            proposal.outcome.unserved.clear();
            proposal.outcome.ask_again();
            core.submit(&mut vec![proposal]);
        }
    }
}

//! Reaches the keys of all groups and open prefixes for DEBUG, which is not routed by key.

use std::sync::Arc;

use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::listing::parse_scan_reply;
use bailiwick_frame::{ReplyRef, RequestBuf};
use bailiwick_group::group::Group;
use bailiwick_keyspace::rdb::{self, Value, stream_value};
use bailiwick_keyspace::{AccessClock, Entry, NewValue, Object, Stamp};
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use tokio::sync::{mpsc, oneshot};

use crate::node::Node;

const UNREADABLE: CommandError =
    CommandError::text("ERR This node cannot read the value; ask a member of its group");

/// Number of keys whose values are fetched together, so that few are in memory at a time.
const FETCHED_KEYS: usize = 64;

/// Requests that run at the same time. Each is a SCAN, or has its only key as its first argument.
pub(crate) struct RoutedBatch {
    pub(crate) database: usize,
    pub(crate) requests: Vec<RequestBuf>,
    /// Gets the replies in RESP2, or the first error.
    pub(crate) replies: oneshot::Sender<Result<Vec<Vec<u8>>, CommandError>>,
}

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
    pub(super) router: mpsc::Sender<RoutedBatch>,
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
            Some(_) => return self.decode(key, &self.run(&Self::reads_of(key))?),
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

    /// Visits a copy of each key, as it is at its turn. Blocks.
    pub(super) fn visit(&self, mut visit: impl FnMut(&Entry, i64)) -> Outcome {
        let mut cursor = "0".to_owned();
        loop {
            let page = self.run(&[vec![b"SCAN", cursor.as_bytes(), b"COUNT", b"1000"]])?;
            let (next, keys) = parse_scan_reply(&page[0]).ok_or(UNEXPECTED_REPLY)?;
            for keys in keys.chunks(FETCHED_KEYS) {
                let reads = Vec::from_iter(keys.iter().copied().flat_map(Self::reads_of));
                for (key, replies) in keys.iter().zip(self.run(&reads)?.chunks(2)) {
                    let found = self.decode(key, replies)?;
                    found.entry.iter().for_each(|it| visit(it, found.now_ms));
                }
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next.to_string();
        }
    }

    fn reads_of(key: &[u8]) -> [Vec<&[u8]>; 2] {
        [vec![b"DUMP", key], vec![b"PTTL", key]]
    }

    /// Builds a key from the replies to [`Self::reads_of`].
    fn decode(&self, key: &[u8], replies: &[Vec<u8>]) -> Result<FoundKey, CommandError> {
        let now_ms = clock::now_ms();
        let (dump, ttl) = (ReplyRef::bulk(&replies[0]), ReplyRef::only(&replies[1]));
        let (Some(dump), Some(ReplyRef::Integer(ttl_ms @ -1..))) = (dump, ttl) else {
            return Ok(FoundKey {
                entry: None,
                now_ms,
            });
        };
        let group = self.node.core.group().ok_or(CommandError::Loading)?;
        let layout = group.state().keyspace.layout();
        let expires_at_ms = (ttl_ms >= 0).then(|| now_ms.saturating_add(ttl_ms));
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

    /// Runs commands as a [`RoutedBatch`]. Blocks.
    pub(super) fn run(&self, commands: &[Vec<&[u8]>]) -> Result<Vec<Vec<u8>>, CommandError> {
        let (replies, answer) = oneshot::channel();
        let requests = commands.iter().map(|it| RequestBuf::of(it.iter().copied()));
        let sent = self.router.blocking_send(RoutedBatch {
            database: self.database,
            requests: requests.collect(),
            replies,
        });
        // The router ends with its worker.
        sent.map_err(|_| CommandError::UNCERTAIN)?;
        answer
            .blocking_recv()
            .map_err(|_| CommandError::UNCERTAIN)?
    }
}

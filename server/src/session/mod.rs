//! The state that a connection keeps between requests.

mod login;
pub(crate) mod marks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::{ArgRange, Args, Protocol, RequestBuf};
use bailiwick_group::proposal::Target;
use bailiwick_state_machine::acl::User;
use bailiwick_state_machine::commands::CommandRef;
use bailiwick_state_machine::state::Watched;

use crate::clients::{Client, ClientFlag};
use crate::node::Node;
use crate::notifications::Mode;
use crate::pubsub::{Publication, Subscriptions, UnconfirmedSubscriptions};
use crate::replicas::ReplicaOptions;
use bailiwick_state_machine::commands::is_client_command;
use login::ClientLogin;
use marks::Marks;

/// Number of keys that each group has in a database.
pub type Weights = BTreeMap<Target, u64>;

/// Replies to send: `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but the next one.
    SkipNext,
    /// All but this one.
    SkipThis,
}

/// The nodes that the commands of an operator cover: `ROUTE SCOPE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Node,
    Cluster,
}

/// Bytes that a queued request takes besides its arguments, as counted towards the bound.
const STEP_BYTES: usize = 64;

/// A transaction that is being queued.
///
/// Invariant: its size is within the bound that [`Queued::push`] was given.
#[derive(Default)]
pub struct Queued {
    /// The steps so far; the arguments of node commands are in `arguments` like the others.
    pub steps: Vec<QueuedStep>,
    pub arguments: RequestBuf,
    /// True if a request was refused, so EXEC will be refused, too.
    pub is_broken: bool,
}

impl Queued {
    /// Adds a request. A broken transaction ignores it, since it will not run. If the transaction
    /// would take more than `max_bytes`, it breaks, drops its contents, and the result is false.
    #[must_use]
    pub fn push(&mut self, command: CommandRef, args: Args<'_>, max_bytes: usize) -> bool {
        if self.is_broken {
            return true;
        }
        let bytes =
            args.iter().map(<[u8]>::len).sum::<usize>() + args.len() * size_of::<ArgRange>();
        if self.held_bytes() + STEP_BYTES + bytes > max_bytes {
            *self = Self {
                is_broken: true,
                ..Self::default()
            };
            return false;
        }
        let request = self.arguments.push(args.iter());
        self.steps.push(QueuedStep { command, request });
        true
    }

    fn held_bytes(&self) -> usize {
        let ranges = self.arguments.args_len() * size_of::<ArgRange>();
        self.arguments.bytes_len() + ranges + self.steps.len() * STEP_BYTES
    }
}

/// A request between MULTI and EXEC.
pub struct QueuedStep {
    pub command: CommandRef,
    /// Index into the arguments.
    pub request: usize,
}

/// The state of one connection.
pub struct Session {
    /// The connection as other threads see it.
    pub client: Arc<Client>,
    /// Protocol version of the replies.
    pub protocol: Protocol,
    /// The selected database.
    pub database: usize,
    pub login: ClientLogin,
    /// The transaction between MULTI and EXEC.
    pub queued: Option<Queued>,
    /// Keys watched by WATCH.
    pub watched: Vec<Watched>,
    /// The group that reported the state of each watched key.
    pub watched_in: Vec<Target>,
    /// Replies to send.
    pub reply_mode: ReplyMode,
    /// True if reads do not count as accesses: `CLIENT NO-TOUCH`.
    pub no_touch: bool,
    /// True if the last request that could wait for keys waited until its time was over.
    pub has_timed_out: bool,
    /// Port that the client connected to.
    pub port: Port,
    /// True if the client is redirected to where keys belong: `ROUTE MODE redirect`.
    pub redirects_all: bool,
    /// False if requests for keys of several groups are split or refused: `ROUTE ATOMIC OFF`.
    pub is_atomic: bool,
    /// `None` if `client-view` decides.
    pub scope: Option<Scope>,
    /// Number of keys that each group reported when this client last listed keys.
    pub weights: Weights,
    /// What the client has announced with REPLCONF.
    pub replica: Option<Box<ReplicaOptions>>,
    /// History of the connection with groups.
    pub marks: Marks,
    /// Channels and patterns that the client is subscribed to.
    pub subscriptions: Subscriptions,
    /// The changes of subscriptions whose replies must wait until other nodes know of them.
    pub unconfirmed: Option<Box<UnconfirmedSubscriptions>>,
    /// Mode of client-side caching, if the client uses it.
    pub tracking: Option<Mode>,
    /// True while the commands of a transaction run.
    pub runs_transaction: bool,
    /// Messages that the transaction publishes once it has been applied.
    pub publications: Vec<Publication>,
}

impl Session {
    /// Creates the session of a new connection.
    #[must_use]
    pub fn new(client: Arc<Client>, port: Port, user: Arc<User>) -> Self {
        Self {
            client,
            protocol: Protocol::Resp2,
            database: 0,
            login: ClientLogin::new(user),
            queued: None,
            watched: Vec::new(),
            watched_in: Vec::new(),
            reply_mode: ReplyMode::On,
            no_touch: false,
            has_timed_out: false,
            port,
            redirects_all: false,
            is_atomic: true,
            scope: None,
            replica: None,
            weights: Weights::new(),
            marks: Marks::default(),
            subscriptions: Subscriptions::default(),
            unconfirmed: None,
            tracking: None,
            runs_transaction: false,
            publications: Vec::new(),
        }
    }

    /// Returns the memory of the transaction and of the watched keys.
    #[must_use]
    #[inline]
    pub fn held_bytes(&self) -> usize {
        let watched = self
            .watched
            .iter()
            .map(|it| size_of::<Watched>() + it.key.len());
        watched.sum::<usize>() + self.queued.as_ref().map_or(0, Queued::held_bytes)
    }

    /// Whether the state of the connection may keep any request from running.
    #[must_use]
    #[inline]
    pub fn needs_attention(&self) -> bool {
        !self.login.is_authenticated
            || self.queued.is_some()
            || self.skips_reply()
            || self.only_listens()
    }

    /// Whether `CLIENT REPLY SKIP` applies to the next request.
    #[must_use]
    #[inline]
    pub fn skips_reply(&self) -> bool {
        matches!(self.reply_mode, ReplyMode::SkipNext | ReplyMode::SkipThis)
    }

    /// Ends the reply that begins at `start`: removes it, unless `CLIENT REPLY` wants it.
    #[inline]
    pub fn end_reply(&mut self, out: &mut Vec<u8>, start: usize) {
        if self.reply_mode != ReplyMode::On {
            out.truncate(start);
            self.reply_mode = match self.reply_mode {
                ReplyMode::SkipNext => ReplyMode::SkipThis,
                ReplyMode::SkipThis => ReplyMode::On,
                mode => mode,
            };
        }
    }

    /// Returns the client's number if it may get pushes about keys, or else 0.
    #[must_use]
    #[inline]
    pub fn listener(&self) -> u64 {
        match self.tracking.is_some() || self.client.has(ClientFlag::Pubsub) {
            true => self.client.id,
            false => 0,
        }
    }

    /// Returns the client's number if it caches what it reads next, or else 0.
    #[must_use]
    pub fn caching_client(&self) -> u64 {
        let remembers = self.tracking.as_ref().is_some_and(|mode| mode.remembers());
        if remembers { self.client.id } else { 0 }
    }

    /// Ends the effect of CLIENT CACHING after a command other than CLIENT, except in a transaction.
    #[inline]
    pub fn end_caching(&mut self, command: impl Into<Option<CommandRef>>) {
        if let Some(mode) = &mut self.tracking
            && self.queued.is_none()
            && command.into().is_none_or(|it| !is_client_command(&it))
        {
            mode.caching = false;
        }
    }

    /// Has EXEC refuse the transaction, if there is one, because one of its requests was refused.
    pub fn break_transaction(&mut self) {
        if let Some(queued) = &mut self.queued {
            queued.is_broken = true;
        }
    }

    /// Whether the client has subscriptions, and its protocol cannot distinguish messages from
    /// replies.
    #[must_use]
    pub fn only_listens(&self) -> bool {
        self.protocol == Protocol::Resp2 && self.client.has(ClientFlag::Pubsub)
    }

    /// Whether keys are checked for a redirect.
    #[must_use]
    pub fn redirects(&self) -> bool {
        self.redirects_all || self.port.is_for_clusters()
    }

    /// Whether commands about clients, slow commands and settings concern all nodes of a cluster.
    #[must_use]
    pub fn covers_cluster(&self, node: &Node) -> bool {
        let is_wanted = match self.scope {
            Some(scope) => scope == Scope::Cluster,
            None => node.has_unified_view() && !self.port.is_for_clusters(),
        };
        is_wanted && node.settings.cluster().is_some()
    }

    /// Changes the protocol version.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        let number = if protocol == Protocol::Resp3 { 3 } else { 2 };
        self.client.protocol.store(number, Ordering::Relaxed);
    }

    /// Makes the client this user, whose password or certificate has been checked.
    pub fn log_in(&mut self, user: Arc<User>) {
        user.name.clone_into(&mut self.client.user.lock());
        (self.login.user, self.login.is_authenticated) = (user, true);
    }

    /// Selects a database.
    pub fn set_database(&mut self, database: usize) {
        self.database = database;
        self.client
            .database
            .store(database as u32, Ordering::Relaxed);
    }

    /// Drops the transaction and the watched keys.
    pub fn discard(&mut self) {
        self.queued = None;
        self.client.set(ClientFlag::Multi, false);
        self.client.queued.store(0, Ordering::Relaxed);
        self.client.queued_bytes.store(0, Ordering::Relaxed);
        self.unwatch();
    }

    /// Drops the watched keys.
    pub fn unwatch(&mut self) {
        self.watched.clear();
        self.watched_in.clear();
        self.client.watched.store(0, Ordering::Relaxed);
        self.client.set(ClientFlag::Watching, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_state_machine::commands;

    #[test]
    fn a_transaction_above_its_bound_is_broken_and_lets_go_of_what_it_holds() {
        let bytes = b"SETk0123456789";
        let ranges = [(0, 3), (3, 4), (4, 14)].map(|(start, end)| ArgRange { start, end });
        let args = Args::new(bytes, &ranges);
        let set = commands::lookup(args).unwrap();
        let each = STEP_BYTES + bytes.len() + ranges.len() * size_of::<ArgRange>();
        let mut queued = Queued::default();
        for _ in 0..3 {
            assert!(queued.push(set, args, 3 * each));
        }
        assert!(!queued.push(set, args, 3 * each));
        assert!(queued.is_broken && queued.steps.is_empty());
        assert_eq!(queued.held_bytes(), 0);
        // This request would fit, but the transaction stays broken.
        assert!(queued.push(set, args, 3 * each));
        assert!(queued.is_broken && queued.steps.is_empty());
    }
}

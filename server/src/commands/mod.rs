//! The commands that concern the connection or the node, by theme.
//!
//! Each gets a [`NodeContext`] and returns a [`Flow`], which says how the connection goes on. A
//! command does not touch sockets or do long work itself, but requests it with [`Pending`].

mod acl;
mod audit;
mod basic;
mod client;
pub(crate) mod cluster;
mod config;
pub mod copies;
mod debug;
mod docs;
mod group;
mod hotkeys;
mod info;
pub(crate) mod key_patterns;
mod memory;
mod monitoring;
mod prefix;
mod pubsub;
pub mod remote;
mod replicaof;
mod route;
mod scope;
mod sentinel;
mod server;
mod slowlog;
mod snapshot;

use std::sync::Arc;

pub use basic::REDIS_VERSION;
pub use client::line::line as client_line;
pub(crate) use debug::RoutedBatch;
pub use sentinel::SentinelView;

use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_group::group::Group;
use bailiwick_group::proposal::{Item, Target};
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, NodeCommand, Outcome, WantedCopies, lookup, self_test_sketches,
    write_modules,
};

use crate::node::Node;
use crate::pubsub::SubscriptionKind;
use crate::session::Session;
use copies::Copies;
use hotkeys::ChangeTracking;

/// The next step of a connection after a node command.
pub enum Flow {
    /// Continue with the next request; the reply has been written.
    Continue,
    /// Propose this item to a group, which gives the reply.
    Propose(Target, Item),
    /// Wait for this.
    Pending(Pending),
    /// Close; the reply has been written.
    Close,
}

/// Something that a connection waits for.
pub enum Pending {
    /// The end of `CLIENT PAUSE`; the request is then checked again.
    Pause {
        /// Time when it ends by itself, in milliseconds since 1970.
        until_ms: i64,
    },
    /// Long work, which runs on a thread of its own and writes the reply.
    Blocking(Work),
    /// The same for a command inside a transaction, which is proposed afterwards.
    Exec,
    /// The state of the keys, as their groups report it; they are then watched.
    Watch,
    /// A script that goes to its group separately.
    Script,
    /// The parts of a request that concerns several groups.
    FanOut,
    /// The result of the request, or the keys that it waits for.
    Keys {
        /// True if a check has just found no elements in them.
        has_looked: bool,
    },
    /// More copies of what the connection wrote.
    Copies(Box<(WantedCopies, Copies)>),
    /// Other nodes have to learn of a subscription, which has been answered.
    Heard,
    /// Nothing to wait for; the connection becomes a monitor.
    Monitor,
    /// The connection becomes that of a replica.
    Sync {
        /// The offset that PSYNC asks for; `None` for SYNC.
        next: Option<i64>,
    },
    /// The keys of a MIGRATE are on their way.
    Migrate,
}

/// Long work: writes the reply, or returns the error that is the reply.
pub type Work = Box<dyn FnOnce(&mut Encoder<'_>) -> Outcome + Send>;

/// Context of a node command.
pub struct NodeContext<'a> {
    pub node: &'a Arc<Node>,
    /// The connection's state.
    pub session: &'a mut Session,
    pub command: CommandRef,
    pub args: Args<'a>,
    /// Starts a task that routes requests for blocking work, until the sender is dropped.
    pub(crate) start_router: &'a dyn Fn() -> tokio::sync::mpsc::Sender<RoutedBatch>,
    /// Buffer for the reply.
    pub out: &'a mut Vec<u8>,
}

/// Result of a node command; an error becomes the reply.
pub type NodeOutcome = Result<Flow, CommandError>;

impl NodeContext<'_> {
    /// Returns an encoder for the connection's current protocol version.
    pub fn encoder(&mut self) -> Encoder<'_> {
        Encoder::limited(
            self.out,
            self.session.protocol,
            &*self.session.client.memory,
        )
    }

    /// Answers OK.
    pub fn ok(&mut self) -> NodeOutcome {
        self.encoder().ok();
        Ok(Flow::Continue)
    }

    /// Leaves the rest to a thread that may block.
    fn blocking(
        &self,
        work: impl FnOnce(&mut Encoder<'_>) -> Outcome + Send + 'static,
    ) -> NodeOutcome {
        Ok(Flow::Pending(Pending::Blocking(Box::new(work))))
    }

    /// Returns the group, or an error if it is not loaded yet.
    fn group(&self) -> Result<Arc<Group>, CommandError> {
        self.node.core.group().cloned().ok_or(CommandError::Loading)
    }

    /// Refuses a user who may not run these commands, which do or show the same as this one.
    fn check_rights(&self, lines: &[&str]) -> Outcome {
        for line in lines {
            let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
            let command = lookup(request.get(0)).expect("it is a command");
            if self.session.login.denies(command, request.get(0)).is_some() {
                return Err(CommandError::composed(format!(
                    "NOPERM this user has no permissions to run the '{}' command",
                    command.full_name()
                )));
            }
        }
        Ok(())
    }

    /// Returns the error for an unknown subcommand or a wrong number of arguments.
    fn subcommand_error(&self) -> CommandError {
        let shown = self.args.get(1).unwrap_or_default();
        let shown = String::from_utf8_lossy(&shown[..shown.len().min(SHOWN_MAX_BYTES)]);
        let parent = match self.command.parent {
            "" => self.command.name,
            parent => parent,
        };
        CommandError::composed(format!(
            "ERR unknown subcommand or wrong number of arguments for '{shown}'. Try {} HELP.",
            parent.to_ascii_uppercase()
        ))
    }
}

/// The error of a command that needs a thread of its own.
pub(crate) const NO_THREAD: CommandError =
    CommandError::text("ERR the system has no room for another thread");

/// Maximum number of bytes of a client's argument that an error repeats.
const SHOWN_MAX_BYTES: usize = 128;

/// Runs a node command. Commands about transactions do not come here: the connection runs them
/// itself.
pub fn run(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    match audit::is_recorded(which, context) {
        true => audit::record(which, context, dispatch),
        false => dispatch(which, context),
    }
}

fn dispatch(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    use NodeCommand as C;
    match which {
        C::AclCat
        | C::AclDeluser
        | C::AclDryrun
        | C::AclGenpass
        | C::AclGetuser
        | C::AclList
        | C::AclLoad
        | C::AclLog
        | C::AclSave
        | C::AclSetuser
        | C::AclUsers
        | C::AclWhoami => acl::acl(which, context),
        C::Ping => basic::ping(context),
        C::Echo => basic::echo(context),
        C::Hello => basic::hello(context),
        C::Auth => basic::auth(context),
        C::Select => basic::select(context),
        C::Quit => basic::quit(context),
        C::Reset => basic::reset(context),
        C::Readonly | C::Readwrite | C::Asking => basic::cluster_mode(which, context),
        C::Monitor => Ok(Flow::Pending(Pending::Monitor)),
        C::ClientId => client::id(context),
        C::ClientInfo => client::info(context),
        C::ClientList => client::control::list(context),
        C::ClientSetname => client::set_name(context),
        C::ClientGetname => client::get_name(context),
        C::ClientSetinfo => client::set_info(context),
        C::ClientKill => client::control::kill(context),
        C::ClientPause => client::control::pause(context),
        C::ClientUnpause => client::control::unpause(context),
        C::ClientNoEvict => client::no_evict(context),
        C::ClientNoTouch => client::no_touch(context),
        C::ClientReply => client::reply(context),
        C::ClientUnblock => client::control::unblock(context),
        C::ClientGetredir => client::tracking::redirection(context),
        C::ClientTrackinginfo => client::tracking::describe(context),
        C::ClientTracking => client::tracking::track(context),
        C::ClientCaching => client::tracking::caching(context),
        C::Wait | C::Waitaof => copies::wait(which, context),
        C::Multi | C::Exec | C::Discard | C::Watch | C::Unwatch => {
            unreachable!("{which:?} is the connection's own business")
        }
        C::Subscribe => pubsub::subscribe(SubscriptionKind::Channel, context),
        C::Psubscribe => pubsub::subscribe(SubscriptionKind::Pattern, context),
        C::Ssubscribe => pubsub::subscribe(SubscriptionKind::Shard, context),
        C::Unsubscribe => pubsub::unsubscribe(SubscriptionKind::Channel, context),
        C::Punsubscribe => pubsub::unsubscribe(SubscriptionKind::Pattern, context),
        C::Sunsubscribe => pubsub::unsubscribe(SubscriptionKind::Shard, context),
        C::Publish => pubsub::publish(false, context),
        C::Spublish => pubsub::publish(true, context),
        C::PubsubChannels
        | C::PubsubNumpat
        | C::PubsubNumsub
        | C::PubsubShardchannels
        | C::PubsubShardnumsub => pubsub::look(which, context),
        C::ClusterDrain => cluster::plan::drain(context),
        C::ClusterPlan => cluster::plan::plan(context),
        C::ClusterForget => cluster::joining::forget(context),
        C::ClusterFound => cluster::joining::found(context),
        C::ClusterMeet => cluster::joining::meet(context),
        C::ClusterUpgrade => cluster::upgrade::upgrade(context),
        C::ClusterRing => cluster::ring::ring(context),
        C::ClusterLinks => cluster::links::links(context),
        C::ClusterMembers => cluster::members::members(context),
        C::ClusterInfo
        | C::ClusterMyid
        | C::ClusterMyshardid
        | C::ClusterNodes
        | C::ClusterReplicas
        | C::ClusterSlots
        | C::ClusterShards
        | C::ClusterKeyslot
        | C::ClusterCountkeysinslot
        | C::ClusterGetkeysinslot
        | C::ClusterCountfailurereports
        | C::ClusterRefused => cluster::cluster(which, context),
        C::ClusterSlotStats => cluster::slot_stats::slot_stats(context),
        C::ClusterTransactions => cluster::transactions::transactions(context),
        C::ClusterStatus => cluster::status::status(context),
        C::ClusterActivity => cluster::activity::activity(context),
        C::ClusterNote => cluster::events::note(context),
        C::ClusterTrends => cluster::activity::trends(context),
        C::ClusterCredentials => cluster::credentials::credentials(context),
        C::ClusterEvents => cluster::events::events(context),
        C::ClusterStop => cluster::stop::stop(context),
        C::Sentinel => sentinel::sentinel(context),
        C::RouteExplain => route::explain(context),
        C::RouteAtomic => route::atomic(context),
        C::RouteMode => route::mode(context),
        C::RouteScope => route::scope(context),
        C::RouteToken => route::token(context),
        C::GroupList => group::list::list(context),
        C::GroupInfo => group::info::info(context),
        C::GroupAdd | C::GroupRemove | C::GroupReplace | C::GroupTransfer => {
            group::change::change(which, context)
        }
        C::GroupCreate => group::rule::create(context),
        C::GroupSet => group::rule::set(context),
        C::GroupDrop => group::drop::drop_group(context),
        C::GroupRecover => group::recover::recover(context),
        C::PrefixAdvise => prefix::children::advise(context),
        C::PrefixCreate => prefix::create(context),
        C::PrefixDrop => prefix::drop(context),
        C::PrefixInfo => prefix::info(context),
        C::PrefixList => prefix::list(context),
        C::PrefixMove => prefix::relocate(context),
        C::PrefixOwner => prefix::owner(context),
        C::PrefixReclaim => prefix::reclaim::reclaim(context),
        C::PrefixCheck => prefix::residency::check(context),
        C::PrefixPurge => prefix::residency::purge(context),
        C::PrefixSet => prefix::set(context),
        C::PrefixPolicies => prefix::policy::list(context),
        C::PrefixStats => prefix::stats(context),
        C::Info => info::info(context),
        C::Command
        | C::CommandCount
        | C::CommandList
        | C::CommandInfo
        | C::CommandDocs
        | C::CommandGetkeys
        | C::CommandGetkeysandflags => docs::command(which, context),
        C::ConfigGet => config::get(context),
        C::ConfigSet => config::set(context),
        C::ConfigCluster => config::cluster(context),
        C::ConfigResetstat => config::reset_statistics(context),
        C::ConfigRewrite => config::rewrite(context),
        C::Time => server::time(context),
        C::ModuleList => {
            write_modules(&mut context.encoder());
            Ok(Flow::Continue)
        }
        C::Lastsave => server::last_save(context),
        C::Migrate => Ok(Flow::Pending(Pending::Migrate)),
        C::Sync => Ok(Flow::Pending(Pending::Sync { next: None })),
        C::Psync => server::partial_sync(context),
        C::Replconf => server::replica_options(context),
        C::SnapshotCall => snapshot::call(context),
        C::SnapshotMoment => snapshot::moment(context),
        C::SnapshotPlan => snapshot::plan(context),
        C::Save => server::save(context),
        C::Bgsave => server::background_save(context),
        C::Bgrewriteaof => server::rewrite_log(context),
        C::Shutdown => server::shutdown(context),
        C::MemoryStats => memory::stats(context),
        C::MemoryDoctor => memory::doctor(context),
        C::MemoryPatterns => key_patterns::patterns(context),
        C::MemoryPurge => memory::purge(context),
        C::MemoryMallocStats => memory::allocator_stats(context),
        C::HotkeysGet => hotkeys::get(context),
        C::HotkeysReset => hotkeys::change(ChangeTracking::Reset, context),
        C::HotkeysStart => hotkeys::start(context),
        C::HotkeysStop => hotkeys::change(ChangeTracking::Stop, context),
        C::SlowlogGet => slowlog::get(context),
        C::SlowlogLen => slowlog::len(context),
        C::SlowlogReset => slowlog::reset(context),
        C::LatencyLatest => monitoring::latest(context),
        C::LatencyHistory => monitoring::history(context),
        C::LatencyReset => monitoring::reset(context),
        C::LatencyDoctor => monitoring::doctor(context),
        C::LatencyGraph => monitoring::graph(context),
        C::LatencyHistogram => monitoring::histogram(context),
        C::Debug => debug::debug(context),
        C::Replicaof => replicaof::replicaof(context),
        C::Role => info::replication::role(context),
        C::Lolwut => server::lolwut(context),
        C::ScriptKill => server::script_kill(context, false),
        C::FunctionKill => server::script_kill(context, true),
        C::Pfselftest => context.blocking(self_test_sketches),
        C::Help => docs::help(context),
    }
}

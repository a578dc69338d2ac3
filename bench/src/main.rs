//! bailiwick-bench: load, and comparisons with other systems.
//!
//! The entry point only parses the command line; each command has a module of its own. All
//! commands but `load`, `floor` and `charts` start the servers they measure, on free local ports with
//! temporary data directories, and leave nothing behind.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod admin;
mod affinity;
mod backlog;
mod backup;
mod benchmark;
mod catchup;
mod charts;
mod checkpoint;
mod cluster;
mod compare;
mod compare_checkpoint;
mod compare_cluster;
mod compare_etcd;
mod cpu;
mod deletes;
mod directory;
mod etcd;
mod failover;
mod feeds;
mod field_expiry;
mod figures;
mod findings;
mod floor;
mod grow;
mod guard;
mod homes;
mod idle;
mod interrupt;
mod limits;
mod lineup;
mod link_encryption;
mod load;
mod memory;
mod memory_types;
mod meter;
mod migration;
mod module_types;
mod moving;
mod narrow_lines;
mod near_reads;
mod node_program;
mod open;
mod process;
mod procfs;
mod proxy;
mod read_cost;
mod regions;
mod replica;
mod replies;
mod report;
mod requests;
mod ring;
mod round_trips;
mod rounds;
mod sampling;
mod saves;
mod scale;
mod schedule;
mod servers;
mod single;
mod stats;
mod summary;
mod target;
mod template;
mod tier;
mod timed;
mod tls;
mod transactions;
mod transfers;
mod valkey_cluster;
mod writer;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::findings::Findings;
use crate::rounds::Contender;

/// Measures bailiwick, and compares it with other systems where that is useful.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Throughput, latency and CPU time compared with another server
    #[command(subcommand)]
    Compare(Compare),
    /// Resident bytes per key compared with another server
    #[command(subcommand)]
    Memory(Memory),
    /// The comparisons with other systems, as Markdown
    Figures(figures::FiguresArgs),
    /// The bar charts of a Markdown page, drawn from its tables
    Charts(charts::ChartsArgs),
    /// Whether GET and SET, or collections, cost more in one build than in another
    Guard(guard::GuardArgs),
    /// SET on three nodes with and without encryption between them
    LinkEncryption(sampling::Sampling),
    /// SET with and without a continuous backup, and the time of a restore
    Backup(backup::BackupArgs),
    /// Latency with and without a BGSAVE in progress
    Checkpoint(checkpoint::CheckpointArgs),
    /// A redis-server follows under load, and then takes over
    Replica(replica::ReplicaArgs),
    /// How long others wait while a large value is deleted, or something large grows
    LatencyOfDeletes(deletes::DeletesArgs),
    /// Memory of expiring hash fields, and how long others wait while they expire
    FieldExpiry(field_expiry::FieldExpiryArgs),
    /// The write rate with and without a feed, and the delay of its consumer
    Feeds(feeds::FeedsArgs),
    /// What a tenant far beyond its MAXOPS and MAXMEMORY does to its neighbour
    Limits(limits::LimitsArgs),
    /// Memory and speed of JSON documents, and size and errors of a Bloom filter
    ModuleTypes(module_types::ModuleTypesArgs),
    /// Reads, space and restart with many times maxmemory on disk
    Tier(tier::TierArgs),
    /// Queues of many times maxmemory through kills, and single writes to cold collections
    Backlog(backlog::BacklogArgs),
    /// How long writes wait when the leader of three nodes is killed
    Failover(failover::FailoverArgs),
    /// Throughput of three nodes while a follower that missed writes catches up
    Catchup(catchup::CatchupArgs),
    /// What clients notice while a single node becomes a cluster of three
    Grow(grow::GrowArgs),
    /// CPU time of a linearizable read on the leader of three, compared with a single node
    ReadCost(sampling::Sampling),
    /// The cost of a request that a node forwards, compared with a direct request
    Proxy(sampling::Sampling),
    /// Replicating from Redis under load and switching over, compared with a Redis replica
    Migration(migration::MigrationArgs),
    /// How long clients wait while a prefix moves from one group to another
    Move(moving::MoveArgs),
    /// Open prefixes: a cut, the cost of a write, a node that joins
    #[command(subcommand)]
    Open(open::OpenCommand),
    /// Spread prefixes: nodes that come and go, more groups, more shards
    #[command(subcommand)]
    Scale(scale::ScaleCommand),
    /// The same work on one node, two shards, one group of three, and keys spread over three
    Shapes(compare::shapes::ShapesArgs),
    /// What clients of one region notice when other regions are far, cut off or down
    Regions(regions::RegionsArgs),
    /// MB/s of a move, a new member and a read replica over a given round trip
    Transfers(transfers::TransfersArgs),
    /// Traffic and speed of each kind of bulk transfer on lines with little bandwidth
    NarrowLines(narrow_lines::NarrowLinesArgs),
    /// How many round trips a write takes in a group across three regions
    RoundTrips(round_trips::RoundTripsArgs),
    /// How many round trips between regions a transaction across groups takes
    Transactions(transactions::TransactionsArgs),
    /// How many round trips between regions reads and writes take with readers
    NearReads(near_reads::NearReadsArgs),
    /// What the children of a prefix with EACH cost: first writes, moves, FOLLOW, a million of them
    Homes(homes::HomesArgs),
    /// CPU time and log of three nodes with waiting workers, and with many idle groups
    Idle(idle::IdleArgs),
    /// Start time, links, memory and idle CPU time of a demo with many nodes
    Ring(ring::RingArgs),
    /// Prefixes created per second, and how soon running and joining nodes know them
    Directory(directory::DirectoryArgs),
    /// Load on a server that is already running
    Load(single::SingleArgs),
    /// A bare epoll server with constant replies: the least that a request can cost
    Floor(floor::FloorArgs),
}

#[derive(Debug, Subcommand)]
enum Compare {
    /// redis-server
    Redis(compare::CompareArgs),
    /// valkey-server
    #[command(mut_arg("redis", |path| path.default_value("valkey-server")))]
    Valkey(compare::CompareArgs),
    /// bailiwick with other settings, nodes or keys, or another build of it
    #[command(name = "self")]
    Itself(compare::SelfArgs),
    /// redis-server, by all tests of redis-benchmark
    Benchmark(benchmark::BenchmarkArgs),
    /// Valkey Cluster: three shards with three copies each, under a cluster client
    Cluster(compare_cluster::CompareClusterArgs),
    /// etcd: three durable nodes of either on this machine
    Etcd(compare_etcd::CompareEtcdArgs),
    /// redis-server, by latency while one BGSAVE follows the other
    Checkpoint(compare_checkpoint::CompareCheckpointArgs),
}

#[derive(Debug, Subcommand)]
enum Memory {
    /// redis-server
    Redis(memory::MemoryArgs),
    /// redis-server, by what hashes, lists, sets and sorted sets take
    Types(memory_types::MemoryTypesArgs),
}

fn main() -> ExitCode {
    match run(&Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bailiwick-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: &Command) -> anyhow::Result<()> {
    interrupt::install()?;
    process::allow_all_open_files()?;
    match command {
        Command::Compare(command) => command.measure()?.publish(),
        Command::Memory(command) => command.measure()?.publish(),
        Command::Figures(args) => figures::run(args, measure),
        Command::Charts(args) => charts::run(args),
        Command::Guard(args) => guard::run(args),
        Command::LinkEncryption(args) => link_encryption::run(args),
        Command::Backup(args) => backup::run(args),
        Command::Checkpoint(args) => checkpoint::run(args),
        Command::Replica(args) => replica::run(args),
        Command::LatencyOfDeletes(args) => deletes::run(args),
        Command::FieldExpiry(args) => field_expiry::run(args),
        Command::Feeds(args) => feeds::run(args),
        Command::Limits(args) => limits::run(args),
        Command::ModuleTypes(args) => module_types::run(args),
        Command::Tier(args) => tier::run(args),
        Command::Backlog(args) => backlog::run(args),
        Command::Failover(args) => failover::run(args),
        Command::Catchup(args) => catchup::run(args),
        Command::Grow(args) => grow::run(args),
        Command::ReadCost(args) => read_cost::run(args),
        Command::Proxy(args) => proxy::run(args),
        Command::Migration(args) => migration::run(args),
        Command::Move(args) => moving::run(args),
        Command::Open(command) => open::run(command),
        Command::Scale(command) => scale::run(command),
        Command::Shapes(args) => compare::shapes::run(args),
        Command::Regions(args) => regions::run(args),
        Command::Transfers(args) => transfers::run(args),
        Command::NarrowLines(args) => narrow_lines::run(args),
        Command::RoundTrips(args) => round_trips::run(args),
        Command::Homes(args) => homes::run(args),
        Command::Transactions(args) => transactions::run(args),
        Command::NearReads(args) => near_reads::run(args),
        Command::Idle(args) => idle::run(args),
        Command::Ring(args) => ring::run(args),
        Command::Directory(args) => directory::run(args),
        Command::Load(args) => single::run(args),
        Command::Floor(args) => floor::run(args),
    }
}

/// Runs the command line of a comparison without printing its outcome.
fn measure(words: &[OsString]) -> anyhow::Result<Findings> {
    match Cli::try_parse_from(words)?.command {
        Command::Compare(command) => command.measure(),
        Command::Memory(command) => command.measure(),
        _ => anyhow::bail!("{words:?} is no comparison"),
    }
}

impl Compare {
    fn measure(&self) -> anyhow::Result<Findings> {
        match self {
            Self::Redis(args) => compare::beside_peers(args, Contender::Redis),
            Self::Valkey(args) => compare::beside_peers(args, Contender::Valkey),
            Self::Itself(args) => compare::beside_itself(args),
            Self::Benchmark(args) => benchmark::measure(args),
            Self::Cluster(args) => compare_cluster::measure(args),
            Self::Etcd(args) => compare_etcd::measure(args),
            Self::Checkpoint(args) => compare_checkpoint::measure(args),
        }
    }
}

impl Memory {
    fn measure(&self) -> anyhow::Result<Findings> {
        match self {
            Self::Redis(args) => memory::measure(args),
            Self::Types(args) => memory_types::measure(args),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_training_for_optimised_builds_consists_of_valid_commands() {
        let lines = include_str!("../training.txt").lines();
        let lines: Vec<_> = lines
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
            .collect();
        assert!(!lines.is_empty());
        for line in lines {
            let line = format!("bailiwick-bench {line} --bailiwick node");
            if let Err(error) = Cli::try_parse_from(line.split(' ')) {
                panic!("{line}: {error}");
            }
        }
    }
}

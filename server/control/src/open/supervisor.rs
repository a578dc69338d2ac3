//! The thread that starts, configures and ends a node's replicas of open prefixes, as the directory
//! demands. It also watches their memory, and starts the jobs of home groups.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{OpenRecord, OpenStage};
use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::open_replicas::{OpenReplica, OpenService, now};
use bailiwick_cluster::residency;
use bailiwick_directory::directory::OpenPrefixId;
use bailiwick_group::service::Service;
use bailiwick_open::{Engine, Options};
use bailiwick_replication::steady_clock::{boot_id, steady_ms, wall_ms};
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{NextTurn, Task, Wait, rare, threads};
use xxhash_rust::xxh3::xxh3_64;

use super::duty::OpenDuties;
use super::journal::Journal;
use super::journal_writer::JournalWriter;
use super::record_file;
use super::settings::OpenSettings;

/// Interval between turns, and the same on a node without open prefixes.
const TURN: Duration = Duration::from_millis(20);
const IDLE_TURN: Duration = Duration::from_millis(100);
/// Time for which a closed prefix answers nodes that have not heard of its end.
const LINGER: Duration = Duration::from_secs(2);
/// A clock that is off by this much is reported.
const WRONG_CLOCK_MS: i64 = 1000;

struct OpenSupervisor {
    service: Arc<OpenService>,
    node: Arc<NodeCore>,
    cluster_node: Arc<ClusterNode>,
    running: BTreeMap<OpenPrefixId, RunningReplica>,
    /// The version of each prefix's record that is on disk, and the one that is carried out.
    saved: BTreeMap<Vec<u8>, u64>,
    adopted: BTreeMap<OpenPrefixId, u64>,
    /// The version that was carried out last, in this run or an earlier one.
    known: BTreeMap<Vec<u8>, u64>,
    has_unsaved_databases: bool,
}

/// A replica with its threads, which end when this is dropped.
struct RunningReplica {
    replica: Arc<OpenReplica>,
    /// The directory with its copies; `None` if it only forwards.
    copies: Option<PathBuf>,
    threads: Vec<JoinHandle<()>>,
    retires_since: Option<Instant>,
    /// The numbers of damaged records and of rollbacks that the log has reported.
    logged: (u64, u64),
    /// Whether the log's last word is that the clock is wrong, and that the disk has stalled.
    has_warned: (bool, bool),
}

/// Loads the open prefixes of a node, and starts the thread, which ends with the node.
///
/// # Errors
/// Their files cannot be used.
pub fn start(node: &Arc<NodeCore>, cluster_node: &Arc<ClusterNode>) -> io::Result<JoinHandle<()>> {
    let mut supervisor = OpenSupervisor {
        service: node.open_prefixes.clone(),
        node: node.clone(),
        cluster_node: cluster_node.clone(),
        running: BTreeMap::new(),
        saved: BTreeMap::new(),
        adopted: BTreeMap::new(),
        known: BTreeMap::new(),
        has_unsaved_databases: false,
    };
    let databases = record_file::read_databases(cluster_node.host().data().path());
    node.remembered_databases
        .store(databases, Ordering::Relaxed);
    for record in record_file::read_all(cluster_node.host().data().path())? {
        cluster_node.directory.learn_open(&record);
        supervisor.saved.insert(record.prefix, record.version);
    }
    supervisor.known = supervisor.saved.clone();
    supervisor.adopt_directory()?;
    threads::spawn("open-prefixes", move || supervisor.run())
}

impl OpenSupervisor {
    fn run(mut self) {
        let mut duties = OpenDuties::default();
        let wait = Wait::unlimited().on(self.cluster_node.directory.changes());
        Task::new("open-prefixes").run(&wait, &mut || {
            rare::delay("open-supervisor-turn");
            let failure = self.adopt_directory().err();
            *self.service.obstacle.lock() = failure.as_ref().map(ToString::to_string);

            if !self.saved.is_empty() {
                self.apply_limits();
                self.running
                    .values_mut()
                    .for_each(RunningReplica::log_troubles);
                duties.look(&self.service, &self.node);
            }
            match failure {
                Some(error) => Err(format!("this node cannot follow a change: {error}")),
                None if self.saved.is_empty() => Ok(NextTurn::After(Duration::MAX)),
                None if self.running.is_empty() => Ok(NextTurn::Tick(IDLE_TURN)),
                None => Ok(NextTurn::After(TURN)),
            }
        });
        self.running
            .keys()
            .for_each(|route| self.service.remove(*route));
    }

    /// Follows all records. The failure of one prefix does not hold up the others.
    fn adopt_directory(&mut self) -> io::Result<()> {
        let (view, mut outcome) = (self.cluster_node.directory.snapshot(), Ok(()));
        if view.open().records().next().is_some() {
            self.keep_databases();
        }
        for (route, record) in view.open().records() {
            if self.adopted.get(route) != Some(&record.version)
                && let Err(error) = self.adopt(*route, record)
            {
                let (prefix, directory) = (record.prefix.escape_ascii(), self.directory_of(record));
                outcome = Err(io::Error::other(format!(
                    "open prefix '{prefix}' in {}: {error}",
                    directory.display()
                )));
            }
        }
        outcome
    }

    fn keep_databases(&mut self) {
        let (number, remembered) = (
            self.node.published_databases(),
            &self.node.remembered_databases,
        );
        let is_new = number > 0 && remembered.swap(number, Ordering::Relaxed) != number;
        if !is_new && !self.has_unsaved_databases {
            return;
        }
        let written = record_file::write_databases(self.cluster_node.host().data().path(), number);
        if is_new && let Err(error) = &written {
            tracing::warn!(%error, "cannot record the number of databases; after a start without \
                links, only the first can be selected");
        }
        self.has_unsaved_databases = Task::shared("databases-file").record(written).is_err();
    }

    fn adopt(&mut self, route: OpenPrefixId, record: &Arc<OpenRecord>) -> io::Result<()> {
        let (host, settings) = (self.cluster_node.host(), OpenSettings::of(record));
        if settings.is_none() && record.stage != OpenStage::Closed {
            return Err(io::Error::other(
                "its settings are those of a later version",
            ));
        }
        if self.saved.get(&record.prefix) != Some(&record.version) {
            record_file::write(host.data().path(), record)?;
            self.saved.insert(record.prefix.clone(), record.version);
        }
        self.keep_links();
        let directory = self.directory_of(record);
        let own = settings
            .as_ref()
            .and_then(|settings| settings.node(host.me().node));
        let copies = own.map(|own| directory.join(format!("{}-{}", record.instance, own.since)));
        // An order has crossed a new rule. Without its replica, this node counts as one that is down.
        let policies = self.node.policies();
        if copies.as_ref().is_some_and(|it| !it.exists())
            && residency::excluding(&self.node, &policies, &record.prefix).is_some()
        {
            return Ok(());
        }
        if let Some(running) = self.running.get_mut(&route) {
            if running.copies == copies
                && settings
                    .as_ref()
                    .is_some_and(|it| running.configure(record, it))
            {
                self.note_adopted(route, record);
                return Ok(());
            }
            if !running.retire(if settings.is_some() {
                Duration::ZERO
            } else {
                LINGER
            }) {
                return Ok(());
            }
            self.service.remove(route);
        }
        let earlier = self.running.remove(&route).map(|it| it.replica.clone());
        let earlier = earlier.filter(|it| it.state.lock().record.instance == record.instance);
        record_file::remove_copies(&directory, copies.as_deref())?;
        if let Some(settings) = settings {
            let running = self.begin(record, &settings, copies.as_deref(), earlier.as_deref())?;
            self.service
                .add(route, &record.prefix, running.replica.clone());
            self.running.insert(route, running);
        }
        self.note_adopted(route, record);
        Ok(())
    }

    fn note_adopted(&mut self, route: OpenPrefixId, record: &OpenRecord) {
        self.adopted.insert(route, record.version);
        self.known.insert(record.prefix.clone(), record.version);
    }

    /// Gives an engine the copies in a directory, and tells it whether any are missing.
    fn load(
        &self,
        engine: &mut Engine,
        record: &OpenRecord,
        since: u64,
        copies: &Path,
    ) -> io::Result<Journal> {
        let prefix = record.prefix.escape_ascii();
        let data = self.cluster_node.host().data().path();
        let has_receipt = record_file::has_receipt(data, &record.prefix, copies);
        if OpenSettings::of(record).is_some_and(|settings| settings.copies == 1) {
            // The files are created after the record that adds the node is saved.
            let known = self.known.get(&record.prefix);
            let has_had_files =
                has_receipt || known.is_some_and(|known| *known > since.max(record.instance));
            Journal::verify_only_copy(copies, has_had_files && record.stage == OpenStage::Open)?;
        }
        let mut journal = Journal::open(copies, &mut |bytes| {
            let end = engine.restore(bytes);
            if end < bytes.len() {
                tracing::warn!(%prefix, torn_bytes = bytes.len() - end, "the incomplete end of a file is ignored");
            }
            end
        })?;
        if !has_receipt && let Err(error) = record_file::write_receipt(data, &record.prefix, copies)
        {
            // A full disk must not prevent reads. The next start tries again.
            tracing::warn!(%prefix, %error, "cannot record that this node has copies of an open prefix");
        }
        // Without an earlier record, the node cannot tell whether it is new or was emptied.
        match self.known.get(&record.prefix) {
            Some(known) if *known < since.max(record.instance) => engine.note_new(),
            Some(_) if journal.is_first() => journal.damage = Some("all are missing".to_owned()),
            _ => {}
        }
        if let Some(damage) = &journal.damage {
            tracing::error!(%prefix, directory = %copies.display(), "the files of an open prefix are damaged: {damage}");
            engine.note_damage();
        }
        Ok(journal)
    }

    fn begin(
        &self,
        record: &Arc<OpenRecord>,
        settings: &OpenSettings,
        copies: Option<&Path>,
        earlier: Option<&OpenReplica>,
    ) -> io::Result<RunningReplica> {
        let host = self.cluster_node.host();
        let (me, cluster) = (host.me().node, host.cluster());
        let region = cluster.node(me).map_or("", |own| &own.region);
        // The hasher's keys are random numbers from the system.
        let actor = RandomState::new().hash_one(host.incarnation());
        let mut options = Options::new(me.0, region, actor);
        options.request_timeout_ms = host.config().request_timeout.as_millis() as u64;
        options.boot = boot_id().map(|id| xxh3_64(id.as_bytes()));
        options.clock_stepped_ms = wall_ms() - steady_ms();
        let mut engine = Engine::new(settings.config(record), options, now());
        let journal = (copies.zip(settings.node(me)))
            .map(|(copies, own)| self.load(&mut engine, record, own.since, copies))
            .transpose()?;
        if let Some(earlier) = earlier {
            engine.inherit_time(&earlier.state.lock().engine);
        }
        if host.is_copied {
            engine.note_copied();
        }
        let replica = Arc::new(OpenReplica::new(
            host.clone(),
            engine,
            record.clone(),
            self.node.tracer().clone(),
        ));
        let mut running = RunningReplica {
            replica: replica.clone(),
            copies: copies.map(Path::to_owned),
            threads: Vec::new(),
            retires_since: None,
            logged: (0, 0),
            has_warned: (false, false),
        };
        if let Some(journal) = journal {
            let disk = self.node.group_replicas.hooks().disk_space;
            let replica = replica.clone();
            running
                .threads
                .push(threads::spawn("open-journal", move || {
                    JournalWriter::run(&replica, journal, &disk.background)
                })?);
        }
        running
            .threads
            .push(threads::spawn("open", move || replica.run())?);
        Ok(running)
    }

    /// Asks for lasting links to all nodes with copies; a large cluster has them only on demand.
    fn keep_links(&self) {
        let view = self.cluster_node.directory.view();
        let all = view
            .open()
            .records()
            .filter_map(|(_, record)| OpenSettings::of(record));
        let nodes: Vec<_> = all.flat_map(|it| it.nodes).map(|node| node.id).collect();
        self.cluster_node
            .host()
            .links()
            .keep(Service::Open.id(), &nodes);
    }

    fn apply_limits(&self) {
        let tuning = self.node.group_replicas.tuning();
        let replicas = || self.running.values().map(|running| &running.replica);
        let open_bytes: u64 = replicas()
            .map(|it| it.state.lock().engine.memory_bytes())
            .sum();
        let memory = self.node.group_replicas.memory();
        let lacks_memory = memory.note_open_prefixes(open_bytes, &tuning);
        let timeout_ms = self
            .cluster_node
            .host()
            .config()
            .request_timeout
            .as_millis() as u64;
        for replica in replicas() {
            let mut state = replica.state.lock();
            state
                .engine
                .set_limits(timeout_ms, tuning.open_transfer_bytes_per_s);
            state.set_lacks_memory(lacks_memory);
            state.tuning = tuning.clone();
        }
    }

    fn directory_of(&self, record: &OpenRecord) -> PathBuf {
        record_file::directory_of(self.cluster_node.host().data().path(), &record.prefix)
    }
}

impl RunningReplica {
    fn log_troubles(&mut self) {
        let state = self.replica.state.lock();
        let (status, record) = (state.engine.status(), state.record.clone());
        drop(state);
        let (prefix, counters) = (record.prefix.escape_ascii(), status.counters);
        let (ahead_ms, had_warned) = (status.clock_ahead_ms, self.has_warned);
        let is_wrong = ahead_ms.abs() >= if had_warned.0 { 1 } else { WRONG_CLOCK_MS };
        self.has_warned = (is_wrong, status.is_disk_stalled);
        match (had_warned.0, is_wrong) {
            (false, true) => {
                tracing::warn!(%prefix, ahead_ms, "this node's clock differs from the majority, whose time the open prefix uses")
            }
            (true, false) => {
                tracing::info!(%prefix, "this node's clock agrees with the majority again")
            }
            _ => {}
        }
        match (had_warned.1, status.is_disk_stalled) {
            (false, true) => {
                tracing::error!(%prefix, "the disk rejects writes of this open prefix; other nodes \
                    with copies serve its clients")
            }
            (true, false) => {
                tracing::info!(%prefix, "the disk accepts writes of this open prefix again")
            }
            _ => {}
        }
        // Only when it has doubled, so that lasting damage does not fill the log.
        if counters.damaged > 2 * self.logged.0 {
            self.logged.0 = counters.damaged;
            tracing::error!(%prefix, count = counters.damaged, "damaged records were skipped; their writes are lost unless another node has a copy. Check the disk");
        }
        if counters.rollbacks > self.logged.1 {
            self.logged.1 = counters.rollbacks;
            tracing::error!(%prefix, "this node runs on an older copy of its data directory: it \
                has discarded its keys of this prefix, and fetches the keys that other nodes have");
        }
    }

    /// Gives the engine a new record; false if that needs a new engine.
    fn configure(&self, record: &Arc<OpenRecord>, settings: &OpenSettings) -> bool {
        let mut state = self.replica.state.lock();
        if state.is_retiring || state.record.instance != record.instance {
            return false;
        }
        state.record = record.clone();
        state.engine.configure(settings.config(record));
        self.replica.finish_turn(state);
        true
    }

    /// Stops taking requests; true once all are answered and this much time has passed.
    fn retire(&mut self, linger: Duration) -> bool {
        let mut state = self.replica.state.lock();
        state.is_retiring = true;
        self.retires_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= linger
            && state.is_idle()
    }
}

impl Drop for RunningReplica {
    fn drop(&mut self) {
        self.replica.state.lock().close();
        self.replica.changed.notify_all();
        for thread in self.threads.drain(..) {
            // A thread that panicked has aborted the process.
            let _ = thread.join();
        }
    }
}

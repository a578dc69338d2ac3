//! [`ModelCluster`]: groups that remember their past, and the nodes that upload them.

use bailiwick_keyspace::ClockOffset;

use super::*;
use crate::clocks::{ClockHistory, ClockSample};
use crate::upload::{HeadSharing, NodeDirectories, NodeHeadWriter, scan_page};

/// Values with their stored deadlines.
pub(super) type ModelKeys = BTreeMap<String, (String, Option<i64>)>;
/// The keys after each entry.
type KeysPast = Vec<(Moment, ModelKeys)>;

pub(super) struct ModelTime {
    pub(super) level: Level,
    pub(super) true_ms: i64,
    /// Below level 8, moments jump with a clock that is ahead, and stay there.
    pub(super) jumped_ms: i64,
    /// The error of each group's wall clocks.
    pub(super) errors_ms: [i64; GROUPS],
    /// How far each group's steady time is behind, because it was created under a wrong clock.
    pub(super) lags_ms: [i64; GROUPS],
}

impl ModelTime {
    pub(super) fn now(&self) -> Moment {
        Moment(self.true_ms + self.jumped_ms)
    }

    fn sample(&self, id: usize) -> ClockSample {
        ClockSample {
            lead_ms: self.jumped_ms - self.errors_ms[id],
            offset_ms: match self.level >= Level::V8 {
                true => self.lags_ms[id] + self.errors_ms[id],
                false => 0,
            },
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct ModelGroup {
    pub(super) log: ModelLog,
    past: KeysPast,
    /// What it had before each power cut.
    former: Vec<(Moment, KeysPast)>,
}

impl ModelGroup {
    /// The keys of a moment. Before a power cut, either history is right.
    pub(super) fn keys_at(&self, at: Moment) -> impl Iterator<Item = &ModelKeys> {
        let former = self.former.iter().filter(move |it| at <= it.0);
        let all = former.map(|it| &it.1).chain([&self.past]);
        all.filter_map(move |past| Some(&past.iter().rfind(|it| it.0 <= at)?.1))
    }

    pub(super) fn lose_entries(&mut self, now: Moment) {
        self.former.push((now, self.past.clone()));
        let kept = self
            .past
            .len()
            .saturating_sub(2)
            .max(self.log.trimmed as usize)
            .max(1);
        self.log.entries.truncate(kept);
        self.past.truncate(kept);
    }
}

pub(super) struct ClusterMember {
    pub(super) store: Arc<FailingStore>,
    pub(super) repository: Repository,
    pub(super) writer: Arc<NodeHeadWriter>,
    pub(super) uploads: BTreeMap<usize, Upload>,
    identity: Arc<MemberIdentity>,
}

impl ClusterMember {
    pub(super) fn scan(&self) {
        let inventories = Vec::from_iter(self.uploads.values().map(Upload::inventory));
        let mut cursor = String::new();
        while let Ok(Some(next)) = scan_page(&self.repository, &inventories, &cursor) {
            cursor = next;
        }
    }

    pub(super) fn start_upload(&mut self, id: usize) {
        let (stream, permit) = (StreamId::Group(id as u32), Arc::new(|| Ok(())));
        let upload = Upload::new(
            self.repository.clone(),
            stream,
            permit,
            self.identity.clone(),
        );
        self.uploads.entry(id).or_insert(upload);
    }
}

/// Knows the nodes of the same boot of the same cluster.
struct MemberIdentity {
    boot: u64,
    node: u64,
}

impl Uploaders for MemberIdentity {
    fn own(&self) -> UploaderId {
        UploaderId {
            directory: 10 * self.boot + self.node,
            node: self.node,
            incarnation: self.boot,
            name: format!("node {} of boot {}", self.node, self.boot),
        }
    }

    fn root_directories(&self) -> NodeDirectories {
        (0..NODES as u64)
            .map(|it| (it, 10 * self.boot + it))
            .collect()
    }

    fn knows(&self, uploader: Option<&UploaderId>) -> bool {
        uploader.is_some_and(|it| it.incarnation == self.boot)
    }
}

pub(super) struct ModelCluster {
    database: u64,
    pub(super) boot: u64,
    pub(super) groups: [ModelGroup; GROUPS],
    pub(super) nodes: Vec<ClusterMember>,
}

impl ModelCluster {
    pub(super) fn new(database: u64, boot: u64, stores: [Arc<FailingStore>; NODES]) -> Self {
        let mut nodes = Vec::from_iter((0..NODES).map(|it| member(&stores[it], boot, it)));
        (0..GROUPS).for_each(|id| nodes[id % 2].start_upload(id));
        Self {
            database,
            boot,
            groups: Default::default(),
            nodes,
        }
    }

    pub(super) fn restart(&mut self, node: usize) {
        let new = member(&self.nodes[node].store, self.boot, node);
        for id in std::mem::replace(&mut self.nodes[node], new)
            .uploads
            .into_keys()
        {
            self.nodes[node].start_upload(id);
        }
    }

    /// Leaves a stream to one node.
    pub(super) fn hand_over(&mut self, id: usize, node: usize) {
        let kept = self.nodes[node].uploads.remove(&id);
        let others = self
            .nodes
            .iter_mut()
            .filter_map(|it| it.uploads.remove(&id))
            .count();
        if let Some(mut upload) = kept {
            if others > 0 {
                upload.request_check();
            }
            self.nodes[node].uploads.insert(id, upload);
        }
        self.nodes[node].start_upload(id);
    }

    pub(super) fn set_fault_rate(&self, rate: u64) {
        self.nodes
            .iter()
            .for_each(|it| it.store.faults.lock().rate = rate);
    }

    /// Each entry adds to a sum, so none can be left out or repeated, and sets a key that expires.
    pub(super) fn write(&mut self, id: usize, time: &ModelTime, random: &mut fastrand::Rng) {
        let group = &mut self.groups[id];
        let (index, time_ms) = (group.past.len() as u64 + 1, time.now().0 - time.lags_ms[id]);
        let mut keys = group.past.last().map(|it| it.1.clone()).unwrap_or_default();
        let (amount, key) = (random.i64(1..100_000), format!("{id}:{}", random.u8(..3)));
        let mut lines = if index == 1 {
            delegations(id)
        } else {
            Vec::new()
        };
        lines.push(format!("INCRBY {id}:sum {amount}"));
        lines.push(format!("SET {key} v{index} PX {amount}"));
        let sum = &mut keys.entry(format!("{id}:sum")).or_default().0;
        *sum = (sum.parse().unwrap_or(0_i64) + amount).to_string();
        keys.insert(key, (format!("v{index}"), Some(time_ms + amount)));
        let (mut entry, level) = (Vec::new(), time.level);
        let mut writer = EntryWriter::new(
            &mut entry,
            EntryHead {
                level,
                time_ms,
                seed: 0,
            },
        );
        let mut proposal = writer.proposal(Origin::default(), index, index - 1);
        if time.lags_ms[id] > 0 {
            proposal.moment(time.lags_ms[id].unsigned_abs());
        }
        if index == 1 {
            proposal.genesis(1, self.database, GroupId(id as u32));
        }
        if level >= Level::V8 {
            proposal.clock_offset(ClockOffset(time.sample(id).offset_ms));
        }
        for line in &lines {
            proposal.command(0, RequestBuf::of(line.split(' ').map(str::as_bytes)).get(0));
        }
        proposal.finish();
        group.log.entries.push(entry);
        group.past.push((time.now(), keys));
    }

    /// Advances all uploads, each node a millisecond after the last, and returns their errors.
    /// `rest` is `None` unless heads are shared.
    pub(super) fn round(
        &mut self,
        time: &mut ModelTime,
        users: &Users,
        rest: Option<Duration>,
        is_final: bool,
    ) -> Vec<Error> {
        let mut errors = Vec::new();
        self.groups
            .iter_mut()
            .for_each(|it| it.log.now_ms = time.now().0);
        for node in &mut self.nodes {
            for (&id, upload) in &mut node.uploads {
                upload.set_schedule(Duration::from_secs(1), is_final);
                upload.share_heads(rest.map(|rest| HeadSharing {
                    writer: node.writer.clone(),
                    patience: Duration::ZERO,
                    rest,
                }));
                let (database, log) = (self.database, &mut self.groups[id].log);
                let mut source = TimedLog {
                    database,
                    id,
                    log,
                    time,
                };
                errors.extend(
                    upload
                        .advance(
                            &mut source,
                            &|| (id == 0).then(|| users.clone().into()),
                            KEEP,
                        )
                        .err(),
                );
                upload.await_snapshot();
            }
            time.true_ms += 1;
        }
        errors
    }

    pub(super) fn uploads(&self) -> impl Iterator<Item = (&usize, &Upload)> {
        self.nodes.iter().flat_map(|it| &it.uploads)
    }
}

fn member(store: &Arc<FailingStore>, boot: u64, node: usize) -> ClusterMember {
    let identity = Arc::new(MemberIdentity {
        boot,
        node: node as u64,
    });
    let repository = Repository::on(store.clone(), "test", None);
    ClusterMember {
        store: store.clone(),
        writer: Arc::new(NodeHeadWriter::new(
            repository.clone(),
            identity.own().directory,
            0,
        )),
        repository,
        uploads: BTreeMap::new(),
        identity,
    }
}

/// A group's part in giving each group the prefix with its number.
fn delegations(id: usize) -> Vec<String> {
    let give = |to| {
        [
            format!("_DELEGATE {to}: {to}"),
            format!("_FREEZE {to}: 2 1"),
            format!("_DEPART {to}: 2 {to}"),
            format!("_SETTLE {to}: 2 {to}"),
        ]
    };
    match id {
        0 => (1..GROUPS).flat_map(give).collect(),
        _ => vec![
            format!("_ARRIVE {id}: 2 0 1"),
            format!("_COMMIT {id}: 2 1 0 0 \0\0"),
        ],
    }
}

/// A log that is sealed by the clocks of its cluster.
struct TimedLog<'a> {
    database: u64,
    id: usize,
    log: &'a mut ModelLog,
    time: &'a ModelTime,
}

impl StreamSource for TimedLog<'_> {
    fn seal(&mut self, at_least: Moment) -> Result<Head, Error> {
        let sealed = self.time.now();
        assert!(at_least <= sealed);
        let groups = (0..GROUPS as u32).filter(|_| self.id == 0);
        Ok(Head {
            database: self.database,
            index: self.log.entries.len() as u64,
            time_ms: moment_of(self.log.entries.last().unwrap()) - self.time.lags_ms[self.id],
            sealed,
            groups: groups.map(|it| (it, it.to_string())).collect(),
            clocks: ClockHistory::of(sealed, self.time.sample(self.id)),
            boot_ms: Some(self.time.true_ms),
            ..Head::default()
        })
    }

    fn read(&mut self, index: u64) -> Option<&EntryRun> {
        self.log.read(index)
    }

    fn time_of(&mut self, index: u64) -> Option<i64> {
        Some(self.log.time_of(index)? - self.time.lags_ms[self.id])
    }

    fn has_other_members(&self) -> bool {
        true
    }

    fn snapshot(&self) -> SnapshotJob {
        self.log.snapshot()
    }
}

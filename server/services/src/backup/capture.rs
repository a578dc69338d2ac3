//! The node's side of a single snapshot, which `bailiwick export` and `backup now` fetch.
//!
//! The tool opens a *capture* of each stream, which freezes its state. It then seals all of them at the
//! latest of their moments, and reads each state with the entries up to there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::Error;
use bailiwick_backup::layout::{Head, StreamId, Users};
use bailiwick_backup::moment::Moment;
use bailiwick_backup::upload::StreamSource;
use bailiwick_backup::writer::SnapshotSource;
use bailiwick_cluster::NodeCore;
use bailiwick_control::open::OpenSettings;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::GroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::content::{OpenContent, SnapshotContent, refused};
use super::streams::{LocalStream, TappedStream, all_groups, check_level, database_of};

/// A capture that is not used for this long is dropped, since it keeps overwritten values in memory.
const IDLE: Duration = Duration::from_secs(60);
/// Maximum number of captures of one stream.
const CAPTURES_MAX: usize = 4;
/// Maximum size of a reply, which may share a link with consensus.
const PIECE_BYTES: usize = 1 << 20;

/// The reply of `SNAPSHOT PLAN`.
#[derive(Serialize, Deserialize)]
pub struct CapturePlan {
    pub database: u64,
    /// Each stream with its title and the nodes that have it, in the order in which to try them.
    pub streams: Vec<(StreamId, String, Vec<u64>)>,
    pub open_prefixes: Vec<Vec<u8>>,
    /// `None` for a client that may not list them.
    pub users: Option<Users>,
    /// The settings `backup-to` and `backup-key-file` of the node.
    pub targets: String,
    pub key_file: String,
    /// Its setting `restore-protection`; `None` from a version without it.
    pub is_protected: Option<bool>,
    /// The reason why no snapshot can be taken now.
    pub obstacle: Option<String>,
}

/// A step for one node. The tool chooses the number of a capture.
#[derive(Serialize, Deserialize)]
pub enum CaptureStep {
    /// Replies with [`OpenedCapture`].
    Open(u64, StreamId),
    /// Replies with [`SealedCapture`].
    Seal(u64, Moment),
    /// Replies with a piece of some entries, after the index of the first.
    Log(u64, u64),
    /// Replies with a piece of some content, after a byte that is 1 if that is the last.
    Content(u64),
    /// Replies with the next piece, and with nothing after the last.
    More(u64),
    Keep(u64),
    Close(u64),
}

/// The reply to opening a capture.
#[derive(Serialize, Deserialize)]
pub struct OpenedCapture {
    pub position: (u64, u32),
    pub moment: Moment,
}

/// The reply to sealing a capture.
#[derive(Serialize, Deserialize)]
pub struct SealedCapture {
    pub head: Head,
    pub confinement: Vec<Vec<String>>,
}

struct Capture {
    stream: LocalStream,
    /// Dropped once the content is read, which comes last.
    source: Option<TappedStream>,
    content: Box<dyn SnapshotSource + Send>,
    /// A reply, and how much of it was sent.
    reply: (Vec<u8>, usize),
}

struct CaptureSlot {
    id: StreamId,
    used: Instant,
    capture: Arc<Mutex<Capture>>,
}

/// The captures of a node.
#[derive(Default)]
pub struct Captures(Mutex<BTreeMap<u64, CaptureSlot>>);

impl CapturePlan {
    /// Lists the streams by the directory. If that is out of date, the restore misses one and says so.
    pub fn of(core: &NodeCore) -> Result<Self, Error> {
        let (mut streams, mut open_prefixes) = (Vec::new(), Vec::new());
        for (id, name) in all_groups(core) {
            let members = core.cluster_node().map(|it| it.members_to_ask(GroupId(id)));
            let mut nodes = members.map_or(vec![0], |all| all.iter().map(|it| it.0).collect());
            // This node saves a hop.
            if core
                .group_replicas
                .get(GroupId(id))
                .is_some_and(|it| it.standing().serves())
            {
                let own = super::streams::own_number(core);
                nodes.retain(|it| *it != own);
                nodes.insert(0, own);
            }
            streams.push((StreamId::Group(id), format!("group {name}"), nodes));
        }
        let view = core.cluster_node().map(|it| it.directory.snapshot());
        for (_, record) in view.iter().flat_map(|it| it.open().records()) {
            open_prefixes.extend(record.stage.is_open().then(|| record.prefix.clone()));
            for node in OpenSettings::of(record).into_iter().flat_map(|it| it.nodes) {
                let title = format!("open prefix {} on node {}", quoted(&record.prefix), node.id);
                streams.push((
                    StreamId::open(&record.prefix, record.instance, node.id.0),
                    title,
                    vec![node.id.0],
                ));
            }
        }
        Ok(Self {
            database: database_of(core)?,
            streams,
            open_prefixes,
            users: None,
            targets: String::new(),
            key_file: String::new(),
            is_protected: None,
            obstacle: check_level(core).err().map(|it| it.to_string()),
        })
    }
}

impl Captures {
    /// Takes an encoded [`CaptureStep`]. Blocks.
    pub fn answer(&self, core: &Arc<NodeCore>, step: &[u8]) -> Result<Vec<u8>, Error> {
        match serde_json::from_slice(step)
            .map_err(|_| refused("unknown step; use the node's version of the tool"))?
        {
            CaptureStep::Open(number, id) => self.open(core, number, id),
            CaptureStep::Seal(number, at) => self.with(number, |it| {
                let head = it.source()?.seal(at)?;
                let confinement = it.stream.confinement(core);
                serde_json::to_vec(&SealedCapture { head, confinement }).map_err(refused)
            }),
            CaptureStep::Log(number, index) => self.with(number, |it| {
                let run = it
                    .source()?
                    .read(index)
                    .filter(|it| it.indexes().contains(&index));
                let run = run.ok_or_else(|| refused("the log was trimmed meanwhile; try again"))?;
                it.reply = (
                    [&run.indexes().start.to_le_bytes(), run.bytes()].concat(),
                    0,
                );
                Ok(it.next_piece())
            }),
            CaptureStep::Content(number) => self.with(number, |it| {
                (it.source, it.reply) = (None, (vec![0], 0));
                while it.reply.0[0] == 0 && it.reply.0.len() < 2 * PIECE_BYTES {
                    it.reply.0[0] = it.content.read(&mut it.reply.0)?.is_some().into();
                }
                Ok(it.next_piece())
            }),
            CaptureStep::More(number) => self.with(number, |it| Ok(it.next_piece())),
            CaptureStep::Keep(number) => self.with(number, |_| Ok(Vec::new())),
            CaptureStep::Close(number) => {
                let _freed_without_the_lock = self.0.lock().remove(&number);
                Ok(Vec::new())
            }
        }
    }

    /// Drops those whose tools have gone.
    pub(super) fn expire(&self) {
        self.0.lock().retain(|_, it| it.used.elapsed() < IDLE);
    }

    fn open(&self, core: &Arc<NodeCore>, number: u64, id: StreamId) -> Result<Vec<u8>, Error> {
        let stream = LocalStream::all(core)
            .remove(&id)
            .ok_or_else(|| refused("this node does not have it"))?;
        if self.0.lock().values().filter(|it| it.id == id).count() >= CAPTURES_MAX {
            return Err(refused(
                "too many snapshots are being read; try again in a minute",
            ));
        }
        let mut source = stream.tapped(core);
        let sealed = source.seal(Moment(0))?.sealed;
        let (moment, content): (_, Box<dyn SnapshotSource + Send>) = match &stream {
            LocalStream::Group(group) => {
                SnapshotContent::frozen(group).map(|it| (it.moment, Box::new(it) as _))?
            }
            LocalStream::Open(copies) => (sealed, Box::new(OpenContent::begin(copies.clone())?)),
        };
        let (position, source, reply) = (content.position(), Some(source), (Vec::new(), 0));
        let capture = Arc::new(Mutex::new(Capture {
            stream,
            source,
            content,
            reply,
        }));
        self.0.lock().insert(
            number,
            CaptureSlot {
                id,
                used: Instant::now(),
                capture,
            },
        );
        serde_json::to_vec(&OpenedCapture { position, moment }).map_err(refused)
    }

    fn with(
        &self,
        number: u64,
        step: impl FnOnce(&mut Capture) -> Result<Vec<u8>, Error>,
    ) -> Result<Vec<u8>, Error> {
        let mut all = self.0.lock();
        let slot = all.get_mut(&number).ok_or_else(|| {
            refused("the snapshot has ended, after a restart or a minute without use; try again")
        })?;
        slot.used = Instant::now();
        let capture = slot.capture.clone();
        drop(all);
        step(&mut capture.lock())
    }
}

impl Capture {
    fn source(&mut self) -> Result<&mut TappedStream, Error> {
        self.source
            .as_mut()
            .ok_or_else(|| refused("the log comes before the content"))
    }

    fn next_piece(&mut self) -> Vec<u8> {
        let (reply, sent) = &mut self.reply;
        let piece = reply[*sent..]
            .chunks(PIECE_BYTES)
            .next()
            .unwrap_or_default();
        *sent += piece.len();
        piece.to_vec()
    }
}

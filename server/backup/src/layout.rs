//! The names of the objects in a target, and their content.
//!
//! ```text
//! OWNER                                  the database that may write here
//! users/<moment>[-<previous>]            its users from then on; names the object before it
//! hold-<moment>-<time>-<time>-<random>   empty; a reader needs the moments from that one on
//! forks/<moment>-<stream>                the stream has another history after that moment
//! heads/<directory>-<target>             a node head: the heads of all that a node uploads
//! <stream>/<moment>-<random>/            a generation: a run of a log without a gap
//!     head                               how far it is complete, unless a node head has a later one
//!     log/<last>-<first>-<moment>        entries, as an `EntryRun` has them
//!     parts/<index>-<random>-N           the content of a snapshot
//!     snapshots/<index>-<moment>-<random>    written after its parts
//!     snapshots/<index>-<moment>-0-reference the earlier generation that has the log up to that entry
//! ```
//!
//! The other objects are JSON, and only heads are replaced. The first number of a name has 20 digits,
//! so names sort by it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::clocks::ClockHistory;
use crate::moment::Moment;
use crate::tenure::Tenures;

pub(crate) const OWNER: &str = "OWNER";
pub(crate) const FORKS: &str = "forks";
pub(crate) const USERS: &str = "users";
pub(crate) const HEADS: &str = "heads";

/// Version 0.2.0 does not read node heads. This group, of which it finds no backup, keeps it from
/// taking a stub for the latest moment. It still restores earlier ones.
pub(crate) const STUB_GROUP: (u32, &str) = (u32::MAX, "(later moments need version 0.3.0)");

/// Heads by the folders of their generations.
pub(crate) type NodeHead = BTreeMap<String, Head>;

/// The rules of each user, as `ACL LIST` shows them.
pub type Users = BTreeMap<String, String>;

/// Names a database by the hash seed of its groups, which is a secret.
#[must_use]
pub fn database_id(hash_seed: u64) -> u64 {
    let digest = digest(&SHA256, &hash_seed.to_le_bytes());
    xxh3_64_with_seed(digest.as_ref(), 0)
}

/// A part of a database that has one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StreamId {
    Group(u32),
    /// A node's copies of one instance of an open prefix.
    Open {
        tag: u64,
        node: u64,
    },
}

impl StreamId {
    /// The stream of the root group.
    pub const ROOT: Self = Self::Group(0);

    /// The stream of a node's copies of an open prefix.
    #[must_use]
    pub fn open(prefix: &[u8], instance: u64, node: u64) -> Self {
        let tag = xxh3_64_with_seed(prefix, instance);
        Self::Open { tag, node }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.split_once('-')? {
            ("group", rest) => numbers(rest)
                .and_then(|[id]| id.try_into().ok())
                .map(Self::Group),
            ("open", rest) => numbers(rest).map(|[tag, node]| Self::Open { tag, node }),
            _ => None,
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(id) => write!(f, "group-{id}"),
            Self::Open { tag, node } => write!(f, "open-{tag}-{node}"),
        }
    }
}

/// The end of a generation.
///
/// Invariant: its log has the entries up to `index`. No later one was acknowledged by `sealed`, or is
/// the cause of any entry up to that moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Head {
    /// Tells the database from all others, also from one that was restored from it.
    pub database: u64,
    /// The stream's name for people.
    pub title: String,
    pub index: u64,
    /// The log time of that entry, which tells it from one of another history.
    pub time_ms: i64,
    pub sealed: Moment,
    /// True once the generation has had a snapshot.
    pub has_snapshot: bool,
    /// Indexes and seeds of the entries that an operator has had skipped.
    pub skipped: Vec<(u64, u64)>,
    /// The names of all groups; only from the root group.
    pub groups: BTreeMap<u32, String>,
    /// The regions of all nodes; only from the root group, and not from version 0.2.0.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub regions: BTreeMap<u64, String>,
    /// The name of the last object of users, so that its loss does not bring back older passwords.
    pub users: Moment,
    /// `None` in a single backup, and from version 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mark: Option<HeadClaim>,
    /// True if a tool has written the generation, and nobody continues it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_single: bool,
    /// True if a node head has this head or a later one, so that its loss shows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stub: bool,
    /// A seal has only the present clocks, and an upload adds their past. Version 0.2.0 ignores them.
    #[serde(skip_serializing_if = "ClockHistory::is_empty")]
    pub clocks: ClockHistory,
    /// The boot time of the seal, in the process that has made it.
    #[serde(skip)]
    pub boot_ms: Option<i64>,
}

impl Head {
    /// The pause that its uploader has announced because the cluster was idle.
    pub(crate) fn rest(&self) -> Duration {
        Duration::from_millis(self.mark.as_ref().map_or(0, |it| it.rest_ms))
    }

    pub(crate) fn to_stub(&self) -> Self {
        let mut stub = self.clone();
        stub.is_stub = true;
        if !stub.groups.is_empty() {
            stub.groups.insert(STUB_GROUP.0, STUB_GROUP.1.to_owned());
        }
        stub
    }

    /// A time of the seal by which waits are measured, since moments can jump.
    pub(crate) fn uptime(&self) -> Moment {
        self.boot_ms.map_or(self.sealed, Moment)
    }
}

/// Who has written a head, and when the next one is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadClaim {
    pub(crate) uploader: UploaderId,
    pub(crate) interval_ms: u64,
    #[serde(default)]
    pub(crate) rest_ms: u64,
    /// True if the uploader was shutting down.
    pub(crate) is_final: bool,
    pub(crate) replaced: Option<Predecessor>,
    #[serde(default)]
    pub(crate) tenures: Tenures,
}

/// An uploader that was replaced because it was silent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Predecessor {
    pub(crate) uploader: UploaderId,
    pub(crate) until: Moment,
}

/// A process that uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploaderId {
    /// Identifies its data directory until the machine reboots, and differs for every copy. The
    /// directory is locked, so two processes with the same number never run at the same time.
    pub directory: u64,
    /// 0 without a cluster.
    pub node: u64,
    pub incarnation: u64,
    /// Host and path, for messages.
    pub name: String,
}

/// What a snapshot consists of. One without parts is the state before the first entry.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) content_version: u32,
    pub(crate) parts: usize,
    pub(crate) bytes: u64,
}

/// Stands for a snapshot until a new generation has one of its own.
#[derive(Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The folder of an earlier generation, which has the same entries up to the reference's index.
    pub(crate) generation: String,
}

/// Ends the name of a [`Reference`]. Version 0.2.0 ignores such a name.
pub(crate) const REFERENCE_SUFFIX: &str = "-reference";

/// The name of a snapshot. No entry in it is later than its moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotName {
    pub(crate) index: u64,
    pub(crate) moment: Moment,
    pub(crate) random: u64,
    /// True if the object is a [`Reference`] instead of a [`Manifest`].
    pub(crate) is_reference: bool,
}

impl SnapshotName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let of_reference = name.strip_suffix(REFERENCE_SUFFIX);
        let [index, moment, random] = numbers(of_reference.unwrap_or(name))?;
        let moment = Moment(moment.try_into().ok()?);
        Some(Self {
            index,
            moment,
            random,
            is_reference: of_reference.is_some(),
        })
    }

    /// Parts do not have the moment, which is known only after the last.
    pub(crate) fn part(self, number: usize) -> String {
        format!("parts/{:020}-{}-{number}", self.index, self.random)
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_reference {
            REFERENCE_SUFFIX
        } else {
            ""
        };
        write!(
            f,
            "snapshots/{:020}-{}-{}{suffix}",
            self.index, self.moment.0, self.random
        )
    }
}

/// The name of some entries of a log, with the latest of their moments. Segments may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentName {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) moment: Moment,
}

impl SegmentName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [last, first, moment] = numbers(name)?;
        let moment = Moment(moment.try_into().ok()?);
        Some(Self {
            first,
            last,
            moment,
        })
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log/{:020}-{}-{}", self.last, self.first, self.moment.0)
    }
}

/// The name of an object of users. Each names its predecessor, so that a loss shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UsersName {
    pub(crate) moment: Moment,
    /// 0 for the first.
    pub(crate) previous: Moment,
}

impl UsersName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let numbers = numbers(name).or_else(|| numbers(name).map(|[ms]| [ms, 0]))?;
        let [moment, previous] = numbers.map(|ms| Moment(ms as i64));
        Some(Self { moment, previous })
    }
}

impl fmt::Display for UsersName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{USERS}/{:020}", self.moment.0)?;
        match self.previous.0 {
            0 => Ok(()),
            ms => write!(f, "-{ms}"),
        }
    }
}

/// Parses a name that consists of numbers between dashes.
pub(crate) fn numbers<const N: usize>(name: &str) -> Option<[u64; N]> {
    let all: Option<Vec<u64>> = name.split('-').map(|it| it.parse().ok()).collect();
    all?.try_into().ok()
}

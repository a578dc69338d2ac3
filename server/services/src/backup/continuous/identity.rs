//! How this process signs the heads of its backup, and which other uploaders it trusts.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bailiwick_backup::layout::UploaderId;
use bailiwick_backup::upload::{NodeDirectories, Uploaders};
use bailiwick_cluster::NodeCore;
use bailiwick_replication::link::LinkStatus;
use bailiwick_replication::{Feature, NodeId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::BackupReport;
use crate::backup::streams::own_number;

/// Stands for a data directory that cannot be identified.
static PROCESS_ID: LazyLock<u64> = LazyLock::new(|| fastrand::u64(..));

/// Time for which a sign of an earlier version is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// Number of directories that are remembered for each node.
const DIRECTORIES_MAX: usize = 8;

pub(super) struct UploaderIdentity {
    core: Arc<NodeCore>,
    /// See [`UploaderId::directory`].
    pub(super) directory: u64,
    name: String,
    /// The directories that other members have reported, the latest last. A member's last head
    /// outlives its disk, and a directory that was replaced seals no other without a majority.
    members: Mutex<BTreeMap<NodeId, VecDeque<u64>>>,
    /// See [`Uploaders::root_directories`].
    pub(super) root_directories: Mutex<NodeDirectories>,
    /// When a link was last known to lead to a node of an earlier version.
    earlier_version_met: Mutex<Option<Instant>>,
    /// When another node has last reported the same. The upgraded node itself has met none.
    earlier_version_reported: Mutex<Option<Instant>>,
    /// When an upload has last waited because neither explained an unmarked head.
    unexplained_head: Mutex<Option<Instant>>,
}

impl UploaderIdentity {
    pub(super) fn new(core: &Arc<NodeCore>) -> Self {
        let path = match core.host() {
            Some(host) => Some(host.data().path().to_owned()),
            None => core
                .group()
                .filter(|it| it.has_files())
                .map(|it| it.data().path().to_owned()),
        };
        let path = path
            .and_then(|it| it.canonicalize().ok())
            .unwrap_or_default();
        let machine = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        Self {
            core: core.clone(),
            directory: directory_id(&path).unwrap_or(*PROCESS_ID),
            name: format!("{}:{}", machine.trim(), path.display()),
            members: Mutex::default(),
            root_directories: Mutex::default(),
            earlier_version_met: Mutex::default(),
            earlier_version_reported: Mutex::default(),
            unexplained_head: Mutex::default(),
        }
    }

    /// Whether a node of an earlier version belongs to the cluster, or did a moment ago. This has to
    /// be called regularly.
    pub(super) fn has_met_earlier_version(&self) -> bool {
        let mut met = self.earlier_version_met.lock();
        let is_earlier = |link: &LinkStatus| {
            link.build
                .is_some_and(|(_, it)| it.lacks(Feature::BACKUP_COORDINATION))
        };
        if self.links().iter().any(is_earlier) {
            *met = Some(Instant::now());
        }
        is_recent(*met)
    }

    /// The nodes to ask whether an unmarked head is from this cluster, if an upload waits for that.
    /// This node may be the only member of its groups.
    pub(super) fn witnesses(&self) -> Vec<NodeId> {
        let host = self.core.host();
        let asking = host.filter(|_| is_recent(*self.unexplained_head.lock()));
        let linked = asking.map(|it| it.all_linked()).unwrap_or_default();
        linked.iter().map(|it| it.node).collect()
    }

    /// Learns from the report of another node of the cluster.
    pub(super) fn note_report(&self, node: NodeId, report: &BackupReport) {
        if let Some(directory) = report.directory {
            let mut members = self.members.lock();
            let known = members.entry(node).or_default();
            known.retain(|it| *it != directory);
            if known.len() == DIRECTORIES_MAX {
                known.pop_front();
            }
            known.push_back(directory);
        }
        if report.has_met_earlier_version {
            *self.earlier_version_reported.lock() = Some(Instant::now());
        }
    }

    fn links(&self) -> Vec<LinkStatus> {
        let host = self.core.host();
        host.map(|it| it.link_status()).unwrap_or_default()
    }
}

impl Uploaders for UploaderIdentity {
    fn own(&self) -> UploaderId {
        UploaderId {
            directory: self.directory,
            node: own_number(&self.core),
            incarnation: self.core.host().map_or(0, |it| it.incarnation()),
            name: self.name.clone(),
        }
    }

    fn root_directories(&self) -> NodeDirectories {
        self.root_directories.lock().clone()
    }

    fn knows(&self, uploader: Option<&UploaderId>) -> bool {
        let Some(uploader) = uploader else {
            // Members of earlier versions write no marks.
            let is_explained =
                self.has_met_earlier_version() || is_recent(*self.earlier_version_reported.lock());
            *self.unexplained_head.lock() = (!is_explained).then(Instant::now);
            return is_explained;
        };
        let node = NodeId(uploader.node);
        uploader.directory == self.directory
            || (self.members.lock().get(&node)).is_some_and(|it| it.contains(&uploader.directory))
            || self
                .links()
                .iter()
                .any(|it| it.node == node && it.incarnation == Some(uploader.incarnation))
    }
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|it| it.elapsed() < REMEMBERED_FOR)
}

/// A disk snapshot keeps inode and creation time, but is on another device or under another kernel.
fn directory_id(path: &Path) -> Option<u64> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let file = path.metadata().ok()?;
    let text = format!(
        "{boot} {} {} {:?}",
        file.dev(),
        file.ino(),
        file.created().ok()
    );
    Some(xxh3_64(text.as_bytes()))
}

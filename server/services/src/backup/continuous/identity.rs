//! How this process signs the heads of its backup, and which other uploaders it trusts.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bailiwick_backup::layout::UploaderId;
use bailiwick_backup::upload::{NodeDirectories, Uploaders};
use bailiwick_cluster::NodeCore;
use bailiwick_replication::{Level, NodeId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::backup::streams::own_number;

/// Stands for a data directory that cannot be identified.
static PROCESS_ID: LazyLock<u64> = LazyLock::new(|| fastrand::u64(..));

pub(super) struct UploaderIdentity {
    core: Arc<NodeCore>,
    /// See [`UploaderId::directory`].
    pub(super) directory: u64,
    name: String,
    /// The directories that other members have reported.
    pub(super) members: Mutex<BTreeMap<NodeId, u64>>,
    /// See [`Uploaders::root_directories`].
    pub(super) root_directories: Mutex<NodeDirectories>,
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
        }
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
        let links = self
            .core
            .host()
            .map(|it| it.link_status())
            .unwrap_or_default();
        let Some(uploader) = uploader else {
            // Members of earlier versions write no marks.
            return links
                .iter()
                .any(|it| it.build.is_some_and(|(_, level)| level < Level::V8));
        };
        let node = NodeId(uploader.node);
        uploader.directory == self.directory
            || self.members.lock().get(&node) == Some(&uploader.directory)
            || links
                .iter()
                .any(|it| it.node == node && it.incarnation == Some(uploader.incarnation))
    }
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

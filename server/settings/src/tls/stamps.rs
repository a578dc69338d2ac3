//! [`FileStamps`]: tells whether the files for TLS have changed, without reading them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_replication::NodeId;

use crate::config::Settings;

/// The state of some files at one moment; `None` for a missing one. Links are followed, since
/// Kubernetes renews a mounted Secret by switching a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStamps(BTreeMap<PathBuf, Option<FileStamp>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    bytes: u64,
    /// The last change of contents or permissions. Unlike the time of modification, no copy keeps it.
    changed_s: i64,
    changed_ns: i64,
}

impl FileStamps {
    /// Looks at the files that [`Tls::reload`](super::Tls::reload) reads, if any port uses TLS.
    #[must_use]
    pub fn for_clients(settings: &Settings) -> Self {
        if !settings.needs_certificate() {
            return Self::default();
        }
        let tls = &settings.tls;
        let mut paths =
            Vec::from([&tls.cert_file, &tls.key_file, &tls.ca_cert_file].map(PathBuf::from));
        paths.push(super::init_authority::path(tls));
        let entries = fs::read_dir(&tls.ca_cert_dir).into_iter().flatten();
        paths.extend(entries.flatten().map(|entry| entry.path()));
        Self::of(&paths)
    }

    /// Looks at the files for a node's links, which its cluster file names, or else its settings.
    #[must_use]
    pub fn for_links(settings: &Settings, of_file: Option<(&Cluster, NodeId)>) -> Self {
        let Some((cluster, node)) = of_file else {
            let given = &settings.joining;
            return Self::of(&[&given.cert_file, &given.key_file, &given.ca_cert_file]);
        };
        let place = cluster.nodes.iter().position(|it| it.id == node);
        let Some((tls, place)) = cluster.peer_tls.as_ref().zip(place) else {
            return Self::default();
        };
        let own = &tls.nodes[place];
        Self::of(&[&own.cert_file, &own.key_file, &tls.ca_cert_file])
    }

    /// Whether there are no files to look at.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// An empty path is a setting that is not given.
    fn of(paths: &[impl AsRef<Path>]) -> Self {
        let paths = paths.iter().map(AsRef::as_ref);
        let given = paths.filter(|path| !path.as_os_str().is_empty());
        Self(
            given
                .map(|path| (path.to_owned(), FileStamp::of(path)))
                .collect(),
        )
    }
}

impl FileStamp {
    fn of(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        Some(Self {
            inode: found.ino(),
            bytes: found.len(),
            changed_s: found.ctime(),
            changed_ns: found.ctime_nsec(),
        })
    }
}

//! [`StoredCopies`]: the keys of an open prefix in the data directory of a stopped node.

use std::io;
use std::path::PathBuf;

use bailiwick_authority::authority::OpenRecord;
use bailiwick_open::Archive;
use bailiwick_replication::{DataDir, NodeId};

use super::settings::OpenSettings;
use super::{journal, record_file};

/// One node's copies of one open prefix.
pub struct StoredCopies {
    pub record: OpenRecord,
    pub node: NodeId,
    directory: PathBuf,
}

impl StoredCopies {
    /// Finds those in a data directory.
    pub fn all_in(data: &DataDir) -> io::Result<Vec<Self>> {
        let node = data.identity().node_id;
        let of_record = |record: OpenRecord| {
            let settings = OpenSettings::of(&record).filter(|_| record.stage.is_open())?;
            let own = settings.nodes.iter().find(|it| it.id == node)?;
            let name = format!("{}-{}", record.instance, own.since);
            let directory = record_file::directory_of(data.path(), &record.prefix).join(name);
            directory.exists().then_some(Self {
                record,
                node,
                directory,
            })
        };
        Ok(record_file::read_all(data.path())?
            .into_iter()
            .filter_map(of_record)
            .collect())
    }

    /// Reads the keys as the node has left them, without damaged records.
    pub fn read(&self) -> io::Result<Archive> {
        journal::read_intact(&self.directory)
    }
}

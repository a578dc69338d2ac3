//! Replaces a damaged log by one with which the node fetches its groups from their other members.
//!
//! *Invariant: the manifest has a group's members before this node votes among them.* So the new
//! log can say for each group that this member owes a log, which keeps it from voting until it has
//! adopted one from the others.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::{Wal, WalOptions};
use crate::consensus::{Configuration, Member, Meta};
use crate::log_file_name::FileName;
use crate::{ConfigurationId, DataDir, Error, GroupId, WalError, durable};

/// The plan to replace the damaged log of a data directory.
pub struct LogRebuild<'a> {
    data: &'a DataDir,
    records: BTreeMap<GroupId, Meta>,
}

impl<'a> LogRebuild<'a> {
    /// Returns `None` if the node's groups are unknown, or it is the only member of one.
    pub fn plan(data: &'a DataDir, member: Member) -> Option<Self> {
        let mut records = BTreeMap::new();
        for (group, record) in &data.manifest.lock().groups {
            let meta = Meta::decode(record).ok()?;
            let anew = match meta.configuration.members.contains(&member) {
                true => meta.for_refetch()?,
                false => Meta {
                    owes: None,
                    ..meta.anew(None)
                },
            };
            records.insert(*group, anew);
        }
        (!records.is_empty()).then_some(Self { data, records })
    }

    /// The groups that the node will have to fetch.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &Configuration)> {
        let owed = self.records.iter().filter(|(_, meta)| meta.owes.is_some());
        owed.map(|(group, meta)| (*group, meta.configuration()))
    }

    /// Creates the new log, and returns the directory to which the old one was moved. If this is
    /// interrupted, the next start finds the log damaged again.
    pub fn run(self) -> Result<PathBuf, Error> {
        let dir = self.data.log_path();
        self.set_rebuilding(true)?;
        let kept = self.data.set_aside_path("log")?;
        durable::create_directory(&kept).map_err(Error::io("cannot create", &kept))?;
        for name in FileName::all_in(&dir)? {
            let path = name.path_in(&dir);
            durable::relocate(&path, &name.path_in(&kept))
                .map_err(Error::io("cannot move", &path))?;
        }
        let wal = Wal::open_engine(self.data, WalOptions::default())?;
        for (group, meta) in &self.records {
            let begun = wal.begin_anew(*group, &meta.encode());
            begun.map_err(|error| Error::Engine {
                path: dir.clone(),
                reason: error.to_string(),
            })?;
        }
        self.set_rebuilding(false).map(|()| kept)
    }

    fn set_rebuilding(&self, is_rebuilding: bool) -> Result<(), Error> {
        let mut manifest = self.data.manifest.lock();
        manifest.is_rebuilding = is_rebuilding;
        // In place, a power cut could tear it, and the unfinished log would pass for a whole one.
        manifest
            .replace()
            .map_err(Error::io("cannot write to", self.data.path()))
    }
}

impl Wal {
    /// Gives the manifest a group's durable record, and writes it if the members have changed.
    pub(super) fn note_members(&self, group: GroupId, record: &[u8]) -> Result<(), WalError> {
        let mut manifest = self.manifest.lock();
        let before = manifest.groups.insert(group, record.to_vec());
        if before.as_deref().and_then(manifest_fields) != manifest_fields(record)
            && let Err(error) = manifest.write_or_void()
        {
            self.health
                .fail(format!("cannot write the log's manifest: {error}"));
        }
        self.check_failure()
    }
}

/// The part of a record that the manifest keeps current.
#[derive(PartialEq, Eq)]
struct ManifestFields {
    configuration: Configuration,
    /// True if the group has gone on to a later era without this member.
    is_shut_out: bool,
    longest_grant_ns: u64,
}

fn manifest_fields(record: &[u8]) -> Option<ManifestFields> {
    let meta = Meta::decode(record).ok()?;
    let promised = ConfigurationId(meta.promise.unwrap_or_default().config_id);
    Some(ManifestFields {
        is_shut_out: promised.era() > meta.configuration.id.era(),
        configuration: meta.configuration,
        longest_grant_ns: meta.longest_grant_ns,
    })
}

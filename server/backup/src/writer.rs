//! [`GenerationWriter`]: adds objects to a generation.

use bailiwick_replication::log_tap::{EntryRun, entries_in};

use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{
    Head, Manifest, OWNER, Reference, SegmentName, SnapshotName, StreamId, Users, UsersName,
};
use crate::moment::Moment;
#[cfg(not(test))]
use crate::object::random;
use crate::repository::{Repository, to_json};

/// Size from which the blocks of a snapshot are written as a part.
const PART_BYTES: usize = 4 << 20;

/// Names decide the order of objects, which has to follow from a test's seed.
#[cfg(test)]
fn random<const N: usize>() -> [u8; N] {
    std::array::from_fn(|_| fastrand::u8(..))
}

/// The state of a stream after one entry.
pub trait SnapshotSource {
    /// That entry, and the version of the content.
    fn position(&self) -> (u64, u32);

    /// Appends some of the content. After the last, returns a moment that no entry in it is later than.
    ///
    /// # Errors
    /// The rest cannot be had.
    fn read(&mut self, out: &mut Vec<u8>) -> Result<Option<Moment>, Error>;
}

/// A generation that is being written. Several nodes may write the same at once.
#[derive(Clone)]
pub struct GenerationWriter {
    pub(crate) repository: Repository,
    pub(crate) folder: String,
}

impl GenerationWriter {
    /// Begins a generation whose log follows `head`.
    ///
    /// # Errors
    /// The target fails, or is not this database's.
    pub fn begin(repository: &Repository, stream: StreamId, head: &Head) -> Result<Self, Error> {
        claim(repository, head.database)?;
        let random = u32::from_le_bytes(random());
        let writer = Self {
            repository: repository.clone(),
            folder: format!("{stream}/{:020}-{random}", head.sealed.0),
        };
        writer.put_head(head).map(|()| writer)
    }

    /// Replaces the head, whose entries must have been written.
    ///
    /// # Errors
    /// The target fails.
    pub fn put_head(&self, head: &Head) -> Result<(), Error> {
        self.repository
            .put_json(&format!("{}/head", self.folder), head)
    }

    /// Writes entries, and returns the index after them.
    ///
    /// # Errors
    /// The target fails.
    pub fn put_log(&self, run: &EntryRun) -> Result<u64, Error> {
        if let Some(moment) = entries_in(run.bytes()).map(|it| Moment(it.0)).max() {
            let (first, last) = (run.indexes().start, run.indexes().end - 1);
            let name = SegmentName {
                first,
                last,
                moment,
            };
            self.repository
                .put(&format!("{}/{name}", self.folder), run.bytes())?;
        }
        Ok(run.indexes().end)
    }

    /// Writes a snapshot, and returns its moment and size. `permit` is asked before each part.
    ///
    /// # Errors
    /// The source or the target fails, or `permit` refuses.
    pub fn put_snapshot(
        &self,
        source: &mut dyn SnapshotSource,
        permit: &dyn Fn() -> Result<(), Error>,
    ) -> Result<(Moment, u64), Error> {
        let (index, content_version) = source.position();
        let mut manifest = Manifest {
            content_version,
            ..Manifest::default()
        };
        let (moment, random) = (Moment(0), u64::from_le_bytes(random()));
        let (name, mut part) = (
            SnapshotName {
                index,
                moment,
                random,
                is_reference: false,
            },
            Vec::new(),
        );
        let mut put_parts = || loop {
            let end = source.read(&mut part)?;
            if part.len() >= PART_BYTES || end.is_some() && !part.is_empty() {
                let name = format!("{}/{}", self.folder, name.part(manifest.parts));
                self.repository.put_patiently(&name, &part, permit)?;
                manifest.parts += 1;
                manifest.bytes += part.len() as u64;
                part.clear();
            }
            if let Some(moment) = end {
                return Ok(moment);
            }
        };
        let moment = put_parts().inspect_err(|_| {
            // A full target needs the room. What stays is removed with the objects of its age.
            let (parts, own) = (format!("{}/parts", self.folder), format!("-{random}-"));
            let _ = self.repository.delete_if(&parts, |it| it.contains(&own));
        })?;
        let name = format!("{}/{}", self.folder, SnapshotName { moment, ..name });
        self.repository
            .put_patiently(&name, &to_json(&manifest), permit)?;
        Ok((moment, manifest.bytes))
    }

    /// Records that the log is there from its first entry on, and counts from this moment.
    pub(crate) fn put_origin(&self, moment: Moment) -> Result<(), Error> {
        let (index, random) = (0, 0);
        self.put_manifest(
            SnapshotName {
                index,
                moment,
                random,
                is_reference: false,
            },
            &Manifest::default(),
        )
    }

    /// Records that an earlier generation has the log up to `index`. This one counts from `moment`.
    pub(crate) fn put_reference(
        &self,
        generation: String,
        index: u64,
        moment: Moment,
    ) -> Result<(), Error> {
        let name = SnapshotName {
            index,
            moment,
            random: 0,
            is_reference: true,
        };
        self.repository.put_json(
            &format!("{}/{name}", self.folder),
            &Reference { generation },
        )
    }

    fn put_manifest(&self, name: SnapshotName, manifest: &Manifest) -> Result<(), Error> {
        self.repository
            .put_json(&format!("{}/{name}", self.folder), manifest)
    }

    /// Records the users from a moment on. `previous` is the moment of the last record, or 0.
    ///
    /// # Errors
    /// The target fails.
    pub fn put_users(&self, moment: Moment, previous: Moment, users: &Users) -> Result<(), Error> {
        self.repository
            .put_json(&UsersName { moment, previous }.to_string(), users)
    }
}

/// Makes sure that a target is this database's. A node that has lost its data would otherwise bury
/// the backup under its empty state, and remove it in the end.
pub(crate) fn claim(repository: &Repository, database: u64) -> Result<(), Error> {
    let found = repository.find_json::<u64>(OWNER).transpose();
    let create = || repository.create_json(OWNER, &former_owner(repository)?.unwrap_or(database));
    repository.note_found(OWNER);
    match found.unwrap_or_else(create) {
        Ok(owner) if owner == database => Ok(()),
        Ok(_) => Err(Error::Refused(format!(
            "{} has the backup of another database, which is left alone; a new or restored one needs \
             another path",
            repository.place()
        ))),
        Err(error) if error.is_damage() => Err(Error::Refused(format!(
            "{error}; remove that object if the backup is this database's"
        ))),
        Err(error) => Err(error),
    }
}

/// The database of any intact head. A lifecycle rule removes [`OWNER`] first, since it is the oldest.
fn former_owner(repository: &Repository) -> Result<Option<u64>, Error> {
    let node_heads = repository.node_heads()?;
    if let Some((_, head)) = node_heads.values().flatten().flatten().next() {
        return Ok(Some(head.database));
    }
    let names = repository.list("")?;
    for stream in names.iter().filter_map(|it| StreamId::parse(it)) {
        for folder in Generation::folders(repository, stream)? {
            match Generation::read(repository, folder)?.head.database {
                0 => {}
                database => return Ok(Some(database)),
            }
        }
    }
    Ok(None)
}

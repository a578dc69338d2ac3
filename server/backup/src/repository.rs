//! [`Repository`]: the objects of one target, with their key.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_runtime::{Wait, rare, threads};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::inventory::Inventory;
use crate::layout::{HEADS, NodeHead, numbers};
use crate::object::{self, BackupKey, FORMAT_VERSION, Unreadable};
use crate::store::{
    DirectoryStore, MemoryStore, ObjectSizes, OverflowStore, PacedStore, S3Store, Store,
};
use crate::target::{Location, Target};

/// Number of objects that are fetched at once from a bucket, and from a disk.
const REMOTE_LANES: usize = 12;
const LOCAL_LANES: usize = 2;
/// How long an outage may last before a snapshot is given up, and before a restore is.
const PUT_PATIENCE: Duration = Duration::from_secs(120);
const GET_PATIENCE: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 500 });

/// The node heads of a target by name, or their damage.
pub(crate) type NodeHeads = BTreeMap<String, Result<NodeHead, Error>>;
/// When a read of them began, and its result.
type NodeHeadsRead = (Instant, Result<Arc<NodeHeads>, Error>);

/// An open target. Clones share the connections and the counters.
#[derive(Clone)]
pub struct Repository {
    store: Arc<dyn Store>,
    place: String,
    key: Option<BackupKey>,
    cache: Option<Arc<DirectoryStore>>,
    written_bytes: Arc<AtomicU64>,
    writing_bytes: Arc<AtomicU64>,
    last_read: Arc<Mutex<Option<NodeHeadsRead>>>,
    /// That of the upload which uses this clone.
    pub(crate) inventory: Option<Arc<Inventory>>,
}

impl Repository {
    /// Opens a target, without asking it anything.
    ///
    /// # Errors
    /// The environment lacks something that a bucket needs.
    pub fn open(target: &Target, key: Option<BackupKey>) -> Result<Self, Error> {
        let (place, store): (_, io::Result<Arc<dyn Store>>) = match &target.location {
            Location::Directory(path) => (
                path.display().to_string(),
                std::path::absolute(path).map(|it| Arc::new(DirectoryStore(it)) as _),
            ),
            Location::S3(it) => (
                format!("s3://{}/{}", it.bucket, it.path),
                S3Store::new(it).map(|it| Arc::new(it) as _),
            ),
        };
        match store.map_err(|error| error.to_string()) {
            Ok(store) => Ok(Self::on(store, place.trim_end_matches('/'), key)),
            Err(reason) => Err(Error::Target { place, reason }),
        }
    }

    /// Creates an empty one that ends with the process. What exceeds `memory_bytes` goes to the
    /// file, if there is one.
    #[must_use]
    pub fn temporary(memory_bytes: u64, file: Option<std::fs::File>) -> Self {
        let store: Arc<dyn Store> = match file {
            Some(file) => Arc::new(OverflowStore::new(memory_bytes, file)),
            None => Arc::new(MemoryStore::default()),
        };
        Self::on(store, "the temporary snapshot (see TMPDIR)", None)
    }

    pub(crate) fn on(store: Arc<dyn Store>, place: &str, key: Option<BackupKey>) -> Self {
        Self {
            store,
            place: place.to_owned(),
            key,
            cache: None,
            written_bytes: Arc::default(),
            writing_bytes: Arc::default(),
            last_read: Arc::default(),
            inventory: None,
        }
    }

    /// A reader that waits for a turn before each request, and fails once there can be no more.
    #[must_use]
    pub fn paced(&self, turns: mpsc::Receiver<()>) -> Self {
        let (store, turns) = (self.store.clone(), Mutex::new(turns));
        let paced = Arc::new(PacedStore { store, turns });
        Self::on(paced, &self.place, self.key.clone())
    }

    /// Keeps what it fetches from a bucket in a directory, where another run finds it.
    pub fn cache_in(&mut self, directory: PathBuf) {
        self.cache = (self.store.is_remote()).then(|| Arc::new(DirectoryStore(directory)));
    }

    /// Its directory or bucket, for messages.
    #[must_use]
    pub fn place(&self) -> &str {
        &self.place
    }

    /// The size of the objects that were written since it was opened.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// The size of the objects that are being written.
    #[must_use]
    pub fn writing_bytes(&self) -> u64 {
        self.writing_bytes.load(Ordering::Relaxed)
    }

    /// Whether it is a bucket, whose requests may be billed.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.store.is_remote()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.store, &other.store)
    }

    /// See [`Inventory::note_found`].
    pub(crate) fn note_found(&self, name: &str) -> bool {
        self.inventory
            .as_ref()
            .is_some_and(|it| it.note_found(name))
    }

    /// Reads all node heads. Callers share a read that has begun after their calls.
    pub(crate) fn node_heads(&self) -> Result<Arc<NodeHeads>, Error> {
        let called = Instant::now();
        let mut last = self.last_read.lock();
        last.take_if(|it| it.0 <= called);
        let read = last.get_or_insert_with(|| (Instant::now(), self.read_node_heads()));
        read.1.clone()
    }

    fn read_node_heads(&self) -> Result<Arc<NodeHeads>, Error> {
        let (mut all, names) = (NodeHeads::new(), self.list(HEADS)?);
        for name in names.iter().filter(|it| numbers::<2>(it).is_some()) {
            let name = format!("{HEADS}/{name}");
            match self.find_json::<NodeHead>(&name) {
                Err(error) if !error.is_damage() => return Err(error),
                found => all.extend(found.transpose().map(|it| (name, it))),
            }
        }
        Ok(Arc::new(all))
    }

    pub(crate) fn put(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        self.answer(self.write(name, content))
    }

    /// Outlasts an outage, where a failure would waste much work. `permit` is asked before each try.
    pub(crate) fn put_patiently(
        &self,
        name: &str,
        content: &[u8],
        permit: &dyn Fn() -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.answer(patiently(PUT_PATIENCE, || match permit() {
            Ok(()) => self.write(name, content).map(Ok),
            refusal => Ok(refusal),
        }))?
    }

    /// Writes an object unless another writer comes first, and returns the value that counts.
    pub(crate) fn create_json<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        value: &T,
    ) -> Result<T, Error> {
        let object = object::pack(name, &to_json(value), self.key.as_ref());
        self.answer(self.store.create(name, object))?;
        let absent = || io::Error::other(format!("{name} was written, but cannot be read yet"));
        self.answer(self.find_json::<T>(name)?.ok_or_else(absent))
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let object = object::pack(name, content, self.key.as_ref());
        let bytes = object.len() as u64;
        rare::delay("backup-put");
        self.writing_bytes.fetch_add(bytes, Ordering::Relaxed);
        let outcome = self.store.put(name, object);
        self.writing_bytes.fetch_sub(bytes, Ordering::Relaxed);
        outcome?;
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(inventory) = &self.inventory {
            inventory.note_written(name, bytes);
        }
        Ok(())
    }

    pub(crate) fn put_json(&self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        self.put(name, &to_json(value))
    }

    pub(crate) fn find_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        let Some(mut object) = self.answer(self.store.get(name))? else {
            return Ok(None);
        };
        let parsed = serde_json::from_slice(&self.unpack(name, &mut object)?);
        parsed.map_err(|error| self.damage(name, format!("is malformed: {error}")))
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        self.find_json(name)?
            .ok_or_else(|| self.damage(name, "is missing"))
    }

    /// The content of an object that never changes.
    pub(crate) fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let cached = self.cache.as_ref().and_then(|it| it.get(name).ok()?);
        if let Some(Ok(content)) = cached.map(|mut it| self.unpack(name, &mut it)) {
            return Ok(content);
        }
        let found = self.answer(patiently(GET_PATIENCE, || self.store.get(name)))?;
        let mut object = found.ok_or_else(|| self.damage(name, "is missing"))?;
        if let Some(cache) = &self.cache {
            // Without the copy, or with a torn one, another run fetches the object again.
            let path = cache.0.join(name);
            let _ = path.parent().map(std::fs::create_dir_all);
            let _ = std::fs::write(path, &object);
        }
        self.unpack(name, &mut object)
    }

    /// Passes the position and content of each object to `take`, in order, until that returns false.
    /// The next ones are fetched meanwhile.
    pub(crate) fn get_each(
        &self,
        names: &[String],
        take: &mut impl FnMut(usize, &[u8]) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let lanes = if self.store.is_remote() {
            REMOTE_LANES
        } else {
            LOCAL_LANES
        };
        thread::scope(|scope| {
            let start = |lane| {
                let (sender, receiver) = mpsc::sync_channel(0);
                let mut own = names.iter().skip(lane).step_by(lanes);
                let fetch = move || own.try_for_each(|name| sender.send(self.get(name)).ok());
                threads::spawn_scoped(scope, "backup-read", fetch)
                    .map(|_| receiver)
                    .map_err(|error| Error::Refused(format!("cannot start a thread: {error}")))
            };
            let receivers = (0..lanes.min(names.len()))
                .map(start)
                .collect::<Result<Vec<_>, _>>()?;
            for at in 0..names.len() {
                let content = receivers[at % lanes].recv();
                if !take(at, &content.expect("a lane ends after its last object")?)? {
                    break;
                }
            }
            Ok(())
        })
    }

    /// The names in a folder, sorted.
    pub(crate) fn list(&self, folder: &str) -> Result<Vec<String>, Error> {
        let mut names = self.answer(self.store.list(folder))?;
        names.sort_unstable();
        Ok(names)
    }

    /// The objects of a folder whose names come after this text, sorted.
    pub(crate) fn list_after(&self, folder: &str, after: &str) -> Result<Vec<String>, Error> {
        let mut names = self.answer(self.store.list_after(folder, after))?;
        names.retain(|name| **name > *after);
        names.sort_unstable();
        Ok(names)
    }

    /// See [`Store::list_sizes`].
    pub(crate) fn list_sizes(&self, after: &str, wanted: &[String]) -> Result<ObjectSizes, Error> {
        self.answer(self.store.list_sizes(after, wanted))
    }

    /// Removes the objects of a folder whose names pass a test.
    pub(crate) fn delete_if(&self, folder: &str, test: impl Fn(&str) -> bool) -> Result<(), Error> {
        let names = self.list(folder)?.into_iter().filter(|name| test(name));
        let names = Vec::from_iter(names.map(|name| format!("{folder}/{name}")));
        self.delete_named(&names)
    }

    /// Removes the objects of a folder whose names come before this text, without listing the rest.
    pub(crate) fn delete_before(&self, folder: &str, before: &str) -> Result<(), Error> {
        let mut names = self.answer(self.store.list_before(folder, before))?;
        names.retain(|name| **name < *before);
        names.sort_unstable();
        let names = Vec::from_iter(names.iter().map(|name| format!("{folder}/{name}")));
        self.delete_named(&names)
    }

    pub(crate) fn delete_named(&self, names: &[String]) -> Result<(), Error> {
        rare::delay("backup-delete");
        self.answer(self.store.delete(names))
    }

    pub(crate) fn damage(&self, name: &str, what: impl Into<String>) -> Error {
        Error::Damaged {
            place: format!("{}/{name}", self.place),
            what: what.into(),
        }
    }

    fn unpack(&self, name: &str, object: &mut [u8]) -> Result<Vec<u8>, Error> {
        let refused = |what: &str| Error::Refused(format!("{} {what}", self.place));
        object::unpack(name, object, self.key.as_ref()).map_err(|why| match why {
            Unreadable::Damaged => self.damage(name, "is truncated or altered: its checksum is wrong"),
            Unreadable::Version(found) => refused(&format!(
                "has format {found}, and this version reads {FORMAT_VERSION}; use the version that wrote it"
            )),
            Unreadable::NeedsKey => refused("is encrypted; name its key with --backup-key-file"),
            Unreadable::WrongKey => refused(
                "is encrypted with another key; name that with --backup-key-file. After a change of keys, keep the old one in the file, on a line that begins with accept",
            ),
            Unreadable::NotEncrypted => refused(
                "is not encrypted; leave out --backup-key-file. A new key needs a new target",
            ),
        })
    }

    fn answer<T>(&self, outcome: io::Result<T>) -> Result<T, Error> {
        outcome.map_err(|error| Error::Target {
            place: self.place.clone(),
            reason: error.to_string(),
        })
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("its maps have plain keys")
}

/// Repeats a request whose failure tends to pass, for this long after the first one.
fn patiently<T>(patience: Duration, request: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let may_pass =
        |it: &io::Error| matches!(it.kind(), ErrorKind::ResourceBusy | ErrorKind::Interrupted);
    let mut outcome = request();
    let wait = Wait::at_most(patience).every(RETRY_PAUSE);
    while outcome.as_ref().is_err_and(may_pass) && wait.again() {
        outcome = request();
    }
    outcome
}

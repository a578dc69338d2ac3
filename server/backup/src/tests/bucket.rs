//! [`FailingStore`]: one client's way to a target that misbehaves.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::store::{ObjectSizes, PAGE_NAMES};

#[derive(Default)]
pub(super) struct FailingStore {
    pub(super) objects: Arc<MemoryStore>,
    pub(super) is_remote: bool,
    pub(super) faults: Mutex<StoreFaults>,
}

#[derive(Default)]
pub(super) struct StoreFaults {
    pub(super) seed: u64,
    /// Each kind of fault hits one request in this many; none at 0. At 1, all are refused.
    pub(super) rate: u64,
    pub(super) injected: Vec<&'static str>,
    /// For a reader, which fetches objects of one kind on several threads.
    pub(super) counts_each_name: bool,
    /// Each kind of request is counted apart, so the order of threads does not choose the victims.
    requests: BTreeMap<String, u64>,
}

impl FailingStore {
    fn run<T>(
        &self,
        verb: &str,
        name: &str,
        request: impl FnOnce(&MemoryStore) -> io::Result<T>,
    ) -> io::Result<T> {
        let faults = &mut *self.faults.lock();
        // Names have random numbers.
        let folders = name
            .split('/')
            .filter(|it| faults.counts_each_name || it.starts_with(char::is_alphabetic));
        let kind = String::from_iter(folders.chain([verb]));
        let hash = xxh3_64_with_seed(kind.as_bytes(), faults.seed);
        let count = faults.requests.entry(kind).or_default();
        *count += 1;
        let (fault, error) = match xxh3_64_with_seed(&count.to_le_bytes(), hash)
            .checked_rem(faults.rate)
        {
            Some(0) => ("refused request", io::ErrorKind::TimedOut),
            Some(1) => ("throttled request", io::ErrorKind::ResourceBusy),
            Some(2) => request(&self.objects).map(|_| ("lost answer", io::ErrorKind::TimedOut))?,
            _ => return request(&self.objects),
        };
        faults.injected.push(fault);
        Err(error.into())
    }
}

impl Store for FailingStore {
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.run("put", name, |it| it.put(name, bytes))
    }
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.run("get", name, |it| it.get(name))
    }
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.run("list", folder, |it| it.list(folder))
    }
    fn list_sizes(&self, after: &str, wanted: &[String]) -> io::Result<ObjectSizes> {
        self.run("scan", "", |it| match self.is_remote {
            true => Ok(page_after(it, after)),
            false => it.list_sizes(after, wanted),
        })
    }
    fn delete(&self, names: &[String]) -> io::Result<()> {
        names
            .chunks(1)
            .try_for_each(|name| self.run("delete", &name[0], |it| it.delete(name)))
    }
    fn is_remote(&self) -> bool {
        self.is_remote
    }
}

pub(super) fn page_after(objects: &MemoryStore, after: &str) -> ObjectSizes {
    let all = objects.0.lock();
    let page = all
        .iter()
        .filter(|it| it.0.as_str() > after)
        .take(PAGE_NAMES);
    page.map(|it| (it.0.clone(), it.1.len() as u64)).collect()
}

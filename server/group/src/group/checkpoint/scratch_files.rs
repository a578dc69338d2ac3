//! [`ScratchFiles`]: lets the state of a stopped node spill, without changing that node's files.

use std::io;
use std::sync::Arc;

use bailiwick_keyspace::{Entry, PageName, Unreadable};
use bailiwick_state_machine::state::tier::{Damage, Tier, ValueFiles};

/// Reads the values of a node, and writes others to the files of an unused tier, if there is one.
pub(super) struct ScratchFiles {
    node: Arc<Tier>,
    scratch: Option<Arc<Tier>>,
}

impl ScratchFiles {
    /// Returns a tier on such files, with the loading limit of `scratch`.
    pub(super) fn tier(node: Arc<Tier>, scratch: Option<Arc<Tier>>) -> io::Result<Arc<Tier>> {
        let limit = scratch.as_ref().map_or(u64::MAX, |it| it.loading_limit());
        let tier = Tier::open(Arc::new(Self { node, scratch }), true, Arc::default())?;
        tier.limit_loading(limit);
        Ok(tier)
    }

    fn writable(&self) -> Option<&dyn ValueFiles> {
        self.scratch.as_deref().map(Tier::files)
    }
}

impl ValueFiles for ScratchFiles {
    fn put(&self, id: u32, value: &[u8]) -> io::Result<()> {
        self.writable()
            .ok_or(io::ErrorKind::ReadOnlyFilesystem)?
            .put(id, value)
    }

    fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        match self.writable().map_or(Ok(None), |it| it.get(id))? {
            None => self.node.files().get(id),
            written => Ok(written),
        }
    }

    fn remove(&self, id: u32) -> io::Result<()> {
        self.writable().map_or(Ok(()), |it| it.remove(id))
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn fetch_copy(&self, _: &Entry) -> Option<Vec<u8>> {
        None
    }

    fn fetch_page(&self, _: &PageName) -> Option<Vec<u8>> {
        None
    }

    fn note_damage(&self, damage: &Damage) {
        self.node.files().note_damage(damage);
    }

    fn note_page_repair(&self, _: u32, _: Option<&Unreadable>) {}

    fn give_up(&self, error: &Unreadable) -> ! {
        self.node.files().give_up(error)
    }
}

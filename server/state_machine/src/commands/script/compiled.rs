//! The code that a Lua state keeps: compiled texts, and snapshots of the functions of libraries.
//!
//! A function must find the variables of its library as they are just after loading. Loading sees
//! no data and has no effect but log lines, so it always gives the same values in the same number of
//! steps. A [`Snapshot`] restores these values instead (`prelude.lua`), and charges these steps.

use std::collections::{BTreeMap, HashMap};
use std::ffi::c_int;
use std::hash::{BuildHasherDefault, Hasher};

use mlua::{ChunkMode, Lua, RegistryKey};

/// Compiled texts that a state keeps.
const MAX_COMPILED: usize = 1000;

/// Chunk name in error messages.
pub(super) const SCRIPT_NAME: &str = "@user_script";
pub(super) const LIBRARY_NAME: &str = "@user_function";

/// The SHA-1 that identifies a source text.
pub(super) type Digest = [u8; 20];

/// Whether a source text is a script or a library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SourceKind {
    Script,
    Library,
}

/// A source text.
#[derive(Clone, Copy)]
pub(super) struct ScriptSource<'a> {
    pub(super) kind: SourceKind,
    pub(super) digest: Digest,
    /// The text without its shebang.
    pub(super) body: &'a [u8],
}

/// A function as it is just after its library was loaded.
pub(super) struct Snapshot {
    /// The result of the prelude's `snapshot_of`.
    pub(super) variables: RegistryKey,
    pub(super) load_steps: u64,
}

/// The compiled texts of a Lua state.
#[derive(Default)]
pub(super) struct CodeCache(PrehashedMap<(SourceKind, Digest), CompiledText>);

struct CompiledText {
    chunk: RegistryKey,
    /// By the names of the functions that were called; `None` if the library must be loaded.
    snapshots: BTreeMap<String, Option<Snapshot>>,
}

impl CodeCache {
    /// Whether a source text is compiled.
    pub(super) fn has(&self, source: ScriptSource<'_>) -> bool {
        self.0.contains_key(&(source.kind, source.digest))
    }

    /// Returns the place of the compiled text in the registry. It must be given its globals before
    /// it runs.
    pub(super) fn compile(&mut self, lua: &Lua, source: ScriptSource<'_>) -> mlua::Result<c_int> {
        let key = (source.kind, source.digest);
        if let Some(held) = self.0.get(&key) {
            return Ok(held.chunk.id());
        }
        let name = match source.kind {
            SourceKind::Script => SCRIPT_NAME,
            SourceKind::Library => LIBRARY_NAME,
        };
        let chunk = lua.load(source.body).set_name(name);
        let function = chunk.set_mode(ChunkMode::Text).into_function()?;
        if self.0.len() >= MAX_COMPILED {
            self.0.clear();
        }
        let (chunk, snapshots) = (lua.create_registry_value(function)?, BTreeMap::new());
        let id = chunk.id();
        self.0.insert(key, CompiledText { chunk, snapshots });
        Ok(id)
    }

    /// What [`CodeCache::keep_snapshot`] was given for a function.
    pub(super) fn snapshot(
        &self,
        library: ScriptSource<'_>,
        name: &str,
    ) -> Option<&Option<Snapshot>> {
        self.0
            .get(&(library.kind, library.digest))?
            .snapshots
            .get(name)
    }

    /// Keeps the snapshot of a function, or that it has none, as long as its library is compiled.
    pub(super) fn keep_snapshot(
        &mut self,
        library: ScriptSource<'_>,
        name: &str,
        snapshot: Option<Snapshot>,
    ) {
        if let Some(held) = self.0.get_mut(&(library.kind, library.digest)) {
            held.snapshots.insert(name.to_owned(), snapshot);
        }
    }
}

/// A map whose keys are hashes already. It must be small, since clients can make keys collide.
pub(super) type PrehashedMap<K, V> = HashMap<K, V, BuildHasherDefault<Prehashed>>;

/// Takes the first eight bytes of each part of a key.
#[derive(Default)]
pub(super) struct Prehashed(u64);

impl Hasher for Prehashed {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 ^= bytes.first_chunk().map_or(0, |it| u64::from_ne_bytes(*it));
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

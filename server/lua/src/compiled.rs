//! The code that a Lua state keeps: compiled texts, and snapshots of libraries.
//!
//! A function must find its library as it is just after loading. Loading sees no data and has no
//! effect but log lines, so it always gives the same values in the same number of steps. A
//! [`Snapshot`] keeps these values instead.

use std::collections::HashMap;
use std::ffi::{CStr, c_int};
use std::hash::{BuildHasherDefault, Hasher};

use mlua::RegistryKey;

use super::snapshot::Snapshot;

/// Compiled texts that a state keeps.
const MAX_COMPILED: usize = 1000;

/// Chunk name in error messages.
pub(super) const SCRIPT_NAME: &CStr = c"@user_script";
pub(super) const LIBRARY_NAME: &CStr = c"@user_function";

/// The SHA-1 that identifies a source text.
pub type Digest = [u8; 20];

/// Whether a source text is a script or a library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SourceKind {
    Script,
    Library,
}

/// A source text.
#[derive(Clone, Copy)]
pub struct ScriptSource<'a> {
    pub kind: SourceKind,
    pub digest: Digest,
    /// The text without its shebang.
    pub body: &'a [u8],
}

/// What a Lua state knows of the loading of a library.
pub(super) enum Loading {
    NotTried,
    Kept(Box<Snapshot>),
    /// It has exceeded the budget of this thread.
    Slow,
    /// It logs, or its result cannot be restored, so it is repeated for each call.
    Repeated,
}

/// The compiled texts of a Lua state.
#[derive(Default)]
pub(super) struct CodeCache(PrehashedMap<(SourceKind, Digest), CompiledText>);

struct CompiledText {
    chunk: RegistryKey,
    loading: Loading,
}

impl CodeCache {
    /// The place of a compiled text in the registry.
    pub(super) fn get(&self, source: ScriptSource<'_>) -> Option<c_int> {
        let held = self.0.get(&(source.kind, source.digest));
        held.map(|held| held.chunk.id())
    }

    /// Keeps a compiled text, and returns its place in the registry.
    pub(super) fn keep(&mut self, source: ScriptSource<'_>, chunk: RegistryKey) -> c_int {
        if self.0.len() >= MAX_COMPILED {
            self.0.clear();
        }
        let (id, loading) = (chunk.id(), Loading::NotTried);
        let key = (source.kind, source.digest);
        self.0.insert(key, CompiledText { chunk, loading });
        id
    }

    /// What is known of a library that is compiled.
    pub(super) fn loading(&mut self, library: ScriptSource<'_>) -> &mut Loading {
        let held = self.0.get_mut(&(library.kind, library.digest));
        &mut held.expect("the library is compiled").loading
    }
}

/// A map whose keys are hashes already. It must be small, since clients can make keys collide.
pub type PrehashedMap<K, V> = HashMap<K, V, BuildHasherDefault<Prehashed>>;

/// Takes the first eight bytes of each part of a key.
#[derive(Default)]
pub struct Prehashed(u64);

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

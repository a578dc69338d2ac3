//! The scripts and libraries that a group knows: a part of its replicated state.
//!
//! Scripts are identified by the SHA-1 of their text. Up to [`MAX_EVALUATED`] scripts from EVAL are
//! kept, and the least recently used is evicted first; those from SCRIPT LOAD stay until SCRIPT
//! FLUSH. Libraries are identified by name, and function names are unique across them.
//!
//! Compiled code is cached by each thread (`compiled.rs`), not here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_lua::Digest;
use bailiwick_lua::FunctionInfo;
use sha1::{Digest as _, Sha1};
use xxhash_rust::xxh3::xxh3_64;

use super::eval::parse_digest;
use super::mentions::names_question;
use super::texts::script_digest;
use super::{flags, limited};
use crate::commands::{Command, Keys, lookup_logged};
use crate::removals::{RecentDeletions, Removals};

/// Maximum number of scripts kept from EVAL.
const MAX_EVALUATED: usize = 500;

/// The replicated scripts and libraries of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scripts {
    scripts: BTreeMap<Digest, Script>,
    /// See [`generations`](super::generations); 0 below level 8.
    generation: u64,
    /// Counts uses, to order them.
    uses: u64,
    /// The latest time given to a logged script, in microseconds; 0 before the first.
    ///
    /// Invariant: it strictly increases from script to script.
    told_us: i64,
    libraries: BTreeMap<String, Arc<Library>>,
    pub(super) removals: Removals,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Script {
    text: Arc<[u8]>,
    /// The number of the last use; `None` if it is kept whether it is used or not.
    used: Option<u64>,
    /// Follows from the text: it may ask its client's node.
    may_ask: bool,
}

impl Script {
    fn new(text: Arc<[u8]>, used: Option<u64>) -> Self {
        let may_ask = names_question(&text);
        Self {
            text,
            used,
            may_ask,
        }
    }
}

/// A library of functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Library {
    pub(super) name: String,
    /// Includes the shebang line.
    pub(super) code: Vec<u8>,
    pub(super) digest: Digest,
    pub(super) functions: BTreeMap<String, FunctionInfo>,
    /// Follows from the code: its functions may ask their client's node.
    pub(super) may_ask: bool,
}

/// The SHA-1 of a text.
pub(super) fn digest_of(text: &[u8]) -> Digest {
    Sha1::digest(text).into()
}

impl Scripts {
    /// The text of a script.
    pub(super) fn get(&self, digest: &Digest) -> Option<Arc<[u8]>> {
        self.scripts.get(digest).map(|script| script.text.clone())
    }

    /// The same without a share in it, which threads that read would contend for.
    pub(super) fn text(&self, digest: &Digest) -> Option<&[u8]> {
        self.scripts.get(digest).map(|script| &*script.text)
    }

    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.scripts.contains_key(digest)
    }

    /// Whether a script is known, and far from eviction even if this use is not logged.
    pub(super) fn is_fresh(&self, digest: &Digest) -> bool {
        let script = self.scripts.get(digest);
        script.is_some_and(|script| {
            let used = script.used.unwrap_or(self.uses);
            self.uses - used < MAX_EVALUATED as u64 / 2
        })
    }

    /// Whether the script with this SHA-1, in digits, may ask its client's node for something;
    /// `None` if it is not known.
    #[must_use]
    pub fn script_may_ask(&self, digits: &[u8]) -> Option<bool> {
        let script = self.scripts.get(&parse_digest(digits)?)?;
        Some(script.may_ask)
    }

    /// The same for a function, by its name.
    #[must_use]
    pub fn function_may_ask(&self, name: &[u8]) -> Option<bool> {
        let (library, _) = self.find(std::str::from_utf8(name).ok()?)?;
        Some(library.may_ask)
    }

    /// Whether a request runs a script that is declared read-only.
    #[must_use]
    pub fn only_reads(&self, command: &Command, args: Args<'_>) -> bool {
        let flags_of = |text: &[u8]| flags::of_script(text, Level::CURRENT).ok()?.1;
        let flags = match command.name {
            "eval" => flags_of(args.arg(1)),
            "evalsha" => {
                let script = parse_digest(args.arg(1)).and_then(|digest| self.get(&digest));
                script.and_then(|text| flags_of(&text))
            }
            "fcall" => {
                let name = std::str::from_utf8(args.arg(1)).ok();
                let found = name.and_then(|name| self.find(name));
                found.map(|(library, name)| library.functions[name].flags)
            }
            "_as" => {
                let request = args.from(limited::REQUEST_AT.into());
                let command = lookup_logged(request);
                return command.is_ok_and(|command| self.only_reads(&command, request));
            }
            _ => None,
        };
        flags.is_some_and(|flags| flags & bailiwick_lua::flags::NO_WRITES != 0)
    }

    /// Copies the script or library that a request calls by name. If neither has it, returns the
    /// request that gets it from a group.
    pub(crate) fn copy_called<'a>(
        &mut self,
        from: &Self,
        command: &Command,
        args: Args<'a>,
    ) -> Option<Vec<&'a [u8]>> {
        match (command.name, command.keys) {
            (_, Keys::Inner { at }) => {
                let request = args.from(at.into());
                let inner = lookup_logged(request).ok()?;
                self.copy_called(from, &inner, request)
            }
            ("evalsha" | "evalsha_ro", _) => {
                let digest = parse_digest(args.arg(1))?;
                let found = from.scripts.get(&digest);
                self.scripts.extend(found.map(|it| (digest, it.clone())));
                (!self.contains(&digest)).then(|| vec![&b"_SCRIPTTEXT"[..], args.arg(1)])
            }
            ("fcall" | "fcall_ro", _) => {
                let name = std::str::from_utf8(args.arg(1)).ok()?;
                if let Some((library, _)) = from.find(name) {
                    self.libraries.insert(library.name.clone(), library.clone());
                }
                self.find(name).is_none().then(|| vec![&b"_LIBRARIES"[..]])
            }
            _ => None,
        }
    }

    /// Copies the script or library of a request, unless `from` lacks it or is about to evict it. True if
    /// this has it afterwards.
    pub(crate) fn copy_fresh(&mut self, from: &Self, command: &Command, args: Args<'_>) -> bool {
        if let Keys::Inner { at } = command.keys {
            let request = args.from(at.into());
            return lookup_logged(request).is_ok_and(|it| self.copy_fresh(from, &it, request));
        }
        let digest = match command.name {
            "eval" | "eval_ro" => Some(script_digest(args.arg(1))),
            "evalsha" | "evalsha_ro" => parse_digest(args.arg(1)),
            _ => return self.copy_called(from, command, args).is_none(),
        };
        digest.is_some_and(|digest| {
            if !self.contains(&digest) && from.is_fresh(&digest) {
                self.scripts.insert(digest, from.scripts[&digest].clone());
            }
            self.contains(&digest)
        })
    }

    /// Stores a script and exempts it from eviction.
    pub(super) fn load(&mut self, digest: Digest, text: &[u8]) {
        let text = self.get(&digest).unwrap_or_else(|| text.into());
        self.scripts.insert(digest, Script::new(text, None));
    }

    /// Notes that a script was run, and keeps it for a while if it was not known.
    pub(super) fn note_use(&mut self, digest: Digest, text: &[u8]) {
        self.uses += 1;
        let uses = self.uses;
        match self.scripts.get_mut(&digest) {
            Some(Script { used: None, .. }) => {}
            Some(Script { used, .. }) => *used = Some(uses),
            None => {
                let script = Script::new(text.into(), Some(uses));
                self.scripts.insert(digest, script);
                self.evict();
            }
        }
    }

    /// Returns the time for a script, in microseconds: `now_us`, or later if that is needed to give
    /// each script a different time.
    pub(super) fn tell_time(&mut self, now_us: i64) -> i64 {
        self.told_us = now_us.max(self.told_us + 1);
        self.told_us
    }

    /// The latest time given to a script.
    pub(crate) fn told_us(&self) -> i64 {
        self.told_us
    }

    /// Restores the latest time after a script was undone.
    pub(crate) fn untell_time(&mut self, told_us: i64) {
        self.told_us = told_us;
    }

    fn evict(&mut self) {
        let evaluated = self.scripts.iter();
        let evaluated = evaluated.filter_map(|(digest, script)| Some((script.used?, *digest)));
        let evaluated: Vec<(u64, Digest)> = evaluated.collect();
        if evaluated.len() > MAX_EVALUATED
            && let Some((_, oldest)) = evaluated.iter().min()
        {
            self.scripts.remove(oldest);
        }
    }

    /// Forgets all scripts.
    pub(super) fn flush(&mut self) {
        self.scripts.clear();
        self.removals.script_flushes += 1;
    }

    /// The latest flush of the cluster that this group has heard of.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Forgets all scripts if they are of a lower generation.
    pub(super) fn raise_generation(&mut self, generation: u64) {
        if generation > self.generation {
            self.generation = generation;
            self.flush();
        }
    }

    /// The names of the scripts.
    pub fn names(&self) -> impl Iterator<Item = Digest> {
        self.scripts.keys().copied()
    }

    /// Number of scripts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.scripts.len()
    }

    /// Number of libraries.
    #[must_use]
    pub fn library_count(&self) -> usize {
        self.libraries.len()
    }

    /// Number of functions in all libraries.
    #[must_use]
    pub fn functions(&self) -> usize {
        let libraries = self.libraries.values();
        libraries.map(|library| library.functions.len()).sum()
    }

    /// Whether nothing is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.scripts.is_empty() && self.libraries.is_empty()
    }

    /// The libraries, by name.
    pub(super) fn libraries(&self) -> impl Iterator<Item = &Arc<Library>> {
        self.libraries.values()
    }

    pub(super) fn library(&self, name: &str) -> Option<&Arc<Library>> {
        self.libraries.get(name)
    }

    /// The library that has a function of this name, and the name as it was registered. Upper and
    /// lower case do not matter, but an exact match comes first.
    pub(super) fn find(&self, function: &str) -> Option<(&Arc<Library>, &str)> {
        let exact = self.libraries.values().find_map(|library| {
            let (name, _) = library.functions.get_key_value(function)?;
            Some((library, name.as_str()))
        });
        exact.or_else(|| {
            let mut all = self.libraries.values().flat_map(|library| {
                let names = library.functions.keys();
                names.map(move |name| (library, name.as_str()))
            });
            all.find(|(_, name)| name.eq_ignore_ascii_case(function))
        })
    }

    /// Adds a library, in the place of the one of the same name if there is one. The error is the
    /// name of a function that another library has, be it in upper or lower case.
    pub(super) fn add_library(&mut self, library: Library) -> Result<(), String> {
        for function in library.functions.keys() {
            let found = self.find(function);
            if found.is_some_and(|(other, _)| other.name != library.name) {
                return Err(function.clone());
            }
        }
        self.put_library(library);
        Ok(())
    }

    fn put_library(&mut self, library: Library) {
        self.libraries
            .insert(library.name.clone(), Arc::new(library));
    }

    pub(super) fn delete_library(&mut self, name: &str) -> bool {
        self.libraries.remove(name).is_some()
    }

    pub(super) fn flush_libraries(&mut self) {
        self.libraries.clear();
        self.removals.libraries = RecentDeletions::default();
    }

    /// The libraries and the loaded scripts, which all groups have. The text of an EVAL is left out: it
    /// may contain data that has to stay in its region.
    pub(crate) fn shared(&self) -> Self {
        let loaded = self.scripts.iter().filter(|(_, it)| it.used.is_none());
        Self {
            scripts: loaded.map(|(name, it)| (*name, it.clone())).collect(),
            libraries: self.libraries.clone(),
            ..Self::default()
        }
    }

    /// Changes with [`Scripts::shared`]; 0 if that is empty.
    pub(crate) fn shared_digest(&self) -> u64 {
        let loaded = self.scripts.iter().filter(|(_, it)| it.used.is_none());
        let libraries = self.libraries.values().map(|it| &it.digest);
        let digests = loaded.map(|(name, _)| name).chain(libraries);
        digests.fold(0, |sum, it| sum.wrapping_add(xxh3_64(it)))
    }

    /// A digest of all scripts and libraries.
    #[must_use]
    pub fn digest(&self) -> u64 {
        if self.is_empty() && self.uses == 0 && self.told_us == 0 {
            return 0;
        }
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        xxh3_64(&bytes)
    }

    /// Writes it for a checkpoint.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.uses);
        put_varint(out, self.scripts.len() as u64);
        for script in self.scripts.values() {
            put_varint(out, script.used.map_or(0, |used| used + 1));
            put_bytes(out, &script.text);
        }
        put_varint(out, self.libraries.len() as u64);
        for library in self.libraries.values() {
            library.put(out);
        }
        // Both are omitted until they are used, which keeps the encoding of earlier versions.
        if self.told_us != 0 || self.generation != 0 {
            put_varint(out, self.told_us as u64);
        }
        if self.generation != 0 {
            put_varint(out, self.generation);
        }
    }

    /// Reads what [`Scripts::put`] wrote.
    ///
    /// # Errors
    /// It is nothing that this wrote.
    pub(crate) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut scripts = Self {
            uses: reader.varint()?,
            ..Self::default()
        };
        for _ in 0..reader.length()? {
            let used = reader.varint()?.checked_sub(1);
            let text: Arc<[u8]> = reader.string()?.into();
            let script = Script::new(text, used);
            scripts.scripts.insert(digest_of(&script.text), script);
        }
        for _ in 0..reader.length()? {
            // Earlier versions had case-sensitive names, so conflicts between libraries are not
            // checked again.
            scripts.put_library(Library::take(reader)?);
        }
        if !reader.is_done() {
            let malformed = DecodeError::Malformed(reader.at());
            scripts.told_us = i64::try_from(reader.varint()?).map_err(|_| malformed)?;
        }
        if !reader.is_done() {
            scripts.generation = reader.varint()?;
        }
        Ok(scripts)
    }
}

impl Library {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.name.as_bytes());
        put_bytes(out, &self.code);
        put_varint(out, self.functions.len() as u64);
        for (name, function) in &self.functions {
            put_bytes(out, name.as_bytes());
            put_varint(out, function.flags.into());
            out.push(u8::from(function.description.is_some()));
            put_bytes(
                out,
                function.description.as_deref().unwrap_or("").as_bytes(),
            );
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let name = text(reader)?;
        let code = reader.string()?.to_vec();
        let mut functions = BTreeMap::new();
        for _ in 0..reader.length()? {
            let name = text(reader)?;
            let malformed = DecodeError::Malformed(reader.at());
            let flags = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
            let [is_described] = reader.array()?;
            let description = text(reader)?;
            let described = FunctionInfo {
                description: (is_described == 1).then_some(description),
                flags,
            };
            functions.insert(name, described);
        }
        Ok(Self {
            name,
            digest: digest_of(&code),
            may_ask: names_question(&code),
            code,
            functions,
        })
    }
}

fn text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let bytes = reader.string()?.to_vec();
    String::from_utf8(bytes).map_err(|_| malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(number: usize) -> Arc<[u8]> {
        format!("return {number}").into_bytes().into()
    }

    fn used(scripts: &mut Scripts, number: usize) {
        let text = text_of(number);
        scripts.note_use(digest_of(&text), &text);
    }

    #[test]
    fn the_script_that_was_used_longest_ago_goes_first() {
        let mut scripts = Scripts::default();
        scripts.load(digest_of(b"return 'kept'"), b"return 'kept'");
        for number in 0..MAX_EVALUATED {
            used(&mut scripts, number);
        }
        used(&mut scripts, 0);
        used(&mut scripts, MAX_EVALUATED);
        let has = |number| scripts.contains(&digest_of(&text_of(number)));
        assert!(has(0) && !has(1) && has(2) && has(MAX_EVALUATED));
        assert!(scripts.contains(&digest_of(b"return 'kept'")));
        assert_eq!(scripts.len(), MAX_EVALUATED + 1);
    }

    #[test]
    fn scripts_and_libraries_survive_a_checkpoint() {
        let mut scripts = Scripts::default();
        used(&mut scripts, 1);
        scripts.load(digest_of(b"return 2"), b"return 2");
        let described = |flags, description: Option<&str>| FunctionInfo {
            description: description.map(str::to_owned),
            flags,
        };
        let functions = [
            ("f".to_owned(), described(0, None)),
            ("g".to_owned(), described(5, Some(""))),
        ];
        let code = b"#!lua name=a\n".to_vec();
        let library = Library {
            name: "a".to_owned(),
            digest: digest_of(&code),
            code,
            functions: functions.into(),
            may_ask: false,
        };
        scripts
            .add_library(library.clone())
            .expect("no other has them");
        let other = Library {
            name: "b".to_owned(),
            ..library
        };
        assert_eq!(scripts.add_library(other), Err("f".to_owned()));
        let found = scripts
            .find("F")
            .map(|(library, name)| (&*library.name, name));
        assert_eq!(found, Some(("a", "f")));
        let mut bytes = Vec::new();
        scripts.put(&mut bytes);
        let before_times = scripts.digest();
        let mut reader = Reader::new(&bytes);
        assert_eq!(Scripts::take(&mut reader), Ok(scripts.clone()));
        assert!(reader.is_done());
        for len in 0..bytes.len() {
            assert!(Scripts::take(&mut Reader::new(&bytes[..len])).is_err());
        }
        assert_eq!(
            scripts.tell_time(1_700_000_000_000_000),
            1_700_000_000_000_000
        );
        assert_ne!(scripts.digest(), before_times);
        bytes.clear();
        scripts.put(&mut bytes);
        assert_eq!(Scripts::take(&mut Reader::new(&bytes)), Ok(scripts));
    }

    #[test]
    fn no_two_scripts_are_told_the_same_time_and_none_an_earlier_one() {
        let mut scripts = Scripts::default();
        let now_us = 1_700_000_000_000_000;
        let mut last = 0;
        // More than there are microseconds in the entry's millisecond, then the next entry.
        for number in 0..5000 {
            let told = scripts.tell_time(now_us + i64::from(number >= 3000) * 1000);
            assert!(told > last, "{told} after {last}");
            last = told;
        }
        assert_eq!(scripts.tell_time(now_us + 9000), now_us + 9000);
    }
}

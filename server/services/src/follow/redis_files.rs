//! [`RedisFiles`]: the files in a directory of Redis that have its latest data.
//!
//! Redis leaves append-only files and `dump.rdb` behind when it stops using them, and `CONFIG SET
//! appendonly` need not have reached its configuration. So either kind may be outdated.
//!
//! **Invariant: if there are both kinds, the log names the one that is not loaded.**

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bailiwick_keyspace::rdb::file::Item;
use bailiwick_settings::config::Settings;

use super::{FollowError, Result, aof};
use crate::rdb_input::Source;

/// The files to load, in order.
pub(super) struct RedisFiles {
    pub(super) files: Vec<PathBuf>,
    pub(super) is_aof: bool,
    /// The manifest, append-only file or dump that is there as well.
    pub(super) other: Option<PathBuf>,
    /// True if that has later data, but the setting `appendonly` has decided against it.
    is_other_newer: bool,
}

impl RedisFiles {
    /// Chooses as `appendonly` says, like Redis. Without that setting, chooses the later data.
    pub(super) fn find(directory: &Path, settings: &Settings) -> Result<Self> {
        let name = Some(settings.dbfilename.as_str()).filter(|it| !it.is_empty());
        let dump = Some(directory.join(name.unwrap_or("dump.rdb"))).filter(|it| it.is_file());
        let wants_aof = settings.directives.appendonly;
        let (head, aof_files) = match append_only_files(directory, settings) {
            Ok(Some(found)) => found,
            Err(error) if wants_aof != Some(false) => return Err(error),
            _ => return Ok(Self::of(Vec::from_iter(dump), false)),
        };
        // The base file has older data than the last one, whenever it was written.
        let appended_at = aof_files.last().and_then(|it| modified_at(it));
        let is_dump_newer = dump.as_deref().and_then(begun_at) > appended_at;
        Ok(match wants_aof.unwrap_or(!is_dump_newer) {
            true => Self {
                other: dump,
                is_other_newer: is_dump_newer,
                ..Self::of(aof_files, true)
            },
            false => Self {
                other: Some(head),
                is_other_newer: !is_dump_newer,
                ..Self::of(Vec::from_iter(dump), false)
            },
        })
    }

    /// Logs the choice, if there was one.
    pub(super) fn log_choice(&self) {
        let Some(left_out) = self.other.as_deref().map(Path::display) else {
            return;
        };
        let loaded = &self.files;
        if self.is_other_newer {
            tracing::warn!(?loaded, %left_out, "the setting appendonly leaves out a file of Redis that may have later data; to load it instead, change that setting and start in a directory that has only Redis's files");
        } else {
            tracing::warn!(?loaded, %left_out, "Redis has left two kinds of files, and the older one is not loaded. Copying changes their times; to load the other one, start in a directory that has only that");
        }
    }

    fn of(files: Vec<PathBuf>, is_aof: bool) -> Self {
        Self {
            files,
            is_aof,
            other: None,
            is_other_newer: false,
        }
    }
}

/// Returns the manifest and its files, or the single file of Redis 6 in both places.
fn append_only_files(
    directory: &Path,
    settings: &Settings,
) -> Result<Option<(PathBuf, Vec<PathBuf>)>> {
    let name = &settings.follow.aof_name;
    let manifest = directory
        .join(&settings.follow.aof_directory)
        .join(format!("{name}.manifest"));
    if manifest.try_exists().map_err(in_file(&manifest))? {
        let files = aof::files_of(&manifest).map_err(in_file(&manifest))?;
        return Ok(Some((manifest, files)));
    }
    let single = directory.join(name);
    Ok(single.is_file().then(|| (single.clone(), vec![single])))
}

/// Returns the second in which a dump was begun. The time of the file is that of its end, and
/// writes in between are only in the append-only file.
fn begun_at(dump: &Path) -> Option<SystemTime> {
    let mut source = Source::open(dump).ok()?;
    loop {
        let field = source.next(|item, _| match item {
            Item::Aux(name, value) => Some((name.into_owned(), value.into_owned())),
            _ => None,
        });
        // These fields come before everything else.
        let (name, value) = field.ok()???;
        if name == b"ctime" {
            let seconds = str::from_utf8(&value).ok()?.parse().ok()?;
            return SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds));
        }
    }
}

pub(super) fn modified_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

/// Adds the file and the way out to an error.
pub(super) fn in_file<E: ToString>(path: &Path) -> impl Fn(E) -> FollowError + use<E> {
    let path = path.display().to_string();
    move |error| {
        FollowError(format!(
            "cannot take over {path}: {}. Redis's files are unchanged; to start without their data, move them away",
            error.to_string()
        ))
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::rdb::file::put;

    use super::*;

    #[test]
    fn the_later_data_is_chosen_unless_appendonly_decides_and_the_other_file_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let [dump, aof] = ["dump.rdb", "appendonly.aof"].map(|it| directory.path().join(it));
        let mut bytes = Vec::new();
        put::head(&mut bytes);
        put::aux("redis-ver", "7.0.0", &mut bytes);
        put::aux("ctime", "2000", &mut bytes);
        fs::write(&dump, bytes).unwrap();
        for (appended_s, appendonly, is_aof, is_other_newer) in [
            (1000, None, false, false),
            (2000, None, true, false),
            (3000, None, true, false),
            (1000, Some(true), true, true),
            (3000, Some(false), false, true),
        ] {
            let appended_at = SystemTime::UNIX_EPOCH + Duration::from_secs(appended_s);
            let file = fs::File::create(&aof).unwrap();
            file.set_modified(appended_at).unwrap();
            let mut settings = Settings::default();
            settings.directives.appendonly = appendonly;
            let found = RedisFiles::find(directory.path(), &settings).unwrap();
            let (loaded, other) = if is_aof { (&aof, &dump) } else { (&dump, &aof) };
            assert_eq!(
                (&found.files[0], found.other.as_ref(), found.is_other_newer),
                (loaded, Some(other), is_other_newer),
                "{appended_s} {appendonly:?}"
            );
        }
    }
}

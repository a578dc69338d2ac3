//! `bailiwick restore`: builds the keys of a moment in memory (`source`), and writes them into a data
//! directory (`directory`), an RDB file, or a running node (`running`, or `single_keys`).

mod children;
mod clocks;
mod cluster_settings;
mod consent;
mod definitions;
mod destination;
mod directory;
mod groups;
mod open_keys;
mod orders;
mod reordering;
mod running;
mod single_keys;
mod source;
mod spreads;
mod staging;
mod stopped;

use std::collections::BTreeMap;

use anyhow::Result;
use bailiwick_backup::layout::Users;
use bailiwick_backup::restore::Image;
use bailiwick_keyspace::rdb::ListpackForm;
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::config::{RestoreArgs, RestoreInto};

use super::Completion;
use super::export_file::ExportFile;
use super::reading::Reading;

/// A database at one moment.
struct Restored {
    image: Image,
    users: Users,
    /// The regions of its nodes, as far as they are known.
    regions: BTreeMap<u64, String>,
}

pub(super) fn run(args: &RestoreArgs) -> Result<Completion> {
    let reading = &mut Reading::start();
    if let Some(at) = &args.ambiguous_at {
        // Scripts that mean minutes keep their exit code.
        reading.progress.say(&format!(
            "warning: M in --at {at} is ambiguous, and reads as minutes; write min or months"
        ));
    }
    // Each destination is tried first, so that a mistake there does not cost the whole download.
    let restored = match &args.into {
        RestoreInto::Directory(path) => {
            let work = directory::prepare(path)?;
            let restored = source::read(args, Some(work.cache()), reading)?;
            note_conflicts(&restored.image, reading);
            work.finish(&restored, reading)?;
            if !args.backup.key_file.is_empty() {
                reading
                    .progress
                    .say("add --backup-key-file too, or its backup will not be encrypted");
            }
            restored
        }
        RestoreInto::File(path) => {
            let mut file = ExportFile::create(path, None)?;
            let restored = source::read(args, None, reading)?;
            let image = &restored.image;
            note_conflicts(image, reading);
            file.form = ListpackForm::of(&image.root().keyspace.thresholds);
            let scripts = args.prefix.is_empty().then(|| &image.root().scripts);
            let keys = file.write_whole(
                scripts,
                image.keys(),
                image.unix_ms(),
                &mut reading.progress,
            )?;
            reading.conclude(&format!(
                "{keys} keys of {} restored to {}",
                image.at,
                path.display()
            ));
            restored
        }
        RestoreInto::Node(login) => {
            consent::check_protection(args, login, reading)?;
            if let Some(now) = clocks::time_of(&mut NodeClient::log_in(login)?)? {
                reading.set_now(now);
            }
            let restored = source::read(args, None, reading)?;
            if args.is_dry_run {
                consent::try_out(args, login, &restored, reading)?;
            } else {
                consent::obtain(args, login, &restored, reading)?;
                match args.is_key_by_key() {
                    true => single_keys::restore(args, login, &restored.image, reading)?,
                    false => running::restore(args, login, &restored, reading)?,
                }
            }
            restored
        }
        RestoreInto::Cancel(login) => {
            let keys = staging::cancel(&mut NodeClient::log_in(login)?, &args.prefix)?;
            reading.conclude(&format!("{keys} keys of an unfinished restore dropped"));
            return Ok(Completion::Whole);
        }
    };
    // The process ends, and freeing every key would take a good part of the time of loading it.
    std::mem::forget(restored);
    Ok(reading.completion())
}

fn note_conflicts(image: &Image, reading: &mut Reading) {
    if image.conflicts() > 0 {
        reading.warn(format_args!(
            "{} keys of open prefixes are in conflict, and get their newest value; a restore --to a cluster keeps all",
            image.conflicts()
        ));
    }
}

//! Random reads of a node's files past the page cache: what the disk itself gives.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::requests::Xorshift;

const PAGE_BYTES: usize = 4096;
/// Smaller files have no values.
const LEAST_PAGES: u64 = 256;

#[repr(align(4096))]
struct DirectPage([u8; PAGE_BYTES]);

/// Returns the duration of each read, in microseconds.
pub(super) fn read_at_random(directory: &Path, threads: u64, length: Duration) -> Result<Vec<f64>> {
    let mut files = Vec::new();
    open_below(directory, &mut files)?;
    ensure!(!files.is_empty(), "no values are on disk");
    let (files, until) = (&files, Instant::now() + length);
    let read = move |seed| {
        let (mut random, mut page, mut times) =
            (Xorshift::new(seed), DirectPage([0; PAGE_BYTES]), Vec::new());
        while Instant::now() < until {
            let ((file, pages), began) = (
                &files[random.below(files.len() as u64) as usize],
                Instant::now(),
            );
            file.read_exact_at(&mut page.0, random.below(*pages) * PAGE_BYTES as u64)?;
            times.push(began.elapsed().as_secs_f64() * 1e6);
        }
        anyhow::Ok(times)
    };
    thread::scope(|scope| {
        let readers =
            Vec::from_iter((threads..2 * threads).map(|it| scope.spawn(move || read(it))));
        let times = readers
            .into_iter()
            .map(|it| it.join().expect("a reader does not panic"));
        Ok(times.collect::<Result<Vec<_>>>()?.concat())
    })
}

fn open_below(path: &Path, files: &mut Vec<(File, u64)>) -> Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|it| open_below(&it?.path(), files));
    }
    let pages = path.metadata().map_or(0, |it| it.len()) / PAGE_BYTES as u64;
    if pages >= LEAST_PAGES {
        files.push((
            File::options()
                .read(true)
                .custom_flags(libc::O_DIRECT)
                .open(path)?,
            pages,
        ));
    }
    Ok(())
}

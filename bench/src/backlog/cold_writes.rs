//! The bytes that one write to a cold hash or sorted set reads and writes.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::nodes::Nodes;
use super::{BacklogArgs, Collection};
use crate::admin::Admin;
use crate::report::{Table, figure};
use crate::{interrupt, procfs};

/// For reads and writes together.
const TARGET_KIB: f64 = 128.0;
const FILL_PIPELINE: u64 = 2000;
/// A tier that has written nothing for this long has nothing left to write.
const QUIET: Duration = Duration::from_secs(2);

/// Prints the figures, and returns whether the target is met.
pub(super) fn measure(args: &BacklogArgs, collection: Collection) -> Result<bool> {
    let write = |element: u64, value: u64| match collection {
        Collection::Hash => format!("HSET cold field:{element} {value:032}"),
        _ => format!("ZADD cold {value} member:{element}"),
    };
    let (mut node, count) = (
        Nodes::start(&args.node.with("--spill-above", "1"), 1)?,
        args.elements,
    );
    let admin = &mut Admin::connect(node.address())?;
    for first in (0..count).step_by(FILL_PIPELINE as usize) {
        interrupt::check()?;
        let elements = first..count.min(first + FILL_PIPELINE);
        admin.pipeline(&Vec::from_iter(elements.map(|it| write(it, it))))?;
    }
    node.store_on_disk()?;
    written_when_quiet(admin)?;
    // The restart empties the node's caches, and this checkpoint leaves it nothing to replay.
    admin.ask(&["SET", "later", "1"])?;
    admin.ask(&["SAVE"])?;
    node.kill_and_restart()?;

    let (admin, pid) = (&mut Admin::connect(node.address())?, node.pids()[0]);
    let mut written_before = written_when_quiet(admin)?;
    let pages = counter(admin, "tier_pages")?;
    ensure!(pages > 0, "the {collection:?} has no pages");
    let title = format!("{collection:?} of {pages} pages");
    let mut table = Table::new(
        1,
        &[
            &title,
            "pages read",
            "KiB read",
            "KiB written",
            "target for both",
        ],
    );
    let mut meets_target = true;
    for (name, line, expected) in [
        ("changed element", write(count / 4, count / 2), "0"),
        ("new element", write(count, count * 3 / 4), "1"),
    ] {
        let (reads_before, read_before) = (counter(admin, "tier_reads")?, procfs::read_bytes(pid));
        let reply = admin.ask(&Vec::from_iter(line.split(' ')))?;
        let read_kib = (procfs::read_bytes(pid) - read_before) / 1024.0;
        ensure!(reply == expected, "{line} gave {reply}");
        let written = written_when_quiet(admin)?;
        let written_kib = (written - written_before) as f64 / 1024.0;
        written_before = written;
        let reads = counter(admin, "tier_reads")? - reads_before;
        table.row(vec![
            name.to_owned(),
            reads.to_string(),
            figure(read_kib, 1),
            figure(written_kib, 1),
            figure(TARGET_KIB, 0),
        ]);
        meets_target &= read_kib + written_kib <= TARGET_KIB;
    }
    println!("{}", table.render());
    Ok(meets_target)
}

fn written_when_quiet(admin: &mut Admin) -> Result<u64> {
    loop {
        interrupt::check()?;
        let written = counter(admin, "tier_written_bytes")?;
        thread::sleep(QUIET);
        if counter(admin, "tier_written_bytes")? == written {
            return Ok(written);
        }
    }
}

fn counter(admin: &mut Admin, name: &str) -> Result<u64> {
    Ok(admin
        .info("tier", name)?
        .as_deref()
        .unwrap_or("0")
        .parse()?)
}

//! Export of one instant: a snapshot of the running node or cluster is restored by the tool.

use anyhow::Result;
use bailiwick_backup::Repository;
use bailiwick_backup::catalog::Catalog;
use bailiwick_backup::restore::Watcher as _;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_keyspace::rdb::ListpackForm;
use bailiwick_services::node_client::{NodeClient, NodeError};

use super::ExportArgs;
use super::capture::{capture, plan_of};
use super::export_file::ExportFile;
use super::progress::size;
use super::reading::{Reading, scratch_parent};

/// Writes the file, or returns the reason why the server gives no snapshot.
pub(super) fn export(
    args: &ExportArgs,
    client: &mut NodeClient,
    file: &mut ExportFile,
) -> Result<Result<(), String>> {
    let plan = match plan_of(client) {
        Err(NodeError::Refused { reply, .. }) if KnownError::UnknownName.matches(&reply) => {
            return Ok(Err("the server has no SNAPSHOT command".to_owned()));
        }
        Err(NodeError::Refused { reply, .. }) if ErrorCode::of(&reply) == ErrorCode::NoPerm => {
            return Ok(Err(reply));
        }
        plan => plan?,
    };
    if let Some(obstacle) = &plan.obstacle {
        return Ok(Err(obstacle.clone()));
    }
    let mut reading = Reading::start();
    let overflow = tempfile::tempfile_in(scratch_parent()).ok();
    let repository = Repository::temporary(reading.spare_bytes() / 2, overflow);
    let captured = capture(
        client,
        &plan,
        &|_| Ok(repository.clone()),
        &mut reading.progress,
    )?;
    let pattern = args.pattern.as_deref();
    let prefix = pattern
        .and_then(|it| it.split(['*', '?', '[', '\\']).next())
        .unwrap_or_default();
    let image = Catalog::read(&[repository])
        .and_then(|it| reading.restore(&it, captured.at, prefix.as_bytes(), false));
    let image = match image {
        // Reading key by key needs other nodes, and fails by itself if keys cannot be had.
        Err(_) if !captured.missing.is_empty() => return Ok(Err(captured.missing.join("; "))),
        image => image?,
    };
    let keys = image.keys().filter(|it| args.wants(it.0, it.1.key()));
    let scripts = pattern.is_none().then(|| &image.root().scripts);
    file.form = ListpackForm::of(&image.root().keyspace.thresholds);
    let count = file.write_whole(scripts, keys, image.unix_ms(), &mut reading.progress)?;
    reading.conclude(&format!(
        "{count} keys exported to {} ({})",
        args.file.display(),
        size(file.len as f64)
    ));
    Ok(Ok(()))
}

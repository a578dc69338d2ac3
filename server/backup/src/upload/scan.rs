//! Compares a target with the inventories of all of a node's uploads, one request at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::Error;
use crate::inventory::Inventory;
use crate::repository::Repository;
use crate::store::PAGE_NAMES;

/// Compares the next names after `cursor`, which is empty at first. Returns the next cursor, if any.
///
/// # Errors
/// The target fails.
pub fn scan_page(
    repository: &Repository,
    inventories: &[Arc<Inventory>],
    cursor: &str,
) -> Result<Option<String>, Error> {
    let pages = Vec::from_iter(inventories.iter().map(|it| it.page_after(cursor)));
    let wanted = BTreeSet::from_iter(pages.iter().flat_map(|it| it.keys()));
    let wanted = Vec::from_iter(wanted.into_iter().take(PAGE_NAMES).cloned());
    let (Some(first), Some(last)) = (wanted.first(), wanted.last()) else {
        return Ok(None);
    };
    // That skips the log of earlier moments, and the streams of other nodes.
    let mut before_first = first.clone();
    before_first.pop();
    let listed = repository.list_sizes(cursor.max(before_first.as_str()), &wanted)?;
    let page_end = listed.keys().nth(PAGE_NAMES - 1);
    let end = page_end.map_or(last, |it| it.min(last));
    for (inventory, mut expected) in inventories.iter().zip(pages) {
        expected.retain(|name, _| name <= end);
        inventory.compare(expected, &listed);
    }
    Ok((end < last || wanted.len() == PAGE_NAMES).then(|| end.clone()))
}

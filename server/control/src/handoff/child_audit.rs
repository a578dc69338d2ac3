//! The part of a home whose children were reclaimed while it could not be reached: it finds them, and
//! gives them up.
//!
//! The directory has no records of children, so a home compares its own with those of the parent's
//! owner. That takes time, and is done only when its floor has leapt, as it does with a reclaim. The
//! new floor is logged afterwards, so an audit that is interrupted begins again.
//!
//! *Invariant: a child is given up only if its epoch is below the floor of the group that has no
//! record of it, or a later one.* An owner of the parent that is itself out of date has a floor below
//! the epochs of all children that it does not know.

use std::collections::BTreeMap;

use bailiwick_authority::authority::{Authority, ChildRecord};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_cluster::routing::locator::LOCATED_MAX;
use bailiwick_cluster::routing::steps::{pack, unpack};
use bailiwick_directory::directory::View;
use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;

use super::order;
use super::step::Order;

/// The prefixes above the children that a group knows of, with their owners, unless it is that group.
pub(super) fn foreign_heads(authority: &Authority, view: &View) -> BTreeMap<Vec<u8>, GroupId> {
    let (mut heads, mut first) = (BTreeMap::new(), Some(Vec::new()));
    while let Some((child, _)) = first.and_then(|it| authority.children_from(b"", &it).next()) {
        let (head, owner) = view.home(child);
        if owner.group != authority.group() {
            heads.insert(head.to_vec(), owner.group);
        }
        first = end_of(head);
    }
    heads
}

/// Gives up the children below `head` of which the parent's owner, with this floor, has no record or a
/// later one. Returns their number.
pub(super) fn audit(
    node: &NodeCore,
    group: &Group,
    (head, parent): (&[u8], GroupId),
    floor: u64,
) -> Result<usize, Failure> {
    let (mut first, mut yielded) = (head.to_vec(), 0);
    loop {
        let state = group.state();
        let page = Vec::from_iter(
            (state
                .authority
                .children_from(head, &first)
                .take(LOCATED_MAX))
            .map(|(child, domain)| (child.to_vec(), domain.owned.map(|it| it.epoch))),
        );
        drop(state);
        let (Some((from, _)), Some((last, _))) = (page.first(), page.last()) else {
            return Ok(yielded);
        };
        let records = records_from(node, parent, head, from)?;
        // A full page says nothing about the children behind it.
        let last = (records.get(LOCATED_MAX - 1)).map_or(last, |it| last.min(&it.child));
        let known = page.iter().take_while(|(child, _)| child <= last);
        let steps = Vec::from_iter(known.filter_map(|(child, epoch)| {
            let epoch = epoch.filter(|it| is_obsolete((child, *it), &records, floor))?;
            Some(
                Order::new("_YIELDCHILD", child)
                    .number(epoch)
                    .into_command(),
            )
        }));
        if let count @ 1.. = steps.len() {
            let answers = unpack(order::run(node, group.id(), &pack(steps)), count);
            answers.into_iter().try_for_each(|it| it.map(drop))?;
            yielded += count;
        }
        first = [last.as_slice(), &[0]].concat();
    }
}

/// A child that is being handed over is one epoch behind its record; its move ends as usual.
fn is_obsolete((child, epoch): (&[u8], u64), records: &[ChildRecord], floor: u64) -> bool {
    let found = records.binary_search_by(|it| it.child.as_slice().cmp(child));
    epoch + 1 < floor && found.ok().is_none_or(|at| records[at].epoch > epoch + 1)
}

/// A page of the children below `head`, from `first` on.
pub(super) fn records_from(
    node: &NodeCore,
    parent: GroupId,
    head: &[u8],
    first: &[u8],
) -> Result<Vec<ChildRecord>, Failure> {
    let question = Order::new("_CHILDREN", head).bytes(first.to_vec());
    let question = question.number(LOCATED_MAX as u64).into_command();
    let records = match order::run(node, parent, &question)? {
        Reply::Bulk(Some(page)) => ChildRecord::decode_page(&page).ok(),
        _ => None,
    };
    records.ok_or_else(|| Failure::Refused("ERR unexpected reply from a group".to_owned()))
}

/// The first string behind all that begin with `head`, if there is one.
fn end_of(head: &[u8]) -> Option<Vec<u8>> {
    let last = head.iter().rposition(|it| *it < u8::MAX)?;
    Some([&head[..last], &[head[last] + 1]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_child_below_the_floor_with_no_record_or_a_later_one_is_obsolete() {
        let record = |child: &str, epoch| ChildRecord {
            child: child.into(),
            epoch,
            group: GroupId(1),
        };
        let records = [
            record("arriving", 8),
            record("left", 11),
            record("same", 10),
            record("taken", 50),
        ];
        let obsolete = |floor| {
            let names = ["arriving", "gone", "left", "same", "taken"].into_iter();
            Vec::from_iter(names.filter(|it| is_obsolete((it.as_bytes(), 10), &records, floor)))
        };
        assert_eq!(obsolete(100), ["gone", "taken"]);
        assert_eq!(obsolete(10), [""; 0]);
    }

    #[test]
    fn the_end_of_a_head_follows_all_its_children() {
        assert_eq!(end_of(b"room:"), Some(b"room;".to_vec()));
        assert_eq!(end_of(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(end_of(b""), None);
    }
}

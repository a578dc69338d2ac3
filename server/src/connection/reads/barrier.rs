//! Barriers: linearizable reads without keys, which bring this node's replica of a group up to date.
//! The connections of a thread share them.
//!
//! Invariant: nobody joins a barrier after it was submitted.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bailiwick_frame::RequestBuf;
use bailiwick_replication::GroupId;
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::connection::routing::ask::ask_group;
use crate::worker::Worker;

/// Time after which a barrier fails. Its requests have their whole timeout still ahead of them.
const LONGEST_BARRIER: Duration = Duration::from_millis(250);

thread_local! {
    static UNSUBMITTED: RefCell<BTreeMap<GroupId, watch::Receiver<u64>>> = RefCell::default();
}

/// Joins the next barrier of a group. The result changes to an index that covers all entries decided
/// by now, or else is closed. `None` for a far group, where a wasted round trip costs too much.
pub(super) fn join(worker: &Rc<Worker>, group: GroupId) -> Option<watch::Receiver<u64>> {
    let next = UNSUBMITTED.with_borrow(|it| it.get(&group).cloned());
    if next.is_some() || !worker.node.core.is_in_region(group) {
        return next;
    }
    let (worker, (sender, passed)) = (worker.clone(), watch::channel(0));
    UNSUBMITTED.with_borrow_mut(|it| it.insert(group, passed.clone()));
    spawn_local(async move {
        UNSUBMITTED.with_borrow_mut(|it| it.remove(&group));
        let asked = timeout(LONGEST_BARRIER, read_index(&worker, group)).await;
        if let Ok(Some(index)) = asked {
            sender.send_replace(index);
        }
    });
    Some(passed)
}

async fn read_index(worker: &Rc<Worker>, group: GroupId) -> Option<u64> {
    let read = RequestBuf::of([&b"_COPIES"[..]]);
    let answered = ask_group(worker, group, &read).await;
    // It begins with the last entry of the replica that has answered, which may be on another node.
    let numbers = answered.outcome.replies.strip_prefix(b"$16\r\n")?;
    numbers.first_chunk().copied().map(u64::from_le_bytes)
}

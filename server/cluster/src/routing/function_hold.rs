//! [`FunctionHold`]: makes a change of libraries take effect in all groups at one moment.
//!
//! *Invariant: from before the root group changes until it has the change itself, a held group runs no
//! function.* So no call runs the previous code after another has run the new one. A group that does
//! not answer is left out, and a hold lapses, so that no failure stops the functions of healthy groups.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bailiwick_authority::transactions::{
    HELD_FUNCTIONS, Priority, TransactionId, TransactionPart, Verdict,
};
use bailiwick_frame::RequestBuf;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::PartCommand;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::internal_request::{self, SentRequest};
use crate::node_core::NodeCore;

/// Time after which a group that has not answered is left out.
const SILENCE: Duration = Duration::from_millis(1500);
/// Time after which a hold lapses.
const DURATION_MS: u64 = 2500;
/// Maximum pause between two holds of a node.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Numbers the holds of this process.
static HOLDS: AtomicU64 = AtomicU64::new(0);

/// Lets the holds of a node follow each other with pauses. It has the time at which the next may begin.
#[derive(Default)]
pub struct HoldTurns(Arc<Mutex<Option<Instant>>>);

/// The right to begin a hold.
pub struct HoldTurn(OwnedMutexGuard<Option<Instant>>);

impl HoldTurns {
    /// Waits for the earlier holds, and for the pause after them.
    pub async fn next(&self) -> HoldTurn {
        let mut earliest = self.0.clone().lock_owned().await;
        if let Some(earliest) = earliest.take() {
            tokio::time::sleep_until(earliest.into()).await;
        }
        HoldTurn(earliest)
    }
}

/// The hold of one change. It ends when this is dropped.
pub struct FunctionHold {
    node: Arc<NodeCore>,
    priority: Priority,
    groups: RefCell<BTreeSet<GroupId>>,
    since: Instant,
    turn: HoldTurn,
}

impl FunctionHold {
    /// Whether changes take holds. Calls must not wait for another region.
    #[must_use]
    pub fn is_used(node: &NodeCore) -> bool {
        node.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
            && node.host().is_some_and(|host| {
                let cluster = host.cluster();
                cluster
                    .nodes
                    .iter()
                    .all(|it| it.region == cluster.nodes[0].region)
            })
    }

    /// Holds the functions of all groups that answer, except the root group. `None` if that one does not
    /// answer. Blocks.
    #[must_use]
    pub fn begin(node: &Arc<NodeCore>, turn: HoldTurn) -> Option<Self> {
        let host = node.host()?;
        let began = Instant::now();
        let mut groups = node.confirm_groups(|| began.elapsed() > SILENCE).ok()?;
        groups.retain(|it| *it != ROOT_GROUP && !node.is_out_of_reach(*it));
        // A read comes first, so that no group is held during the wait for a hung one.
        let groups = answering(node, &groups, &RequestBuf::of([&b"_DELETEDAT"[..], b""]));
        let priority = Priority {
            // As the youngest reservation, it delays no transaction that locks whole groups.
            since_us: u64::MAX,
            first: TransactionId {
                node: host.me().node.0,
                incarnation: host.incarnation(),
                number: HOLDS.fetch_add(1, Ordering::Relaxed),
            },
        };
        let part = TransactionPart {
            priority,
            patience_ms: DURATION_MS,
            ..TransactionPart::default()
        };
        let words = RequestBuf::of([
            PartCommand::Hold.name(),
            &part.encode(),
            b"0",
            HELD_FUNCTIONS,
        ]);
        let since = Instant::now();
        let held = answering(node, &groups, &words);
        for silent in groups.difference(&held) {
            end_hold(node, *silent, priority);
        }
        Some(Self {
            node: node.clone(),
            priority,
            groups: RefCell::new(held),
            since,
            turn,
        })
    }

    /// The groups that are still held.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.groups.borrow().iter().copied().collect()
    }

    /// Lets a group run functions again.
    pub(super) fn release(&self, group: GroupId) {
        if self.groups.borrow_mut().remove(&group) {
            end_hold(&self.node, group, self.priority);
        }
    }
}

impl Drop for FunctionHold {
    fn drop(&mut self) {
        for group in self.groups() {
            self.release(group);
        }
        // This leaves time for calls, even if all nodes keep changing libraries.
        let nodes = self.node.host().map_or(1, |it| it.cluster().nodes.len()) as u32;
        let pause = self.since.elapsed() * (2 * nodes - 1);
        *self.turn.0 = Some(Instant::now() + pause.min(LONGEST_PAUSE));
    }
}

fn end_hold(node: &NodeCore, group: GroupId, priority: Priority) {
    let (no_attempt, verdict) = (
        TransactionId::default().to_string(),
        Verdict::Abort(priority),
    );
    let words: [&[u8]; 3] = [b"_RELEASE", no_attempt.as_bytes(), &verdict.encode()];
    drop(internal_request::send(node, group, &words));
}

fn send(node: &NodeCore, group: GroupId, words: &RequestBuf) -> SentRequest {
    internal_request::send(node, group, &Vec::from_iter(words.get(0).iter()))
}

/// Sends a request to these groups, and returns those that execute it in time.
fn answering(node: &NodeCore, groups: &BTreeSet<GroupId>, words: &RequestBuf) -> BTreeSet<GroupId> {
    let began = Instant::now();
    let sent = Vec::from_iter(groups.iter().map(|it| (*it, send(node, *it, words))));
    let answered = sent.into_iter().filter_map(|(group, sent)| {
        let answer = sent.wait_unless(|| began.elapsed() > SILENCE);
        answer.is_ok().then_some(group)
    });
    answered.collect()
}

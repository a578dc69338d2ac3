//! [`Duplicates`]: tells a restart of a peer from a second process with its identity. No I/O, no clock.
//!
//! A snapshot of a data directory has the node's number and key, and starts with a higher
//! incarnation, exactly like the original after a restart. Only the original can show the
//! difference, by still answering.
//!
//! **Invariant: no process replaces one whose link is up.** A process that ends closes its links, so
//! a restart does not wait. After a power cut, the new process waits until the old link times out.

use std::collections::VecDeque;
use std::time::Instant;

use bailiwick_frame::KnownError;

use super::handshake::Verdict;
use super::types::Hello;

/// Maximum number of other processes that are remembered for one peer.
const CLAIMANTS_MAX: usize = 8;

/// The end of the reason with which a copy is refused.
const IS_COPY: &str = "is already running, and this process has a copy of its data directory";

/// The processes that have claimed to be a peer while another one was linked.
#[derive(Default)]
pub(super) struct Duplicates {
    claimants: VecDeque<Claimant>,
    /// When the last probe that the peer has answered was sent.
    alive_at: Option<Instant>,
}

struct Claimant {
    hello: Hello,
    since: Instant,
    /// True if it is known to have run at the same time as its original.
    is_copy: bool,
}

impl Duplicates {
    /// Notes that the linked process has answered a probe that was sent at this time.
    pub(super) fn note_alive(&mut self, probed_at: Instant) {
        self.alive_at = self.alive_at.max(Some(probed_at));
    }

    /// Decides about a process, given the one whose link is up.
    pub(super) fn judge(&mut self, hello: &Hello, linked: Option<Hello>, now: Instant) -> Verdict {
        let node = hello.node;
        let rival = linked.filter(|it| !is_same_process(it, hello));
        let known = self
            .claimants
            .iter_mut()
            .find(|it| is_same_process(&it.hello, hello));
        let refuse_copy = || Verdict::Refused(format!("node {node} {IS_COPY}"));
        match (known, rival) {
            // A copy must not get in when the original restarts.
            (Some(known), _) if known.is_copy => return refuse_copy(),
            (_, None) => return Verdict::Accepted,
            (Some(known), Some(rival)) if self.alive_at > Some(known.since) => {
                known.is_copy = rival.disk == hello.disk;
                return match known.is_copy {
                    true => refuse_copy(),
                    false => Verdict::Refused(format!(
                        "node {node} is already running with another data directory"
                    )),
                };
            }
            (Some(_), Some(_)) => {}
            (None, Some(_)) => {
                self.claimants.truncate(CLAIMANTS_MAX - 1);
                self.claimants.push_front(Claimant {
                    hello: *hello,
                    since: now,
                    is_copy: false,
                });
            }
        }
        Verdict::Later(format!("another process of node {node} is still linked"))
    }
}

/// Whether a peer refuses a link because this process is a copy of a running node.
#[must_use]
pub fn is_refused_as_copy(reason: &str) -> bool {
    KnownError::CopyOfRunningNode.matches(reason)
}

fn is_same_process(one: &Hello, other: &Hello) -> bool {
    (one.disk, one.incarnation) == (other.disk, other.incarnation)
}

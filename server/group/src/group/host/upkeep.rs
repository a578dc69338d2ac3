//! The two threads that look after all groups of a node: one sends the heartbeats of those that are
//! quiet, and one watches their replicas (`scheduler`).
//!
//! Heartbeats of other nodes are answered on the thread of the links. So no replica, script or disk
//! can hold them up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_replication::NodeId;
use bailiwick_replication::link::Frame;
use bailiwick_runtime::{NextTurn, Task, Wait, ticks};

use super::Host;
use crate::group::clock::boot_ns;
use crate::group::disk::stall::LOOK;
use crate::group::order::replica::inbox::Event;
use crate::service::Service;

/// Interval of both threads in a large cluster, on a node that is in no group.
const BYSTANDER_INTERVAL: Duration = Duration::from_secs(1);

impl Host {
    /// Starts the threads. They end by themselves, soon after the node.
    pub(super) fn start_upkeep(self: &Arc<Self>) {
        self.router.host.get_or_init(|| Arc::downgrade(self));
        self.repeat("heartbeats", |host| {
            let interval = host.send_heartbeats();
            // The other thread runs too rarely for this on an idle node.
            host.router.continuity.tick();
            NextTurn::After(ticks::until_next(interval))
        });
        // Turns can be due more often than looks, which are counted.
        let (mut looked_at, mut next_turns) = (Instant::now(), None);
        self.repeat("replica-watch", move |host| {
            if next_turns.is_none() || looked_at.elapsed() >= LOOK {
                looked_at = Instant::now();
                host.look_at_replicas();
            }
            next_turns = host.scheduler.give_due_turns();
            next_turns.map_or(NextTurn::Tick(LOOK), NextTurn::After)
        });
    }

    fn look_at_replicas(&self) {
        self.router.continuity.tick();
        ticks::note_elapsed(if self.is_bystander() {
            BYSTANDER_INTERVAL
        } else {
            LOOK
        });
        self.scheduler.look(&self.links, &self.wal);
    }

    fn repeat(
        self: &Arc<Self>,
        name: &'static str,
        mut turn: impl FnMut(&Self) -> NextTurn + Send + 'static,
    ) {
        let host = Arc::downgrade(self);
        // Groups hand over their leadership during the shutdown.
        Task::new(name).spawn_early(Wait::unlimited().despite_shutdown(), move || {
            let Some(host) = host
                .upgrade()
                .filter(|it| !it.is_closed.load(Ordering::Relaxed))
            else {
                return Ok(NextTurn::Never);
            };
            let next = turn(&host);
            Ok(if host.is_bystander() {
                NextTurn::After(BYSTANDER_INTERVAL)
            } else {
                next
            })
        });
    }

    fn is_bystander(&self) -> bool {
        !self.links.is_mesh() && !self.scheduler.has_member()
    }

    /// Returns the time until the next ones.
    fn send_heartbeats(&self) -> Duration {
        let beats = self.router.heartbeats.tick(boot_ns(), ticks::is_idle());
        let frames = beats.messages.into_iter().filter_map(|(to, payload)| {
            Some((
                self.linked(to)?.session,
                to,
                Service::Heartbeat.frame(payload),
            ))
        });
        self.links.send_directly(frames);
        for group in beats.alarmed {
            self.router.push(group, Event::Look);
        }
        Duration::from_nanos(beats.pause_ns)
    }

    /// Handles a frame of [`Service::Heartbeat`].
    pub(super) fn take_heartbeat(&self, from: NodeId, frame: &Frame) {
        self.links.note_heartbeat(from);
        match self
            .router
            .heartbeats
            .receive(from, &frame.payload, boot_ns())
        {
            Ok(None) => {}
            Ok(Some(echo)) => {
                self.links.send(from, Service::Heartbeat.frame(echo));
            }
            Err(error) => {
                tracing::error!(peer = from.0, %error, "malformed heartbeat; closing the link");
                self.links.cut(from);
            }
        }
    }
}

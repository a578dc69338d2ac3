//! The two threads that look after all groups of a node: one sends the heartbeats of those that are
//! quiet, and one watches their replicas (`scheduler`).
//!
//! Heartbeats of other nodes are answered on the thread of the links. So no replica, script or disk
//! can hold them up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use bailiwick_replication::NodeId;
use bailiwick_replication::link::Frame;
use bailiwick_runtime::threads;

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
        let interval = Duration::from_nanos(self.router.heartbeats.interval_ns());
        self.repeat("heartbeats", interval, Self::send_heartbeats);
        self.repeat("replica-watch", LOOK, |host| {
            host.router.continuity.tick();
            host.scheduler.look(&host.links, &host.wal)
        });
    }

    fn repeat(self: &Arc<Self>, name: &str, interval: Duration, work: fn(&Self)) {
        let host = Arc::downgrade(self);
        drop(threads::spawn_early(name, move || {
            while let Some(host) = host
                .upgrade()
                .filter(|it| !it.is_closed.load(Ordering::Relaxed))
            {
                work(&host);
                let is_bystander = !host.links.is_mesh() && !host.scheduler.has_member();
                drop(host);
                thread::sleep(if is_bystander {
                    BYSTANDER_INTERVAL
                } else {
                    interval
                });
            }
        }));
    }

    fn send_heartbeats(&self) {
        let beats = self.router.heartbeats.tick(boot_ns());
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
    }

    /// Handles a frame of [`Service::Heartbeat`].
    pub(super) fn take_heartbeat(&self, from: NodeId, frame: &Frame) {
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

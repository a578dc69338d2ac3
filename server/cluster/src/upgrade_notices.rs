//! [`UpgradeNotices`]: what nodes tell each other about the upgrade of their cluster.
//!
//! ```text
//! notice = wants answer u8 | cluster's level u8 | uptime in ms u64 | upgrade-finish-after in s u64
//! ```
//!
//! A node sends one when a link comes up, to all linked nodes when its level or setting changes, before
//! the cluster's tables, and as an answer.
//! So a higher level floods the cluster. Notices go to nodes of level 7 and above.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bailiwick_group::group::{ClusterLevel, Host};
use bailiwick_group::service::Service;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::link::Hello;
use bailiwick_replication::{Feature, Level, NodeId};
use parking_lot::Mutex;

/// The part of a node in deciding when an upgrade finishes by itself.
#[derive(Clone, Copy, Debug)]
pub struct FinishTimer {
    /// Time since the node's start, in which it has certainly run this build.
    pub uptime: Duration,
    /// `None` for never.
    pub finish_after: Option<Duration>,
}

struct Heard {
    at: Instant,
    session: u64,
    timer: FinishTimer,
}

/// Sends this node's notices, and keeps the latest of each other node.
pub struct UpgradeNotices {
    pub level: Arc<ClusterLevel>,
    started: Instant,
    finish_after_s: AtomicU64,
    /// The level and setting that all linked nodes were told.
    told: Mutex<(Level, u64)>,
    heard: Mutex<BTreeMap<NodeId, Heard>>,
}

impl UpgradeNotices {
    pub(crate) fn new(level: Arc<ClusterLevel>) -> Self {
        Self {
            told: Mutex::new((level.get(), 0)),
            level,
            started: Instant::now(),
            finish_after_s: AtomicU64::new(0),
            heard: Mutex::default(),
        }
    }

    /// Sets `upgrade-finish-after`; 0 for never.
    pub fn set_finish_after(&self, seconds: u64) {
        self.finish_after_s.store(seconds, Ordering::Relaxed);
    }

    /// This node's timer for finishing the upgrade.
    pub fn own(&self) -> FinishTimer {
        timer(
            self.started.elapsed(),
            self.finish_after_s.load(Ordering::Relaxed),
        )
    }

    /// What a node has said on its present link, unless that was before `since`.
    pub fn of(&self, hello: &Hello, since: Option<Instant>) -> Option<FinishTimer> {
        let heard = self.heard.lock();
        let heard = heard.get(&hello.node)?;
        (heard.session == hello.session && Some(heard.at) >= since).then(|| FinishTimer {
            uptime: heard.timer.uptime.saturating_add(heard.at.elapsed()),
            ..heard.timer
        })
    }

    /// Sends a notice to a linked node, if it knows them.
    pub fn tell(&self, host: &Host, to: &Hello, wants_answer: bool) {
        if to.level.has(Feature::UPGRADE_NOTICES) {
            let mut notice = vec![wants_answer.into(), self.level.get().0];
            notice.extend((self.started.elapsed().as_millis() as u64).to_le_bytes());
            notice.extend(self.finish_after_s.load(Ordering::Relaxed).to_le_bytes());
            host.links()
                .send(to.node, Service::Upgrade.frame(notice.into()));
        }
    }

    /// Tells all linked nodes what has changed.
    pub fn spread(&self, host: &Host) {
        let mut told = self.told.lock();
        let now = (
            self.level.get(),
            self.finish_after_s.load(Ordering::Relaxed),
        );
        if std::mem::replace(&mut *told, now) != now {
            for hello in host.all_linked() {
                self.tell(host, &hello, false);
            }
        }
    }

    /// Handles a notice of another node.
    pub(crate) fn receive(&self, host: &Host, from: NodeId, payload: &[u8]) {
        let (Some(hello), Some((wants_answer, level, timer))) =
            (host.linked(from), decode(payload))
        else {
            return;
        };
        self.level.raise(level);
        let heard = Heard {
            at: Instant::now(),
            session: hello.session,
            timer,
        };
        self.heard.lock().insert(from, heard);
        if wants_answer {
            self.tell(host, &hello, false);
        }
    }
}

fn timer(uptime: Duration, finish_after_s: u64) -> FinishTimer {
    FinishTimer {
        uptime,
        finish_after: (finish_after_s > 0).then(|| Duration::from_secs(finish_after_s)),
    }
}

/// Later builds may append fields.
fn decode(payload: &[u8]) -> Option<(bool, Level, FinishTimer)> {
    let mut reader = Reader::new(payload);
    let [wants_answer, level] = reader.array().ok()?;
    let mut number = || reader.array().ok().map(u64::from_le_bytes);
    let timer = timer(Duration::from_millis(number()?), number()?);
    Some((wants_answer != 0, Level(level), timer))
}

//! [`Ownership`]: keeps a copy of a node from taking over the backup of its original.
//!
//! A copy of a data directory has the same database id and the same log, so only the activity of
//! the original tells them apart. Each head therefore has a [`HeadClaim`] of its uploader. The uploader
//! of the latest head is the *owner* of the stream. It is *foreign* unless it has used this very
//! data directory, or this node knows it as another node of its cluster.
//!
//! **Invariant: an upload replaces a foreign owner only after its head has stopped advancing, and
//! never writes to a generation that such an owner may still continue.** If the two turn out to have
//! different data, a [`Fork`] records that.

use std::sync::Arc;
use std::time::Duration;

use super::{IDLE_REST, StreamSource, Uploaders};
use crate::error::Error;
use crate::fork::Fork;
use crate::generation::{Generation, update_head};
use crate::layout::{Head, HeadClaim, Predecessor, StreamId};
use crate::moment::Moment;
use crate::repository::Repository;
use crate::tenure::Tenures;

/// Time by which an owner may be late before it counts as gone.
const SILENCE: Duration = Duration::from_secs(5);
/// The same for an owner that was seen running, which may be restarting.
const RIVAL_SILENCE: Duration = Duration::from_secs(15);
/// The wait after a clean shutdown, so that the original wins if it starts together with a copy.
const FINAL_SILENCE: Duration = Duration::from_secs(3);
/// The age of a head shortens the wait only beyond this, because clocks differ.
const CLOCK_ERROR: Duration = Duration::from_secs(60);
/// Interval at which an owner checks that it still is one.
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// Number of the newest generations whose heads are read.
pub(super) const RECENT_GENERATIONS: usize = 8;
/// A process that has ended may still have had one request in flight.
const ADVANCES_OF_A_RIVAL: u32 = 2;

/// What one upload knows about the owner of its stream.
pub(super) struct Ownership {
    uploaders: Arc<dyn Uploaders>,
    /// The setting `backup-interval`.
    pub(super) interval: Duration,
    /// True if the node is shutting down.
    pub(super) is_final: bool,
    /// The last fork of the stream that the target records.
    pub(super) fork: Option<Fork>,
    /// When this upload last wrote a head; `None` unless it is the owner.
    pub(super) written: Option<Moment>,
    /// The shortest pause that its head in the target may announce.
    pub(super) rest: Duration,
    /// True if the target has changed unexpectedly.
    pub(super) is_in_doubt: bool,
    /// True if the latest head was that of a generation that can be restored.
    pub(super) has_predecessor: bool,
    /// The latest head that this upload has made, or has found when it became the owner.
    latest: Option<Head>,
    checked: Moment,
    watched: Option<WatchedOwner>,
    replaced: Option<Predecessor>,
    /// When this upload first looked for the owner.
    started: Option<Moment>,
    tenures: Tenures,
}

/// A foreign owner.
struct WatchedOwner {
    head: Head,
    /// By [`Head::uptime`].
    unchanged_since: Moment,
    /// The age of the head at that time.
    age: Duration,
    advances: u32,
    /// This node's last entry when the owner was first seen.
    first_index: u64,
    /// True if a fork has been written, which the operator may have removed since.
    is_recorded: bool,
}

impl Ownership {
    pub(super) fn new(uploaders: Arc<dyn Uploaders>) -> Self {
        Self {
            uploaders,
            interval: Duration::ZERO,
            is_final: false,
            fork: None,
            written: None,
            rest: Duration::ZERO,
            is_in_doubt: false,
            has_predecessor: false,
            latest: None,
            checked: Moment(0),
            watched: None,
            replaced: None,
            started: None,
            tenures: Tenures::default(),
        }
    }

    /// Whether the upload may write. `own` is the head that it would write.
    pub(super) fn acquire(
        &mut self,
        repository: &Repository,
        stream: StreamId,
        source: &mut dyn StreamSource,
        own: &Head,
    ) -> Result<bool, Error> {
        self.started.get_or_insert(own.sealed);
        self.fork = Fork::read_all(repository)?
            .into_iter()
            .rfind(|it| it.stream == stream);
        let latest = self.latest_head(repository, stream)?;
        self.has_predecessor = latest.as_ref().is_some_and(|it| it.has_snapshot);
        let may_write = match latest.clone() {
            Some(head)
                if !self
                    .uploaders
                    .knows(head.mark.as_ref().map(|it| &it.uploader)) =>
            {
                self.await_silence(repository, stream, source, own, head)?
            }
            head => {
                self.watched = None;
                self.replaced = head.and_then(|it| it.mark?.replaced);
                true
            }
        };
        if may_write && self.written.is_none() {
            let mark = latest.as_ref().and_then(|it| it.mark.as_ref());
            self.tenures = mark.map(|it| it.tenures.clone()).unwrap_or_default();
            self.latest = latest;
        }
        match may_write {
            true => (self.checked, self.is_in_doubt) = (own.sealed, false),
            false => self.written = None,
        }
        Ok(may_write)
    }

    /// Makes a head continue the moments and the clock history of the one before it.
    pub(super) fn succeed(
        &mut self,
        source: &mut dyn StreamSource,
        mut head: Head,
    ) -> Result<Head, Error> {
        if let Some(latest) = self.latest.as_ref().filter(|it| it.sealed > Moment(0)) {
            // No log has the moments of an idle time, so a restart may have forgotten them.
            if head.sealed < latest.sealed {
                head = source.seal(Moment(latest.sealed.0 + 1))?;
            }
            let sample = std::mem::replace(&mut head.clocks, latest.clocks.clone()).last_sample();
            let elapsed_ms = head.boot_ms.zip(latest.boot_ms).map(|it| it.0 - it.1);
            head.clocks
                .add_sample(latest.sealed, head.sealed, sample, elapsed_ms);
        }
        self.latest = Some(head.clone());
        Ok(head)
    }

    /// Whether this upload has written so regularly that nobody can have replaced it.
    pub(super) fn is_punctual(&self, now: Moment) -> bool {
        let longest = self.rest + 2 * self.interval + SILENCE / 2;
        self.written.is_some_and(|it| now.since(it) < longest)
    }

    /// Whether the upload may write without reading heads. A dormant one adds nothing to its log,
    /// so it cannot mix two histories, and leaves the periodic check to its node's scan.
    pub(super) fn is_certain(&self, now: Moment, is_dormant: bool) -> bool {
        let is_checked = is_dormant || now.since(self.checked) < CHECK_EVERY;
        self.is_punctual(now) && is_checked && !self.is_in_doubt
    }

    /// The name of a foreign owner that is known to run at the same time as this node.
    pub(super) fn rival(&self) -> Option<String> {
        let watched = self
            .watched
            .as_ref()
            .filter(|it| it.is_rival() && self.written.is_none())?;
        Some(name_of(&watched.head))
    }

    /// Whether the latest head is that of a foreign owner.
    pub(super) fn is_waiting(&self) -> bool {
        self.watched.is_some() && self.written.is_none()
    }

    /// Whether the previous owner was seen running beside this node.
    pub(super) fn is_contested(&self) -> bool {
        self.watched.as_ref().is_some_and(WatchedOwner::is_rival)
    }

    /// Earlier moments are those of a replaced owner, which lacks what a copy has written meanwhile.
    pub(super) fn first_own_moment(&self) -> Moment {
        let replaced = self.replaced.as_ref().filter(|_| self.has_predecessor);
        replaced.map_or(Moment(0), |it| Moment(it.until.0 + 1))
    }

    /// Whether nobody with other data can add to the generation that has this head.
    pub(super) fn may_continue(&self, head: &Head) -> bool {
        let is_contested = self.is_contested();
        match &head.mark {
            Some(mark) => {
                self.uploaders.knows(Some(&mark.uploader)) || mark.is_final && !is_contested
            }
            None => !is_contested,
        }
    }

    /// The mark for the next head.
    pub(super) fn mark(&mut self, sealed: Moment, rest: Duration) -> HeadClaim {
        let (uploader, mut directories) = (self.uploaders.own(), self.uploaders.root_directories());
        directories.insert((uploader.node, uploader.directory));
        self.tenures
            .add(self.started.unwrap_or(sealed), sealed, directories);
        HeadClaim {
            uploader,
            interval_ms: self.interval.as_millis() as u64,
            rest_ms: rest.as_millis() as u64,
            is_final: self.is_final,
            replaced: self.replaced.clone(),
            tenures: self.tenures.clone(),
        }
    }

    fn latest_head(
        &self,
        repository: &Repository,
        stream: StreamId,
    ) -> Result<Option<Head>, Error> {
        let (mut heads, node_heads) = (Vec::new(), repository.node_heads()?);
        for folder in Generation::folders(repository, stream)?
            .iter()
            .rev()
            .take(RECENT_GENERATIONS)
        {
            let mut head = match repository.find_json::<Head>(&format!("{folder}/head")) {
                // A running owner soon replaces a damaged head.
                Err(error) if error.is_damage() => Head::default(),
                head => head?.unwrap_or_default(),
            };
            update_head(&mut head, folder, &node_heads);
            heads.extend((head != Head::default()).then_some(head));
        }
        // A head without a mark may also be a single backup by an earlier version of the tool.
        heads.retain(|it| !it.is_single && (it.mark.is_some() || self.written.is_none()));
        Ok(heads.into_iter().max_by_key(|it| it.sealed))
    }

    /// Takes the latest head of a foreign owner. True once it has stayed the same for long enough.
    fn await_silence(
        &mut self,
        repository: &Repository,
        stream: StreamId,
        source: &mut dyn StreamSource,
        own: &Head,
        head: Head,
    ) -> Result<bool, Error> {
        // This node must have all that another member had when it wrote the head.
        let present = source.seal(Moment(0))?;
        let watched = self.watched.get_or_insert_with(|| WatchedOwner {
            head: head.clone(),
            unchanged_since: present.uptime(),
            age: present.sealed.since(head.sealed),
            advances: 0,
            first_index: own.index,
            is_recorded: false,
        });
        if watched.head != head {
            // The heads of an idle owner are rare, and one that comes this late was not in flight.
            let is_late = !watched.head.rest().is_zero()
                && present.uptime().since(watched.unchanged_since) > SILENCE;
            let weight = if is_late { ADVANCES_OF_A_RIVAL } else { 1 };
            watched.advances = watched.advances.saturating_add(weight);
            (watched.head, watched.unchanged_since) = (head.clone(), present.uptime());
            watched.age = Duration::ZERO;
        }
        let uploader = self.uploaders.own();
        let is_gone = watched.is_gone(own.uptime(), self.interval);
        let displaced = head.mark.as_ref().and_then(|it| it.replaced.as_ref());
        let displaced = displaced.filter(|it| self.uploaders.knows(Some(&it.uploader)));
        let fork = |earlier, until: Moment, later| Fork {
            stream,
            title: own.title.clone(),
            earlier,
            until,
            lead_ms: until.0 - head.clocks.wall(until).0,
            later,
        };
        let fork = match displaced {
            _ if !watched.has_other_history(stream, uploader.node, source, &present) => None,
            _ if is_gone && self.written.is_none() => {
                Some(fork(name_of(&head), head.sealed, uploader.name))
            }
            // The owner could not know that this node would come back.
            Some(it) if !watched.is_recorded => {
                Some(fork(it.uploader.name.clone(), it.until, name_of(&head)))
            }
            _ => None,
        };
        if let Some(fork) = fork {
            fork.write(repository)?;
            (self.fork, watched.is_recorded) = (Some(fork), true);
        }
        if is_gone {
            self.replaced = head.mark.map(|it| Predecessor {
                uploader: it.uploader,
                until: head.sealed,
            });
        }
        Ok(is_gone)
    }
}

impl WatchedOwner {
    fn is_rival(&self) -> bool {
        self.advances >= ADVANCES_OF_A_RIVAL
    }

    fn is_gone(&self, now: Moment, own_interval: Duration) -> bool {
        let mark = self.head.mark.as_ref();
        // An upload may leave out every second interval.
        let period = self.head.rest()
            + 2 * mark.map_or(own_interval, |it| Duration::from_millis(it.interval_ms));
        let elapsed = self.age.saturating_sub(CLOCK_ERROR);
        let next_due = period.saturating_sub(elapsed);
        let patience = match mark {
            // Its node head is lost, and may have announced a rest.
            _ if self.head.is_stub => period + IDLE_REST + RIVAL_SILENCE,
            _ if self.is_rival() => period + RIVAL_SILENCE,
            Some(mark) if mark.is_final => FINAL_SILENCE,
            _ => next_due + SILENCE,
        };
        now.since(self.unchanged_since) >= patience
    }

    /// Whether it cannot be an earlier run of this node, or a member that is merely out of reach.
    fn has_other_history(
        &self,
        stream: StreamId,
        node: u64,
        source: &mut dyn StreamSource,
        own: &Head,
    ) -> bool {
        let head = &self.head;
        let is_same_node = head
            .mark
            .as_ref()
            .is_some_and(|it| it.uploader.node == node);
        if self.is_rival() && (is_same_node || head.index < self.first_index) {
            return true;
        }
        // The stream of an open prefix counts from 0 at each start.
        matches!(stream, StreamId::Group(_))
            && head.index > 0
            && (head.index > own.index
                || source
                    .time_of(head.index)
                    .is_some_and(|it| it != head.time_ms))
    }
}

fn name_of(head: &Head) -> String {
    match &head.mark {
        Some(mark) => mark.uploader.name.clone(),
        None => "a node of an earlier version".to_owned(),
    }
}

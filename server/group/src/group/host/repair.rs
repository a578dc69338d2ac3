//! A member that finds damage at its start sets its data aside, and fetches it from the others.
//!
//! *Invariant: it gives up a group only after hearing from so many other members with intact data
//! that every majority includes one of them.* Otherwise the start fails and the files stay, so the
//! same accident on several nodes loses nothing.
//!
//! No message is needed to ask. A replica introduces itself on each new link once it has loaded its
//! data, and one that is healing keeps asking for logs.

use std::time::{Duration, Instant};

use bailiwick_directory::node_key::NodeKey;
use bailiwick_replication::consensus::{Configuration, Member as MemberId, Meta, Replica};
use bailiwick_replication::link::Links;
use bailiwick_replication::net::ListeningPort;
use bailiwick_replication::{DataDir, Error, GroupId, LogRebuild, Wal, WalOptions};
use bailiwick_runtime::{rare, wait};

use super::{FrameRouter, Host, HostConfig, incarnation, start_links};
use crate::group::RecoverError;
use crate::group::checkpoint::recovery::report_cuts;

/// Maximum wait for the other members.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);
/// Ticks in which a healing member asks several times.
const LISTENING_TICKS: u64 = 20;

/// Opens the log, and replaces it if it is damaged and the other members can do without it. That
/// binds the peer port, which is then left in `listener`.
pub(super) fn open_log(
    data: &DataDir,
    config: &HostConfig,
    key: &NodeKey,
    listener: &mut Option<ListeningPort>,
) -> Result<Wal, RecoverError> {
    let options = WalOptions {
        reserve_bytes: config.reserve_bytes,
        ..WalOptions::default()
    };
    let (wal, recovery) = match Wal::open(data, options.clone()) {
        Err(damage @ Error::Damaged { .. }) => {
            rebuild_log(data, config, key, listener, damage)?;
            Wal::open(data, options)?
        }
        opened => opened?,
    };
    report_cuts(&recovery);
    Ok(wal)
}

fn rebuild_log(
    data: &DataDir,
    config: &HostConfig,
    key: &NodeKey,
    listener: &mut Option<ListeningPort>,
    damage: Error,
) -> Result<(), RecoverError> {
    let me = MemberId {
        node: config.node,
        disk: data.identity().disk_id(),
    };
    let Some(rebuild) = LogRebuild::plan(data, me) else {
        return Err(damage.into());
    };
    tracing::error!(error = %damage, "the log is damaged; looking for other members with its data");
    // Both sets of links use one socket, since a port is not free as soon as its links are closed.
    if listener.is_none() {
        let own = config.cluster.node(me.node);
        *listener = own.and_then(|own| own.peer_listener().listen().ok());
    }
    let shared_listener = listener.as_ref().and_then(|it| it.try_clone().ok());
    let router = FrameRouter::new(data, config, false);
    let incarnation = incarnation::begin(data)?;
    let links = start_links(
        config,
        (me, incarnation),
        key,
        router.clone(),
        shared_listener,
    )?;
    let groups: Vec<_> = rebuild.groups().collect();
    let has_sources = router.await_sources(&links, config, &groups);
    links.close();
    if !has_sources {
        return Err(damage.into());
    }
    let kept = rebuild.run()?;
    rare::mark("damaged-log-replaced");
    tracing::warn!(path = %kept.display(), "the damaged log was set aside; fetching all groups from their other members");
    Ok(())
}

impl Host {
    /// Discards the log of a group that cannot be loaded, and returns its new record. Fails with
    /// `error` unless that is damage which the other members can make up for. Blocks.
    pub(in crate::group) fn give_up_damaged(
        &self,
        group: GroupId,
        meta: &Meta,
        error: RecoverError,
    ) -> Result<Meta, RecoverError> {
        let Some(anew) = meta.for_refetch().filter(|_| error.is_damage_of_group()) else {
            return Err(error);
        };
        tracing::error!(%group, %error, "files of a group are damaged; looking for other members with its data");
        let groups = [(group, meta.configuration())];
        if !self
            .router
            .await_sources(&self.links, &self.config, &groups)
        {
            return Err(error);
        }
        self.wal.begin_anew(group, &anew.encode())?;
        Ok(anew)
    }
}

impl FrameRouter {
    /// Waits until each of these groups, which this node has not loaded, has enough members with
    /// intact data; false if that takes too long.
    fn await_sources(
        &self,
        links: &Links,
        config: &HostConfig,
        groups: &[(GroupId, &Configuration)],
    ) -> bool {
        // A lease that this node has granted and forgotten runs out meanwhile, too.
        let listening_ns = (LISTENING_TICKS * config.timing.tick_ns).max(config.timing.lease_ns);
        let began = Instant::now();
        let mut lacked_at = began;
        loop {
            let members = groups.iter().flat_map(|(_, it)| &it.members);
            for other in members.filter(|member| member.node != config.node) {
                links.need(other.node);
            }
            match groups
                .iter()
                .find(|(group, it)| !self.has_sources(*group, it))
            {
                Some((group, _)) if began.elapsed() >= PATIENCE => {
                    tracing::error!(%group, "too few other members with intact data are reachable; start them, and then this node again");
                    return false;
                }
                Some(_) => lacked_at = Instant::now(),
                None if lacked_at.elapsed() >= Duration::from_nanos(listening_ns) => return true,
                None => {}
            }
            if !wait::pause(POLL) {
                return false;
            }
        }
    }

    fn has_sources(&self, group: GroupId, configuration: &Configuration) -> bool {
        let table = self.table.read();
        let is_source = |member: &&MemberId| {
            let held = table.held.frames.iter();
            let mut frames = held
                .filter(|(from, of, _)| (*from, *of) == (member.node, group))
                .flat_map(|(.., frames)| frames);
            let hello = table.up.get(&member.node);
            hello.is_some_and(|hello| hello.disk == member.disk)
                && frames
                    .clone()
                    .any(|frame| frame.configuration >= configuration.id)
                && !frames.any(|frame| Replica::is_healing_request(&frame.payload))
        };
        let members = &configuration.members;
        members.iter().filter(is_source).count() > members.len() - configuration.majority()
    }
}

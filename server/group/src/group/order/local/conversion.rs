//! Turns the group of a node that runs alone into its replica of a cluster's root group, while
//! clients use it.
//!
//! The *first member* keeps state and log, which get the record of a configuration with itself as
//! the only member. A node that *joins* must hold nothing, and discards both. Writes wait
//! meanwhile, and are then passed to the new engine.
//!
//! Invariant: the data directory belongs to the cluster from the moment that `IDENTITY` says so.
//! After a crash before that, the node runs alone with all its data: it ignores the record.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_replication::consensus::{Configuration, LogWrite, Meta};
use bailiwick_replication::{LogIndex, Membership};
use bailiwick_state_machine::state::State;

use crate::group::{Engine, Group, GroupConfig, GroupReplica, Host, stop_process};

impl Group {
    /// Checks that the node would lose nothing by joining a cluster.
    ///
    /// # Errors
    /// What it would lose.
    pub fn check_empty(&self) -> Result<(), String> {
        let state = self.state();
        let held = match state.keyspace.len() {
            0 if state.upstream.is_following() => "a master to follow",
            0 if state.scripts.library_count() > 0 => "functions",
            0 if !state.waiters.is_empty() || self.standby().is_in_use() => "blocked clients",
            0 => return Ok(()),
            _ => "keys",
        };
        Err(format!(
            "this node has {held}, and only an empty one can join a cluster; let the other nodes \
             join this one, or bring its data over with bailiwick export and import"
        ))
    }

    /// Makes this the root group's replica on `host`. `connect` is called once nothing can fail
    /// any more, before the first request reaches the replica.
    ///
    /// # Errors
    /// The disk is full, or a node that joins is not empty. It goes on alone.
    pub fn convert(&self, host: &Arc<Host>, connect: &mut dyn FnMut()) -> Result<(), String> {
        let Engine::Alone(alone) = self.engine() else {
            return Err("this node is part of a cluster already".to_owned());
        };
        let _no_checkpoint = self.checkpoints.writing.lock();
        let committer = self.lock_between_entries(alone);
        self.wal().has_room(0).map_err(|error| error.to_string())?;
        let (cluster, node_id) = (host.cluster(), host.me().node);
        let meta = match cluster.root().nodes == [node_id] {
            true => self.keep_log(host)?,
            false => self.discard_log()?,
        };
        let membership = Membership {
            cluster_id: cluster.id(),
            node_id,
        };
        if let Err(error) = self.data().assign(membership) {
            // It is unknown which of the two identities the next start will find.
            stop_process(&error.to_string());
        }
        connect();
        let (shared, checkpoints) = (&self.shared, &self.checkpoints);
        shared.state.write().copies = shared.copies.clone();
        let config = GroupConfig::of_root(host);
        let replica = GroupReplica::new(host, &config, meta, shared, checkpoints);
        let mut runtime = replica.take_runtime(Box::new(|| {}));
        runtime.member.continue_after(committer.order.sequence);
        assert!(self.replica.get().is_none(), "converted twice");
        self.replica.get_or_init(|| replica).start(runtime);
        Ok(())
    }

    fn keep_log(&self, host: &Host) -> Result<Meta, String> {
        let covered = LogIndex(self.checkpoints.newest().load(Ordering::Acquire));
        let meta = Meta::of_only_member(host.me(), covered, self.state().applied);
        let write = LogWrite {
            meta: meta.encode(),
            ..LogWrite::default()
        };
        match self.wal().write_log(self.id, &write, true) {
            Ok(()) => Ok(meta),
            Err(error) if error.is_refusal() => Err(error.to_string()),
            Err(error) => stop_process(&error.to_string()),
        }
    }

    fn discard_log(&self) -> Result<Meta, String> {
        self.check_empty()?;
        let meta = Meta::new(Configuration::default());
        if let Err(error) = self.wal().begin_anew(self.id, &meta.encode()) {
            stop_process(&error.to_string());
        }
        if let Err(error) = self
            .shared
            .giving_up_values(|| self.data().set_aside(self.id))
        {
            stop_process(&error.to_string());
        }
        self.checkpoints.set_last(LogIndex::ZERO, 0);
        let standing = &self.shared.standing;
        standing.publish(LogIndex::ZERO, 0);
        standing.set_leader(None, None, false);
        standing.set_shows_copies(false);
        let mut state = self.shared.state.write();
        *state = State::with_tier(state.tier.take());
        self.shared.hooks.cluster_level.forget();
        self.shared.clock.forget();
        self.shared.databases.store(0, Ordering::Relaxed);
        self.shared.note_replaced(self.id, &state);
        drop(state);
        self.save_clocks();
        if let Some(observer) = &self.shared.hooks.observer {
            observer.replaced(self.id);
        }
        Ok(meta)
    }
}

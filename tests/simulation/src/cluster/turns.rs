//! The turns of group replicas' threads: they wake, take steps, and sleep.

use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::Outgoing;
use bailiwick_replication::link::Frame;

use super::agenda::Event;
use super::case::Case;
use super::network::Links;
use super::replica::Phase;
use super::{MS, Simulation, levels, requests};

impl<C: Case> Simulation<C> {
    /// Lets a group replica that was just opened begin.
    pub(super) fn begin_replica(&mut self, node: u64, group: GroupId, starts: u64) {
        self.wake(node, group, 100);
        self.plan_checkpoint(node, group, starts);
    }

    /// Wakes a waiting thread of a group replica within this many microseconds.
    pub(super) fn wake(&mut self, id: u64, group: GroupId, within_us: u64) {
        let at = self.now + self.rng.u64(..within_us) * 1000;
        let node = self.nodes.get_mut(&id);
        let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) else {
            return;
        };
        let waits = matches!(replica.phase, Phase::Idle);
        if waits && (at < replica.wakes_at || replica.wakes_at <= self.now) {
            replica.wakes_at = at;
            self.agenda.at(at, Event::Turn { node: id, group });
        }
    }

    fn sleep(&mut self, id: u64, group: GroupId, for_ns: u64) {
        let at = self.now + for_ns;
        let node = self.nodes.get_mut(&id);
        if let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) {
            replica.wakes_at = at;
            self.agenda.at(at, Event::Turn { node: id, group });
        }
    }

    /// Runs a group replica's thread step by step until it waits.
    pub(super) fn turn(&mut self, id: u64, group: GroupId) {
        let replica = self.nodes[&id].group_replica(group);
        let is_due = replica.is_some_and(|replica| replica.wakes_at <= self.now);
        // A thread that stands still is woken when that is over.
        if !is_due || !self.is_awake(id) {
            return;
        }
        while self.violation.is_none() {
            let Some(sleep_ns) = self.step(id, group) else {
                if self.rng.u64(..self.plan.pause_one_in) == 0 {
                    let pause = self.rng.u64(..40) * MS;
                    return self.sleep(id, group, pause);
                }
                continue;
            };
            return self.sleep(id, group, sleep_ns);
        }
    }

    /// Does one step of a turn; returns the time that the thread waits after it, if it does.
    fn step(&mut self, id: u64, group: GroupId) -> Option<u64> {
        self.retire_if_due(id, group);
        let may_begin_cluster = self.may_begin_cluster(id, group);
        let level = match may_begin_cluster {
            true => self.nodes[&id].level,
            false => self.level_allowed(id),
        };
        let node = self.nodes.get_mut(&id)?;
        let moment = node.moment(self.now, &self.plan);
        let disk = node.disks.get(&group)?.clone();
        let process = node.running.as_mut()?;
        let replica = process.group_replicas.get_mut(&group)?;
        let plan = &self.plan;
        let (mut known, overlapping) = (Ok(()), replica.member.overlapping_entries());
        let stepped = replica.step(moment, &mut self.rng, |write| {
            known = levels::check_entries(level, write);
            if let Some(level) = levels::first_level(write) {
                let highest = self.first_levels.entry(group).or_insert(level);
                *highest = level.max(*highest);
            }
            disk.take(write, plan);
        });
        if may_begin_cluster {
            self.cluster_level = self.cluster_level.max(process.cluster_level.get());
        }
        self.counts.overlapping_entries += replica.member.overlapping_entries() - overlapping;
        let stepped = known.and(stepped);
        let stepped = stepped.and_then(|stepped| replica.check_queues().map(|()| stepped));
        if replica.member.replica().contradiction().is_some() {
            self.begin_anew(id, group);
            return Some(0);
        }
        let stepped = match stepped {
            Ok(stepped) => stepped,
            Err(text) => {
                self.fail(format!("node {id}, group {group}: {text}"));
                return None;
            }
        };
        // Messages that were made in a session are only sent in that session.
        let in_session = |message: &Outgoing| {
            let to = message.to.0;
            let session = replica.sessions.get(&to);
            session.is_some() && session == process.sessions.get(&to).map(|of| &of.session)
        };
        let messages: Vec<Outgoing> = stepped.messages.into_iter().filter(in_session).collect();
        for message in messages {
            let frame = Frame {
                class: message.class,
                group,
                configuration: message.configuration,
                payload: message.payload.joined(),
            };
            self.send_frame(id, message.to.0, frame);
        }
        self.counts.stalls += u64::from(stepped.has_stalled);
        for peer in stepped.overrun {
            self.counts.overruns += 1;
            self.break_present(id, peer);
        }
        if stepped.has_applied {
            self.note_applied(id, group);
        }
        stepped.sleep_ns
    }

    fn note_applied(&mut self, id: u64, group: GroupId) {
        let node = self.nodes.get_mut(&id);
        let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) else {
            return;
        };
        let answered = std::mem::take(replica.member.take_answered());
        let proxied = replica.member.take_proxied();
        let passed_on = replica.member.take_passed_on();
        drop(replica.member.take_garbage());
        self.counts.passed_on += passed_on.len() as u64;
        C::take_passed_on(self, id, passed_on);
        for (to, message) in proxied {
            self.send_frame(id, to.0, message.frame());
        }
        C::take_answers(self, id, answered);
        self.compare(id, group);
    }

    pub(super) fn expire(&mut self, id: u64) {
        self.agenda.at(self.now + 100 * MS, Event::Expire(id));
        self.upgrade_if_outdated(id);
        if !self.is_awake(id) || !self.faults || self.is_lull() {
            return;
        }
        for group in self.nodes[&id].groups() {
            let node = self.nodes.get_mut(&id);
            let replica = node.and_then(|node| node.group_replica_mut(group));
            let replica = replica.filter(|replica| replica.shared.standing().leads());
            if let Some(replica) = replica {
                replica.proposals.push(requests::expiry());
                self.wake(id, group, 500);
            }
        }
    }
}

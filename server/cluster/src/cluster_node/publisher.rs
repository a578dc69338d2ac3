//! Publishes the decisions of a node's groups, and learns from its own replicas, without I/O.
//!
//! The publisher joins the directory with its flood. It tells the directory what this node's
//! replicas know, signs and spreads the decisions of the groups that this node leads, signs records
//! again whose authors are no longer entitled, and names the groups in which the node lacks a group
//! replica. Its driver, the directory sync or the simulator, provides links, clock, random numbers,
//! and the group replicas themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_authority::authority::{Authority, Domain, ROOT_NAME};
use bailiwick_directory::directory::flood::Flood;
use bailiwick_directory::directory::membership::MembersSnapshot;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord, PrefixRecord, Record};
use bailiwick_directory::directory::{Directory, Outcome, ROOT_GROUP, Store};
use bailiwick_directory::node_key::NodeKey;
use bailiwick_replication::consensus::{Configuration, GroupShape, Member as MemberId};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::Task;
use bailiwick_state_machine::state::State;
use bytes::Bytes;

/// Maximum number of records signed in one turn; the rest follows in the next.
const MAX_PUBLISHED: usize = 4096;

/// Interval for checking for orphaned records, if there were none for this node, in nanoseconds.
const ADOPT_NS: u64 = 1_000_000_000;

/// Interval for checking whether published records are believed by now, in nanoseconds.
const LOOK_AGAIN_NS: u64 = 1_000_000_000;
/// Delay after which another member publishes what the leader has not, in nanoseconds.
const STAND_IN_NS: u64 = 2_000_000_000;

/// Number of prefixes from which a check looks only at those that have changed.
const MANY_PREFIXES: usize = 512;
/// Time after which it looks at all nevertheless, for records that a directory has dropped, in
/// nanoseconds.
const WALK_NS: u64 = 10_000_000_000;
/// Interval for passing on claims that nobody can sign, in nanoseconds.
const CLAIMS_NS: u64 = 1_000_000_000;

/// The last known state of a group's authority.
struct SeenAuthority {
    changes: u64,
    leads: bool,
    /// Time since which the directory has lacked something.
    behind_since_ns: Option<u64>,
    /// Time of the next check even if nothing has changed.
    looks_again_ns: Option<u64>,
    /// The prefixes whose records the directory lacked.
    lacking: Vec<Vec<u8>>,
    /// Time from which a check looks at all prefixes.
    walks_at_ns: u64,
}

/// Publishes a node's records in the directory.
pub struct RecordPublisher {
    me: DirectoryMember,
    key: Arc<NodeKey>,
    directory: Arc<Directory>,
    flood: Flood,
    seen: BTreeMap<GroupId, SeenAuthority>,
    /// Groups for which another node took this one for a member.
    called_for: BTreeSet<GroupId>,
    generation: u64,
    /// The groups that this node leads, according to the last call of `survey`.
    led: BTreeSet<GroupId>,
    adopts_at_ns: u64,
    shares_claims_at_ns: u64,
    now_ns: u64,
}

impl RecordPublisher {
    /// Creates the publisher of this node, with its data directory and key. Other nodes do not know
    /// the key yet.
    #[must_use]
    pub fn new(me: MemberId, key: Arc<NodeKey>, directory: Arc<Directory>, now_ns: u64) -> Self {
        Self {
            me: member(me),
            key,
            flood: Flood::new(directory.clone(), now_ns),
            directory,
            seen: BTreeMap::new(),
            called_for: BTreeSet::new(),
            generation: u64::MAX,
            led: BTreeSet::new(),
            adopts_at_ns: now_ns,
            shares_claims_at_ns: now_ns + CLAIMS_NS,
            now_ns,
        }
    }

    /// Publishes this node's key.
    pub fn introduce(&mut self) {
        let key = self.key.public();
        self.publish(Record::Key(key));
    }

    /// The flood that carries the records.
    pub fn flood(&mut self) -> &mut Flood {
        &mut self.flood
    }

    /// Handles a new link.
    pub fn link_up(&mut self, node: NodeId) {
        self.flood.link_up(node);
    }

    /// Handles the end of a link.
    pub fn link_down(&mut self, node: NodeId) {
        self.flood.link_down(node);
    }

    /// Handles a message of another node's publisher.
    pub fn receive(&mut self, from: NodeId, payload: &Bytes) {
        self.flood.receive(from, payload);
    }

    /// Another node takes this one for a member of a group in which it has no group replica.
    pub fn note_called(&mut self, group: GroupId) {
        self.called_for.insert(group);
    }

    /// Advances the time. `random` is a new random number for each call.
    pub fn tick(&mut self, now_ns: u64, random: u64) {
        self.now_ns = now_ns;
        self.flood.tick(now_ns, random);
        if now_ns >= self.adopts_at_ns {
            // If there are more, continue signing without a pause.
            let pause_ns = if self.adopt_orphans() { 0 } else { ADOPT_NS };
            self.adopts_at_ns = now_ns + pause_ns;
        }
    }

    /// Passes on the claims that only groups without a majority or a leader could sign, if that is due.
    pub fn share_claims(&mut self, heard: &MembersSnapshot) {
        if self.now_ns < self.shares_claims_at_ns {
            return;
        }
        self.shares_claims_at_ns = self.now_ns + CLAIMS_NS;
        let is_alive = |node| node == self.me.node || heard.is_alive(node);
        let view = self.directory.snapshot();
        let silent = heard.silent_groups(&view, |it| self.led.contains(&it), is_alive);
        self.flood.share_claims(silent);
    }

    /// Takes the messages for other nodes' publishers.
    pub fn take_messages(&mut self) -> Vec<(NodeId, Bytes)> {
        self.flood.take_messages()
    }

    /// Learns the claims to prefixes from a group's state. Returns the records that are to be
    /// [proclaimed].
    ///
    /// This is the leader's task. But a leader may not be believed yet, because the record of the
    /// members that includes it is not known either; and for the root group, only a previous member
    /// can publish that record. So if the directory lacks something for long, any member whose
    /// replica has it publishes it: it is decided, and records of authors that are not entitled are
    /// not believed.
    ///
    /// [proclaimed]: RecordPublisher::proclaim
    pub fn survey(&mut self, group: GroupId, leads: bool, state: &State) -> Vec<Record> {
        if leads {
            self.led.insert(group);
        } else {
            self.led.remove(&group);
        }
        let (now_ns, changes) = (self.now_ns, state.authority.changes());
        let before = self.seen.get(&group);
        let is_same = |seen: &SeenAuthority| {
            let is_quiet = seen.looks_again_ns.is_none_or(|at| now_ns < at);
            seen.changes == changes && seen.leads == leads && is_quiet
        };
        if before.is_some_and(is_same) || state.keyspace.databases() == 0 {
            return Vec::new();
        }
        let authority = &state.authority;
        let narrowed =
            before.and_then(|seen| Some((seen.to_check(authority, now_ns)?, seen.walks_at_ns)));
        let (only, walks_at_ns) = narrowed.unzip();
        for (prefix, domain) in domains_among(authority, only.as_ref()) {
            if let Some(owned) = domain.owned {
                self.directory
                    .learn_prefix(prefix, owned.epoch, Some(group));
            }
        }
        let records = self.unpublished(group, state, only.as_ref());
        let behind_since_ns = before.and_then(|seen| seen.behind_since_ns);
        let behind_since_ns = (!records.is_empty()).then(|| behind_since_ns.unwrap_or(now_ns));
        let is_cut = records.len() >= MAX_PUBLISHED;
        let pause_ns = if leads && is_cut { 0 } else { LOOK_AGAIN_NS };
        let lacking = records.iter().filter_map(|record| match record {
            Record::Prefix(it) => Some(it.prefix.clone()),
            _ => None,
        });
        let seen = SeenAuthority {
            changes,
            leads,
            behind_since_ns,
            looks_again_ns: behind_since_ns.map(|_| now_ns + pause_ns).or(walks_at_ns),
            lacking: lacking.collect(),
            walks_at_ns: if is_cut {
                0
            } else {
                walks_at_ns.unwrap_or(now_ns + WALK_NS)
            },
        };
        self.seen.insert(group, seen);
        let stands_in = behind_since_ns.is_some_and(|since| now_ns >= since + STAND_IN_NS);
        if leads || stands_in {
            records
        } else {
            Vec::new()
        }
    }

    /// Forgets a group whose replica is gone.
    pub fn forget(&mut self, group: GroupId) {
        self.seen.remove(&group);
        self.led.remove(&group);
    }

    /// Publishes decisions of this node's groups. Signing takes time, so no group's state should be
    /// held meanwhile.
    pub fn proclaim(&mut self, records: Vec<Record>) {
        for record in records {
            self.publish(record);
        }
    }

    /// Signs the configuration of the root group in which this node has retired, if the directory
    /// still takes it for a member. After all nodes were restarted, the directory begins with the
    /// first members, and only they can introduce their successors.
    pub fn vouch_for_root(&mut self, (successors, shape): (Configuration, GroupShape)) {
        let (view, configuration) = (self.directory.view(), u64::from(successors.id.0));
        let is_behind = (view.group(ROOT_GROUP)).is_some_and(|it| it.configuration < configuration);
        drop(view);
        let is_believed = |store: &Store| store.is_member(ROOT_GROUP, self.me);
        if is_behind && self.directory.with_store(is_believed) {
            self.publish(Record::Group(GroupRecord {
                id: ROOT_GROUP,
                name: ROOT_NAME.to_owned(),
                configuration,
                members: successors.members.into_iter().map(member).collect(),
                hash_seed: shape.hash_seed,
                databases: shape.databases,
            }));
        }
    }

    /// Whether to check for missing group replicas: the directory has changed since the last call,
    /// or another node took this one for a member of a group.
    pub fn has_news(&mut self) -> bool {
        let generation = self.directory.view().generation();
        let is_new = std::mem::replace(&mut self.generation, generation) != generation;
        is_new || !self.called_for.is_empty()
    }

    /// The known groups in which this node should have a group replica but has none.
    pub fn vacancies(&mut self, is_seated: impl Fn(GroupId) -> bool) -> Vec<Arc<GroupRecord>> {
        let view = self.directory.snapshot();
        self.called_for.retain(|group| !view.is_dropped(*group));
        let mut vacant = Vec::new();
        for record in view.groups() {
            let is_called = self.called_for.remove(&record.id);
            let is_wanted = is_called || record.members.contains(&self.me);
            if is_wanted && !is_seated(record.id) {
                vacant.push(record.clone());
            }
        }
        vacant
    }

    /// Signs orphaned records again that belong to a group that this node leads; true if there were
    /// any. A record can become an orphan long after the group last changed, so this is checked
    /// repeatedly.
    fn adopt_orphans(&mut self) -> bool {
        if self.led.is_empty() || self.directory.with_store(Store::orphan_count) == 0 {
            return false;
        }
        let led: Vec<GroupId> = self.led.iter().copied().collect();
        match Task::shared("directory-records")
            .record(self.flood.adopt_orphans(self.me, &self.key, &led))
        {
            Ok(0) => false,
            Ok(adopted) => {
                tracing::info!(
                    adopted,
                    "re-signed directory records whose authors have left"
                );
                true
            }
            Err(error) => {
                tracing::error!(%error, "a directory record cannot be re-signed");
                false
            }
        }
    }

    fn publish(&mut self, record: Record) {
        match Task::shared("directory-records").record(record.sign(self.me, &self.key)) {
            Ok(signed) => {
                // Its author is not entitled while the move of the parent prefix is unconfirmed.
                if let Outcome::Waiting(_) = self.flood.publish(&signed)
                    && let Record::Prefix(it) = signed.record()
                {
                    self.directory.learn_prefix(&it.prefix, it.epoch, it.group);
                }
            }
            Err(error) => tracing::error!(%error, "a record cannot be published"),
        }
    }

    /// The decisions of a group that the directory does not know yet.
    fn unpublished(
        &self,
        id: GroupId,
        state: &State,
        only: Option<&BTreeSet<&[u8]>>,
    ) -> Vec<Record> {
        let authority = &state.authority;
        let delegated = domains_among(authority, only)
            .filter_map(|(prefix, domain)| Some((prefix, domain.delegated?)))
            .map(|(prefix, delegated)| PrefixRecord {
                prefix: prefix.to_vec(),
                epoch: delegated.epoch,
                group: Some(delegated.group),
            });
        let named = only
            .into_iter()
            .flatten()
            .filter_map(|it| Some((*it, authority.retired_epoch(it)?)));
        let retired = named.chain(authority.retired().take_while(|_| only.is_none()));
        let retired = retired.map(|(prefix, epoch)| PrefixRecord {
            prefix: prefix.to_vec(),
            epoch,
            group: None,
        });
        let prefixes = delegated.chain(retired).map(Record::Prefix);
        let groups = authority
            .groups_ever()
            .filter(|(_, group)| !group.members.is_empty());
        let groups = groups.map(|(id, group)| {
            Record::Group(GroupRecord {
                id,
                name: String::from_utf8_lossy(&group.name).into_owned(),
                configuration: u64::from(group.configuration),
                members: group.members.iter().copied().map(member).collect(),
                hash_seed: state.keyspace.seed(),
                databases: state.keyspace.databases() as u32,
            })
        });
        let opened = authority
            .open_records()
            .map(|record| Record::Open(record.clone().into()));
        // Groups come first: a prefix cannot belong to an unknown group.
        let groups = groups.filter(|_| id == ROOT_GROUP);
        self.directory.with_store(|store| {
            let is_new = |record: &Record| {
                // Prefixes can be very many, and their claims need no decoding.
                if let Record::Prefix(it) = record {
                    let known = store.claim(&it.prefix);
                    return known.is_none_or(|(epoch, _)| it.epoch > epoch);
                }
                let known = store.record(&record.topic(self.me));
                known.is_none_or(|known| record.supersedes(known.record()))
            };
            groups
                .chain(prefixes)
                .chain(opened)
                .filter(is_new)
                .take(MAX_PUBLISHED)
                .collect()
        })
    }
}

impl SeenAuthority {
    /// The prefixes that the next check has to look at; `None` for all.
    fn to_check<'a>(&'a self, authority: &'a Authority, now_ns: u64) -> Option<BTreeSet<&'a [u8]>> {
        let may_narrow = authority.published_count() >= MANY_PREFIXES && now_ns < self.walks_at_ns;
        let mut prefixes = may_narrow.then(|| authority.changed_since(self.changes))??;
        prefixes.extend(self.lacking.iter().map(Vec::as_slice));
        Some(prefixes)
    }
}

/// The domains of `only` these prefixes, or else all of which the directory has records.
fn domains_among<'a>(
    authority: &'a Authority,
    only: Option<&'a BTreeSet<&'a [u8]>>,
) -> impl Iterator<Item = (&'a [u8], &'a Domain)> {
    let named = only
        .into_iter()
        .flatten()
        .filter_map(|it| Some((*it, authority.published_domain(it)?)));
    named.chain(
        authority
            .published_domains()
            .take_while(move |_| only.is_none()),
    )
}

/// The initial members of a group that is known by this record: those of its first configuration.
/// Empty if the record has a later configuration, which comes with the group's log.
#[must_use]
pub fn first_members(record: &GroupRecord) -> Vec<MemberId> {
    if record.configuration != 1 {
        return Vec::new();
    }
    members_of(record)
}

/// The members in a group's record.
#[must_use]
pub fn members_of(record: &GroupRecord) -> Vec<MemberId> {
    let members = record.members.iter().map(|member| MemberId {
        node: member.node,
        disk: member.disk,
    });
    members.collect()
}

fn member(id: MemberId) -> DirectoryMember {
    DirectoryMember {
        node: id.node,
        disk: id.disk,
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::Level;

    use bailiwick_state_machine::state::EntryHead;

    use bailiwick_frame::Protocol;
    use bailiwick_state_machine::commands::ScriptInput;
    use bailiwick_state_machine::state::execute_single;

    use super::*;
    use bailiwick_directory::directory::keys::KeyPins;
    use bailiwick_directory::directory::record::SignedRecord;

    const GROUP: GroupId = GroupId(1);
    const SECOND_NS: u64 = 1_000_000_000;

    fn id(node: u64) -> MemberId {
        MemberId {
            node: NodeId(node),
            disk: node,
        }
    }

    fn key(node: u64) -> NodeKey {
        NodeKey::from_secret([node as u8; 32])
    }

    fn group(id: GroupId, configuration: u64, nodes: &[u64]) -> GroupRecord {
        let members = nodes.iter().map(|node| member(self::id(*node)));
        GroupRecord {
            id,
            name: format!("g{}", id.0),
            configuration,
            members: members.collect(),
            hash_seed: 0,
            databases: 1,
        }
    }

    fn prefix(prefix: &[u8], owner: GroupId) -> Record {
        Record::Prefix(PrefixRecord {
            prefix: prefix.to_vec(),
            epoch: 2,
            group: Some(owner),
        })
    }

    fn offer(publisher: &mut RecordPublisher, record: Record, author: u64) {
        let signed = record.sign(member(id(author)), &key(author)).unwrap();
        publisher.flood.publish(&signed);
    }

    fn author(publisher: &RecordPublisher, prefix: &[u8]) -> Option<NodeId> {
        publisher.directory.with_store(|store| {
            let mut records = store.after(None);
            let is_it = |record: &SignedRecord| {
                matches!(record.record(), Record::Prefix(found) if found.prefix == prefix)
            };
            records.find(is_it).map(|record| record.author().node)
        })
    }

    /// Node 1 is the root group and led `a:` before; node 2 is the group that has it now.
    #[test]
    fn a_record_that_loses_its_author_is_signed_anew_although_the_group_does_not_change() {
        let anchor = group(ROOT_GROUP, 1, &[1]);
        let directory = Arc::new(Directory::new(anchor, KeyPins::new()));
        let mut publisher = RecordPublisher::new(id(2), Arc::new(key(2)), directory, 0);
        publisher.introduce();
        offer(&mut publisher, Record::Key(key(1).public()), 1);
        offer(&mut publisher, Record::Group(group(GROUP, 1, &[2])), 1);
        offer(&mut publisher, prefix(b"a:b:", ROOT_GROUP), 1);
        publisher.led.insert(GROUP);
        publisher.tick(SECOND_NS, 0);
        assert_eq!(author(&publisher, b"a:b:"), Some(NodeId(1)));
        // Only now does the node learn that the group has the parent prefix.
        offer(&mut publisher, prefix(b"a:", GROUP), 1);
        publisher.tick(2 * SECOND_NS, 0);
        assert_eq!(author(&publisher, b"a:b:"), Some(NodeId(2)));
    }

    /// Node 2 was a member together with node 1 before node 3 joined and became the leader; only
    /// node 2 is known as a member.
    #[test]
    fn a_member_of_before_makes_known_what_the_leader_cannot() {
        let anchor = group(ROOT_GROUP, 1, &[1, 2]);
        let directory = Arc::new(Directory::new(anchor, KeyPins::new()));
        let mut publisher = RecordPublisher::new(id(2), Arc::new(key(2)), directory, 0);
        publisher.introduce();
        let mut state = State::empty();
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: 1,
            seed: 1,
        };
        let _ = execute_single(
            &mut state,
            head,
            ScriptInput::NONE,
            Protocol::Resp2,
            |entry| entry.genesis(1, 1, ROOT_GROUP),
        );
        let members = [id(2), id(3)];
        state
            .authority
            .set_members(ROOT_GROUP, 2, &members)
            .unwrap();
        assert!(publisher.survey(ROOT_GROUP, false, &state).is_empty());
        publisher.tick(STAND_IN_NS, 0);
        let records = publisher.survey(ROOT_GROUP, false, &state);
        assert_eq!(records.len(), 1);
        publisher.proclaim(records);
        let view = publisher.directory.snapshot();
        assert_eq!(
            view.group(ROOT_GROUP).map(|known| known.configuration),
            Some(2)
        );
    }
}

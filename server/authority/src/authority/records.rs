//! All writes to an authority: one record at a time, with everything that follows from it.
//!
//! The digest is the sum of the hashes of all records, so it is cheap to maintain and replicas with
//! many prefixes can be compared often.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::PrefixMap;
use bailiwick_keyspace::codec::{put_bytes, put_varint};
use xxhash_rust::xxh3::xxh3_64;

use super::codec::{put_departed, put_domain, put_group_record, put_reshape};
use super::{Authority, Delegated, Departed, Domain, GroupRecord, OpenRecord, Placement, Reshape};
use crate::policy::Policies;

impl Authority {
    /// Returns the digest of all records; equal on all replicas at the same log entry.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest.wrapping_add(u64::from(self.group.0))
    }

    /// Returns the state of a prefix, for a change that ends with [`Authority::put`].
    pub(super) fn domain_or_empty(&self, prefix: &[u8]) -> Domain {
        self.domains.get(prefix).copied().unwrap_or_default()
    }

    /// Replaces the state of a prefix.
    pub(super) fn put(&mut self, prefix: &[u8], domain: Domain) {
        if self.is_frozen(prefix, &domain) {
            self.frozen.insert(prefix.into());
        } else {
            self.frozen.remove(prefix);
        }
        if domain.is_unsettled() {
            self.unsettled.insert(prefix.into());
        } else {
            self.unsettled.remove(prefix);
        }
        let before = self.domains.set(prefix, domain);
        if !domain.is_empty() && !domain.is_child() {
            self.recent.note(self.changes, prefix);
        }
        self.children.count(&domain, 1);
        self.children.count(&before.unwrap_or_default(), -1);
        if domain.owned.is_none() && self.family(prefix).is_some() {
            self.set_family(prefix, None);
        }
        let after = Some(domain).filter(|domain| !domain.is_empty());
        self.rehash(prefix, before, after, put_domain);
        self.index_range(prefix);
        self.fence = self.present_fence();
    }

    /// Replaces the new owner of a prefix that was served here.
    pub(super) fn set_departed(&mut self, prefix: &[u8], departed: Option<Departed>) {
        if departed.is_some_and(|it| super::is_child_epoch(it.epoch)) {
            return self.set_departed_child(prefix, departed);
        }
        let before = match departed {
            Some(departed) => self.departed.insert(prefix, departed),
            None => self.departed.remove(prefix),
        };
        self.rehash(prefix, before, departed, |out, departed| {
            out.push(DEPARTED);
            put_departed(out, departed);
        });
        self.index_range(prefix);
    }

    /// Replaces the new owner of a child that was served here.
    pub(super) fn set_departed_child(&mut self, child: &[u8], departed: Option<Departed>) {
        let before = match departed {
            Some(departed) => self.children.departed.insert(child, departed),
            None => self.children.departed.remove(child),
        };
        self.rehash(child, before, departed, |out, departed| {
            out.push(DEPARTED);
            put_departed(out, departed);
        });
    }

    /// Replaces the floor of the children that begin with `head`.
    pub(super) fn set_floor(&mut self, head: &[u8], floor: u64) {
        let before = self.children.floors.insert(head, floor);
        self.rehash(head, before, Some(floor), |out, &floor| {
            out.push(FLOOR);
            put_varint(out, floor);
        });
    }

    /// Replaces the family of a prefix.
    pub(super) fn set_family(&mut self, prefix: &[u8], family: Option<super::Family>) {
        let before = match family.clone() {
            Some(family) => self.families.insert(prefix, family),
            None => self.families.remove(prefix),
        };
        self.rehash(prefix, before, family, |out, family| {
            out.push(FAMILY);
            family.put(out);
        });
    }

    /// Records that a group serves a prefix which this one has delegated, and that it stays there.
    pub(super) fn set_delegated(&mut self, prefix: &[u8], epoch: u64, group: GroupId) -> Delegated {
        let delegated = Delegated {
            epoch,
            group,
            moving: None,
        };
        let mut domain = self.domain_or_empty(prefix);
        domain.delegated = Some(delegated);
        self.put(prefix, domain);
        delegated
    }

    /// Replaces the holes in the ranges of a prefix.
    pub(super) fn set_holes(&mut self, prefix: &[u8], holes: Vec<Box<[u8]>>) {
        let holes = PrefixMap::from_iter(holes.into_iter().map(|hole| (hole.into_vec(), ())));
        let after = Some(holes).filter(|holes| !holes.is_empty());
        let before = match after.clone() {
            Some(holes) => self.holes.insert(prefix.into(), holes),
            None => self.holes.remove(prefix),
        };
        self.rehash(prefix, before, after, |out, holes| {
            out.push(HOLES);
            holes.iter().for_each(|(hole, ())| put_bytes(out, hole));
        });
    }

    /// Replaces what is being done with a spread prefix.
    pub(super) fn set_reshape(&mut self, prefix: &[u8], reshape: Option<Reshape>) {
        let before = match reshape {
            Some(reshape) => self.reshapes.insert(prefix.into(), reshape),
            None => self.reshapes.remove(prefix),
        };
        self.rehash(prefix, before, reshape, |out, reshape| {
            out.push(RESHAPE);
            put_reshape(out, *reshape);
        });
    }

    /// Replaces the last epoch of a dropped prefix.
    pub(super) fn set_retired(&mut self, prefix: &[u8], epoch: Option<u64>) {
        if epoch.is_some() {
            self.recent.note(self.changes, prefix);
        }
        let before = match epoch {
            Some(epoch) => self.retired.insert(prefix.into(), epoch),
            None => self.retired.remove(prefix),
        };
        self.rehash(prefix, before, epoch, |out, &epoch| {
            out.push(RETIRED);
            put_varint(out, epoch);
        });
    }

    /// Replaces the record of an open prefix.
    pub(super) fn set_opened(&mut self, record: OpenRecord) {
        let prefix: Box<[u8]> = record.prefix[..].into();
        let before = self.opened.insert(prefix.clone(), record.clone());
        self.rehash(&prefix, before, Some(record), |out, record| {
            out.push(OPENED);
            out.extend(record.encode());
        });
        // The stage decides whether the domain is frozen, and about the fence.
        self.put(&prefix, self.domain_or_empty(&prefix));
    }

    /// Replaces the record of a group.
    pub(super) fn set_group(&mut self, id: GroupId, record: GroupRecord) {
        let before = self.groups.insert(id, record.clone());
        self.rehash(&id.0.to_le_bytes(), before, Some(record), |out, record| {
            out.push(GROUP);
            put_group_record(out, record);
        });
    }

    /// Changes what operators want of the planner.
    pub(super) fn change_placement(&mut self, change: impl FnOnce(&mut Placement)) {
        // An empty one has no hash, as in builds that have none.
        let record = |it: &Placement| (*it != Placement::default()).then(|| it.encode());
        let before = record(&self.placement);
        change(&mut self.placement);
        self.rehash(b"", before, record(&self.placement), |out, bytes| {
            out.push(PLACEMENT);
            out.extend(bytes);
        });
    }

    /// Replaces the stamp of a residue.
    pub(super) fn set_residue(&mut self, prefix: &[u8], stamp: Option<u64>) {
        let before = match stamp {
            Some(stamp) => self.residues.insert(prefix.into(), stamp),
            None => self.residues.remove(prefix),
        };
        self.rehash(prefix, before, stamp, |out, &stamp| {
            out.push(RESIDUE);
            put_varint(out, stamp);
        });
    }

    /// Takes the policies of another authority, for one that is no part of a replicated state.
    pub fn share_policies(&mut self, from: &Self) {
        self.policies = from.policies.clone();
    }

    /// Replaces the policies.
    pub fn set_policies(&mut self, policies: Policies) {
        let version = |it: &Policies| Some(it.version()).filter(|it| *it > 0);
        let (before, after) = (version(&self.policies), version(&policies));
        self.policies = policies.into();
        self.rehash(b"", before, after, |out, &version| {
            out.push(POLICIES);
            put_varint(out, version);
        });
    }

    /// Replaces the stamp of the cordon around a group.
    pub(super) fn set_cordon(&mut self, id: GroupId, stamp: u64) {
        let before = self.cordons.insert(id, stamp);
        self.rehash(&id.0.to_le_bytes(), before, Some(stamp), |out, &stamp| {
            out.push(CORDON);
            put_varint(out, stamp);
        });
    }

    /// Records that the contents of the cluster file have been created.
    pub(super) fn set_founded(&mut self) {
        let before = self.is_founded.then_some(());
        self.is_founded = true;
        self.rehash(b"", before, Some(()), |out, ()| out.push(FOUNDED));
    }

    fn rehash<T>(
        &mut self,
        key: &[u8],
        before: Option<T>,
        after: Option<T>,
        put: impl Fn(&mut Vec<u8>, &T),
    ) {
        let hash = |record: Option<T>| {
            record.map_or(0, |record| {
                let mut bytes = Vec::with_capacity(64);
                put_bytes(&mut bytes, key);
                put(&mut bytes, &record);
                xxh3_64(&bytes)
            })
        };
        let change = hash(after).wrapping_sub(hash(before));
        self.digest = self.digest.wrapping_add(change);
    }
}

/// Distinguish other kinds of records from domains, whose first byte is below these.
const DEPARTED: u8 = 0x10;
const RETIRED: u8 = 0x11;
const GROUP: u8 = 0x12;
const FOUNDED: u8 = 0x13;
const HOLES: u8 = 0x14;
const RESHAPE: u8 = 0x15;
const CORDON: u8 = 0x17;
const OPENED: u8 = 0x18;
const PLACEMENT: u8 = 0x1e;
const POLICIES: u8 = 0x1f;
const RESIDUE: u8 = 0x2a;
const FAMILY: u8 = 0x28;
const FLOOR: u8 = 0x29;

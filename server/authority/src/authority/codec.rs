//! Encoding of an authority in a checkpoint, and of the delegations that move along with a prefix.
//!
//! ```text
//! authority   = group | domains | departed | retired | groups, each after its count | founded u8
//!             | (OPENED u8 | open record)*, since level 6
//!             | [PLACEMENT u8 | placement], since level 7
//!             | (CORDON u8 | group | stamp)*, since level 7
//!             | (HOLES u8 | prefix | holes)* | (RESHAPE u8 | prefix | reshape)*, since level 7
//!             | (RESIDUE u8 | prefix | stamp)*, since level 7
//!             | (FAMILY u8 | prefix | family)* | (FLOOR u8 | prefix | epoch)*
//!             | [CHILD_MOVES u8 | count], all since level 7
//! domain      = prefix | parts u8 | [owned] | [arriving] | [delegated]
//! owned       = epoch | phase u8 | [to] | [attempt]
//! arriving    = epoch | from | attempt | staged u8 | [next chunk | count | digest u64]
//! delegated   = epoch | group | moving u8 | [to | epoch]
//! departed    = prefix | epoch | group
//! retired     = prefix | epoch
//! group       = id | name | configuration | members | members, each a count and node | disk u64
//! delegations = count | (prefix | delegated)* | retired | [gathers u8 | holes | [family]], since level 7
//! holes       = count | prefix*
//! reshape     = 0 gather, 1 dissolve, 2 fold, 3 carve, or 4 + the group for which it is carved
//! ```
//!
//! Fixed-size numbers are little-endian, the others LEB128; prefixes and names are preceded by
//! their length.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::{
    Arriving, Authority, Delegated, Departed, Domain, GroupRecord, MAX_PREFIX_BYTES, Moving,
    OpenRecord, Owned, Phase, Placement, Reshape, Staged,
};
use crate::cluster_table::ClusterTable;
use crate::configuration::{put_member_list, take_member_list};
use crate::policy::Policies;

const OWNED: u8 = 1;
const ARRIVING: u8 = 2;
const DELEGATED: u8 = 4;
/// First byte of the record of an open prefix.
const OPENED: u8 = 0xff;
/// First byte of the placement.
const PLACEMENT: u8 = 0xfe;
/// First byte of the record of a cordon.
const CORDON: u8 = 0xfd;
/// First byte of the holes of a spread prefix.
const HOLES: u8 = 0xfc;
/// First byte of the record of a reshape.
const RESHAPE: u8 = 0xfb;
/// Precedes the policies.
const POLICIES: u8 = 0xf0;
/// First byte of the record of a residue.
const RESIDUE: u8 = 0xe0;
/// First bytes of the records about children.
const FAMILY: u8 = 0xe8;
const FLOOR: u8 = 0xe7;
const CHILD_MOVES: u8 = 0xe6;

/// The delegations below a prefix, which belong to the owner of that prefix, and the last epochs of
/// dropped ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegations {
    /// Current delegations, by prefix.
    pub live: Vec<(Box<[u8]>, Delegated)>,
    /// Last epochs of dropped delegations, by prefix.
    pub retired: Vec<(Box<[u8]>, u64)>,
    /// Of a prefix: true if its ranges are returning to it.
    pub gathers: bool,
    /// Of a range: the prefixes directly below its prefix, in byte order.
    pub holes: Vec<Box<[u8]>>,
    /// Of a prefix with `EACH`.
    pub family: Option<super::Family>,
}

impl Delegations {
    /// Encodes the delegations.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.live.len() as u64);
        for (prefix, delegated) in &self.live {
            put_bytes(&mut out, prefix);
            put_delegated(&mut out, delegated);
        }
        put_varint(&mut out, self.retired.len() as u64);
        for (prefix, epoch) in &self.retired {
            put_bytes(&mut out, prefix);
            put_varint(&mut out, *epoch);
        }
        if self.gathers || !self.holes.is_empty() || self.family.is_some() {
            out.push(self.gathers.into());
            put_holes(&mut out, &self.holes);
            self.family.iter().for_each(|it| it.put(&mut out));
        }
        out
    }

    /// Decodes the output of [`Delegations::encode`]; rejects anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let mut delegations = Self::default();
        for _ in 0..reader.length()? {
            let prefix = take_prefix(&mut reader)?.into();
            let delegated = take_delegated(&mut reader)?;
            delegations.live.push((prefix, delegated));
        }
        for _ in 0..reader.length()? {
            let prefix = take_prefix(&mut reader)?.into();
            delegations.retired.push((prefix, reader.varint()?));
        }
        if !reader.is_done() {
            delegations.gathers = reader.array()? != [0];
            delegations.holes = take_holes(&mut reader)?;
        }
        if !reader.is_done() {
            delegations.family = Some(super::Family::take(&mut reader)?);
        }
        if reader.is_done() {
            Ok(delegations)
        } else {
            Err(DecodeError::Malformed(reader.at()))
        }
    }

    /// Whether all prefixes are longer than `prefix` and begin with it.
    #[must_use]
    pub(super) fn are_below(&self, prefix: &[u8]) -> bool {
        let live = self.live.iter().map(|(below, _)| below);
        let mut all = live.chain(self.retired.iter().map(|(below, _)| below));
        all.all(|below| below.len() > prefix.len() && below.starts_with(prefix))
    }
}

impl Authority {
    /// Writes the authority for a checkpoint.
    pub fn put_all(&self, out: &mut Vec<u8>) {
        put_group(out, self.group);
        put_varint(out, self.domains.len() as u64);
        for (prefix, domain) in self.domains() {
            put_bytes(out, prefix);
            put_domain(out, domain);
        }
        put_varint(
            out,
            (self.departed.len() + self.children.departed.len()) as u64,
        );
        for (prefix, departed) in self.departed.iter().chain(self.children.departed.iter()) {
            put_bytes(out, prefix);
            put_departed(out, departed);
        }
        put_varint(out, self.retired.len() as u64);
        for (prefix, &epoch) in &self.retired {
            put_bytes(out, prefix);
            put_varint(out, epoch);
        }
        put_varint(out, self.groups.len() as u64);
        for (&id, record) in &self.groups {
            put_group(out, id);
            put_group_record(out, record);
        }
        out.push(u8::from(self.is_founded));
        for record in self.opened.values() {
            out.push(OPENED);
            put_bytes(out, &record.encode());
        }
        if self.placement != Placement::default() {
            out.push(PLACEMENT);
            put_bytes(out, &self.placement.encode());
        }
        for (&id, &stamp) in &self.cordons {
            out.push(CORDON);
            put_group(out, id);
            put_varint(out, stamp);
        }
        for prefix in self.holes.keys() {
            out.push(HOLES);
            put_bytes(out, prefix);
            put_holes(out, &self.holes_of(prefix));
        }
        for (prefix, reshape) in self.reshapes() {
            out.push(RESHAPE);
            put_bytes(out, prefix);
            put_reshape(out, reshape);
        }
        if self.policies.table().exists() {
            out.push(POLICIES);
            self.policies.table().put(out);
        }
        for (prefix, stamp) in self.residues() {
            out.push(RESIDUE);
            put_bytes(out, prefix);
            put_varint(out, stamp);
        }
        for (prefix, family) in self.families() {
            out.push(FAMILY);
            put_bytes(out, prefix);
            family.put(out);
        }
        for (head, floor) in self.children.floors.iter() {
            out.push(FLOOR);
            put_bytes(out, head);
            put_varint(out, *floor);
        }
        if self.children.moves > 0 {
            out.push(CHILD_MOVES);
            put_varint(out, self.children.moves);
        }
    }

    /// Reads the output of [`Authority::put_all`].
    pub fn take_all(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut authority = Self::nothing(take_group(reader)?);
        for _ in 0..reader.length()? {
            let malformed = DecodeError::Malformed(reader.at());
            let prefix = take_prefix(reader)?;
            let domain = take_domain(reader)?;
            if domain.is_empty() || domain.owned.is_some() && domain.arriving.is_some() {
                return Err(malformed);
            }
            authority.put(prefix, domain);
        }
        for _ in 0..reader.length()? {
            let prefix = take_prefix(reader)?;
            authority.set_departed(prefix, Some(take_departed(reader)?));
        }
        for _ in 0..reader.length()? {
            let prefix = take_prefix(reader)?;
            authority.set_retired(prefix, Some(reader.varint()?));
        }
        for _ in 0..reader.length()? {
            let id = take_group(reader)?;
            let record = GroupRecord {
                name: reader.string()?.into(),
                configuration: take_u32(reader)?,
                founders: take_member_list(reader)?,
                members: take_member_list(reader)?,
            };
            authority.set_group(id, record);
        }
        match reader.array()? {
            [0] => {}
            [1] => authority.set_founded(),
            _ => return Err(DecodeError::Malformed(reader.at() - 1)),
        }
        while reader.bytes().get(reader.at()) == Some(&OPENED) {
            reader.range(1)?;
            authority.set_opened(OpenRecord::decode(reader.string()?)?);
        }
        if reader.bytes().get(reader.at()) == Some(&PLACEMENT) {
            reader.range(1)?;
            let read = Placement::decode(reader.string()?)?;
            authority.change_placement(|placement| *placement = read);
        }
        while reader.bytes().get(reader.at()) == Some(&CORDON) {
            reader.range(1)?;
            authority.set_cordon(take_group(reader)?, reader.varint()?);
        }
        while reader.bytes().get(reader.at()) == Some(&HOLES) {
            reader.range(1)?;
            let prefix = take_prefix(reader)?;
            authority.set_holes(prefix, take_holes(reader)?);
        }
        while reader.bytes().get(reader.at()) == Some(&RESHAPE) {
            reader.range(1)?;
            let prefix = take_prefix(reader)?;
            authority.set_reshape(prefix, Some(take_reshape(reader)?));
        }
        if reader.bytes().get(reader.at()) == Some(&POLICIES) {
            reader.range(1)?;
            authority.set_policies(Policies::decode(ClusterTable::take(reader)?)?);
        }
        while reader.bytes().get(reader.at()) == Some(&RESIDUE) {
            reader.range(1)?;
            let prefix = take_prefix(reader)?;
            authority.set_residue(prefix, Some(reader.varint()?));
        }
        while let Some(&kind @ (FAMILY | FLOOR | CHILD_MOVES)) = reader.bytes().get(reader.at()) {
            reader.range(1)?;
            match kind {
                FAMILY => {
                    authority.set_family(take_prefix(reader)?, Some(super::Family::take(reader)?))
                }
                FLOOR => authority.set_floor(take_prefix(reader)?, reader.varint()?),
                _ => authority.children.moves = reader.varint()?,
            }
        }
        Ok(authority)
    }
}

fn put_holes(out: &mut Vec<u8>, holes: &[Box<[u8]>]) {
    put_varint(out, holes.len() as u64);
    holes.iter().for_each(|hole| put_bytes(out, hole));
}

fn take_holes(reader: &mut Reader<'_>) -> Result<Vec<Box<[u8]>>, DecodeError> {
    let count = reader.length()?;
    (0..count)
        .map(|_| Ok(take_prefix(reader)?.into()))
        .collect()
}

pub(super) fn put_reshape(out: &mut Vec<u8>, reshape: Reshape) {
    let number = match reshape {
        Reshape::Gather => 0,
        Reshape::Dissolve => 1,
        Reshape::Fold => 2,
        Reshape::Carve(to) => to.map_or(3, |to| 4 + u64::from(to.0)),
    };
    put_varint(out, number);
}

fn take_reshape(reader: &mut Reader<'_>) -> Result<Reshape, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    Ok(match reader.varint()? {
        0 => Reshape::Gather,
        1 => Reshape::Dissolve,
        2 => Reshape::Fold,
        3 => Reshape::Carve(None),
        to => Reshape::Carve(Some(GroupId(u32::try_from(to - 4).map_err(|_| malformed)?))),
    })
}

pub(super) fn put_departed(out: &mut Vec<u8>, departed: &Departed) {
    put_varint(out, departed.epoch);
    put_group(out, departed.group);
}

pub(super) fn take_departed(reader: &mut Reader<'_>) -> Result<Departed, DecodeError> {
    Ok(Departed {
        epoch: reader.varint()?,
        group: take_group(reader)?,
    })
}

pub(super) fn put_group_record(out: &mut Vec<u8>, record: &GroupRecord) {
    put_bytes(out, &record.name);
    put_varint(out, u64::from(record.configuration));
    put_member_list(out, &record.founders);
    put_member_list(out, &record.members);
}

pub(super) fn put_domain(out: &mut Vec<u8>, domain: &Domain) {
    let part = |bit, is_there| if is_there { bit } else { 0 };
    out.push(
        part(OWNED, domain.owned.is_some())
            | part(ARRIVING, domain.arriving.is_some())
            | part(DELEGATED, domain.delegated.is_some()),
    );
    if let Some(owned) = &domain.owned {
        put_varint(out, owned.epoch);
        match owned.phase {
            Phase::Serving => out.push(0),
            Phase::Leaving { to } => {
                out.push(1);
                put_group(out, to);
            }
            Phase::Frozen { to, attempt } => {
                out.push(2);
                put_group(out, to);
                put_varint(out, attempt);
            }
        }
    }
    if let Some(arriving) = &domain.arriving {
        put_varint(out, arriving.epoch);
        put_group(out, arriving.from);
        put_varint(out, arriving.attempt);
        out.push(u8::from(arriving.staged.is_some()));
        if let Some(staged) = &arriving.staged {
            put_varint(out, staged.next_chunk);
            put_varint(out, staged.count);
            out.extend_from_slice(&staged.digest.to_le_bytes());
        }
    }
    if let Some(delegated) = &domain.delegated {
        put_delegated(out, delegated);
    }
}

pub(super) fn take_domain(reader: &mut Reader<'_>) -> Result<Domain, DecodeError> {
    let [parts] = reader.array()?;
    if parts & !(OWNED | ARRIVING | DELEGATED) != 0 {
        return Err(DecodeError::Malformed(reader.at() - 1));
    }
    let mut domain = Domain::default();
    if parts & OWNED != 0 {
        let epoch = reader.varint()?;
        let phase = match reader.array()? {
            [0] => Phase::Serving,
            [1] => Phase::Leaving {
                to: take_group(reader)?,
            },
            [2] => Phase::Frozen {
                to: take_group(reader)?,
                attempt: reader.varint()?,
            },
            _ => return Err(DecodeError::Malformed(reader.at() - 1)),
        };
        domain.owned = Some(Owned { epoch, phase });
    }
    if parts & ARRIVING != 0 {
        domain.arriving = Some(take_arriving(reader)?);
    }
    if parts & DELEGATED != 0 {
        domain.delegated = Some(take_delegated(reader)?);
    }
    Ok(domain)
}

fn take_arriving(reader: &mut Reader<'_>) -> Result<Arriving, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let epoch = reader.varint()?;
    let from = take_group(reader)?;
    let attempt = reader.varint()?;
    let staged = match reader.array()? {
        [0] => None,
        [1] => Some(Staged {
            next_chunk: reader.varint()?,
            count: reader.varint()?,
            digest: u64::from_le_bytes(reader.array()?),
        }),
        _ => return Err(malformed),
    };
    if epoch == 0 {
        return Err(malformed);
    }
    Ok(Arriving {
        epoch,
        from,
        attempt,
        staged,
    })
}

fn put_delegated(out: &mut Vec<u8>, delegated: &Delegated) {
    put_varint(out, delegated.epoch);
    put_group(out, delegated.group);
    match &delegated.moving {
        None => out.push(0),
        Some(moving) => {
            out.push(1 + u8::from(moving.drops));
            put_group(out, moving.to);
            put_varint(out, moving.epoch);
        }
    }
}

fn take_delegated(reader: &mut Reader<'_>) -> Result<Delegated, DecodeError> {
    let epoch = reader.varint()?;
    let group = take_group(reader)?;
    let [moving] = reader.array()?;
    let moving = match moving {
        0 => None,
        1 | 2 => Some(Moving {
            to: take_group(reader)?,
            epoch: reader.varint()?,
            drops: moving == 2,
        }),
        _ => return Err(DecodeError::Malformed(reader.at() - 1)),
    };
    Ok(Delegated {
        epoch,
        group,
        moving,
    })
}

fn put_group(out: &mut Vec<u8>, group: GroupId) {
    put_varint(out, u64::from(group.0));
}

pub(super) fn take_group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    take_u32(reader).map(GroupId)
}

fn take_u32(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    u32::try_from(reader.varint()?).map_err(|_| malformed)
}

pub(super) fn take_prefix<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let prefix = reader.string()?;
    if prefix.len() > MAX_PREFIX_BYTES {
        return Err(malformed);
    }
    Ok(prefix)
}

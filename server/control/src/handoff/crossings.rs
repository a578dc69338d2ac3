//! Counts which keys are used together across groups, for `PREFIX ADVISE`.
//!
//! A key counts for its *unit*: its child or prefix or, in a spread prefix, its name up to the next
//! colon. The *stem* of a unit is the part to be moved. It is longer if all counted keys agree up to a
//! later colon, as in `bull:mail:`.
//!
//! ```text
//! name in the survey = unit | stem | unit | stem
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bailiwick_authority::policy::Policies;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_directory::directory::View;
use bailiwick_keyspace::codec::{Reader, put_bytes};
use bailiwick_replication::GroupId;

use super::demand::Demand;

/// Maximum number of units that count for a transaction.
const UNITS_MAX: usize = 16;
/// Maximum length of a new prefix.
const STEM_MAX_BYTES: usize = 128;
/// Fewer transactions of a pair are no pattern.
const LEAST_CROSSINGS: u64 = 10;

/// Stems that belong in one group, each with its number of transactions across groups.
pub(super) type LinkedStems = BTreeMap<Vec<u8>, u64>;

/// Counts a transaction with these keys, if they are in several groups.
pub fn survey_crossing<'k>(node: &NodeCore, keys: impl Iterator<Item = &'k [u8]>) {
    let (Some(routes), policies) = (node.routes(), node.policies()) else {
        return;
    };
    let (mut stems, mut groups) = (BTreeMap::new(), BTreeSet::<GroupId>::new());
    for key in keys {
        let (unit, stem) = unit_and_stem(routes.view(), &policies, key);
        if stems.len() < UNITS_MAX || stems.contains_key(unit) {
            add_stem(&mut stems, unit, stem);
            groups.insert(routes.group_of(key));
        }
    }
    if groups.len() < 2 {
        return;
    }
    // Units of one group make pairs too, or a move would only part them instead.
    let (stems, mut pairs) = (Vec::from_iter(stems), Vec::new());
    for (at, one) in stems.iter().enumerate() {
        for other in &stems[at..] {
            let mut pair = Vec::new();
            for name in [one.0, one.1, other.0, other.1] {
                put_bytes(&mut pair, name);
            }
            pairs.push(pair);
        }
    }
    node.surveys.count_crossings(&pairs);
}

fn unit_and_stem<'k>(view: &View, policies: &Policies, key: &'k [u8]) -> (&'k [u8], &'k [u8]) {
    let prefix = view.children().child_of(key).unwrap_or(view.home(key).0);
    let mut heads = (prefix.len()..key.len().min(STEM_MAX_BYTES))
        .filter(|at| key[*at] == b':')
        .map(|at| &key[..=at]);
    // A feed must not be parted from its keys, and restricted names must not leave their regions.
    let unit = heads.next().filter(|unit| {
        view.is_spread(prefix)
            && !policies.concerns_feed(key)
            && !policies.has_feed_streams_under(unit)
            && policies.within(key).is_none()
    });
    unit.map_or((prefix, prefix), |unit| {
        (unit, heads.next_back().unwrap_or(unit))
    })
}

/// Shortens the stem of a unit so that it covers this one.
fn add_stem<'k>(stems: &mut BTreeMap<&'k [u8], &'k [u8]>, unit: &'k [u8], stem: &'k [u8]) {
    let known = stems.entry(unit).or_insert(stem);
    let common = known.iter().zip(stem).take_while(|(a, b)| a == b).count();
    let colon = (unit.len()..common).rfind(|at| stem[*at] == b':');
    *known = colon.map_or(unit, |at| &stem[..=at]);
}

/// Divides the stems of a survey into the sets that frequent pairs connect.
pub(super) fn linked_stems(survey: &HashMap<Vec<u8>, Demand>) -> Vec<LinkedStems> {
    let (mut stems, mut pairs) = (BTreeMap::new(), BTreeMap::<[&[u8]; 2], u64>::new());
    for (name, demand) in survey {
        let mut reader = Reader::new(name);
        if let [Ok(one), Ok(stem), Ok(other), Ok(other_stem)] = [(); 4].map(|()| reader.string()) {
            add_stem(&mut stems, one, stem);
            add_stem(&mut stems, other, other_stem);
            *pairs.entry([one, other]).or_default() += demand.total();
        }
    }
    let mut partners = BTreeMap::<&[u8], Vec<(&[u8], u64)>>::new();
    for ([one, other], count) in pairs.into_iter().filter(|it| it.1 >= LEAST_CROSSINGS) {
        partners.entry(one).or_default().push((other, count));
        partners.entry(other).or_default().push((one, count));
    }
    let mut sets = Vec::new();
    while let Some((&first, _)) = partners.first_key_value() {
        let (mut set, mut unvisited) = (LinkedStems::new(), vec![first]);
        while let Some(unit) = unvisited.pop() {
            for (partner, count) in partners.remove(unit).unwrap_or_default() {
                let most = set.entry(stems[unit].to_vec()).or_default();
                *most = count.max(*most);
                unvisited.push(partner);
            }
        }
        sets.push(set);
    }
    sets
}

use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::codec::Reader;

use super::*;
use crate::authority::{LEAP, ROOT, ReshapeStep, Share};

const OTHER: GroupId = GroupId(1);

fn range() -> SlotRange {
    SlotRange::of_key(b"{x}")
}

/// The root group has spread the empty prefix, which has `a:b:` below it, and the other group has
/// the range of `{x}`; the root group has yet to depart.
fn frozen_pair() -> [Authority; 2] {
    let (mut root, mut other, name) = (
        Authority::new(ROOT),
        Authority::new(OTHER),
        range().name(b""),
    );
    let _ = root.delegate(b"a:b:", ROOT).unwrap();
    root.spread(b"").unwrap();
    let _ = root.relocate(&name, OTHER).unwrap();
    let _ = root.freeze(&name, 2, 1).unwrap();
    let _ = other.arrive(&name, 2, ROOT, 1).unwrap();
    let _ = other
        .commit(&name, 2, 1, (0, 0), root.delegations_of(&name))
        .unwrap();
    [root, other]
}

fn pair() -> [Authority; 2] {
    let ([mut root, other], name) = (frozen_pair(), range().name(b""));
    let _ = root.depart(&name, 2, OTHER).unwrap();
    let _ = root.settle(&name, 2, OTHER).unwrap();
    [root, other]
}

fn servers(groups: &[Authority; 2], key: &[u8]) -> Vec<GroupId> {
    let serving = groups.iter().filter(|it| it.place(key) == Place::Here);
    serving.map(Authority::group).collect()
}

fn shares_fit(groups: &[Authority; 2], head: &[u8]) -> bool {
    let shares = groups.each_ref().map(|it| Share::of(it, head));
    groups.iter().zip(&shares).all(|(group, share)| {
        let claims = shares.iter().flat_map(|it| &it.claims);
        let claims = claims.filter(|claim| claim.0 == group.group());
        claims.fold(0u64, |sum, claim| sum.wrapping_add(claim.1)) == share.served
    })
}

fn told(root: &Authority, prefix: &[u8], group: GroupId) -> (Vec<(SlotRange, u64, u64)>, u64) {
    match root.reshape_step(prefix) {
        Some(ReshapeStep::Tell { holders, stamp, .. }) => (holders[&group].clone(), stamp),
        step => panic!("{step:?}"),
    }
}

/// Tells both holders, and finishes. Checks that a listing is not accepted in between.
fn tell_all(groups: &mut [Authority; 2], prefix: &[u8], folds: bool) {
    for at in [1, 0] {
        let (ranges, _) = told(&groups[0], prefix, groups[at].group());
        let step = if folds {
            Authority::fold
        } else {
            Authority::carve
        };
        assert!(
            !step(&mut groups[at], (b"", prefix), &ranges)
                .unwrap()
                .is_empty()
        );
        assert_eq!(
            step(&mut groups[at], (b"", prefix), &ranges),
            Ok(Vec::new())
        );
        assert!(!shares_fit(groups, b"") && !shares_fit(groups, prefix));
        assert_eq!(servers(groups, b"a:{x}"), [OTHER]);
        groups.iter().for_each(assert_survives_a_checkpoint);
    }
    let (_, stamp) = told(&groups[0], prefix, ROOT);
    assert!(groups[0].finish_reshape(prefix, stamp + 1).is_err());
    groups[0].finish_reshape(prefix, stamp).unwrap();
    assert!(shares_fit(groups, b"") && shares_fit(groups, b"a:{") && shares_fit(groups, b"a:b:c"));
}

fn assert_survives_a_checkpoint(authority: &Authority) {
    let mut bytes = Vec::new();
    authority.put_all(&mut bytes);
    let loaded = Authority::take_all(&mut Reader::new(&bytes)).unwrap();
    loaded.check_invariants();
    assert_eq!(loaded.digest(), authority.digest());
}

#[test]
fn a_range_has_the_keys_of_its_slots_but_not_those_of_longer_prefixes() {
    let groups = pair();
    assert_eq!(servers(&groups, b"any{x}"), [OTHER]);
    assert_eq!(servers(&groups, b"any{y}"), [ROOT]);
    assert_eq!(servers(&groups, b"a:b:{x}"), [ROOT]);
    let like_a_name = |tag: &[u8]| [&range().name(b"")[..], tag].concat();
    assert_eq!(servers(&groups, &like_a_name(b"{y}")), [ROOT]);
    assert_eq!(servers(&groups, &like_a_name(b"{x}")), [OTHER]);
    assert!(matches!(
        groups[0].place(b"{x}"),
        Place::Gone {
            group: Some(OTHER),
            epoch: 2,
            ..
        }
    ));
}

#[test]
fn a_prefix_is_carved_and_folded_and_a_late_carve_changes_nothing() {
    let mut groups = pair();
    groups[0].spread(b"a:").unwrap();
    let (late, _) = told(&groups[0], b"a:", OTHER);
    assert!(groups[0].relocate(&range().name(b""), ROOT).is_err());
    tell_all(&mut groups, b"a:", false);
    assert_eq!(groups[1].holes_of(b"a:"), [Box::<[u8]>::from(&b"a:b:"[..])]);
    let _ = groups[0].drop_prefix(b"a:").unwrap();
    groups[0].advance(b"a:", 1, Level::V8).unwrap();
    tell_all(&mut groups, b"a:", true);
    assert_eq!(groups[1].carve((b"", b"a:"), &late), Ok(Vec::new()));
    assert_eq!(servers(&groups, b"a:b:{x}"), [ROOT]);
    assert_eq!(groups[0].reshapes().count(), 0);
}

#[test]
fn nothing_is_carved_or_admitted_over_a_range_that_has_yet_to_depart() {
    let [mut root, _] = frozen_pair();
    assert!(matches!(
        root.carve((b"", b"c:"), &[(SlotRange(0), 1, 1)]),
        Err(Refusal::Phase(..))
    ));
    let _ = root.arrive(b"c:", 2, OTHER, 1).unwrap();
    let committed = root.commit(b"c:", 2, 1, (0, 0), Delegations::default());
    assert!(matches!(committed, Err(Refusal::Phase(..))));
}

#[test]
fn a_reclaimed_range_begins_empty_at_its_home() {
    let ([mut root, _], name) = (pair(), range().name(b""));
    let _ = root
        .reclaim(&name, LEAP, (ROOT, ROOT), &Delegations::default())
        .unwrap();
    assert_eq!(root.place(b"{x}"), Place::Here);
    root.gather(b"").unwrap();
    while root.reshape_step(b"").is_some() {
        root.advance(b"", 100, Level::V8).unwrap();
        root.check_invariants();
    }
    assert_eq!(root.domains().count(), 2);
}

#[test]
fn all_ranges_are_gathered_at_once_from_level_8() {
    for (level, count) in [(Level::V7, 8), (Level::V8, RANGES)] {
        let mut root = Authority::new(ROOT);
        root.spread(b"").unwrap();
        for name in SlotRange::all().map(|it| it.name(b"")) {
            let _ = root.relocate(&name, OTHER).unwrap();
            let _ = root.freeze(&name, 2, 1).unwrap();
            let _ = root.depart(&name, 2, OTHER).unwrap();
            let _ = root.settle(&name, 2, OTHER).unwrap();
        }
        root.gather(b"").unwrap();
        root.advance(b"", 1, level).unwrap();
        let moving = root.ranges_of(b"").filter(|it| it.1.moving.is_some());
        assert_eq!(moving.count(), count);
    }
}

#[test]
fn prefixes_that_would_be_taken_for_ranges_are_refused() {
    let [mut root, _] = pair();
    for prefix in [
        &b"\xff"[..],
        b"\xffslots 7",
        &range().name(b"c:"),
        &[b'c'; 500],
    ] {
        assert!(matches!(
            root.delegate(prefix, ROOT),
            Err(Refusal::Invalid(_))
        ));
    }
    assert!(root.delegate(b"\xff\xfe", ROOT).is_ok());
}

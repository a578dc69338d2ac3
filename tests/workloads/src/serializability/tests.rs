use std::collections::BTreeMap;

use super::AnomalyKind::{
    AbortedRead, Cycle, Duplicate, Garbage, IncompatibleOrders, IntermediateRead, Internal,
    LostAppend,
};
use super::*;

/// Parses transactions such as `0 9 x+1 y=2,3`: the times, an append and a read. `?` in place of the
/// second time is an unknown outcome, and `!` an abort.
fn history(lines: &[&str]) -> Vec<ListTransaction> {
    let access = |word: &str| match word.split_once('+') {
        Some((key, element)) => Access::Append(key.to_owned(), element.parse().unwrap()),
        None => {
            let (key, elements) = word.split_once('=').unwrap();
            let elements = elements.split_terminator(',').map(|it| it.parse().unwrap());
            Access::Read(key.to_owned(), elements.collect())
        }
    };
    let transaction = |(at, line): (usize, &&str)| {
        let words: Vec<&str> = line.split(' ').collect();
        ListTransaction {
            label: format!("T{at}"),
            invoked: words[0].parse().unwrap(),
            fate: match words[1] {
                "?" => Fate::Unknown,
                "!" => Fate::Aborted,
                returned => Fate::Committed(returned.parse().unwrap()),
            },
            accesses: words[2..].iter().copied().map(access).collect(),
        }
    };
    lines.iter().enumerate().map(transaction).collect()
}

fn anomaly(lines: &[&str]) -> Option<AnomalyKind> {
    check(&history(lines)).err().map(|it| it.kind)
}

#[test]
fn reads_that_no_order_explains_are_named() {
    let cases: [(AnomalyKind, &[&str]); 11] = [
        (Garbage, &["0 9 x=1"]),
        (Garbage, &["0 9 y+1", "0 9 x=1"]),
        (Duplicate, &["0 9 x+1", "0 9 x=1,1"]),
        (AbortedRead, &["0 ! x+1", "0 9 x=1"]),
        (IntermediateRead, &["0 9 x+1 x+2", "0 9 x=1"]),
        (IntermediateRead, &["0 9 x+1 x+2", "0 9 x=2,1"]),
        (
            IncompatibleOrders,
            &["0 9 x+1", "0 9 x+2", "0 9 x=1", "0 9 x=2"],
        ),
        (Internal, &["0 9 x+1 x="]),
        (Internal, &["0 9 x=1 x+1"]),
        (Internal, &["0 9 x+1", "0 9 x= x=1"]),
        (LostAppend, &["0 1 x+1", "2 3 x+2", "4 5 x=2"]),
    ];
    for (kind, lines) in cases {
        assert_eq!(anomaly(lines), Some(kind), "{lines:?}");
    }
}

#[test]
fn the_known_cycles_are_found() {
    let cases: [(&str, &[&str]); 8] = [
        (
            "dirty write",
            &["0 9 x+1 y+2", "0 9 x+3 y+4", "0 9 x=1,3 y=4,2"],
        ),
        ("circular flow", &["0 9 x+1 y=2", "0 9 y+2 x=1"]),
        ("read skew", &["0 9 x+1 y+2", "0 9 x=1 y="]),
        ("write skew", &["0 9 x= y+1", "0 9 y= x+2"]),
        ("lost update", &["0 9 x= x+1", "0 9 x= x+2", "0 9 x=1,2"]),
        (
            "long fork",
            &["0 9 x+1", "0 9 y+2", "0 9 x=1 y=", "0 9 x= y=2"],
        ),
        ("stale read", &["0 1 x+1", "2 3 x=", "4 5 x=1"]),
        ("causal reverse", &["1 2 x+1", "3 4 y+2", "0 9 x= y=2"]),
    ];
    for (name, lines) in cases {
        assert_eq!(anomaly(lines), Some(Cycle), "{name}");
    }
}

#[test]
fn transactions_that_touch_in_time_may_be_in_either_order() {
    assert_eq!(anomaly(&["0 2 x+1", "2 3 x=", "4 5 x=1"]), None);
}

#[test]
fn an_unknown_outcome_is_all_or_nothing_at_any_later_time() {
    let unknown = "2 ? x+1 y+2 z=7";
    assert_eq!(anomaly(&[unknown, "4 5 x= y="]), None);
    assert_eq!(anomaly(&[unknown, "4 5 x= y=", "6 7 x=1 y=2"]), None);
    assert_eq!(anomaly(&[unknown, "4 5 x=1 y="]), Some(Cycle));
    assert_eq!(anomaly(&[unknown, "4 5 x=1", "6 7 y="]), Some(Cycle));
    assert_eq!(anomaly(&[unknown, "0 1 x=1"]), Some(Cycle));
}

#[test]
fn a_cycle_is_explained_without_the_transactions_in_between() {
    let lines = ["0 1 x+1", "2 3 y+2", "4 5 y+3", "6 7 x= y=2,3", "8 9 x=1"];
    let text = check(&history(&lines)).unwrap_err().text;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let expected = [
        "each of 2 must precede the next",
        "[6, 7] T3: read x []; read y [2, 3];",
        "rw: it reads x without the next one's 1",
        "[0, 1] T0: append x 1;",
        "real time: it returned before the next one began",
    ];
    assert_eq!(lines, expected);
}

/// Runs random transactions one after the other, and reports times that overlap.
fn serial_history(rng: &mut fastrand::Rng, count: u64) -> Vec<ListTransaction> {
    let mut lists = BTreeMap::<String, Vec<u64>>::new();
    let transaction = |at: u64| {
        let fate = match rng.u32(..8) {
            0 => Fate::Aborted,
            1 => Fate::Unknown,
            _ => Fate::Committed(at + rng.u64(..4)),
        };
        let mut changed = lists.clone();
        let access = |step| {
            let key = rng.char('a'..='c').to_string();
            let list = changed.entry(key.clone()).or_default();
            if rng.bool() {
                return Access::Read(key, list.clone());
            }
            list.push(at * 3 + step);
            Access::Append(key, at * 3 + step)
        };
        let accesses = (0..=at % 3).map(access).collect();
        if matches!(fate, Fate::Committed(_)) || fate == Fate::Unknown && rng.bool() {
            lists = changed;
        }
        ListTransaction {
            label: format!("T{at}"),
            invoked: at.saturating_sub(rng.u64(..4)),
            fate,
            accesses,
        }
    };
    (0..count).map(transaction).collect()
}

/// Tries all orders of the transactions that are left.
fn has_order(left: &[&ListTransaction], lists: &BTreeMap<&str, Vec<u64>>) -> bool {
    let may_be_next = |at: usize| {
        let (next, mut lists) = (left[at], lists.clone());
        let is_earlier = |it: &&ListTransaction| match it.fate {
            Fate::Committed(returned) => returned < next.invoked,
            _ => false,
        };
        let fits = next.accesses.iter().all(|access| {
            let list = lists.entry(access.key()).or_default();
            match access {
                Access::Append(_, element) => list.push(*element),
                Access::Read(_, read) => return read == list || next.fate == Fate::Unknown,
            }
            true
        });
        let rest = [&left[..at], &left[at + 1..]].concat();
        fits && !left.iter().any(is_earlier) && has_order(&rest, &lists)
    };
    left.iter().all(|it| it.fate == Fate::Unknown) || (0..left.len()).any(may_be_next)
}

#[test]
fn the_checker_agrees_with_a_search_through_all_orders() {
    let mut wrong = 0;
    for seed in 0..2000 {
        let rng = &mut fastrand::Rng::with_seed(seed);
        let mut history = serial_history(rng, 6);
        assert_eq!(check(&history), Ok(()), "seed {seed}");
        for access in history.iter_mut().flat_map(|it| &mut it.accesses) {
            match (access, rng.u32(..8)) {
                (Access::Read(_, elements), 0 | 1) => drop(elements.pop()),
                (Access::Read(_, elements), 2) => rng.shuffle(elements),
                _ => {}
            }
        }
        let possible = history.iter().filter(|it| it.fate != Fate::Aborted);
        let is_right = has_order(&Vec::from_iter(possible), &BTreeMap::new());
        assert_eq!(check(&history).is_ok(), is_right, "seed {seed}");
        wrong += u32::from(!is_right);
    }
    assert!(wrong > 100, "only {wrong} histories were wrong");
}

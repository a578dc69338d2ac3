use proptest::prelude::*;

use super::*;
use crate::{Expiry, NewValue};

const RULES: [(&str, Option<u8>); 5] = [
    ("", None),
    ("a:", None),
    ("a:", Some(b':')),
    ("a:1:", None),
    ("b", None),
];
const NAMES: [&str; 6] = ["", "a:", "a:0:", "a:1:", "a:2:", "b"];

fn rules(mask: usize) -> Scopes<AccountRule> {
    let rule = AccountRule {
        limit_bytes: 500,
        can_make_room: false,
        counts_frequency: None,
    };
    let chosen = RULES.iter().enumerate().filter(|it| mask >> it.0 & 1 == 1);
    chosen
        .map(|(_, it)| (it.0.as_bytes(), it.1, rule))
        .collect()
}

fn take_step(keyspace: &mut Keyspace, kind: u8, number: usize) {
    let key = format!("{}:{}:{}", ["a", "b"][number % 2], number % 3, number % 7);
    let (key, database) = (key.as_bytes(), number % 5 / 4);
    match kind {
        0 => keyspace.set_account_rules(1, rules(number)),
        1 | 2 => keyspace.count_keys(number % 9),
        3 => drop(keyspace.remove(database, key)),
        4 => drop(keyspace.remove_expired(number as i64, 3, &|_| false, |_, _| {})),
        5 => keyspace.clear(1),
        6 => keyspace.swap(0, 1),
        7 if keyspace.has_partition(b"a:1") => keyspace.merge_partition(b"a:1"),
        7 => keyspace.split_partitions(&[(b"a:1".to_vec(), Vec::new())], 0),
        8 => keyspace.sort(5),
        9 => {
            keyspace.begin_undo();
            take_step(keyspace, [3, 5, 6, 10][number % 4], number / 4);
            keyspace.roll_back();
        }
        _ => keyspace.set(
            database,
            key,
            NewValue::String(&vec![b'x'; number]),
            Expiry::At(number as i64),
            0,
        ),
    }
}

proptest! {
    #[test]
    fn accounts_have_exactly_their_keys(steps in prop::collection::vec((0..24u8, 0..420usize), 1..150)) {
        let mut keyspace = Keyspace::new(2, 7);
        for (kind, number) in steps {
            take_step(&mut keyspace, kind, number);
        }
        keyspace.count_keys(usize::MAX);
        let ledger = &keyspace.ledger;
        for name in NAMES.map(str::as_bytes) {
            let all = keyspace.iter(0).chain(keyspace.iter(1));
            let own = all.filter(|it| it.key().starts_with(name) && ledger.rules.named(name).is_some());
            let bytes: u64 = own.map(|it| it.booked_bytes()).sum();
            prop_assert_eq!(ledger.account(name).map_or(0, |it| it.usage.bytes), bytes);
            prop_assert_eq!(ledger.due_after(b"").any(|it| it == name), bytes > 500);
            if bytes > 0 {
                prop_assert_eq!(ledger.usage(name).bytes, bytes);
                let random = keyspace.hash(&bytes.to_le_bytes()).0;
                let (_, entry) = keyspace.account_sampler(name, random).random(random).unwrap();
                prop_assert!(entry.key().starts_with(name));
            }
        }
        keyspace.set_account_rules(2, rules(0));
        prop_assert_eq!(keyspace.ledger.memory_bytes, 0);
    }
}

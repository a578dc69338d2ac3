//! Ties the table of transfers to the state machine. A new field of the state, effect on a partition
//! or caller of the record codec fails here until it is listed. If it belongs to keys or transfers
//! them, it needs a variant in `keyspace::transfer`, and with that its tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use bailiwick_authority::authority::Effect;
use bailiwick_authority::record::Record;
use bailiwick_authority::transactions::WriteSet;
use bailiwick_keyspace::transfer::KeyTransfer::{self, *};

use crate::state::State;

/// The functions that turn bytes from elsewhere into keys of a keyspace.
const DECODERS: [&str; 5] = [
    "take_record(",
    "import_chunk(",
    "DecodedChunk::new(",
    "WriteSet::decode(",
    ".set_shadow(",
];

/// Their callers, with the transfers that these implement.
const RECEIVERS: &[(&str, &[KeyTransfer])] = &[
    ("commands/internal/authority.rs", &[Move, ChildMove]),
    ("commands/internal/cross_group/install.rs", &[Verdict]),
    ("commands/internal/cross_group/mod.rs", &[Verdict]),
    ("commands/internal/cross_group/rehearsal/asking.rs", &[Loan]),
    (
        "commands/internal/cross_group/rehearsal/view.rs",
        &[Verdict],
    ),
    ("commands/internal/cross_group/scratch.rs", &[Loan]),
    ("commands/internal/open.rs", &[Open]),
    ("commands/redis/staging.rs", &[Restore]),
    ("record/import.rs", &[Move, ChildMove, ReadReplica, Open]),
    ("state/checkpoint.rs", &[Checkpoint]),
    ("state/readers/copy.rs", &[ReadReplica]),
    ("state/tier/mod.rs", &[Spill]),
    ("transactions/codec.rs", &[Prepare]),
    ("transactions/write_set.rs", &[Prepare, Loan, Verdict]),
];

const _: fn(State, Record<'_>, WriteSet) = |state, record, write_set| {
    let State {
        // The keyspace has an inventory of its own.
        keyspace: _,
        // `KeyProperty::Waiters`.
        waiters: _,
        // A locked key is not transferred, and every group has the rules of all prefixes.
        authority: _,
        // Has the time floor of all keys, which goes along with loans, verdicts and moves.
        scripts: _,
        // The rest is not about single keys.
        upstream: _,
        users: _,
        settings: _,
        nodes: _,
        applied: _,
        last_entry: _,
        time_ms: _,
        level: _,
        origins: _,
        configuration: _,
        copies: _,
        outlet: _,
        tier: _,
        digests: _,
        suspension: _,
    } = state;
    let Record {
        database: _,
        key: _,
        value: _,
        // `KeyProperty::Expiry`.
        expiry: _,
        // In the inventory of the keyspace.
        stamp: _,
    } = record;
    let WriteSet {
        databases: _,
        writes: _,
        // `KeyProperty::FencingCounter`.
        fence: _,
        // `KeyProperty::Tracking` and `FeedPosition`.
        events: _,
        // `KeyProperty::QuotaAccount`.
        full: _,
        // Stays on its node.
        effects: _,
        // These belong to the group.
        time_floor: _,
        promised_bytes: _,
    } = write_set;
};

fn transfers_with(effect: Effect) -> &'static [KeyTransfer] {
    match effect {
        // The keys stay in their keyspace.
        Effect::None | Effect::Split | Effect::Merge => &[],
        Effect::Stage | Effect::Unstage | Effect::Admit | Effect::Freeze | Effect::Thaw => {
            &[Move, ChildMove, Open]
        }
        Effect::Release => &[Move, ChildMove, ChildRelease],
        Effect::Found => &[ChildRelease],
        Effect::Vacate => &[Open],
    }
}

fn find_receivers(root: &Path, path: &Path, found: &mut BTreeSet<String>) {
    let name = path.strip_prefix(root).unwrap().to_str().unwrap();
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            find_receivers(root, &entry.unwrap().path(), found);
        }
    } else if name.ends_with(".rs") && !name.contains("test") {
        let text = fs::read_to_string(path).unwrap();
        let code = text.split("mod tests {").next().unwrap();
        if DECODERS.iter().any(|it| code.contains(it)) {
            found.insert(name.to_owned());
        }
    }
}

#[test]
fn every_way_in_which_keys_arrive_is_a_listed_transfer() {
    let mut found = BTreeSet::new();
    for folder in ["src", "../authority/src"] {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        find_receivers(&root, &root, &mut found);
    }
    assert_eq!(found, RECEIVERS.iter().map(|it| it.0.to_owned()).collect());
    // A child that is founded brings no keys.
    let listed = RECEIVERS
        .iter()
        .flat_map(|it| it.1)
        .chain(transfers_with(Effect::Found));
    assert_eq!(
        BTreeSet::from_iter(listed),
        BTreeSet::from_iter(KeyTransfer::ALL)
    );
}

//! Every property of a key, through every transfer. The expected results are the table in
//! `docs/internals/transfers.md`.
//!
//! Each cell has a prefix of its own, which begins in the group eu. `properties` gives its key the
//! property and inspects it afterwards, and `ways` carries out the transfer in between.

mod properties;
mod ways;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::regions::World;
use bailiwick_keyspace::transfer::{KeyProperty, KeyTransfer};

const TABLE: &str = include_str!("../../../../docs/internals/transfers.md");

/// What a transfer has done to a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    Told,
    Refused,
    /// The property is that of a key which was just written.
    Reset,
}

/// One combination, with the key on which it is tried.
struct Cell<'w> {
    world: &'w World,
    transfer: KeyTransfer,
    property: KeyProperty,
    /// True if the value is to be so large that it moves in patches.
    is_large: bool,
    prefix: String,
}

impl Cell<'_> {
    fn expected(&self) -> Fate {
        let row = |name: &str| {
            let line = TABLE
                .lines()
                .find(|it| it.starts_with(&format!("| {name} |")));
            line.unwrap_or_default().split('|').map(str::trim)
        };
        let mut cells = row("property").zip(row(&format!("{:?}", self.property)));
        match cells
            .find(|it| it.0 == format!("{:?}", self.transfer))
            .map(|it| it.1)
        {
            Some("kept") => Fate::Kept,
            Some("told") => Fate::Told,
            Some("refused") => Fate::Refused,
            Some("reset" | "used") => Fate::Reset,
            other => panic!("the table has {other:?} for {}", self.prefix),
        }
    }

    /// Replaces `@` by the prefix. The key of the cell is `@k`.
    fn expand(&self, line: &str) -> String {
        line.replace('@', &self.prefix)
    }

    fn connect(&self, region: &str) -> Client {
        self.world.connect(region).unwrap()
    }

    /// Runs a command in eu that must succeed.
    #[track_caller]
    fn run(&self, line: &str) -> Value {
        self.run_on(&mut self.connect("eu"), line)
    }

    #[track_caller]
    fn run_on(&self, client: &mut Client, line: &str) -> Value {
        let line = self.expand(line);
        let reply = client.run(&line).unwrap();
        assert!(!matches!(reply, Value::Error(_)), "{line:.99}: {reply:?}");
        reply
    }

    /// Runs a command in eu with the dump of the key between two groups of words.
    fn run_with_dump(&self, before: &str, after: &str) {
        let Value::Bytes(dump) = self.run("DUMP @k") else {
            return;
        };
        let before = self.expand(before);
        let words = before.split(' ').map(str::as_bytes).chain([&dump[..]]);
        let words = words.chain(after.split_whitespace().map(str::as_bytes));
        assert_eq!(
            self.connect("eu").call(words).unwrap(),
            Value::ok(),
            "{before}"
        );
    }

    #[track_caller]
    fn wait_for(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let attempt = || {
            anyhow::ensure!(holds(), "in {}", self.prefix);
            Ok(())
        };
        self.world
            .wait_for(&format!("waiting for {what}"), attempt)
            .unwrap();
    }
}

fn check_column(transfer: KeyTransfer) {
    let world = &ways::start_cluster(transfer);
    let mut cells = Vec::new();
    for &property in KeyProperty::ALL {
        for &is_large in properties::sizes(property) {
            let size = if is_large { "Large" } else { "" };
            let prefix = format!("{property:?}{size}:1:");
            cells.push(Cell {
                world,
                transfer,
                property,
                is_large,
                prefix,
            });
        }
    }
    // The cells take each step together, so that they share the waits.
    cells.iter().for_each(Cell::create_prefix);
    let inspections = Vec::from_iter(cells.iter().map(Cell::give_property));
    let accepted = Vec::from_iter(cells.iter().map(Cell::begin_transfer));
    ways::complete_together(&cells);
    let done = Vec::from_iter(
        cells
            .iter()
            .zip(accepted)
            .map(|(cell, it)| it && cell.end_transfer()),
    );
    let mut wrong = Vec::new();
    for ((cell, inspect), is_done) in cells.iter().zip(inspections).zip(done) {
        let fate = match inspect() {
            Fate::Kept if !is_done => Fate::Refused,
            fate => fate,
        };
        if fate != cell.expected() {
            wrong.push(format!(
                "{} {fate:?} instead of {:?}",
                cell.prefix,
                cell.expected()
            ));
        }
    }
    assert!(wrong.is_empty(), "{transfer:?}: {wrong:#?}");
}

/// Generates a test for each transfer, and fails to compile if one is missing.
macro_rules! columns {
    ($($transfer:ident => $name:ident,)*) => {
        const _: fn(KeyTransfer) = |transfer| match transfer {
            $(KeyTransfer::$transfer)|* => {}
        };
        $(#[test]
        fn $name() {
            check_column(KeyTransfer::$transfer);
        })*
    };
}

columns! {
    Move => a_move_follows_the_table,
    ChildMove => the_move_of_a_child_follows_the_table,
    ChildRelease => the_release_of_a_child_follows_the_table,
    Prepare => a_prepared_write_follows_the_table,
    Loan => a_loan_follows_the_table,
    Verdict => a_verdict_follows_the_table,
    ReadReplica => a_read_replica_follows_the_table,
    Spill => a_spill_follows_the_table,
    Checkpoint => a_checkpoint_follows_the_table,
    Restore => a_restore_follows_the_table,
    Open => opening_a_prefix_follows_the_table,
}

//! Cost follows the request: a command on a value of 64 MiB allocates, sends and writes at most three
//! times as many bytes as on one of 64 KiB.
//!
//! A *cell* is one command on one shape of value in one column. `COSTS_SHAPE=name` runs one shape.

#![allow(
    clippy::unwrap_used,
    reason = "a test that fails by panicking fails as it should"
)]

mod allocator;
mod columns;
mod exceptions;
mod groups;
mod machine;
mod receivers;
mod shapes;

use std::collections::BTreeSet;
use std::{env, iter, panic};

use bailiwick_state_machine::commands::{self, Command, Keys};

use columns::{Column, Trial};
use exceptions::{STRING_SHAPES, UNMEASURED};
use machine::{Cost, Machine};
use shapes::{ROUNDS, Request, Section, Shape, Size};

const SMALL_BYTES: usize = 64 << 10;
const LARGE_BYTES: usize = 64 << 20;
const MAX_RATIO: usize = 3;

#[test]
fn a_large_value_costs_at_most_three_times_as_much_as_a_small_one() {
    let mut shapes = shapes::all();
    if let Ok(name) = env::var("COSTS_SHAPE") {
        shapes.retain(|shape| shape.name == name);
    }
    assert!(!shapes.is_empty(), "there is no such shape");
    let mut report = Vec::new();
    for shape in &shapes {
        match panic::catch_unwind(|| costly_cells(shape)) {
            Ok(lines) => report.extend(lines),
            Err(_) => report.push(format!("{}: panicked, see above", shape.name)),
        }
    }
    assert!(
        report.is_empty(),
        "bytes for each call, as small/large:\n{}",
        report.join("\n")
    );
}

#[test]
fn every_command_with_keys_is_measured_or_has_a_reason() {
    let mut named = BTreeSet::new();
    for line in shapes::all().iter().flat_map(measured_lines) {
        let mut request = Request::new(line, Size::default());
        named.insert(commands::lookup(request.args(0)).expect(line).full_name());
    }
    let table = commands::all().flat_map(|it| iter::once(it).chain(it.subcommands));
    let names = BTreeSet::from_iter(table.clone().map(Command::full_name));
    for name in UNMEASURED.iter().flat_map(|it| it.1.split(' ')) {
        assert!(names.contains(name), "{name} is no command");
        assert!(named.insert(name.to_owned()), "{name} needs no reason");
    }
    let keyed = table.filter(|it| it.keys != Keys::None && it.subcommands.is_empty());
    let missing = Vec::from_iter(
        keyed
            .map(Command::full_name)
            .filter(|it| !named.contains(it)),
    );
    assert!(
        missing.is_empty(),
        "add to shapes.txt or to UNMEASURED: {missing:?}"
    );
}

fn measured_lines(shape: &Shape) -> impl Iterator<Item = &'static str> {
    let steps = shape.sections.iter().flat_map(|it| &it.steps);
    steps.filter(|it| it.is_measured).map(|it| it.line)
}

/// Returns a line for each command that has such cells.
fn costly_cells(shape: &Shape) -> Vec<String> {
    let name = shape.name;
    let build = || [SMALL_BYTES, LARGE_BYTES].map(|bytes| Machine::with_value(shape, bytes));
    let (mut machines, mut turn) = (build(), 0);
    let mut rows = Vec::from_iter(measured_lines(shape).map(|line| (line, Vec::<String>::new())));
    for column in Column::ALL {
        if column == Column::Cold && STRING_SHAPES.contains(&name) {
            continue;
        }
        if column == Column::Groups {
            (machines, turn) = (build(), 0);
        }
        let mut trials = machines.each_mut().map(|it| Trial::begin(it, column));
        let mut costs = Vec::new();
        for section in &shape.sections {
            costs.extend(mean_costs(section, &mut trials, turn));
        }
        turn += ROUNDS;
        trials.into_iter().for_each(Trial::end);
        for ((_, cells), costs) in rows.iter_mut().zip(costs) {
            cells.extend(complaint(costs, column).map(|it| format!("{column:?} {it}")));
        }
    }
    let rows = rows.iter().filter(|(_, cells)| !cells.is_empty());
    rows.map(|(line, cells)| format!("{name}: {line}: {}", cells.join("; ")))
        .collect()
}

/// The costs of each measured step, for the small and the large value.
fn mean_costs(section: &Section, trials: &mut [Trial<'_>; 2], first_turn: usize) -> Vec<[Cost; 2]> {
    let mut sums = vec![[Cost::default(); 2]; section.steps.len()];
    let mut rounds = 0;
    // Further rounds would take long, and could not save such a cell.
    while rounds < section.rounds && sums.iter().all(|it| it[1].allocated < LARGE_BYTES) {
        for (step, sums) in section.steps.iter().zip(&mut sums) {
            for (trial, sum) in trials.iter_mut().zip(sums) {
                let cost = trial.run(step, first_turn + rounds);
                if step.is_measured {
                    sum.allocated += cost.allocated;
                    sum.sent += cost.sent;
                }
            }
        }
        rounds += 1;
    }
    let mean = |sum: Cost| Cost {
        allocated: sum.allocated / rounds,
        sent: sum.sent / rounds,
    };
    let measured = section.steps.iter().zip(sums).filter(|it| it.0.is_measured);
    measured.map(|(_, sums)| sums.map(mean)).collect()
}

fn complaint([small, large]: [Cost; 2], column: Column) -> Option<String> {
    let fails = |small: usize, large: usize| large > MAX_RATIO * small.max(column.floor_bytes());
    let allocated = format!("allocates {}/{}", small.allocated, large.allocated);
    if fails(small.sent, large.sent) {
        return Some(format!("{allocated}, sends {}/{}", small.sent, large.sent));
    }
    fails(small.allocated, large.allocated).then_some(allocated)
}

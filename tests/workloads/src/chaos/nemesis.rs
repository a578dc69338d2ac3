//! Makes the faults of a scenario one after the other, with actions of an operator among them.
//!
//! *Invariant: when a fault begins, all members of all groups work, and the fixed groups have the
//! members of the shape.* So each fault has to excuse only what it causes alone. Wrong clocks
//! excuse no error, and so may last through further faults.

use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result};
use fastrand::Rng;

use super::context::Context;
use super::faults::{
    Effect, FAULTS, Fault, Operator, Strike, Target, await_members, correct_clocks, pause,
};
use super::stage::Stage;

/// Makes each drawn kind of fault once, and goes on until the scenario's time is over.
pub(crate) fn run(stage: &mut Stage, context: &Context, rng: &mut Rng) -> Result<()> {
    let (scenario, started) = (&context.scenario, Instant::now());
    let drawn = FAULTS.iter().filter(|it| scenario.has(it.name));
    let (upgrade, repeated): (Vec<_>, Vec<_>) = drawn.partition(|it| it.name == "upgrade");
    // An upgrade has a step for each node, and one to finish it.
    let mut due = [
        upgrade.repeat(scenario.shape.regions.len() + 1),
        repeated.clone(),
    ]
    .concat();
    let mut is_first_pass = true;
    while !context.is_over() {
        if due.is_empty() {
            (due, is_first_pass) = (repeated.clone(), false);
        }
        if !is_first_pass && started.elapsed() >= scenario.duration {
            break;
        }
        pause(rng, 300..=900);
        let is_possible =
            |it: &&Fault| stage.old_nodes.is_none() || !it.needs_finished_upgrade(scenario);
        rng.shuffle(&mut due);
        let Some(next) = due.iter().position(is_possible) else {
            continue;
        };
        let fault = due.swap_remove(next);
        let actions = repeated
            .iter()
            .copied()
            .filter(|it| is_possible(it) && it.can_accompany(fault));
        let action = rng
            .choice(Vec::from_iter(actions))
            .filter(|_| rng.u8(..3) > 0);
        let had_wrong_clocks = context.clock_errors.lock().is_lasting();
        // With its own generator, a fault's timing has no effect on the order of the next ones.
        let made = make(fault, action, stage, context, rng.fork());
        stage.ensure_running().and(made).context(fault.name)?;
        if had_wrong_clocks && rng.u8(..3) == 0 {
            correct_clocks(stage, context)?;
        }
    }
    if context.clock_errors.lock().is_lasting() {
        correct_clocks(stage, context)?;
    }
    Ok(())
}

fn make(
    fault: &Fault,
    action: Option<&Fault>,
    stage: &mut Stage,
    context: &Context,
    mut rng: Rng,
) -> Result<()> {
    let target = Target::draw(context, &mut rng)?;
    let mut operator = Operator {
        context,
        target,
        rng: rng.fork(),
        fault: None,
        is_upgrading: stage.old_nodes.is_some(),
    };
    let Effect::Harm(harm) = fault.effect else {
        operator.act(fault)?;
        return await_members(context);
    };
    let (cue, impacts) = mpsc::channel();
    thread::scope(|scope| {
        let acting = scope.spawn(move || {
            let (Some(action), Ok(impact)) = (action, impacts.recv()) else {
                return Ok(());
            };
            operator.fault = Some(impact);
            if operator.rng.u8(..3) == 0 {
                pause(&mut operator.rng, 0..=1000);
            }
            operator.act(action).context(action.name)
        });
        let harmed = Strike::new(fault.name, stage, context, target, rng, cue).run(harm);
        if harmed.is_err() {
            // The operator would wait for the repair.
            context.end();
        }
        harmed.and(
            acting
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    })?;
    await_members(context)
}

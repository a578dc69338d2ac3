//! The switch from Redis to this server, and the rules that keep data from being lost around it.
//!
//! **Invariant: unless the order says FORCE, following does not end while data of the masters is
//! missing or may differ, and after it has ended, no master replaces changed data.**
//!
//! Addresses cannot tell whether an order is a leftover: the Sentinel of the old master may name a
//! replica that it has promoted. So the end of following logs a fingerprint of the data of all
//! groups, and the next beginning compares it. It compares again once the groups refuse writes,
//! because a client may have written in between. Whoever claims the feeder after a crash makes up
//! for that second comparison before any session starts.

use std::thread;

use bailiwick_frame::KnownError;
use bailiwick_runtime::threads;
use bailiwick_settings::config::Settings;

use super::discover::has_other_slots;
use super::feeder::Feeder;
use super::progress::Switch;
use super::{Master, Result, fail};

/// How far the sender of an order has agreed to a loss of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The order is from a Sentinel, which must not undo a switch even if nothing has changed.
    Sentinel,
    /// It may replace data that Redis has provided.
    Usual,
    /// The order says FORCE.
    Forced,
}

/// Why [`begin`] has refused.
pub(super) const WOULD_ERASE: &str = "this data has taken the place of Redis's, and following would \
    erase what was written since. If that is intended, repeat the command with FORCE at its end \
    (bailiwick follow: --force). If a Sentinel sent it, stop that Sentinel";

/// The end of every refusal to end following.
pub(super) const WAY_OUT: &str =
    "Following goes on; REPLICAOF NO ONE FORCE ends it without that data";

/// Begins to follow these masters. False if that is refused; see [`WOULD_ERASE`].
pub(super) fn begin(feeder: &mut Feeder, masters: Vec<Master>, consent: Consent) -> Result<bool> {
    if feeder.progress.masters.is_empty() && feeder.progress.switch != Switch::None {
        match consent {
            Consent::Forced => feeder.progress.switch = Switch::Changed,
            Consent::Usual if is_unchanged(feeder)? => {}
            Consent::Usual | Consent::Sentinel => return Ok(false),
        }
    }
    feeder.set_masters(masters)?;
    confirm(feeder)
}

/// Makes the second comparison if it is due. False if following has ended again because of it.
pub(super) fn confirm(feeder: &mut Feeder) -> Result<bool> {
    if feeder.progress.masters.is_empty() || !matches!(feeder.progress.switch, Switch::At(_)) {
        return Ok(true);
    }
    if is_unchanged(feeder)? {
        feeder.progress.switch = Switch::None;
        return Ok(true);
    }
    feeder.progress.switch = Switch::Changed;
    feeder.set_masters(Vec::new())?;
    Ok(false)
}

/// Ends following.
pub(super) fn end(feeder: &mut Feeder) -> Result<()> {
    let progress = &feeder.progress;
    // The writes that FORCE has given up are still there if no snapshot came.
    let has_own_writes =
        progress.switch == Switch::Changed && progress.masters.iter().any(Master::awaits_snapshot);
    if !progress.masters.is_empty() && !has_own_writes {
        feeder.progress.switch = feeder.fingerprint()?.map_or(Switch::Changed, Switch::At);
    }
    feeder.set_masters(Vec::new())
}

/// Describes the data of the masters that is not here, with the remedy.
pub(super) fn missing_data(masters: &[Master]) -> Option<String> {
    let uncopied = masters.iter().find(|it| it.awaits_snapshot());
    if let Some(address) = uncopied.and_then(|it| it.addresses.first()) {
        return Some(format!(
            "the data of {address} has not been copied; see master_last_error in INFO"
        ));
    }
    if let Some(loss) = masters.iter().find_map(Master::loss) {
        let hint = match KnownError::BadDataFormat.matches(&loss) {
            true => " (newer encodings get this until CLUSTER UPGRADE FINISH)",
            false => "",
        };
        return Some(format!(
            "data is missing: {loss}{hint}. Remove the cause, and repeat REPLICAOF to copy everything again"
        ));
    }
    let pending = masters.iter().find_map(Master::defect)?;
    Some(format!(
        "data is missing: {pending}. Pause writes on the master, and retry"
    ))
}

/// Refuses to end following while keys of the masters are not here. Asks those of a Redis Cluster.
pub(super) fn check_complete(masters: &[Master], settings: &Settings) -> Result<()> {
    if let Some(missing) = missing_data(masters) {
        return fail(format!("{missing}. {WAY_OUT}"));
    }
    // At the same time, because each master that is gone costs a timeout.
    let have_moved = thread::scope(|scope| -> Result<bool> {
        let mut questions = Vec::new();
        for master in masters.iter().filter(|it| !it.slots.is_empty()) {
            let ask = move || has_other_slots(master, settings);
            questions.push(threads::spawn_scoped(scope, "slots", ask)?);
        }
        let mut answers = questions.into_iter().map(|it| it.join());
        Ok(answers.any(|it| it.expect("a panic ends the process")))
    })?;
    match have_moved {
        true => fail(format!("{}. {WAY_OUT}", super::RESHARDING)),
        false => Ok(()),
    }
}

fn is_unchanged(feeder: &Feeder) -> Result<bool> {
    Ok(match feeder.progress.switch {
        Switch::At(logged) => feeder.fingerprint()? == Some(logged),
        Switch::None | Switch::Changed => false,
    })
}

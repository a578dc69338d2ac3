//! Packs steps of the authority into one request, and unpacks their replies.

use bailiwick_frame::KnownError;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{carrier_of, level_command, step_replies};

use super::internal_request::{Failure, Reply, parse};

/// Returns one command for these steps, which have the same [carrier](carrier_of). A step that has
/// none travels alone.
#[must_use]
pub fn pack(steps: Vec<Vec<Vec<u8>>>) -> Vec<Vec<u8>> {
    let Some(carrier) = steps.first().and_then(|it| carrier_of(&it[0])) else {
        return steps.concat();
    };
    let mut command = vec![carrier.to_vec()];
    for step in steps {
        command.push(step.len().to_string().into_bytes());
        command.extend(step);
    }
    command
}

/// Returns the answers to so many packed steps. If the whole has failed, each has.
#[must_use]
pub fn unpack(answer: Result<Reply, Failure>, steps: usize) -> Vec<Result<Reply, Failure>> {
    let Ok(Reply::Bulk(Some(bytes))) = &answer else {
        return vec![answer; steps];
    };
    let Some(replies) = step_replies(bytes).filter(|it| it.len() == steps) else {
        let failure = Failure::Refused("ERR unexpected reply from a group".to_owned());
        return vec![Err(failure); steps];
    };
    let answers = replies.into_iter().map(|it| it.map_err(Failure::NotServed));
    answers.map(|it| it.and_then(parse)).collect()
}

/// Packs arrivals with a last step that makes a group below level 8 refuse all of them. Such a group
/// would take them without `Authority::refuse_outdated_neighbor`.
#[must_use]
pub fn pack_guarded(mut steps: Vec<Vec<Vec<u8>>>) -> Vec<Vec<u8>> {
    steps.push(vec![
        level_command(Feature::GUARDED_HANDOFFS.level()).to_vec(),
    ]);
    pack(steps)
}

/// Like [`unpack`] for [`pack_guarded`]; `None` if the group is below level 8, and has taken no step.
#[must_use]
pub fn unpack_guarded(
    answer: Result<Reply, Failure>,
    steps: usize,
) -> Option<Vec<Result<Reply, Failure>>> {
    if matches!(&answer, Err(Failure::Refused(it)) if KnownError::MalformedInternal.matches(it)) {
        return None;
    }
    let mut answers = unpack(answer, steps + 1);
    answers.truncate(steps);
    Some(answers)
}

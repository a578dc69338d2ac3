//! Errors that take the place of a reply.

use bailiwick_frame::Encoder;

use super::{Command, CommandError, Outcome};

/// Writes an error in place of the reply that begins at `start`, whatever the encoder's quota.
#[cold]
pub fn replace_reply(out: &mut Encoder<'_>, start: usize, error: &CommandError) {
    out.rewind(start);
    let protocol = out.protocol();
    Encoder::new(out.buffer(), protocol).error(&error.to_string());
}

/// Answers a command with an error, without running it.
pub fn refuse(error: CommandError, out: &mut Encoder<'_>) -> Outcome {
    replace_reply(out, out.position(), &error);
    Err(error)
}

/// Ends the reply that begins at `start`: an error takes its place if the command has failed, or
/// if the reply did not fit.
#[inline(always)]
pub fn end_reply(
    command: &Command,
    outcome: Outcome,
    out: &mut Encoder<'_>,
    start: usize,
) -> Outcome {
    let error = match outcome {
        Ok(()) if !out.is_cut() => return Ok(()),
        Ok(()) if command.is_write() => CommandError::REPLY_DROPPED,
        Ok(()) => CommandError::REPLY_TOO_LONG,
        Err(error) => error,
    };
    replace_reply(out, start, &error);
    Err(error)
}

//! Finding, creating and editing a sketch of one kind, within the entry's budget of memory.

use bailiwick_keyspace::Entry;
use bailiwick_sketch::{Kind, Refusal, Room, Sketch};

use crate::commands::context::held;
use crate::commands::{CommandError, Outcome, WriteContext};

const TOO_LARGE: CommandError =
    CommandError::text("ERR the value would exceed a size limit of its type, such as 512 MB");

/// Returns the sketch of a key; `WRONGTYPE` if that holds anything but this kind.
pub(super) fn found<T: Kind>(entry: Option<&Entry>) -> Result<Option<&T>, CommandError> {
    let of_kind = |entry| T::of(held::<Sketch>(entry)?).ok_or(CommandError::WrongType);
    entry.map(of_kind).transpose()
}

/// Returns the error for one of our limits; `None` for refusals that Redis has, too.
pub(super) fn limit_error(refusal: Refusal) -> Option<CommandError> {
    match refusal {
        Refusal::NoRoom => Some(CommandError::NoRoom),
        Refusal::TooLarge => Some(TOO_LARGE),
        Refusal::Invalid | Refusal::Full | Refusal::Overflow => None,
    }
}

/// Returns the error for one of our limits, or else `error`.
pub(super) fn refused(refusal: Refusal, error: &'static str) -> CommandError {
    limit_error(refusal).unwrap_or(CommandError::text(error))
}

/// The error of a request that has changed its value, and so cannot say that nothing was done.
pub(super) fn half_done(error: CommandError) -> CommandError {
    match error {
        CommandError::NoRoom => CommandError::NoRoomForRest,
        other => other,
    }
}

/// Makes a sketch and claims its memory. `error` is that of [`refused`].
pub(super) fn build<T>(
    ctx: &mut WriteContext<'_>,
    error: &'static str,
    make: impl FnOnce(&mut Room) -> Result<T, Refusal>,
) -> Result<T, CommandError> {
    let mut room = Room::new(*ctx.growth_left);
    let made = make(&mut room).map_err(|it| refused(it, error))?;
    ctx.claim(room.taken_bytes())?;
    ctx.counters.effects.note_new_sketch();
    Ok(made)
}

/// Like [`build`], and stores the sketch in place of whatever the key holds.
pub(super) fn create<T: Kind>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    error: &'static str,
    make: impl FnOnce(&mut Room) -> Result<T, Refusal>,
) -> Outcome {
    let made = build(ctx, error, make)?;
    ctx.store::<Sketch>(key, made.into());
    Ok(())
}

/// Edits the sketch that was [`found`] at `key`. `change` also returns whether any byte of it may
/// have changed.
pub(super) fn edit<T: Kind, R>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    change: impl FnOnce(&mut T, &mut Room) -> (R, bool),
) -> Result<R, CommandError> {
    edit_or_store(ctx, key, None, change)
}

/// Like [`edit`], but an absent key starts from `new`, all in one change with one event.
pub(super) fn edit_or_store<T: Kind, R>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    new: Option<T>,
    change: impl FnOnce(&mut T, &mut Room) -> (R, bool),
) -> Result<R, CommandError> {
    let (mut room, is_new) = (Room::new(*ctx.growth_left), new.is_some());
    let result = ctx.edit_or_create(key, |sketch: &mut Sketch| {
        if let Some(new) = new {
            *sketch = new.into();
        }
        match T::of_mut(sketch).map(|held| change(held, &mut room)) {
            Some((result, has_changed)) => (Ok(result), u64::from(is_new || has_changed)),
            None => (Err(CommandError::WrongType), 0),
        }
    })?;
    ctx.claim(room.taken_bytes())?;
    result
}

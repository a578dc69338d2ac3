//! What a row of the command table has to claim about its command. `tests` checks the claims.

use bailiwick_frame::Args;

use crate::commands::{Command, is_option};

/// What a command does to space, and to the clients that wait for its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is no write.
    None,
    /// It only takes elements out of values, which ends no wait. It works on a full disk.
    Shrinks,
    /// It only removes keys or consumer groups, which may end a wait, or is a small step in doing so
    /// or in handing keys over. It works on a full disk. A destination that has become full has to
    /// end its attempt, or the prefix would stay frozen; and a group needs its copy of the libraries
    /// even to read.
    Removes,
    /// It may add data, but ends no wait.
    Edits,
    /// Each argument behind its key may serve one client that waits for a list.
    Pushes,
    /// Each pair of arguments behind its key may serve one client that waits for a sorted set.
    Scores,
    /// It may add data, and end any wait.
    Any,
}

/// The stored data that the reply of a command has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returns {
    /// None: only numbers, names of types and the like.
    Short,
    /// The strings at its keys.
    String,
    /// The same if it has the option GET behind key and value.
    StringIfGet,
    /// A part of a value: usually one element, or as many as the option COUNT says.
    Part,
    /// At most the whole value.
    Whole,
    /// All elements.
    All,
    /// The elements of a list between the indexes behind its key.
    Range,
    /// One element for each argument behind its key.
    Named,
    /// The fields behind the option FIELDS.
    Fields,
    /// The elements that it pops; the column `pages` says which.
    Popped,
    /// The entries of streams that a consumer group has not got yet.
    NewEntries,
    /// Whatever a script returns.
    Script,
    /// That of the requests which it carries, and which are judged by their own rows.
    Carried,
    /// The reply that is kept for a blocked client.
    Delivered,
}

/// How a command is divided if its keys belong to several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// It has at most one key, or does not run in groups.
    OneKey,
    /// It needs the values of all its keys in one place.
    Never,
    /// It runs for each key, and the numbers are added up.
    Sum,
    /// It runs for each key, and the elements are joined.
    Each,
    /// It is one SET for each pair of arguments.
    Pairs,
    /// The same if none of the keys exists.
    PairsIfAbsent,
    /// It removes a member from one set, and adds it to another.
    Member,
    /// It takes from [sources](crate::commands::Sources).
    Sources,
}

impl Command {
    /// Returns what the reply of a request has; never [`Returns::StringIfGet`].
    #[must_use]
    #[inline]
    pub fn returns_for(&self, args: Args<'_>) -> Returns {
        match self.returns {
            Returns::StringIfGet if (3..args.len()).any(|at| is_option(args, at, "get")) => {
                Returns::String
            }
            Returns::StringIfGet => Returns::Short,
            returns => returns,
        }
    }
}

#[cfg(test)]
mod tests;

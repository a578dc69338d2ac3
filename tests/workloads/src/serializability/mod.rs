//! A checker of strict serializability, for transactions that append to lists and read them.
//!
//! The method is that of Elle (Kingsbury and Alvaro, 2020). Each element is appended once, so a read
//! shows which transactions have written its key, and in which order. That tells which transaction
//! must come before which (`dependencies`), as does real time. A history is strictly serializable if
//! these demands have no cycle (`graph`), and no read shows what no order could explain.
//!
//! A transaction with an unknown outcome counts as committed if one of its elements was read. It may
//! have taken effect at any time after it began, and what it has read is unknown.
//!
//! An append that is never read is only known to follow those that are. So a history should end with
//! a transaction that reads all keys.

mod dependencies;
mod graph;
#[cfg(test)]
mod tests;

use std::fmt;

/// Number of elements at the end of a list, and of accesses of a transaction, that a message shows.
const SHOWN: usize = 6;

/// What a transaction does with one list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Appends an element that nothing else in the history appends.
    Append(String, u64),
    /// Reads all elements. They only count if the transaction is known to be committed.
    Read(String, Vec<u64>),
}

/// What a client knows of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It was committed, which the client learned at this time.
    Committed(u64),
    /// It has no effect, and never will.
    Aborted,
    Unknown,
}

/// One transaction of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListTransaction {
    /// Who made it and how; only for messages.
    pub label: String,
    /// Time of its first request, in any unit that never runs back.
    pub invoked: u64,
    pub fate: Fate,
    pub accesses: Vec<Access>,
}

/// The ways in which a history can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnomalyKind {
    /// A list has an element that nobody has appended to it.
    Garbage,
    /// A list has an element twice.
    Duplicate,
    /// A list has an element of an aborted transaction.
    AbortedRead,
    /// A list has some of the elements of a transaction without the others, or in another order.
    IntermediateRead,
    /// Of two reads of a list, neither begins with the other.
    IncompatibleOrders,
    /// A read disagrees with what its own transaction has done.
    Internal,
    /// A read lacks an element that was acknowledged before it began, and no other read has it.
    LostAppend,
    /// Each of some transactions must come before the next, and the last before the first.
    Cycle,
}

/// A proof that a history is not strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not strictly serializable ({kind:?}): {text}")]
pub struct Anomaly {
    pub kind: AnomalyKind,
    pub text: String,
}

/// Checks a history, in a time that is about linear in its size.
///
/// # Errors
/// It is not strictly serializable.
pub fn check(history: &[ListTransaction]) -> Result<(), Anomaly> {
    let Some(cycle) = dependencies::of(history)?.short_cycle() else {
        return Ok(());
    };
    let mut text = format!("each of {} must precede the next", cycle.len());
    for (transaction, reason) in cycle {
        text += &format!("\n  {}\n    {reason}", history[transaction]);
    }
    let kind = AnomalyKind::Cycle;
    Err(Anomaly { kind, text })
}

impl Access {
    /// The name of the list.
    #[must_use]
    pub fn key(&self) -> &str {
        let (Self::Append(key, _) | Self::Read(key, _)) = self;
        key
    }
}

impl fmt::Display for Access {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(key, element) => write!(out, "append {key} {element}"),
            Self::Read(key, elements) => {
                let left_out = elements.len().saturating_sub(SHOWN);
                let dots = if left_out > 0 { ".." } else { "" };
                write!(out, "read {key} {dots}{:?}", &elements[left_out..])
            }
        }
    }
}

impl fmt::Display for ListTransaction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "[{}, ", self.invoked)?;
        match self.fate {
            Fate::Committed(returned) => write!(out, "{returned}]")?,
            Fate::Aborted => write!(out, "aborted]")?,
            Fate::Unknown => write!(out, "unknown]")?,
        }
        write!(out, " {}:", self.label)?;
        for access in self.accesses.iter().take(SHOWN) {
            write!(out, " {access};")?;
        }
        if self.accesses.len() > SHOWN {
            write!(out, " ..")?;
        }
        Ok(())
    }
}

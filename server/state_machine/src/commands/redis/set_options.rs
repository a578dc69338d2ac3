//! Options of SET, MSETEX and GETEX: condition, reply, expiry.
//!
//! This module checks which options can be combined. A time is parsed only when
//! [`SetOptions::expiry`] is called, because GETEX must not return an error about it if the key is
//! absent.

use bailiwick_frame::Args;
use bailiwick_keyspace::Expiry;

use super::comparison::Comparison;
use crate::commands::parse::{Base, TimeUnit, positive_expiry_ms};
use crate::commands::{CommandError, Outcome};

/// The command whose options are parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setter {
    Set,
    Msetex,
    Getex,
}

/// Condition under which SET stores the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    Absent,
    Present,
    /// The key's string compares with this argument as asked.
    Compared(Comparison, &'a [u8]),
}

/// Change of the expiry; a time has not been parsed yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ttl {
    Keep,
    Persist,
    Ex,
    Px,
    Exat,
    Pxat,
}

impl Ttl {
    /// Returns the option with this name, if `setter` has it.
    fn named(name: &[u8], setter: Setter) -> Option<Self> {
        let own = match setter {
            Setter::Set | Setter::Msetex => ("keepttl", Self::Keep),
            Setter::Getex => ("persist", Self::Persist),
        };
        let times = [
            ("ex", Self::Ex),
            ("px", Self::Px),
            ("exat", Self::Exat),
            ("pxat", Self::Pxat),
            own,
        ];
        let is_named = |(option, _): &(&str, Self)| name.eq_ignore_ascii_case(option.as_bytes());
        times.into_iter().find(is_named).map(|(_, ttl)| ttl)
    }

    fn has_time(self) -> bool {
        !matches!(self, Self::Keep | Self::Persist)
    }
}

/// The options after the key (and value). If an option is repeated, the last one counts; options
/// that contradict each other are refused.
#[derive(Clone, Copy)]
pub struct SetOptions<'a> {
    pub condition: Option<Condition<'a>>,
    pub get: bool,
    /// True if the stored value gets a fencing token, which is then the reply.
    pub(crate) fence: bool,
    pub(crate) ttl: Option<Ttl>,
    /// The argument of `ttl`; empty if it has none.
    time: &'a [u8],
}

impl<'a> SetOptions<'a> {
    /// Parses the arguments from `first` on.
    pub(crate) fn parse(
        args: Args<'a>,
        first: usize,
        setter: Setter,
    ) -> Result<Self, CommandError> {
        Self::parse_with(args, first, setter, |_, _| Ok(false))
    }

    /// Like `parse`, but `takes` sees each option first, with the arguments behind it, and returns
    /// true for one that it has dealt with.
    #[inline]
    pub fn parse_with(
        args: Args<'a>,
        first: usize,
        setter: Setter,
        mut takes: impl FnMut(&[u8], &mut dyn Iterator<Item = &'a [u8]>) -> Result<bool, CommandError>,
    ) -> Result<Self, CommandError> {
        let mut options = Self {
            condition: None,
            get: false,
            fence: false,
            ttl: None,
            time: &[],
        };
        let mut rest = args.from(first).iter();
        while let Some(option) = rest.next() {
            let is = |name: &[u8]| setter == Setter::Set && option.eq_ignore_ascii_case(name);
            let is_shared =
                |name: &[u8]| setter != Setter::Getex && option.eq_ignore_ascii_case(name);
            if takes(option, &mut rest)? {
                continue;
            } else if is_shared(b"nx") {
                options.demand(Condition::Absent)?;
            } else if is_shared(b"xx") {
                options.demand(Condition::Present)?;
            } else if setter == Setter::Set
                && let Some(comparison) = Comparison::named(option)
            {
                let wanted = rest.next().ok_or(CommandError::Syntax)?;
                options.demand(Condition::Compared(comparison, wanted))?;
            } else if is(b"fence") {
                options.fence = true;
            } else if is(b"get") {
                options.get = true;
            } else {
                let ttl = Ttl::named(option, setter).ok_or(CommandError::Syntax)?;
                if options.ttl.is_some_and(|other| other != ttl) {
                    return Err(CommandError::Syntax);
                }
                options.ttl = Some(ttl);
                if ttl.has_time() {
                    options.time = rest.next().ok_or(CommandError::Syntax)?;
                }
            }
        }
        // A command has only one reply.
        if options.get && options.fence {
            return Err(CommandError::Syntax);
        }
        Ok(options)
    }

    fn demand(&mut self, condition: Condition<'a>) -> Outcome {
        if self.condition.is_some_and(|other| other != condition) {
            return Err(CommandError::Syntax);
        }
        self.condition = Some(condition);
        Ok(())
    }

    /// Returns the change of the expiry; `command` is the name for the error about its time.
    pub fn expiry(&self, now_ms: i64, command: &str) -> Result<Expiry, CommandError> {
        let (unit, base) = match self.ttl {
            None | Some(Ttl::Persist) => return Ok(Expiry::None),
            Some(Ttl::Keep) => return Ok(Expiry::Keep),
            Some(Ttl::Ex) => (TimeUnit::Seconds, Base::Now(now_ms)),
            Some(Ttl::Px) => (TimeUnit::Milliseconds, Base::Now(now_ms)),
            Some(Ttl::Exat) => (TimeUnit::Seconds, Base::Epoch),
            Some(Ttl::Pxat) => (TimeUnit::Milliseconds, Base::Epoch),
        };
        positive_expiry_ms(self.time, unit, base, command).map(Expiry::At)
    }
}

//! Patterns of Lua's `string` library, matched in steps that are counted.
//!
//! Lua's built-in matcher runs to completion within one instruction, which can take practically
//! forever. This one gives the same matches as Lua 5.1, and the same errors when it reaches a
//! malformed part of a pattern, but can be aborted with its script.
//!
//! **Steps.** *Invariant: the charge depends only on subject, pattern and start, and covers all
//! work that grows with them.* Trying an item costs one step; the cost of scanning bytes depends on
//! what they are compared with.
//!
//! **Stack.** Backtracking points are kept in a list, not on the thread's stack. *Invariant: it has
//! no more entries than the pattern has bytes*, since each item adds at most one, and no path
//! through the pattern visits an item twice.
//!
//! **Zero bytes** end a pattern, as in Lua 5.1 (`%z` stands for one), and are bytes like others in
//! a subject.

use std::cell::RefCell;
use std::ffi::CStr;
use std::ops::Range;

use memchr::memchr;

use super::classes::Item;
use super::current;

const MAX_CAPTURES: usize = 32;
/// Steps are charged in batches of this size.
const PORTION: u64 = 1000;
/// Byte comparisons per step.
pub(super) const BYTES_PER_STEP: usize = 4;
/// Bytes per step for vectorized work: searching for a byte, or comparing slices.
pub(super) const SKIPPED_PER_STEP: usize = 64;

thread_local! {
    /// Reused list of backtracking points. It is borrowed only during a search, which never calls
    /// Lua, so no Lua error can leave it borrowed.
    static CHOICES: RefCell<Vec<Choice>> = const { RefCell::new(Vec::new()) };
}

/// Reason why a search failed.
pub(super) enum Problem {
    /// The pattern is malformed.
    Wrong(&'static CStr),
    /// The script must end.
    Ended,
}

pub(super) type Result<T> = std::result::Result<T, Problem>;

/// The state of a capture.
#[derive(Clone, Copy)]
pub(super) enum Capture {
    /// Opened at this offset, and not closed yet.
    Unfinished(usize),
    Text(usize, usize),
    Position(usize),
}

/// The value of a capture.
pub(super) enum Captured<'t> {
    Text(&'t [u8]),
    /// A position, from 1 on.
    Position(usize),
}

/// Offsets in subject and pattern.
#[derive(Clone, Copy)]
pub(super) struct MatchPosition {
    pub(super) subject: usize,
    pub(super) pattern: usize,
}

/// A backtracking point: the action to take when the rest does not match.
pub(super) enum Choice {
    /// Forget the last capture.
    Opened,
    /// Open this capture again, which began here.
    Closed(usize, usize),
    /// Continue at `place`, then with ever shorter repetitions, down to `least`. If `next` is
    /// known, only where that byte follows.
    Less {
        place: MatchPosition,
        least: usize,
        next: Option<u8>,
    },
    /// Consume another byte that matches the item, which ends at `end`, and continue after it.
    /// `next` as above.
    More {
        place: MatchPosition,
        end: usize,
        next: Option<u8>,
    },
}

/// The result of trying an item.
pub(super) enum Next {
    Goes(MatchPosition),
    /// The whole pattern has matched, up to this offset.
    Ends(usize),
    Fails,
}

/// A pattern and its subject. It has no destructor, since Lua's errors leave functions by a long
/// jump.
pub(super) struct Matcher<'t> {
    pub(super) subject: &'t [u8],
    pub(super) pattern: &'t [u8],
    /// Matches begin where the search does.
    pub(super) is_anchored: bool,
    pub(super) captures: [Capture; MAX_CAPTURES],
    /// Number of captures in use.
    pub(super) level: usize,
    /// Steps that are not counted yet.
    steps: u64,
}

/// The part of a pattern before its first zero byte, which is all that Lua 5.1 reads.
fn visible(pattern: &[u8]) -> &[u8] {
    &pattern[..memchr(0, pattern).unwrap_or(pattern.len())]
}

/// Whether a pattern has no special characters.
pub(super) fn is_literal(pattern: &[u8]) -> bool {
    let is_special = |byte: &u8| {
        matches!(
            byte,
            b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-'
        )
    };
    !visible(pattern).iter().any(is_special)
}

impl<'t> Matcher<'t> {
    /// A `^` at the beginning is an anchor, unless `is_repeated` says that it is a byte like
    /// others.
    pub(super) fn new(subject: &'t [u8], pattern: &'t [u8], is_repeated: bool) -> Self {
        let pattern = visible(pattern);
        let is_anchored = !is_repeated && pattern.first() == Some(&b'^');
        Self {
            subject,
            pattern: &pattern[usize::from(is_anchored)..],
            is_anchored,
            captures: [Capture::Unfinished(0); MAX_CAPTURES],
            level: 0,
            // The cost of scanning the pattern.
            steps: (pattern.len() / BYTES_PER_STEP) as u64,
        }
    }

    /// Finds the first match from this offset on. There is none past the end of the subject.
    pub(super) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        if from > self.subject.len() {
            return Ok(None);
        }
        let found = CHOICES.with_borrow_mut(|choices| {
            if self.is_anchored {
                let end = self.match_at(from, choices)?;
                return Ok(end.map(|end| from..end));
            }
            let mut start = from;
            loop {
                if let Some(end) = self.match_at(start, choices)? {
                    return Ok(Some(start..end));
                }
                match self.next_start(start + 1)? {
                    Some(next) => start = next,
                    None => return Ok(None),
                }
            }
        });
        // Charge even for a malformed pattern: scripts can catch the error and retry.
        self.settle()?;
        found
    }

    /// Accumulates steps, and charges them in batches.
    pub(super) fn count(&mut self, steps: usize) -> Result<()> {
        self.steps += steps as u64;
        match self.steps < PORTION {
            true => Ok(()),
            false => self.settle(),
        }
    }

    #[inline(never)]
    fn settle(&mut self) -> Result<()> {
        let steps = std::mem::take(&mut self.steps);
        match current::with(|running| running.goes_on(steps)) {
            true => Ok(()),
            false => Err(Problem::Ended),
        }
    }

    /// Number of captures of the last match.
    pub(super) fn captures(&self) -> usize {
        self.level
    }

    /// The text of a match.
    pub(super) fn text(&self, found: &Range<usize>) -> &'t [u8] {
        &self.subject[found.clone()]
    }

    /// A capture of the last match, counted from 0. Without any, the first is the match.
    pub(super) fn capture(&self, index: usize, found: &Range<usize>) -> Result<Captured<'t>> {
        if index == 0 && self.level == 0 {
            return Ok(Captured::Text(self.text(found)));
        }
        match self.captures[..self.level].get(index) {
            Some(Capture::Text(start, end)) => Ok(Captured::Text(&self.subject[*start..*end])),
            Some(Capture::Position(at)) => Ok(Captured::Position(at + 1)),
            Some(Capture::Unfinished(_)) => Err(Problem::Wrong(c"unfinished capture")),
            None => Err(Problem::Wrong(c"invalid capture index")),
        }
    }

    /// The end of the match that begins here.
    fn match_at(&mut self, start: usize, choices: &mut Vec<Choice>) -> Result<Option<usize>> {
        choices.clear();
        self.level = 0;
        let mut place = MatchPosition {
            subject: start,
            pattern: 0,
        };
        loop {
            place = match self.step(place, choices)? {
                Next::Goes(place) => place,
                Next::Ends(end) => return Ok(Some(end)),
                Next::Fails => match self.retry(choices)? {
                    Some(place) => place,
                    None => return Ok(None),
                },
            };
        }
    }

    /// Tries one item of the pattern.
    fn step(&mut self, place: MatchPosition, choices: &mut Vec<Choice>) -> Result<Next> {
        self.count(1)?;
        let MatchPosition { subject, pattern } = place;
        let Some(first) = self.pattern.get(pattern) else {
            return Ok(Next::Ends(subject));
        };
        match (first, self.pattern.get(pattern + 1)) {
            (b'(', _) => self.open(place, choices),
            (b')', _) => self.close(place, choices),
            (b'%', Some(b'b')) => self.balanced(place),
            (b'%', Some(b'f')) => self.frontier(place),
            (b'%', Some(digit @ b'0'..=b'9')) => self.again(place, *digit),
            (b'$', None) if subject == self.subject.len() => Ok(Next::Ends(subject)),
            (b'$', None) => Ok(Next::Fails),
            _ => self.repeated(place, choices),
        }
    }

    fn open(&mut self, place: MatchPosition, choices: &mut Vec<Choice>) -> Result<Next> {
        if self.level == MAX_CAPTURES {
            return Err(Problem::Wrong(c"too many captures"));
        }
        let is_position = self.pattern.get(place.pattern + 1) == Some(&b')');
        self.captures[self.level] = match is_position {
            true => Capture::Position(place.subject),
            false => Capture::Unfinished(place.subject),
        };
        self.level += 1;
        choices.push(Choice::Opened);
        Ok(passed(place, 1 + usize::from(is_position)))
    }

    fn close(&mut self, place: MatchPosition, choices: &mut Vec<Choice>) -> Result<Next> {
        for index in (0..self.level).rev() {
            if let Capture::Unfinished(start) = self.captures[index] {
                self.captures[index] = Capture::Text(start, place.subject);
                choices.push(Choice::Closed(index, start));
                return Ok(passed(place, 1));
            }
        }
        Err(Problem::Wrong(c"invalid pattern capture"))
    }

    /// `%b` with the bytes that open and close.
    fn balanced(&mut self, place: MatchPosition) -> Result<Next> {
        let [_, _, open, close, ..] = self.pattern[place.pattern..] else {
            return Err(Problem::Wrong(c"unbalanced pattern"));
        };
        if self.subject.get(place.subject) != Some(&open) {
            return Ok(Next::Fails);
        }
        let mut depth = 1;
        let behind = &self.subject[place.subject + 1..];
        let end = behind.iter().position(|byte| {
            if *byte == close {
                depth -= 1;
            } else if *byte == open {
                depth += 1;
            }
            depth == 0
        });
        self.count(end.unwrap_or(behind.len()) / BYTES_PER_STEP)?;
        Ok(match end {
            Some(end) => Next::Goes(MatchPosition {
                subject: place.subject + end + 2,
                pattern: place.pattern + 4,
            }),
            None => Next::Fails,
        })
    }

    /// `%f` with a set: the byte before is not in it, the next one is. Around the subject are
    /// zeros.
    fn frontier(&mut self, place: MatchPosition) -> Result<Next> {
        let set = place.pattern + 2;
        if self.pattern.get(set) != Some(&b'[') {
            return Err(Problem::Wrong(c"missing '[' after '%f' in pattern"));
        }
        let end = self.item_end(set)?;
        let item = Item::new(&self.pattern[set..end]);
        let before = place.subject.checked_sub(1).map(|at| self.subject[at]);
        let next = self.subject.get(place.subject).copied();
        if item.has(before.unwrap_or(0)) || !item.has(next.unwrap_or(0)) {
            return Ok(Next::Fails);
        }
        Ok(passed(place, end - place.pattern))
    }

    /// A digit after `%`: a back reference to that capture.
    fn again(&mut self, place: MatchPosition, digit: u8) -> Result<Next> {
        let index = usize::from(digit).checked_sub(usize::from(b'1'));
        let capture = index.and_then(|index| self.captures[..self.level].get(index));
        let text = match capture {
            Some(Capture::Text(start, end)) => &self.subject[*start..*end],
            // A position capture has no text, and never matches.
            Some(Capture::Position(_)) => return Ok(Next::Fails),
            Some(Capture::Unfinished(_)) | None => {
                return Err(Problem::Wrong(c"invalid capture index"));
            }
        };
        self.count(text.len() / SKIPPED_PER_STEP)?;
        if !self.subject[place.subject..].starts_with(text) {
            return Ok(Next::Fails);
        }
        Ok(Next::Goes(MatchPosition {
            subject: place.subject + text.len(),
            pattern: place.pattern + 2,
        }))
    }
}

/// Continues after an item of `len` bytes that has consumed nothing.
fn passed(place: MatchPosition, len: usize) -> Next {
    let pattern = place.pattern + len;
    Next::Goes(MatchPosition { pattern, ..place })
}

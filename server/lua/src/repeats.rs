//! Repetition of single-byte items in Lua patterns.
//!
//! Alternatives are kept in the list of choices. If the next required byte is known, positions
//! without it are skipped: they could produce neither a match nor an error.

use std::ops::Range;

use memchr::{memchr, memrchr};

use super::classes::{Item, set_len};
use super::patterns::{
    BYTES_PER_STEP, Capture, Choice, MatchPosition, Matcher, Next, Problem, Result,
    SKIPPED_PER_STEP,
};

/// Bytes compared with an item between two charges.
const CHUNK: usize = 256;
/// Maximum number of parentheses skipped when looking ahead.
const MAX_PASSED: usize = 8;

impl Matcher<'_> {
    /// Backtracks to the next alternative.
    pub(super) fn retry(&mut self, choices: &mut Vec<Choice>) -> Result<Option<MatchPosition>> {
        while let Some(choice) = choices.pop() {
            match choice {
                Choice::Opened => self.level -= 1,
                Choice::Closed(index, start) => self.captures[index] = Capture::Unfinished(start),
                Choice::Less {
                    mut place,
                    least,
                    next,
                } => {
                    if let Some(next) = next {
                        let left = &self.subject[least..=place.subject];
                        let found = memrchr(next, left);
                        self.count((left.len() - found.unwrap_or(0)) / SKIPPED_PER_STEP)?;
                        let Some(found) = found else { continue };
                        place.subject = least + found;
                    }
                    if place.subject > least {
                        let subject = place.subject - 1;
                        let place = MatchPosition { subject, ..place };
                        choices.push(Choice::Less { place, least, next });
                    }
                    return Ok(Some(place));
                }
                Choice::More {
                    mut place,
                    end,
                    next,
                } => {
                    if let Some(subject) = self.longer(place.subject, place.pattern..end, next)? {
                        place.subject = subject;
                        choices.push(Choice::More { place, end, next });
                        place.pattern = end + 1;
                        return Ok(Some(place));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Extends a repetition by one byte or more, until `next` follows if it is known.
    fn longer(&mut self, at: usize, item: Range<usize>, next: Option<u8>) -> Result<Option<usize>> {
        let (subject, len) = (self.subject, item.len());
        let item = Item::new(&self.pattern[item]);
        let rest = &subject[at..];
        if let (Item::Any, Some(next)) = (item, next) {
            let found = memchr(next, rest.get(1..).unwrap_or_default());
            self.count(found.unwrap_or(rest.len()) / SKIPPED_PER_STEP)?;
            return Ok(found.map(|found| at + 1 + found));
        }
        for (index, byte) in rest.iter().enumerate() {
            let fits = item.has(*byte);
            let is_end = fits && (next.is_none() || next == rest.get(index + 1).copied());
            if !fits || is_end || index % CHUNK == CHUNK - 1 {
                self.count((index % CHUNK + 1) * len / BYTES_PER_STEP)?;
            }
            if is_end {
                return Ok(Some(at + index + 1));
            }
            if !fits {
                break;
            }
        }
        Ok(None)
    }

    /// The next place from here on where a match may begin.
    pub(super) fn next_start(&mut self, from: usize) -> Result<Option<usize>> {
        let Some(rest) = self.subject.get(from..) else {
            return Ok(None);
        };
        let (skipped, per_step) = match self.ahead(0) {
            None => return Ok(Some(from)),
            Some(Item::Byte(byte)) => (memchr(byte, rest), SKIPPED_PER_STEP),
            Some(item) => (rest.iter().position(|byte| item.has(*byte)), BYTES_PER_STEP),
        };
        self.count(skipped.unwrap_or(rest.len()) / per_step)?;
        Ok(skipped.map(|skipped| from + skipped))
    }

    /// The next required item of the pattern, if it is a byte or a class.
    ///
    /// Parentheses are skipped: they consume nothing, and the caller has already found them valid.
    fn ahead(&self, at: usize) -> Option<Item<'static>> {
        let is_parenthesis = |byte: &&u8| matches!(byte, b'(' | b')');
        let rest = self.pattern.get(at..)?;
        let rest = &rest[rest
            .iter()
            .take(MAX_PASSED)
            .take_while(is_parenthesis)
            .count()..];
        let (item, behind) = match rest {
            [b'%', b'b' | b'f' | b'0'..=b'9', ..] | [b'%'] | [b'$'] | [] => return None,
            [b'[' | b'.' | b'(' | b')', ..] => return None,
            [b'%', class, behind @ ..] => (Item::Class(*class), behind),
            [byte, behind @ ..] => (Item::Byte(*byte), behind),
        };
        let is_optional = matches!(behind, [b'*' | b'-' | b'?', ..]);
        (!is_optional).then_some(item)
    }

    /// As `ahead`, if it is a byte.
    fn literal(&self, at: usize) -> Option<u8> {
        match self.ahead(at) {
            Some(Item::Byte(byte)) => Some(byte),
            _ => None,
        }
    }

    /// Matches a single-byte item with its quantifier.
    pub(super) fn repeated(
        &mut self,
        place: MatchPosition,
        choices: &mut Vec<Choice>,
    ) -> Result<Next> {
        let MatchPosition { subject, pattern } = place;
        let end = self.item_end(pattern)?;
        let item = Item::new(&self.pattern[pattern..end]);
        let fits = self
            .subject
            .get(subject)
            .is_some_and(|byte| item.has(*byte));
        let (least, reached) = match self.pattern.get(end) {
            Some(b'?') => (subject, subject + usize::from(fits)),
            Some(b'*') if !fits => (subject, subject),
            Some(b'*') => (subject, self.run(subject, item, end - pattern)?),
            Some(b'+') if fits => (subject + 1, self.run(subject, item, end - pattern)?),
            Some(b'-') => {
                let next = self.literal(end + 1);
                choices.push(Choice::More { place, end, next });
                (subject, subject)
            }
            Some(b'+') => return Ok(Next::Fails),
            _ if fits => {
                return Ok(Next::Goes(MatchPosition {
                    subject: subject + 1,
                    pattern: end,
                }));
            }
            _ => return Ok(Next::Fails),
        };
        let pattern = end + 1;
        if pattern == self.pattern.len() {
            return Ok(Next::Ends(reached));
        }
        if reached > least {
            let next = self.literal(pattern);
            let subject = reached - 1;
            let place = MatchPosition { subject, pattern };
            choices.push(Choice::Less { place, least, next });
        }
        Ok(Next::Goes(MatchPosition {
            subject: reached,
            pattern,
        }))
    }

    /// The end of the run of bytes that match an item. The cost depends on the length of the item's
    /// text.
    fn run(&mut self, at: usize, item: Item<'_>, len: usize) -> Result<usize> {
        let subject = self.subject;
        let mut end = at;
        match item {
            Item::Any => return Ok(subject.len()),
            Item::Not(byte) => {
                let rest = &subject[at..];
                let len = memchr(byte, rest).unwrap_or(rest.len());
                self.count(len / SKIPPED_PER_STEP)?;
                return Ok(at + len);
            }
            Item::Byte(_) | Item::Class(_) | Item::Set(..) => {}
        }
        for chunk in subject[at..].chunks(CHUNK) {
            let fitting = chunk.iter().position(|byte| !item.has(*byte));
            end += fitting.unwrap_or(chunk.len());
            self.count(fitting.unwrap_or(chunk.len()) * len / BYTES_PER_STEP)?;
            if fitting.is_some() {
                break;
            }
        }
        Ok(end)
    }

    /// The end of a single-byte item in the pattern.
    pub(super) fn item_end(&mut self, start: usize) -> Result<usize> {
        match self.pattern[start..] {
            [b'%'] => Err(Problem::Wrong(c"malformed pattern (ends with '%')")),
            [b'%', ..] => Ok(start + 2),
            [b'[', ..] => {
                let text = &self.pattern[start..];
                let len = set_len(text);
                // The set is scanned twice: for its end, and then for a byte.
                self.count(len.unwrap_or(text.len()) / BYTES_PER_STEP)?;
                match len {
                    Some(len) => Ok(start + len),
                    None => Err(Problem::Wrong(c"malformed pattern (missing ']')")),
                }
            }
            _ => Ok(start + 1),
        }
    }
}

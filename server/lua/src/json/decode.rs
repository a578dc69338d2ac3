//! JSON to values of Lua.

use super::scan::{Scanner, Token, TokenKind};
use super::{ARRAY_MARK, Config, MAX_DEPTH};
use crate::bounds;
use crate::stack::{Seen, Stack};
use crate::value::Fail;

/// Pushes the value of a JSON text.
pub(super) fn decode(stack: &mut Stack, text: &[u8], config: &Config) -> Result<(), Fail> {
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(Fail::from("JSON parser does not support UTF-16 or UTF-32"));
    }
    let scanner = Scanner {
        text,
        at: 0,
        config,
    };
    let mut decoder = Decoder {
        stack,
        scanner,
        depth: 0,
    };
    let first = decoder.scanner.next();
    decoder.value(first)?;
    let last = decoder.scanner.next();
    if last.kind != TokenKind::End {
        return Err(expected("the end", &last));
    }
    Ok(())
}

struct Decoder<'l, 't> {
    stack: &'l mut Stack,
    scanner: Scanner<'t>,
    depth: i32,
}

fn expected(what: &str, found: &Token) -> Fail {
    let (name, at) = (found.kind.name(), found.at + 1);
    Fail::from(format!(
        "Expected {what} but found {name} at character {at}"
    ))
}

impl Decoder<'_, '_> {
    fn value(&mut self, token: Token) -> Result<(), Fail> {
        bounds::check_memory()?;
        match token.kind {
            TokenKind::String(bytes) => self.stack.push(Seen::Text(&bytes)),
            TokenKind::Number(number) => self.stack.push(Seen::Number(number)),
            TokenKind::Boolean(value) => self.stack.push(Seen::Boolean(value)),
            TokenKind::Null => self.stack.push(Seen::Null),
            TokenKind::ObjectBegin => self.object()?,
            TokenKind::ArrayBegin => self.array()?,
            _ => return Err(expected("value", &token)),
        }
        Ok(())
    }

    /// Pushes the table of an object or array.
    fn descend(&mut self) -> Result<(), Fail> {
        self.depth += 1;
        if self.depth > self.scanner.config.decode_depth.min(MAX_DEPTH) {
            let (depth, at) = (self.depth, self.scanner.at);
            return Err(Fail::from(format!(
                "Found too many nested data structures ({depth}) at character {at}"
            )));
        }
        self.stack.make_room();
        self.stack.push(Seen::Table);
        Ok(())
    }

    fn object(&mut self) -> Result<(), Fail> {
        self.descend()?;
        let mut token = self.scanner.next();
        if token.kind == TokenKind::ObjectEnd {
            self.depth -= 1;
            return Ok(());
        }
        loop {
            let TokenKind::String(key) = token.kind else {
                return Err(expected("object key string", &token));
            };
            let colon = self.scanner.next();
            if colon.kind != TokenKind::Colon {
                return Err(expected("colon", &colon));
            }
            let first = self.scanner.next();
            self.stack.push(Seen::Text(&key));
            self.value(first)?;
            self.stack.set_pair();
            token = self.scanner.next();
            match token.kind {
                TokenKind::ObjectEnd => {
                    self.depth -= 1;
                    return Ok(());
                }
                TokenKind::Comma => token = self.scanner.next(),
                _ => return Err(expected("comma or object end", &token)),
            }
        }
    }

    fn array(&mut self) -> Result<(), Fail> {
        self.descend()?;
        if self.scanner.config.marks_arrays {
            self.stack.set_metatable(ARRAY_MARK);
        }
        let mut token = self.scanner.next();
        if token.kind == TokenKind::ArrayEnd {
            self.depth -= 1;
            return Ok(());
        }
        for at in 1_u32.. {
            self.stack.push(Seen::Number(at.into()));
            self.value(token)?;
            self.stack.set_pair();
            token = self.scanner.next();
            match token.kind {
                TokenKind::ArrayEnd => break,
                TokenKind::Comma => token = self.scanner.next(),
                _ => return Err(expected("comma or array end", &token)),
            }
        }
        self.depth -= 1;
        Ok(())
    }
}

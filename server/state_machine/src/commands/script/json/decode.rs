//! JSON to values of Lua.

use mlua::{Lua, Table, Value};

use super::scan::{Scanner, Token, TokenKind};
use super::{Config, MAX_DEPTH, array_metatable};
use crate::commands::script::bounds;
use crate::commands::script::value::Fail;

/// Decodes a JSON text.
pub(super) fn decode(lua: &Lua, text: &[u8], config: &Config) -> Result<Value, Fail> {
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(Fail::from("JSON parser does not support UTF-16 or UTF-32"));
    }
    let scanner = Scanner {
        text,
        at: 0,
        config,
    };
    let mut decoder = Decoder {
        lua,
        scanner,
        depth: 0,
        array_metatable: match config.marks_arrays {
            true => array_metatable(lua)?,
            false => None,
        },
    };
    let first = decoder.scanner.next();
    let value = decoder.value(first)?;
    let last = decoder.scanner.next();
    if last.kind != TokenKind::End {
        return Err(expected("the end", &last));
    }
    Ok(value)
}

struct Decoder<'l, 't> {
    lua: &'l Lua,
    scanner: Scanner<'t>,
    depth: i32,
    /// The metatable that arrays get, if any.
    array_metatable: Option<Table>,
}

fn expected(what: &str, found: &Token) -> Fail {
    let (name, at) = (found.kind.name(), found.at + 1);
    Fail::from(format!(
        "Expected {what} but found {name} at character {at}"
    ))
}

impl Decoder<'_, '_> {
    fn value(&mut self, token: Token) -> Result<Value, Fail> {
        bounds::check_memory()?;
        Ok(match token.kind {
            TokenKind::String(bytes) => Value::String(self.lua.create_string(&bytes)?),
            TokenKind::Number(number) => Value::Number(number),
            TokenKind::Boolean(value) => Value::Boolean(value),
            TokenKind::Null => Value::NULL,
            TokenKind::ObjectBegin => Value::Table(self.object()?),
            TokenKind::ArrayBegin => Value::Table(self.array()?),
            _ => return Err(expected("value", &token)),
        })
    }

    fn descend(&mut self) -> Result<(), Fail> {
        self.depth += 1;
        if self.depth > self.scanner.config.decode_depth.min(MAX_DEPTH) {
            let (depth, at) = (self.depth, self.scanner.at);
            return Err(Fail::from(format!(
                "Found too many nested data structures ({depth}) at character {at}"
            )));
        }
        Ok(())
    }

    fn object(&mut self) -> Result<Table, Fail> {
        self.descend()?;
        let table = self.lua.create_table()?;
        let mut token = self.scanner.next();
        if token.kind == TokenKind::ObjectEnd {
            self.depth -= 1;
            return Ok(table);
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
            let value = self.value(first)?;
            table.raw_set(self.lua.create_string(&key)?, value)?;
            token = self.scanner.next();
            match token.kind {
                TokenKind::ObjectEnd => {
                    self.depth -= 1;
                    return Ok(table);
                }
                TokenKind::Comma => token = self.scanner.next(),
                _ => return Err(expected("comma or object end", &token)),
            }
        }
    }

    fn array(&mut self) -> Result<Table, Fail> {
        self.descend()?;
        let table = self.lua.create_table()?;
        if self.array_metatable.is_some() {
            table.set_metatable(self.array_metatable.clone())?;
        }
        let mut token = self.scanner.next();
        if token.kind == TokenKind::ArrayEnd {
            self.depth -= 1;
            return Ok(table);
        }
        for at in 1.. {
            let value = self.value(token)?;
            table.raw_set(at, value)?;
            token = self.scanner.next();
            match token.kind {
                TokenKind::ArrayEnd => break,
                TokenKind::Comma => token = self.scanner.next(),
                _ => return Err(expected("comma or array end", &token)),
            }
        }
        self.depth -= 1;
        Ok(table)
    }
}

//! JSON documents in the formats of Redis's module.
//!
//! ```text
//! version 4 = CBOR
//! version 3 = text
//! version 2 = text | 0, or 1 and two strings about a search index
//! version 0 = node
//! node      = type | nothing, a scalar, or a count and as many nodes
//! member    = type | name | node
//! ```

use bailiwick_json::{DEPTH_MAX, Document, DocumentRef, Number, Text, put_string};

use super::input::Stop;
use super::module::{self, PartReader};
use super::sink::Sink;
use crate::Elements;
use crate::json::JSON_TYPE;

/// The version that is written, which Redis and Valkey both read.
const VERSION: u16 = 3;
pub(super) const CBOR_VERSION: u16 = 4;

/// The types of nodes in version 0.
const NULL: u64 = 1;
const STRING: u64 = 2;
const FLOAT: u64 = 4;
const INTEGER: u64 = 8;
const BOOLEAN: u64 = 16;
const OBJECT: u64 = 32;
const ARRAY: u64 = 64;
const MEMBER: u64 = 128;

pub(super) fn put(document: DocumentRef<'_>, out: &mut impl Sink) {
    module::put_value(JSON_TYPE, VERSION, out, |parts| {
        parts.put_pieces(document.text_len(), |write| {
            document.visit(0, document.len(), write)
        })
    });
}

pub(super) fn take(version: u16, parts: &mut PartReader<'_, '_>) -> Result<Document, Stop> {
    let json = match version {
        0 => {
            let mut json = Vec::new();
            take_node(parts, 0, &mut json)?;
            json.into()
        }
        CBOR_VERSION => {
            let text = Text::from_cbor(&parts.take_string()?);
            return text.map(Document::from).ok_or(Stop::Malformed);
        }
        2 | VERSION => parts.take_string()?,
        _ => return Err(Stop::Malformed),
    };
    if version == 2 && parts.take_unsigned()? > 0 {
        parts.take_string()?;
        parts.take_string()?;
    }
    Text::parse(&json)
        .map(Document::from)
        .map_err(|_| Stop::Malformed)
}

fn take_node(parts: &mut PartReader<'_, '_>, depth: usize, json: &mut Vec<u8>) -> Result<(), Stop> {
    match parts.take_unsigned()? {
        NULL => json.extend(b"null"),
        STRING => take_string(parts, json)?,
        FLOAT => Number::Float(parts.take_double()?).put(json),
        INTEGER => Number::Integer(parts.take_unsigned()?.cast_signed()).put(json),
        BOOLEAN => json.extend(parts.take_string()?.starts_with(b"1").to_string().bytes()),
        kind @ (ARRAY | OBJECT) if depth < DEPTH_MAX => {
            let [opening, closing] = if kind == ARRAY { *b"[]" } else { *b"{}" };
            json.push(opening);
            for _ in 0..parts.take_unsigned()? {
                if kind == OBJECT {
                    (parts.take_unsigned()? == MEMBER)
                        .then_some(())
                        .ok_or(Stop::Malformed)?;
                    take_string(parts, json)?;
                    json.push(b':');
                }
                take_node(parts, depth + 1, json)?;
                json.push(b',');
            }
            json.pop_if(|last| *last == b',');
            json.push(closing);
        }
        _ => return Err(Stop::Malformed),
    }
    Ok(())
}

fn take_string(parts: &mut PartReader<'_, '_>, json: &mut Vec<u8>) -> Result<(), Stop> {
    let bytes = parts.take_string()?;
    if json.len() + bytes.len() > bailiwick_json::DOCUMENT_MAX_BYTES {
        return Err(Stop::Malformed);
    }
    put_string(str::from_utf8(&bytes).map_err(|_| Stop::Malformed)?, json);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::input::Input;
    use super::super::module::PartWriter;
    use super::*;
    use crate::Object;

    fn restored(version: u16, write: fn(&mut PartWriter<'_, Vec<u8>>)) -> Option<Vec<u8>> {
        let mut value = Vec::new();
        module::put_value(JSON_TYPE, version, &mut value, write);
        match module::take_value(&mut Input::new(&value[1..])) {
            Ok(Object::Json(document)) => Some(document.view().to_vec()),
            _ => None,
        }
    }

    #[test]
    fn older_formats_are_read_and_invalid_texts_refused() {
        let tree = restored(0, |parts| {
            [OBJECT, 1, MEMBER]
                .into_iter()
                .for_each(|it| parts.put_unsigned(it));
            parts.put_string(b"a\"");
            for number in [ARRAY, 4, NULL, INTEGER, u64::MAX, BOOLEAN] {
                parts.put_unsigned(number);
            }
            parts.put_string(b"1");
            parts.put_unsigned(FLOAT);
            parts.put_double(2.0);
        });
        assert_eq!(tree.unwrap(), br#"{"a\"":[null,-1,true,2.0]}"#);
        let text = restored(2, |parts| {
            parts.put_string(b"[ 1 ]");
            parts.put_unsigned(0);
        });
        assert_eq!(text.unwrap(), b"[1]");
        assert_eq!(restored(3, |it| it.put_string(b"[1")), None);
        assert_eq!(restored(5, |it| it.put_string(b"1")), None);
        assert_eq!(
            restored(0, |it| (0..1_000_000).for_each(|_| it.put_unsigned(ARRAY))),
            None
        );
    }
}

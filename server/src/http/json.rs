//! Commands from JSON, and replies to JSON.

use std::borrow::Cow;

use bailiwick_frame::ReplyRef;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::response::HttpError;

/// Form of the strings in a reply or a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Strings {
    /// Text, with U+FFFD for bytes that are not UTF-8.
    Text,
    Base64,
}

/// The elements of a JSON array, one at a time: a list of them could take eight times its size.
pub(super) struct Elements<'j> {
    /// What follows the opening bracket, or the last element.
    rest: &'j [u8],
    is_first: bool,
}

impl<'j> Elements<'j> {
    pub(super) fn of(json: &'j [u8]) -> Result<Self, HttpError> {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let rest = json.trim_ascii_start().strip_prefix(b"[");
        Ok(Self {
            rest: rest.ok_or_else(|| malformed("expected ["))?,
            is_first: true,
        })
    }

    /// Returns the text of the next element. Only `None` says that the whole array is well formed.
    pub(super) fn take(&mut self) -> Result<Option<&'j str>, HttpError> {
        let text = match (self.rest.trim_ascii_start(), self.is_first) {
            ([b']', behind @ ..], _) if behind.trim_ascii().is_empty() => return Ok(None),
            (text, true) | ([b',', text @ ..], false) => text,
            _ => return Err(malformed("expected a comma, or ] and the end")),
        };
        let mut values = Deserializer::from_slice(text).into_iter::<&RawValue>();
        let value = values.next().ok_or_else(|| malformed("expected a value"))?;
        let value = value.map_err(malformed)?;
        (self.rest, self.is_first) = (&text[values.byte_offset()..], false);
        Ok(Some(value.get()))
    }
}

/// Returns the argument that an element stands for.
pub(super) fn argument(element: &str, strings: Strings) -> Result<Cow<'_, [u8]>, HttpError> {
    match text_of(element)? {
        text if strings == Strings::Base64 && element.starts_with('"') => {
            let bytes = STANDARD.decode(&*text).map(Cow::Owned);
            bytes.map_err(|_| HttpError::bad_request("ERR an argument is not in base64"))
        }
        Cow::Borrowed(text) => Ok(text.as_bytes().into()),
        Cow::Owned(text) => Ok(text.into_bytes().into()),
    }
}

/// Elements other than strings stay as they are written, so that numbers lose no digits.
fn text_of(element: &str) -> Result<Cow<'_, str>, HttpError> {
    let quoted = element
        .strip_prefix('"')
        .and_then(|it| it.strip_suffix('"'));
    match quoted {
        None if element == "null" => Err(HttpError::bad_request("ERR null cannot be an argument")),
        None => Ok(element.into()),
        Some(text) if !text.contains('\\') => Ok(text.into()),
        Some(_) => {
            let text = serde_json::from_slice::<String>(element.as_bytes());
            text.map(Cow::Owned).map_err(malformed)
        }
    }
}

fn malformed(error: impl ToString) -> HttpError {
    HttpError::bad_request(format!(
        "ERR a command is a JSON array such as [\"GET\", \"key\"], and several commands are an \
         array of these: {:.200}",
        error.to_string()
    ))
}

/// Writes consecutive replies as an array of outcomes.
pub(super) fn write_outcomes(mut replies: &[u8], strings: Strings, out: &mut Vec<u8>) {
    out.push(b'[');
    while !replies.is_empty() {
        replies = write_outcome(replies, strings, out);
        if !replies.is_empty() {
            out.push(b',');
        }
    }
    out.push(b']');
}

/// Writes the first reply as `{"result": ...}` or `{"error": ...}`, and returns the others.
pub(super) fn write_outcome<'r>(
    replies: &'r [u8],
    strings: Strings,
    out: &mut Vec<u8>,
) -> &'r [u8] {
    if ReplyRef::error(replies).is_some() {
        return write_value(replies, strings, out);
    }
    // Upstash's libraries expect this one reply without encoding.
    let is_ok = replies.starts_with(b"+OK\r\n");
    out.extend_from_slice(b"{\"result\":");
    let rest = write_value(replies, if is_ok { Strings::Text } else { strings }, out);
    out.push(b'}');
    rest
}

/// Writes the first reply without recursion, since scripts can nest theirs deeply.
fn write_value<'r>(mut replies: &'r [u8], strings: Strings, out: &mut Vec<u8>) -> &'r [u8] {
    // Number of missing elements of each open array.
    let mut unfinished = Vec::new();
    while let Some((element, rest)) = ReplyRef::split(replies) {
        replies = rest;
        if let ReplyRef::Array(count @ 1..) = element {
            out.push(b'[');
            unfinished.push(count);
            continue;
        }
        write_leaf(element, strings, out);
        while unfinished.pop_if(|missing| *missing == 1).is_some() {
            out.push(b']');
        }
        let Some(missing) = unfinished.last_mut() else {
            return replies;
        };
        *missing -= 1;
        out.push(b',');
    }
    &[]
}

fn write_leaf(element: ReplyRef<'_>, strings: Strings, out: &mut Vec<u8>) {
    match element {
        ReplyRef::Simple(bytes) | ReplyRef::Bulk(bytes) => write_string(bytes, strings, out),
        ReplyRef::Integer(number) => out.extend(itoa::Buffer::new().format(number).bytes()),
        ReplyRef::Array(_) => out.extend_from_slice(b"[]"),
        ReplyRef::Error(text) => {
            out.extend_from_slice(b"{\"error\":");
            write_string(text, Strings::Text, out);
            out.push(b'}');
        }
        // RESP2 has nothing else.
        _ => out.extend_from_slice(b"null"),
    }
}

fn write_string(bytes: &[u8], strings: Strings, out: &mut Vec<u8>) {
    let text = match strings {
        Strings::Text => String::from_utf8_lossy(bytes),
        Strings::Base64 => STANDARD.encode(bytes).into(),
    };
    // The quotation mark behind a long string must not make the buffer move again.
    out.reserve(text.len() + text.len() / 16 + 2);
    serde_json::to_writer(out, &*text).expect("writing a string to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(json: &str) -> Option<Vec<&str>> {
        let (mut elements, mut all) = (Elements::of(json.as_bytes()).ok()?, Vec::new());
        while let Some(element) = elements.take().ok()? {
            all.push(element);
        }
        Some(all)
    }

    #[test]
    fn arrays_are_split_and_refused_as_by_a_parser_of_the_whole() {
        let pieces = ["[", "]", ",", " ", "1", "\"a,\\\"\"", "{}", "true"];
        for mut number in 0..pieces.len().pow(5) {
            let mut json = "[".to_owned();
            while number > 0 {
                json += pieces[number % pieces.len()];
                number /= pieces.len();
            }
            let whole = serde_json::from_slice::<Vec<&RawValue>>(json.as_bytes()).ok();
            let whole = whole.map(|all| all.iter().map(|it| it.get()).collect());
            assert_eq!(split(&json), whole, "{json}");
        }
    }
}

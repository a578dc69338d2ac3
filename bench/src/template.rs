//! Commands as text with placeholders, turned into RESP once.
//!
//! Commands are separated by `;` and words by spaces. Each placeholder has a fixed length, so all
//! headers are known beforehand, and a request is a few copies and some digits. Pure.
//!
//! | placeholder | stands for |
//! |---|---|
//! | `{key}` | the next key |
//! | `{same}` | the last key again |
//! | `{value}` | a value |
//! | `{number}` | six random digits |
//! | `{bit}` | a random bit of a string with a byte for each key, with as many digits as its last |
//! | `{client}` | the number of the connection |
//!
//! A word that begins with `@` is replaced as a whole, by a text that may have spaces.

use anyhow::{Context, Result, bail};

/// The length of `{number}` and `{client}`.
pub(crate) const NUMBER_DIGITS: usize = 6;

/// Words with `@`, and what stands for them.
pub(crate) type Names = Vec<(String, String)>;

/// What differs from request to request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placeholder {
    Key,
    SameKey,
    Value,
    Number,
    Bit,
    Client,
}

/// The commands of one operation.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    /// Each placeholder with the bytes before it.
    pub(crate) parts: Vec<(Vec<u8>, Placeholder)>,
    /// The bytes after the last one.
    pub(crate) end: Vec<u8>,
    /// How many replies it gets.
    pub(crate) commands: u64,
}

impl Template {
    /// # Errors
    /// If a placeholder or a name is unknown.
    pub(crate) fn parse(
        text: &str,
        names: &Names,
        (key_bytes, value_bytes, bit_digits): (usize, usize, usize),
    ) -> Result<Self> {
        let mut template = Self {
            parts: Vec::new(),
            end: Vec::new(),
            commands: 0,
        };
        let length_of = |placeholder| match placeholder {
            Placeholder::Key | Placeholder::SameKey => key_bytes,
            Placeholder::Value => value_bytes,
            Placeholder::Bit => bit_digits,
            Placeholder::Number | Placeholder::Client => NUMBER_DIGITS,
        };
        for command in text.split(';') {
            template.commands += 1;
            template.append(&format!("*{}\r\n", command.split_whitespace().count()));
            for word in command.split_whitespace() {
                let (start, placeholder) = split(word, names)?;
                let length = start.len() + placeholder.map_or(0, length_of);
                template.append(&format!("${length}\r\n{start}"));
                if let Some(placeholder) = placeholder {
                    let before = std::mem::take(&mut template.end);
                    template.parts.push((before, placeholder));
                }
                template.append("\r\n");
            }
        }
        Ok(template)
    }

    fn append(&mut self, text: &str) {
        self.end.extend_from_slice(text.as_bytes());
    }
}

/// The fixed start of a word, and the placeholder with which it ends.
fn split<'a>(word: &'a str, names: &'a Names) -> Result<(&'a str, Option<Placeholder>)> {
    if word.starts_with('@') {
        let known = names.iter().find(|(name, _)| name == word);
        let (_, text) = known.with_context(|| format!("nothing is named {word}"))?;
        return Ok((text, None));
    }
    let Some((start, rest)) = word.split_once('{') else {
        return Ok((word, None));
    };
    let placeholder = match rest {
        "key}" => Placeholder::Key,
        "same}" => Placeholder::SameKey,
        "value}" => Placeholder::Value,
        "number}" => Placeholder::Number,
        "bit}" => Placeholder::Bit,
        "client}" => Placeholder::Client,
        _ => bail!("{word} ends with no known placeholder"),
    };
    Ok((start, Some(placeholder)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unknown_is_named() {
        for word in ["@script", "{keys}", "{key}:x"] {
            let error = Template::parse(&format!("GET {word}"), &Names::new(), (16, 8, 3));
            assert!(error.unwrap_err().to_string().contains(word));
        }
    }
}

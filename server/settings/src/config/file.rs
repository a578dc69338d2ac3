//! The configuration file: TOML with the parameters' names as keys, `-` or `_` between words.
//!
//! All keys are at the top level. A value may be a string, a number, a boolean for `yes` and `no`,
//! or a list of these for a parameter of several words. Reading keeps track of lines, so that a
//! refusal can name one. Rewriting edits the document in place, so comments and order stay.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use bailiwick_directory::text_file;
use bailiwick_replication::durable;
use toml_edit::{Array, Document, DocumentMut, Item, TomlError, Value};

use super::Settings;
use super::error::{ConfigError, expected};
use super::file_keys::FileKeys;
use super::parameter::{Parameter, all, find};
use super::value::Kind;

/// Minimum similarity, between 0 and 1, at which a known key is suggested for an unknown one.
const LIKENESS_MIN: f64 = 0.8;

/// Applies the file at `path` to `settings`.
///
/// # Errors
/// The file cannot be read; or the first fault in it.
pub(super) fn read(path: &Path, settings: &mut Settings) -> Result<(), ConfigError> {
    let file = || path.to_owned();
    let text = text_file::read(path).map_err(|source| ConfigError::Unreadable {
        file: file(),
        source,
    })?;
    let text = text.map_err(|error| ConfigError::Syntax {
        file: file(),
        line: error.line,
        message: error.to_string(),
    })?;
    apply(&text, path, settings)
}

/// Applies the file's text to `settings`; `file` is its name for messages.
///
/// # Errors
/// The first fault in the text.
pub(super) fn apply(text: &str, file: &Path, settings: &mut Settings) -> Result<(), ConfigError> {
    let document = Document::parse(text).map_err(|error| syntax_error(&error, text, file))?;
    let mut seen: HashMap<&str, (String, usize)> = HashMap::new();
    let mut items = Vec::from_iter(document.as_table());
    // These decide how the values of the others are read.
    items.sort_by_key(|(key, _)| !FileKeys::includes(key));
    for (key, item) in items {
        let span = document.as_table().key(key).and_then(toml_edit::Key::span);
        let line = line_of(
            text,
            span.or_else(|| item.span()).map_or(0, |span| span.start),
        );
        let refuse = |value: String, expected: String| ConfigError::Value {
            file: file.to_owned(),
            line,
            key: key.to_owned(),
            value,
            expected,
        };
        let value = item.as_value().and_then(text_of);
        if FileKeys::includes(key) {
            let shown = value.clone().unwrap_or_else(|| item.type_name().to_owned());
            let set = settings.file_keys.set(key, value.as_deref(), file);
            set.map_err(|expected| refuse(shown, expected.to_owned()))?;
            continue;
        }
        let Some(parameter) = find_key(key) else {
            let (file, key, hint) = (file.to_owned(), key.to_owned(), hint(key));
            return Err(ConfigError::UnknownKey {
                file,
                line,
                key,
                hint,
            });
        };
        if let Some((first, first_line)) = seen.insert(parameter.subject(), (key.to_owned(), line))
        {
            let (file, key) = (file.to_owned(), key.to_owned());
            return Err(ConfigError::Repeated {
                file,
                line,
                key,
                first,
                first_line,
            });
        }
        let value =
            value.ok_or_else(|| refuse(item.type_name().to_owned(), parameter.kind.expected()))?;
        let value = settings.file_keys.resolve(parameter, value);
        if let Err(reason) = parameter.apply(settings, &value) {
            return Err(refuse(value, expected(parameter, &reason)));
        }
    }
    Ok(())
}

/// Writes all settings that differ from the defaults, and those already in the file, into the file
/// at `path`, except for those that are to stay `untouched`.
///
/// # Errors
/// The file cannot be read or written, is no longer valid TOML, or cannot hold a value; it is
/// unchanged.
pub(super) fn rewrite(
    path: &Path,
    settings: &Settings,
    is_elsewhere: &[&str],
    untouched: &[&str],
) -> io::Result<()> {
    let mut copy = settings.clone();
    if let Some(row) = all().find(|row| str::from_utf8(&row.value_bytes(&mut copy)).is_err()) {
        let text = format!(
            "{} is not UTF-8, as a file in TOML has to be; change it, or start the node with a \
             redis.conf, which can hold any bytes",
            row.name
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let before = match text_file::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?.map_err(|error| {
            let text = format!("line {}: {error}", error.line);
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?,
    };
    replace(
        path,
        rewritten(&before, settings, is_elsewhere, untouched)?.as_bytes(),
    )
}

/// Replaces the contents of the file at `path`, durably. The file keeps its permissions; only its
/// owner can read a new one.
///
/// # Errors
/// The file cannot be written; its old contents are kept.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let permissions = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        found => Some(found?.permissions()),
    };
    // It may hold a password, so the copy is never more readable than the original.
    durable::replace(path, &temporary_name(path), durable::PRIVATE, |file| {
        permissions.map_or(Ok(()), |it| file.set_permissions(it))?;
        file.write_all(bytes)
    })
}

/// Returns the file's text with the values of `settings`. Parameters named in `is_elsewhere` are
/// not added: another file has them. Those in `untouched` are neither added nor changed.
fn rewritten(
    before: &str,
    settings: &Settings,
    is_elsewhere: &[&str],
    untouched: &[&str],
) -> io::Result<String> {
    let invalid = |error: TomlError| {
        let line = line_of(before, error.span().map_or(0, |span| span.start));
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("line {line}: {}", error.message()),
        )
    };
    let mut document: DocumentMut = before.parse().map_err(invalid)?;
    let mut written = untouched.to_vec();
    for (key, item) in document.iter_mut() {
        let Some(parameter) = find_key(key.get()).filter(|it| !untouched.contains(&it.subject()))
        else {
            continue;
        };
        written.push(parameter.subject());
        let (Some(value), shown) = (item.as_value_mut(), parameter.value(settings)) else {
            continue;
        };
        if !says(value, parameter, settings) {
            let shown = settings.file_keys.unresolve(parameter, shown);
            let mut changed = like(value, parameter, &shown);
            *changed.decor_mut() = value.decor().clone();
            *value = changed;
        }
    }
    let is_missing = |name: &&str| !written.contains(name) && !is_elsewhere.contains(name);
    for parameter in all().filter(|row| row.view_of.is_none() && is_missing(&row.name)) {
        let shown = parameter.value(settings);
        if shown != parameter.default {
            let shown = settings.file_keys.unresolve(parameter, shown);
            document.insert(parameter.name, Item::Value(natural(parameter, &shown)));
        }
    }
    Ok(document.to_string())
}

/// Whether a value in the file already means that of `settings`; then its spelling is left alone.
fn says(value: &Value, parameter: &Parameter, settings: &Settings) -> bool {
    let mut scratch = Settings::default();
    let text = text_of(value).map(|it| settings.file_keys.resolve(parameter, it));
    text.is_some_and(|text| parameter.apply(&mut scratch, &text).is_ok())
        && parameter.value(&scratch) == parameter.value(settings)
}

/// Converts `shown` to the TOML type of the value that it replaces, where that is possible.
fn like(value: &Value, parameter: &Parameter, shown: &str) -> Value {
    match value {
        Value::Array(_) => shown.split_whitespace().collect::<Array>().into(),
        Value::String(_) => shown.into(),
        _ => natural(parameter, shown),
    }
}

/// Converts `shown` to the natural TOML type for its kind.
fn natural(parameter: &Parameter, shown: &str) -> Value {
    match parameter.kind {
        Kind::Switch => (shown == "yes").into(),
        Kind::Integer { .. } | Kind::Memory { .. } => shown
            .parse::<i64>()
            .map_or_else(|_| shown.into(), Value::from),
        Kind::Choice(_) | Kind::Text { .. } | Kind::Optional { .. } | Kind::Checked { .. } => {
            shown.into()
        }
    }
}

/// Returns the parameter's text for a TOML value; none for a table or a list within a list.
fn text_of(value: &Value) -> Option<String> {
    Some(match value {
        Value::String(text) => text.value().clone(),
        Value::Integer(number) => number.value().to_string(),
        Value::Float(number) => number.value().to_string(),
        Value::Boolean(yes) => if *yes.value() { "yes" } else { "no" }.to_owned(),
        Value::Array(list) => {
            let words: Option<Vec<String>> = list
                .iter()
                .map(|word| if word.is_array() { None } else { text_of(word) })
                .collect();
            words?.join(" ")
        }
        Value::Datetime(_) | Value::InlineTable(_) => return None,
    })
}

fn find_key(key: &str) -> Option<&'static Parameter> {
    let found = find(key).or_else(|| find(&key.replace('_', "-")));
    found.map(|(parameter, _)| parameter)
}

/// Returns a hint that names the known key nearest to an unknown one.
pub(super) fn hint(key: &str) -> String {
    let key = key.replace('_', "-").to_ascii_lowercase();
    let likeness = |name: &str| strsim::jaro_winkler(name, &key);
    all()
        .flat_map(Parameter::names)
        .map(|name| (name, likeness(name)))
        .filter(|(_, likeness)| *likeness >= LIKENESS_MIN)
        .max_by(|a, b| a.1.total_cmp(&b.1))
        .map_or_else(String::new, |(name, _)| format!("; did you mean {name}?"))
}

fn syntax_error(error: &TomlError, text: &str, file: &Path) -> ConfigError {
    let line = line_of(text, error.span().map_or(0, |span| span.start));
    let message = text_file::toml_fault(error, text);
    ConfigError::Syntax {
        file: file.to_owned(),
        line,
        message,
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    1 + text
        .as_bytes()
        .iter()
        .take(offset)
        .filter(|byte| **byte == b'\n')
        .count()
}

fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    path.with_file_name(name)
}

#[cfg(test)]
mod tests;

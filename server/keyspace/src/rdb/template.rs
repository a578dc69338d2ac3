//! The hash templates of Redis 8.10: hashes that share their field names. They become plain hashes.
//!
//! ```text
//! template, in a file = id | count | name*
//! listpack reference  = listpack of ( id | value* )
//! array reference     = id | value*
//! listpack, in a dump = names | listpack of ( id | value* )
//! array, in a dump    = names | value*
//! names               = 0 | listpack, or 1 | count | name*
//! ```

use std::collections::HashMap;

use super::file::{FileError, HASH_TEMPLATE, Item};
use super::input::{Input, Stop};
use super::kind;
use super::listpack::elements;
use super::output::{put_bytes, put_length};
use crate::list::Element;

const NAMES_IN_LISTPACK: u64 = 0;
const NAMES_ONE_BY_ONE: u64 = 1;

/// Maximum memory for the templates of one file.
pub(super) const TEMPLATES_MAX_BYTES: usize = 1 << 30;
/// Estimated memory of a template besides its names.
const TEMPLATE_OVERHEAD_BYTES: usize = 96;

/// The templates that a file has defined so far.
#[derive(Default)]
pub struct Templates {
    by_id: HashMap<u64, SerializedStrings>,
    memory_bytes: usize,
    /// The last hash that was resolved.
    resolved: Vec<u8>,
}

impl Templates {
    /// Takes each item of a file once, with the bytes that it was parsed from. Remembers templates,
    /// and replaces a reference to one with a plain hash.
    ///
    /// # Errors
    /// A template or a reference is invalid, or the templates take too much memory.
    pub fn resolve<'a>(&'a mut self, item: Item<'a>, bytes: &[u8]) -> Result<Item<'a>, FileError> {
        if let [HASH_TEMPLATE, definition @ ..] = bytes {
            self.memory_bytes += TEMPLATE_OVERHEAD_BYTES + definition.len();
            if self.memory_bytes > TEMPLATES_MAX_BYTES {
                return Err(FileError::TooManyTemplates);
            }
            self.define(&mut Input::new(definition))
                .map_err(|_| FileError::Malformed)?;
        }
        match item {
            Item::Entry {
                key,
                kind: kind @ (kind::TEMPLATE_LISTPACK_REFERENCE | kind::TEMPLATE_ARRAY_REFERENCE),
                value,
            } => {
                let resolved = self.take_reference(kind, &mut Input::new(value));
                self.resolved = resolved.map_err(|_| FileError::Malformed)?;
                Ok(Item::Entry {
                    key,
                    kind: kind::HASH,
                    value: &self.resolved,
                })
            }
            other => Ok(other),
        }
    }

    /// Only the template tells how many values there are.
    pub(super) fn skip_array_reference(&self, input: &mut Input<'_>) -> Result<(), Stop> {
        let count = self.names(input.length()?)?.count;
        input.skip_strings(count).map(drop)
    }

    fn define(&mut self, input: &mut Input<'_>) -> Result<(), Stop> {
        let (id, count) = (input.length()?, input.length()?);
        match self
            .by_id
            .insert(id, SerializedStrings::take(input, count)?)
        {
            None => Ok(()),
            Some(_) => Err(Stop::Malformed),
        }
    }

    fn take_reference(&self, kind: u8, input: &mut Input<'_>) -> Result<Vec<u8>, Stop> {
        if kind == kind::TEMPLATE_LISTPACK_REFERENCE {
            let (id, values) = take_packed_values(input)?;
            return unpacked_hash(self.names(id)?, &values);
        }
        let names = self.names(input.length()?)?;
        unpacked_hash(names, &SerializedStrings::take(input, names.count)?)
    }

    fn names(&self, id: u64) -> Result<&SerializedStrings, Stop> {
        self.by_id.get(&id).ok_or(Stop::Malformed)
    }
}

/// Converts a value that includes its names to the serialization of a plain hash.
pub(super) fn take_as_unpacked_hash(kind: u8, input: &mut Input<'_>) -> Result<Vec<u8>, Stop> {
    let names = take_names(input)?;
    let values = match kind {
        kind::TEMPLATE_LISTPACK => take_packed_values(input)?.1,
        _ => SerializedStrings::take(input, names.count)?,
    };
    unpacked_hash(&names, &values)
}

/// Skips a value that includes its names.
pub(super) fn skip(kind: u8, input: &mut Input<'_>) -> Result<(), Stop> {
    let names = take_names(input)?;
    match kind {
        kind::TEMPLATE_LISTPACK => input.skip_string(),
        _ => input.skip_strings(names.count).map(drop),
    }
}

/// Strings as they are in a file, possibly compressed.
struct SerializedStrings {
    count: u64,
    bytes: Vec<u8>,
}

impl SerializedStrings {
    fn take(input: &mut Input<'_>, count: u64) -> Result<Self, Stop> {
        let bytes = input.skip_strings(count)?.to_vec();
        Ok(Self { count, bytes })
    }

    fn of(elements: &[Element<'_>]) -> Self {
        let (count, mut bytes) = (elements.len() as u64, Vec::new());
        for element in elements {
            element.with_bytes(|it| put_bytes(it, &mut bytes));
        }
        Self { count, bytes }
    }
}

fn take_names(input: &mut Input<'_>) -> Result<SerializedStrings, Stop> {
    match input.length()? {
        NAMES_IN_LISTPACK => Ok(SerializedStrings::of(&elements(
            &input.string()?,
            input.edition,
        )?)),
        NAMES_ONE_BY_ONE => {
            let count = input.length()?;
            SerializedStrings::take(input, count)
        }
        _ => Err(Stop::Malformed),
    }
}

/// Returns the ID of the template, and the values.
fn take_packed_values(input: &mut Input<'_>) -> Result<(u64, SerializedStrings), Stop> {
    match &elements(&input.string()?, input.edition)?[..] {
        [Element::Int(id), values @ ..] => Ok((id.cast_unsigned(), SerializedStrings::of(values))),
        _ => Err(Stop::Malformed),
    }
}

fn unpacked_hash(names: &SerializedStrings, values: &SerializedStrings) -> Result<Vec<u8>, Stop> {
    if names.count != values.count {
        return Err(Stop::Malformed);
    }
    let mut out = Vec::new();
    put_length(names.count, &mut out);
    let mut columns = [Input::new(&names.bytes), Input::new(&values.bytes)];
    for _ in 0..names.count {
        for column in &mut columns {
            out.extend_from_slice(column.skip_strings(1)?);
        }
    }
    Ok(out)
}

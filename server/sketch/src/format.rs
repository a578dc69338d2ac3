//! The two ways in which a sketch is stored: as header and arrays, and as the *parts* of a module's
//! value in Redis's RDB format. How parts are encoded is not known here.

use std::borrow::Cow;

use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

/// What all kinds of sketches can do to be stored.
pub trait Stored {
    /// Returns all state but the arrays, in little-endian fields.
    fn header(&self) -> Vec<u8>;

    /// Creates a sketch whose arrays are zero.
    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal>
    where
        Self: Sized;

    /// Returns the number of arrays.
    fn array_count(&self) -> usize;

    /// Returns an array, which must exist.
    fn array(&self, number: usize) -> &Pages;

    /// Fills an array, which must exist and keep its length.
    fn edit_array<R>(&mut self, number: usize, change: impl FnOnce(&mut Pages) -> R) -> R
    where
        Self: Sized;

    /// Writes the parts of the newest encoding.
    fn save(&self, out: &mut dyn PartSink);

    /// Reads the parts of the encoding with this version.
    fn load(version: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal>
    where
        Self: Sized;

    /// Returns the length of all arrays.
    fn array_bytes(&self) -> usize {
        (0..self.array_count())
            .map(|it| self.array(it).bytes())
            .sum()
    }

    /// Returns the number of pages in all arrays.
    fn page_count(&self) -> usize {
        (0..self.array_count())
            .map(|it| self.array(it).page_count())
            .sum()
    }

    /// Returns the sum of [`Pages::heap_bytes`].
    fn array_heap_bytes(&self) -> usize {
        (0..self.array_count())
            .map(|it| self.array(it).heap_bytes())
            .sum()
    }
}

/// A reader of parts. Each method fails unless the next part has its type.
pub trait PartSource {
    /// Reads an integer.
    fn unsigned(&mut self) -> Result<u64, Refusal>;
    /// Reads a double, which may be infinite or not a number.
    fn double(&mut self) -> Result<f64, Refusal>;
    /// Reads a string.
    fn string(&mut self) -> Result<Cow<'_, [u8]>, Refusal>;
}

/// A writer of parts.
pub trait PartSink {
    /// Writes an integer.
    fn unsigned(&mut self, number: u64);
    /// Writes a double.
    fn double(&mut self, number: f64);
    /// Writes a string.
    fn string(&mut self, bytes: &[u8]);
    /// Writes an array as one string.
    fn array(&mut self, array: &Pages) {
        self.prefixed_array(&[], array);
    }
    /// Writes a few bytes and an array as one string.
    fn prefixed_array(&mut self, prefix: &[u8], array: &Pages);
}

/// Fills an array from the next part, which must have its length.
pub(crate) fn load_array(array: &mut Pages, parts: &mut dyn PartSource) -> Result<(), Refusal> {
    let bytes = parts.string()?;
    require(bytes.len() == array.bytes())?;
    array.write(0, &bytes);
    Ok(())
}

/// Converts a number from the input to the type of its field.
pub(crate) fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T, Refusal> {
    T::try_from(number).map_err(|_| Refusal::Invalid)
}

/// Encodes fields of eight bytes.
pub(crate) fn words(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// The unread fields of a header.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl Fields<'_> {
    pub(crate) fn take<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        let (field, rest) = self.0.split_first_chunk().ok_or(Refusal::Invalid)?;
        self.0 = rest;
        Ok(*field)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Refusal> {
        self.take().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Refusal> {
        self.take().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Refusal> {
        self.take().map(u64::from_le_bytes)
    }

    pub(crate) fn f64(&mut self) -> Result<f64, Refusal> {
        self.take().map(f64::from_le_bytes)
    }

    pub(crate) fn end(self) -> Result<(), Refusal> {
        require(self.0.is_empty())
    }
}

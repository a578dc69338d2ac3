//! Sketches as values of a module. Their crate knows which parts they have.

use std::borrow::Cow;

use bailiwick_sketch::{Pages, PartSink, PartSource, Refusal, Sketch};

use super::input::Stop;
use super::module::{PartReader, PartWriter, put_value};
use super::sink::Sink;

pub(super) fn take(
    name: &str,
    version: u16,
    parts: &mut PartReader<'_, '_>,
) -> Result<Sketch, Stop> {
    Sketch::load(name, version, parts).map_err(|_| Stop::Malformed)
}

pub(super) fn put(sketch: &Sketch, out: &mut impl Sink) {
    put_value(sketch.type_name(), sketch.version(), out, |parts| {
        sketch.save(parts)
    });
}

impl PartSource for PartReader<'_, '_> {
    fn unsigned(&mut self) -> Result<u64, Refusal> {
        self.take_unsigned().map_err(|_| Refusal::Invalid)
    }

    fn double(&mut self) -> Result<f64, Refusal> {
        self.take_double().map_err(|_| Refusal::Invalid)
    }

    fn string(&mut self) -> Result<Cow<'_, [u8]>, Refusal> {
        self.take_string().map_err(|_| Refusal::Invalid)
    }
}

impl<S: Sink> PartSink for PartWriter<'_, S> {
    fn unsigned(&mut self, number: u64) {
        self.put_unsigned(number);
    }

    fn double(&mut self, number: f64) {
        self.put_double(number);
    }

    fn string(&mut self, bytes: &[u8]) {
        self.put_string(bytes);
    }

    fn prefixed_array(&mut self, prefix: &[u8], array: &Pages) {
        self.put_pieces(prefix.len() + array.bytes(), |write| {
            write(prefix);
            array.iter().for_each(|page| write(&page));
        });
    }
}

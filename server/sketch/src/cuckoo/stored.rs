//! The formats of a cuckoo filter. Its header is the first chunk of `CF.SCANDUMP`.

use super::{Cuckoo, CuckooOptions};
use crate::format::{Fields, PartSink, PartSource, Stored, load_array, narrow, words};
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

/// The first encoding with options, and with the size of each table.
const OPTIONS_SINCE: u16 = 4;

impl Cuckoo {
    /// Length of every header.
    pub const HEADER_BYTES: usize = 38;
}

impl Stored for Cuckoo {
    fn header(&self) -> Vec<u8> {
        let tables = self.tables.len() as u64;
        let mut out = words(&[self.items, self.buckets, self.removals, tables]);
        out.extend(u16::from(self.options.bucket_slots).to_le_bytes());
        out.extend(self.options.max_iterations.to_le_bytes());
        out.extend(self.options.expansion.to_le_bytes());
        out
    }

    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal> {
        let mut fields = Fields(header);
        let (items, buckets) = (fields.u64()?, fields.u64()?);
        let (removals, tables) = (fields.u64()?, fields.u64()?);
        let options = CuckooOptions {
            bucket_slots: narrow(fields.u16()?.into())?,
            max_iterations: fields.u16()?,
            expansion: fields.u16()?,
        };
        fields.end()?;
        Ok(Self {
            items,
            removals,
            ..Self::with_tables(tables, buckets, options, room)?
        })
    }

    #[inline]
    fn array_count(&self) -> usize {
        self.tables.len()
    }

    #[inline]
    fn array(&self, number: usize) -> &Pages {
        self.tables.at(number)
    }

    fn edit_array<R>(&mut self, number: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
        self.tables.edit(number, change)
    }

    fn save(&self, out: &mut dyn PartSink) {
        out.unsigned(self.tables.len() as u64);
        out.unsigned(self.buckets);
        out.unsigned(self.items);
        out.unsigned(self.removals);
        out.unsigned(self.options.bucket_slots.into());
        out.unsigned(self.options.max_iterations.into());
        out.unsigned(self.options.expansion.into());
        for table in self.tables.iter() {
            out.unsigned(buckets_of(table, self.options));
            out.array(table);
        }
    }

    fn load(version: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let (tables, buckets, items) = (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
        let (mut removals, mut options) = (0, CuckooOptions::default());
        if version >= OPTIONS_SINCE {
            removals = parts.unsigned()?;
            options.bucket_slots = narrow(parts.unsigned()?)?;
            options.max_iterations = narrow(parts.unsigned()?)?;
            options.expansion = narrow(parts.unsigned()?)?;
        }
        let mut filter = Self::with_tables(tables, buckets, options, &mut Room::unlimited())?;
        for number in 0..filter.array_count() {
            let table = filter.array(number);
            require(version < OPTIONS_SINCE || parts.unsigned()? == buckets_of(table, options))?;
            filter.edit_array(number, |table| load_array(table, parts))?;
        }
        Ok(Self {
            items,
            removals,
            ..filter
        })
    }
}

fn buckets_of(table: &Pages, options: CuckooOptions) -> u64 {
    table.bytes() as u64 / u64::from(options.bucket_slots)
}

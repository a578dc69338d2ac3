//! [`StreamPart`]: the keys and values in a stream's maps, and their encoding in pages and frames.

use std::sync::Arc;

use super::StreamId;
use super::bytes::{SliceReader, put_id, put_number, put_signed, put_string};

/// A key or a value. Cloning it must be cheap.
pub(super) trait StreamPart: Clone + Send + Sync + 'static {
    fn put_part(&self, out: &mut Vec<u8>);

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self>;

    /// Returns the memory behind its pointers. Constant time.
    fn heap_bytes(&self) -> usize {
        0
    }

    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put_part(&mut out);
        out
    }

    /// Decodes consecutive parts.
    fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let (mut reader, mut parts) = (SliceReader::new(bytes), Vec::new());
        while !reader.rest.is_empty() {
            parts.push(Self::take_part(&mut reader)?);
        }
        Some(parts)
    }
}

/// Implements [`StreamPart`] for a struct by its fields. Those behind a semicolon are not stored.
macro_rules! part_of_fields {
    ($name:ty: $($field:ident),+ $(; $($unstored:ident),+)?) => {
        impl StreamPart for $name {
            fn put_part(&self, out: &mut Vec<u8>) {
                $(self.$field.put_part(out);)+
            }

            fn take_part(reader: &mut super::bytes::SliceReader<'_>) -> Option<Self> {
                Some(Self {
                    $($field: StreamPart::take_part(reader)?,)+
                    $($($unstored: Default::default(),)+)?
                })
            }

            fn heap_bytes(&self) -> usize {
                0 $(+ self.$field.heap_bytes())+
            }
        }
    };
}
pub(super) use part_of_fields;

macro_rules! scalar_parts {
    ($($name:ty: $put:expr, $take:expr;)+) => {$(
        impl StreamPart for $name {
            fn put_part(&self, out: &mut Vec<u8>) {
                let put: fn(&mut Vec<u8>, Self) = $put;
                put(out, *self);
            }

            fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
                let take: fn(&mut SliceReader<'_>) -> Option<Self> = $take;
                take(reader)
            }
        }
    )+};
}

scalar_parts! {
    (): |_, ()| {}, |_| Some(());
    u32: |out, it| put_number(out, it.into()), |it| it.number()?.try_into().ok();
    u64: put_number, |it| it.number();
    usize: |out, it| put_number(out, it as u64), |it| it.size();
    i64: put_signed, |it| it.signed();
    u128: |out, it| out.extend(it.to_le_bytes()), |it| it.take(16)?.try_into().ok().map(u128::from_le_bytes);
    StreamId: put_id, |it| it.id();
}

impl StreamPart for Arc<[u8]> {
    fn put_part(&self, out: &mut Vec<u8>) {
        put_string(out, self);
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        reader.string().map(Self::from)
    }

    fn heap_bytes(&self) -> usize {
        2 * size_of::<usize>() + self.len()
    }
}

impl<A: StreamPart, B: StreamPart> StreamPart for (A, B) {
    fn put_part(&self, out: &mut Vec<u8>) {
        self.0.put_part(out);
        self.1.put_part(out);
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        Some((A::take_part(reader)?, B::take_part(reader)?))
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<T: StreamPart + Copy> StreamPart for Option<T> {
    fn put_part(&self, out: &mut Vec<u8>) {
        out.push(self.is_some().into());
        self.iter().for_each(|it| it.put_part(out));
    }

    fn take_part(reader: &mut SliceReader<'_>) -> Option<Self> {
        match reader.number()? {
            0 => Some(None),
            _ => T::take_part(reader).map(Some),
        }
    }
}

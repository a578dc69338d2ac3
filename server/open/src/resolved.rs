//! Keys without versions, as they move between open and strong prefixes.

use crate::codec::{Input, put_bytes, put_fixed, put_numbers};

/// A key with one value.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedKey {
    pub db: u32,
    pub key: Vec<u8>,
    pub expires_at_ms: Option<u64>,
    pub value: ResolvedValue,
}

/// A value of one of the types that can merge.
#[derive(Clone, Debug, PartialEq)]
pub enum ResolvedValue {
    String(Vec<u8>),
    Set(Vec<Vec<u8>>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
    SortedSet(Vec<(Vec<u8>, f64)>),
}

impl ResolvedKey {
    /// The bytes that [`ResolvedKey::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_numbers(
            &mut out,
            &[self.db.into(), self.expires_at_ms.map_or(0, |at| at.max(1))],
        );
        put_bytes(&mut out, &self.key);
        match &self.value {
            ResolvedValue::String(string) => {
                out.push(b'$');
                put_bytes(&mut out, string);
            }
            ResolvedValue::Set(members) => {
                out.push(b's');
                members.iter().for_each(|it| put_bytes(&mut out, it));
            }
            ResolvedValue::Hash(fields) => {
                out.push(b'h');
                for (field, value) in fields {
                    put_bytes(&mut out, field);
                    put_bytes(&mut out, value);
                }
            }
            ResolvedValue::SortedSet(members) => {
                out.push(b'z');
                for (member, score) in members {
                    put_bytes(&mut out, member);
                    put_fixed(&mut out, score.to_bits());
                }
            }
        }
        out
    }

    /// Returns `None` for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let input = &mut Input(bytes);
        let string = |input: &mut Input<'_>| input.bytes().map(<[u8]>::to_vec);
        let score =
            |input: &mut Input<'_>| input.fixed().map(f64::from_bits).filter(|it| !it.is_nan());
        Some(Self {
            db: input.number()?.try_into().ok()?,
            expires_at_ms: Some(input.number()?).filter(|at| *at > 0),
            key: string(input)?,
            value: match input.byte()? {
                b'$' => ResolvedValue::String(string(input)?),
                b's' => ResolvedValue::Set(input.repeated(string)?),
                b'h' => ResolvedValue::Hash(input.repeated(|it| Some((string(it)?, string(it)?)))?),
                b'z' => {
                    ResolvedValue::SortedSet(input.repeated(|it| Some((string(it)?, score(it)?)))?)
                }
                _ => return None,
            },
        })
    }
}

//! Replies of this program's own commands, read in place.
//!
//! [`ReplyRef::split`] reads one line and, for a string, its bytes; the elements of an aggregate
//! follow in the rest. Nothing is allocated. Replies of other programs are decoded by
//! [`reply`](crate::reply), which recognizes incomplete ones.

/// One reply, or the head of an aggregate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyRef<'a> {
    /// A status, such as `OK`.
    Simple(&'a [u8]),
    /// An error, with its code.
    Error(&'a [u8]),
    /// A number.
    Integer(i64),
    /// A string.
    Bulk(&'a [u8]),
    /// The null of RESP2, be it a string's or an array's.
    NullBulk,
    /// The null of RESP3.
    Null,
    /// A boolean.
    Boolean(bool),
    /// A floating-point number as text.
    Double(&'a [u8]),
    /// A number of any size as text.
    BigNumber(&'a [u8]),
    /// A string that begins with its format.
    Verbatim(&'a [u8]),
    /// An array: this many elements follow.
    Array(usize),
    /// A set: this many different elements follow.
    Set(usize),
    /// A map: this many pairs follow.
    Map(usize),
    /// Attributes: this many pairs follow, and then the reply that they describe.
    Attributes(usize),
}

impl<'a> ReplyRef<'a> {
    /// The first reply, and the bytes behind it. `None` if the bytes do not begin with a complete
    /// one.
    #[must_use]
    pub fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (kind, rest) = bytes.split_first()?;
        let end = memchr::memchr(b'\r', rest)?;
        let (line, rest) = (&rest[..end], rest[end..].strip_prefix(b"\r\n")?);
        let length = || usize::try_from(number(line)?).ok();
        let reply = match kind {
            b'+' => Self::Simple(line),
            b'-' => Self::Error(line),
            b':' => Self::Integer(number(line)?),
            b'$' | b'*' if line == b"-1" => Self::NullBulk,
            b'$' | b'=' => {
                let (text, rest) = rest.split_at_checked(length()?)?;
                let reply = match kind {
                    b'$' => Self::Bulk(text),
                    _ => Self::Verbatim(text),
                };
                return Some((reply, rest.strip_prefix(b"\r\n")?));
            }
            b'_' => Self::Null,
            b'#' => Self::Boolean(line == b"t"),
            b',' => Self::Double(line),
            b'(' => Self::BigNumber(line),
            b'*' | b'>' => Self::Array(length()?),
            b'~' => Self::Set(length()?),
            b'%' => Self::Map(length()?),
            b'|' => Self::Attributes(length()?),
            _ => return None,
        };
        Some((reply, rest))
    }

    /// The only reply in these bytes.
    #[must_use]
    pub fn only(bytes: &'a [u8]) -> Option<Self> {
        let (reply, rest) = Self::split(bytes)?;
        rest.is_empty().then_some(reply)
    }

    /// The only reply in these bytes, if it is a string.
    #[must_use]
    pub fn bulk(bytes: &'a [u8]) -> Option<&'a [u8]> {
        match Self::only(bytes)? {
            Self::Bulk(text) => Some(text),
            _ => None,
        }
    }

    /// The only reply in these bytes, if it is a number.
    #[must_use]
    pub fn integer(bytes: &'a [u8]) -> Option<i64> {
        match Self::only(bytes)? {
            Self::Integer(number) => Some(number),
            _ => None,
        }
    }

    /// The text of the error at the start, if there is one.
    #[must_use]
    #[inline]
    pub fn error(bytes: &'a [u8]) -> Option<&'a [u8]> {
        // Most replies are none, and need not be parsed.
        if !bytes.starts_with(b"-") {
            return None;
        }
        match Self::split(bytes)? {
            (Self::Error(text), _) => Some(text),
            _ => None,
        }
    }

    /// The encoded elements of an array that is the only reply in these bytes and holds no
    /// aggregates.
    #[must_use]
    pub fn elements(bytes: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        let (Self::Array(count), mut rest) = Self::split(bytes)? else {
            return None;
        };
        let mut elements = Vec::new();
        for _ in 0..count {
            let (element, behind) = Self::split(rest)?;
            if element.is_aggregate() {
                return None;
            }
            elements.push(&rest[..rest.len() - behind.len()]);
            rest = behind;
        }
        rest.is_empty().then_some(elements)
    }

    fn is_aggregate(self) -> bool {
        matches!(
            self,
            Self::Array(_) | Self::Set(_) | Self::Map(_) | Self::Attributes(_)
        )
    }
}

fn number(line: &[u8]) -> Option<i64> {
    std::str::from_utf8(line).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_type_is_read() {
        for (bytes, reply) in [
            (&b"+OK\r\n"[..], ReplyRef::Simple(b"OK")),
            (b"-ERR no\r\n", ReplyRef::Error(b"ERR no")),
            (b":-7\r\n", ReplyRef::Integer(-7)),
            (b"$4\r\na\r\nb\r\n", ReplyRef::Bulk(b"a\r\nb")),
            (b"$0\r\n\r\n", ReplyRef::Bulk(b"")),
            (b"$-1\r\n", ReplyRef::NullBulk),
            (b"*-1\r\n", ReplyRef::NullBulk),
            (b"_\r\n", ReplyRef::Null),
            (b"#t\r\n", ReplyRef::Boolean(true)),
            (b",1.5\r\n", ReplyRef::Double(b"1.5")),
            (b"(12\r\n", ReplyRef::BigNumber(b"12")),
            (b"=5\r\ntxt:a\r\n", ReplyRef::Verbatim(b"txt:a")),
            (b"*0\r\n", ReplyRef::Array(0)),
            (b"~2\r\n", ReplyRef::Set(2)),
            (b"%1\r\n", ReplyRef::Map(1)),
            (b"|1\r\n", ReplyRef::Attributes(1)),
        ] {
            assert_eq!(ReplyRef::only(bytes), Some(reply));
            for end in 0..bytes.len() {
                assert_eq!(ReplyRef::split(&bytes[..end]), None, "{reply:?} to {end}");
            }
        }
    }

    #[test]
    fn what_is_no_reply_is_refused() {
        for bytes in [
            &b"$5\r\nab\r\n"[..],
            b"$-2\r\n",
            b"$2\r\nabc\r\n",
            b"$99999999999999999999\r\n",
            b":\r\n",
            b"!1\r\nx\r\n",
            b"+a\rb\r\n",
        ] {
            assert_eq!(ReplyRef::split(bytes), None, "{}", bytes.escape_ascii());
        }
        assert_eq!(ReplyRef::only(b":1\r\n:2\r\n"), None);
        assert_eq!(ReplyRef::bulk(b":1\r\n"), None);
        assert_eq!(ReplyRef::integer(b"+1\r\n"), None);
    }

    #[test]
    fn elements_keep_their_heads() {
        let elements = ReplyRef::elements(b"*3\r\n$1\r\na\r\n$-1\r\n:5\r\n");
        assert_eq!(
            elements,
            Some(vec![&b"$1\r\na\r\n"[..], b"$-1\r\n", b":5\r\n"])
        );
        assert_eq!(ReplyRef::elements(b"*0\r\n"), Some(Vec::new()));
        for bytes in [
            &b"*2\r\n:1\r\n"[..],
            b"*1\r\n:1\r\n:2\r\n",
            b"*1\r\n*0\r\n",
            b":1\r\n",
        ] {
            assert_eq!(ReplyRef::elements(bytes), None);
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_reader_panic(reply in "[*$:_0-9\r\n-]{0,30}") {
            let _ = ReplyRef::elements(reply.as_bytes());
            let _ = ReplyRef::only(reply.as_bytes());
        }
    }
}

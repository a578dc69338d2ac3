//! Changed requests, replies and RDB files. The private parsers, of links and `redis.conf`, have such
//! tests beside them.

use bailiwick_frame::reply::{decode_resp2, decode_resp3};
use bailiwick_frame::{Limits, Parser, Requests};
use bailiwick_harness::mutation::fuzz;
use bailiwick_keyspace::rdb::file::{self, HEAD_BYTES, Item};
use bailiwick_keyspace::{Entry, Layout, NewValue, Stamp, rdb};

/// The requests in a stream that arrives in pieces of this size, and the error that ends it.
fn requests_in(stream: &[u8], piece: usize) -> (Vec<Vec<Vec<u8>>>, Option<String>) {
    let (mut parser, mut buffer, mut all) = (Parser::default(), Vec::new(), Vec::new());
    for piece in stream.chunks(piece) {
        buffer.extend_from_slice(piece);
        let mut requests = Requests::default();
        let parsed = parser.parse(&mut buffer, &Limits::default(), usize::MAX, &mut requests);
        let words = |at| requests.args(at, &buffer).iter().map(<[u8]>::to_vec);
        all.extend((0..requests.len()).map(|at| words(at).collect()));
        match parsed {
            Ok(consumed) => drop(buffer.drain(..consumed)),
            Err(error) => return (all, Some(format!("{error:?}"))),
        }
    }
    (all, None)
}

#[test]
fn fuzzed_requests_parse_the_same_in_pieces() {
    let samples = [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nhello\r\nworld\r\n*1\r\n$4\r\nPING\r\n",
        "*0\r\n*-1\r\n*2\r\n$4\r\nECHO\r\n$0\r\n\r\n",
        "set \"a\\x41\\n b\" 'it\\'s'\r\n\nget k\n",
    ];
    fuzz(&samples, |stream| {
        let whole = requests_in(stream, usize::MAX);
        for piece in [1, 7] {
            assert_eq!(requests_in(stream, piece), whole);
        }
        whole.1.is_none()
    });
}

#[test]
fn fuzzed_replies_end_where_they_do_whatever_follows() {
    let samples = [
        "*5\r\n+OK\r\n-ERR no\r\n:-12\r\n$3\r\nabc\r\n*2\r\n$-1\r\n*-1\r\n+next\r\n",
        "%2\r\n+a\r\n,1.5\r\n#t\r\n~2\r\n_\r\n(12345678901234567890\r\n",
        ">3\r\n=7\r\ntxt:abc\r\n!3\r\nERR\r\n|1\r\n+a\r\n:1\r\n:2\r\n",
    ];
    type LengthOf = fn(&[u8]) -> Option<usize>;
    let lengths: [LengthOf; 2] = [
        |bytes| Some(decode_resp2(bytes).ok()??.1),
        |bytes| Some(decode_resp3(bytes).ok()??.1),
    ];
    fuzz(&samples, |bytes| {
        let mut is_reply = false;
        for length_of in lengths {
            if let Some(length) = length_of(bytes) {
                assert_eq!(length_of(&bytes[..length]), Some(length));
                assert_eq!(length_of(&bytes[..length - 1]), None);
                is_reply = true;
            }
        }
        is_reply
    });
}

/// Loads all values of a file, ignoring its checksum; `None` if its end is not reached.
fn load(bytes: &[u8]) -> Option<()> {
    let layout = Layout::new(1);
    let version = file::version(bytes).ok()?;
    let mut rest = &bytes[HEAD_BYTES..];
    let mut templates = file::Templates::default();
    loop {
        let (item, length) = file::take_item_with(rest, version, &templates).ok()??;
        let item = templates.resolve(item, &rest[..length]).ok()?;
        rest = &rest[length..];
        match item {
            Item::End => return Some(()),
            Item::Entry { key, kind, value } => {
                let mut dump = [&[kind], value].concat();
                rdb::put_footer(&mut dump);
                if let Ok(rdb::Value::Object(object)) = rdb::restore(&dump, &layout) {
                    let entry = Entry::new(&key, NewValue::Object(object), None, Stamp::default());
                    assert!(rdb::restore(&rdb::dump(&entry), &layout).is_ok());
                }
            }
            _ => {}
        }
    }
}

#[test]
fn fuzzed_rdb_files_yield_only_values_that_can_be_dumped_and_restored() {
    let samples: [&[u8]; 3] = [
        include_bytes!("../../../tests/rdb/redis-7.4.rdb"),
        include_bytes!("../../../tests/rdb/redis-8.8.rdb"),
        include_bytes!("../../../tests/rdb/valkey-9.1.rdb"),
    ];
    fuzz(&samples, |bytes| load(bytes).is_some());
}

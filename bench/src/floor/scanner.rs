//! Finds the ends of requests in a byte stream, at any split of it.
//!
//! It reads the lengths of a RESP array and skips what they announce, and takes any other line for
//! an inline request. Only a request that a read has cut in two is copied.
//!
//! How it fails: a length that is no number, or a request above the bound, is `InvalidData`.

use std::io::{self, ErrorKind};

use crate::requests::MAX_VALUE_BYTES;

/// The longest request: room for the longest value of the load generator, and all around it.
const MAX_REQUEST_BYTES: usize = 2 * MAX_VALUE_BYTES;

/// As much of a request as decides its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Get,
    Other,
}

/// The scanner of one connection.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// The beginning of a request whose end has not come yet.
    unfinished: Vec<u8>,
}

/// Why there is no request at the front of some bytes.
enum Stop {
    Incomplete,
    Malformed,
}

impl Scanner {
    /// Takes the next bytes of the stream, and tells of each request that ends in them.
    ///
    /// # Errors
    /// See the module.
    pub(super) fn feed(&mut self, bytes: &[u8], found: impl FnMut(Request)) -> io::Result<()> {
        if self.unfinished.is_empty() {
            let rest = scan(bytes, found)?;
            self.unfinished.extend_from_slice(rest);
        } else {
            self.unfinished.extend_from_slice(bytes);
            let used = self.unfinished.len() - scan(&self.unfinished, found)?.len();
            self.unfinished.drain(..used);
        }
        Ok(())
    }
}

/// Returns what follows the last complete request.
fn scan(mut bytes: &[u8], mut found: impl FnMut(Request)) -> io::Result<&[u8]> {
    loop {
        match request(bytes) {
            Ok((request, rest)) => {
                found(request);
                bytes = rest;
            }
            Err(Stop::Incomplete) if bytes.len() <= MAX_REQUEST_BYTES => return Ok(bytes),
            Err(_) => return Err(ErrorKind::InvalidData.into()),
        }
    }
}

fn request(bytes: &[u8]) -> Result<(Request, &[u8]), Stop> {
    if *bytes.first().ok_or(Stop::Incomplete)? != b'*' {
        let end = memchr::memchr(b'\n', bytes).ok_or(Stop::Incomplete)?;
        let name = bytes[..end].split(|byte| *byte == b' ').next();
        return Ok((named(name.unwrap_or_default()), &bytes[end + 1..]));
    }
    let (words, mut rest) = length(bytes)?;
    let mut request = Request::Other;
    for index in 0..words {
        let (word_bytes, word) = length(rest)?;
        rest = word.get(word_bytes + 2..).ok_or(Stop::Incomplete)?;
        if index == 0 {
            request = named(&word[..word_bytes]);
        }
    }
    Ok((request, rest))
}

/// The number in a line such as `*3` or `$16`, and what follows the line.
fn length(bytes: &[u8]) -> Result<(usize, &[u8]), Stop> {
    let mut number = 0;
    for (at, &byte) in bytes.iter().enumerate().skip(1) {
        match byte {
            b'0'..=b'9' if number <= MAX_REQUEST_BYTES => {
                number = number * 10 + usize::from(byte - b'0');
            }
            b'\r' => return Ok((number, bytes.get(at + 2..).ok_or(Stop::Incomplete)?)),
            _ => return Err(Stop::Malformed),
        }
    }
    Err(Stop::Incomplete)
}

fn named(name: &[u8]) -> Request {
    if name.eq_ignore_ascii_case(b"GET") {
        Request::Get
    } else {
        Request::Other
    }
}

#[cfg(test)]
mod tests {
    use super::Request::{Get, Other};
    use super::*;

    /// The value of the SET looks like the beginning of a request.
    const STREAM: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n\
        *3\r\n$3\r\nSET\r\n$0\r\n\r\n$13\r\n*1\r\n$3\r\nGET\r\n\r\nget k\n\
        *2\r\n$6\r\nGETDEL\r\n$1\r\nk\r\n";
    const REQUESTS: [Request; 5] = [Get, Other, Other, Get, Other];

    fn found<'a>(reads: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Vec<Request>> {
        let (mut scanner, mut requests) = (Scanner::default(), Vec::new());
        for read in reads {
            scanner.feed(read, |request| requests.push(request))?;
        }
        Ok(requests)
    }

    #[test]
    fn requests_are_counted_wherever_the_reads_end() {
        for first in 0..=STREAM.len() {
            for second in first..=STREAM.len() {
                let reads = [&STREAM[..first], &STREAM[first..second], &STREAM[second..]];
                assert_eq!(found(reads).unwrap(), REQUESTS, "{first} {second}");
            }
        }
        assert_eq!(found(STREAM.chunks(1)).unwrap(), REQUESTS);
    }

    #[test]
    fn a_request_counts_only_with_its_last_byte() {
        let cut = &STREAM[..STREAM.len() - 1];
        assert_eq!(found([cut]).unwrap(), REQUESTS[..4]);
    }

    #[test]
    fn a_length_that_is_no_number_or_too_large_is_refused() {
        assert!(found([&b"*x\r\n"[..]]).is_err());
        assert!(found([&b"*1\r\n$99999999999999999999999\r\n"[..]]).is_err());
    }
}

//! Clients that speak another protocol, above all web pages.
//!
//! A browser sends HTTP to any port that a page names, with a body of the page's choice; and a page
//! whose name is switched to this machine (DNS rebinding) chooses the method, too. An HTTP request
//! consists of lines, and so do inline commands: unless the node hangs up, it executes what a page
//! sends, with the rights of a client on this machine.
//!
//! **Invariant: nothing that arrives together with a sign of HTTP is executed.** The signs are
//! `POST` and `Host:`, as in Redis, in any form of request. A request line that would be a command
//! (`SET /key HTTP/1.1`) is one as well, since its `Host:` may come in a later packet. So is the
//! greeting of TLS, because it carries bytes that a page has chosen.
//!
//! HTTP begins with a line. Requests that all came in RESP are therefore not searched before they
//! run: of those, only the `POST` itself, and what follows it, is not executed.

use std::fmt;

use bailiwick_frame::{Args, Requests};
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_state_machine::commands;

use crate::connection::caller::Caller;

/// Another protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Foreign {
    Http,
    Tls,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "HTTP",
            Self::Tls => "TLS",
        })
    }
}

/// Finds the first sign of another protocol among requests, and its position.
fn find(requests: &Requests, buffer: &[u8]) -> Option<(usize, Foreign)> {
    (0..requests.len()).find_map(|at| {
        let args = requests.args(at, buffer);
        if begins_with_tls(args.arg(0)) {
            return Some((at, Foreign::Tls));
        }
        let is_http =
            is_http_header(args) || is_request_line(args) && commands::lookup(args).is_ok();
        is_http.then_some((at, Foreign::Http))
    })
}

/// Whether bytes are the greeting of TLS. It need not contain the end of a line, so it is looked for
/// also among bytes that are no request yet.
fn begins_with_tls(bytes: &[u8]) -> bool {
    bytes.starts_with(b"\x16\x03")
}

/// Whether this is `POST`, or the header that every HTTP request has.
pub(crate) fn is_http_header(args: Args<'_>) -> bool {
    const HOST: &[u8] = b"host:";
    let name = args.arg(0);
    let begins_with_host = || {
        let head = name.get(..HOST.len());
        head.is_some_and(|head| head.eq_ignore_ascii_case(HOST))
    };
    name.eq_ignore_ascii_case(b"post") || begins_with_host()
}

/// Whether this is the first line of an HTTP request: a method, a path, and the version.
fn is_request_line(args: Args<'_>) -> bool {
    args.len() == 3 && args.arg(1).starts_with(b"/") && args.arg(2).starts_with(b"HTTP/")
}

/// Returns true if a parsed pipeline has a sign of another protocol. Requests before that are answered
/// if they are errors in any case, such as `GET / HTTP/1.1`. Redis loses those replies if the sign of
/// HTTP comes in the same packet.
#[inline]
pub(crate) fn turn_away(caller: &mut Caller, proposal: &mut Proposal) -> bool {
    let ProposalRequest {
        requests, buffer, ..
    } = &proposal.request;
    let found = match requests.is_empty() {
        true => begins_with_tls(buffer).then_some((0, Foreign::Tls)),
        false if requests.has_inline() => find(requests, buffer),
        false => None,
    };
    let Some((at, protocol)) = found else {
        return false;
    };
    for args in (0..at).map(|before| requests.args(before, buffer)) {
        match commands::lookup(args) {
            Ok(_) => break,
            Err(error) => caller.refuse(&error, args, &mut proposal.outcome.replies),
        }
    }
    note_foreign(caller, protocol);
    true
}

/// Warns the operator, who may not know that a browser on the machine does this.
pub(crate) fn note_foreign(caller: &Caller, protocol: Foreign) {
    let client = &caller.client.address;
    if protocol == Foreign::Tls {
        tracing::warn!(
            client,
            "a client that uses TLS is disconnected: it came to a port without TLS, see tls-port"
        );
        return;
    }
    tracing::warn!(
        client,
        "a client that speaks {protocol} is disconnected, and what it sent is not run: this may \
         be a web page that tries to send commands, or a health check on the wrong port"
    );
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::{Limits, Parser};

    use super::*;

    fn found(text: &[u8]) -> Option<(usize, Foreign)> {
        let (mut buffer, mut requests) = (text.to_vec(), Requests::default());
        let parsed = Parser::default().parse(&mut buffer, &Limits::default(), 100, &mut requests);
        parsed.unwrap();
        find(&requests, &buffer)
    }

    #[test]
    fn http_is_found_in_any_letter_case_and_behind_commands() {
        for (text, at) in [
            (&b"POST / HTTP/1.1\r\n"[..], 0),
            (b"post / HTTP/1.1\r\n", 0),
            (b"GET / HTTP/1.1\r\nHOST: a\r\n", 1),
            (b"SET k v\r\nhOsT:a\r\n", 1),
            (b"SET k v\r\n*1\r\n$4\r\nPoSt\r\n", 1),
            (b"SET /k HTTP/1.1\r\n", 0),
        ] {
            let text_shown = text.escape_ascii();
            assert_eq!(found(text), Some((at, Foreign::Http)), "{text_shown}");
        }
        assert_eq!(
            found(b"\x16\x03\x01\x02 x\nSET k v\n"),
            Some((0, Foreign::Tls))
        );
    }

    #[test]
    fn ordinary_requests_are_ours() {
        for text in [
            &b"SET host: post\r\nGET post\r\n"[..],
            b"GET / HTTP/1.1\r\n",
            b"SET version HTTP/1.1\r\n",
            b"SET / x\r\n",
        ] {
            assert_eq!(found(text), None, "{}", text.escape_ascii());
        }
    }
}

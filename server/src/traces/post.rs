//! One request to the collector. It has a connection of its own, and only the head of the
//! response matters, so no HTTP client is needed.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bailiwick_settings::config::TraceEndpoint;

/// Maximum time to connect to one address, and then for request and response together.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Number of bytes of the response that are read at most.
const MAX_RESPONSE_BYTES: usize = 4096;

/// Reason why spans were not delivered.
pub(super) struct PostError {
    pub(super) error: io::Error,
    /// The shortest pause before the next attempt; `None` if there should be none.
    pub(super) retry_after: Option<Duration>,
}

/// Posts encoded spans. A status other than success is an error.
pub(super) fn post(endpoint: &TraceEndpoint, body: &[u8]) -> Result<(), PostError> {
    let head = exchange(endpoint, body).map_err(|error| PostError {
        // A collector that is only slow may have taken the spans.
        retry_after: (error.kind() != io::ErrorKind::TimedOut).then_some(Duration::ZERO),
        error,
    })?;
    let status = head.strip_prefix("HTTP/1.");
    let error = match status.and_then(|rest| rest.get(2..5)?.parse::<u16>().ok()) {
        Some(200..300) => return Ok(()),
        // These are the ones that OTLP calls retryable.
        Some(status @ (429 | 502..=504)) => {
            return Err(PostError {
                error: io::Error::other(format!("the status is {status}")),
                retry_after: Some(retry_after(&head).unwrap_or_default()),
            });
        }
        Some(status) => format!("the status is {status}"),
        None => "the response is not HTTP/1; is this the port for gRPC?".to_owned(),
    };
    Err(PostError {
        error: io::Error::other(error),
        retry_after: None,
    })
}

fn retry_after(head: &str) -> Option<Duration> {
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let (_, seconds) = headers.find(|(name, _)| name.eq_ignore_ascii_case("retry-after"))?;
    seconds.trim().parse().ok().map(Duration::from_secs)
}

/// Sends the request, and returns the beginning of the response.
fn exchange(endpoint: &TraceEndpoint, body: &[u8]) -> io::Result<String> {
    let mut stream = connect(endpoint)?;
    stream.set_nodelay(true)?;
    let deadline = Instant::now() + TIMEOUT;
    let head = format!(
        "POST {} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/x-protobuf\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        endpoint.path,
        endpoint.address,
        body.len()
    );
    for mut rest in [head.as_bytes(), body] {
        while !rest.is_empty() {
            stream.set_write_timeout(Some(time_left(deadline)?))?;
            rest = &rest[stream.write(rest).map_err(name_timeout)?..];
        }
    }
    read_head(&mut stream, deadline)
}

fn connect(endpoint: &TraceEndpoint) -> io::Result<TcpStream> {
    let mut connected = Err(io::ErrorKind::NotFound.into());
    for address in endpoint.address.resolve()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    connected
}

fn read_head(stream: &mut TcpStream, deadline: Instant) -> io::Result<String> {
    let (mut response, mut filled) = ([0; MAX_RESPONSE_BYTES], 0);
    let is_enough = |bytes: &[u8]| {
        let is_other = !bytes.starts_with(&b"HTTP/"[..bytes.len().min(5)]);
        is_other || bytes.windows(3).any(|end| end == b"\n\r\n")
    };
    while !is_enough(&response[..filled]) {
        let read = bailiwick_replication::uninterrupted(|| {
            stream.set_read_timeout(Some(time_left(deadline)?))?;
            stream.read(&mut response[filled..])
        });
        match read.map_err(name_timeout)? {
            0 if filled == 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            0 => break,
            count => filled += count,
        }
    }
    Ok(String::from_utf8_lossy(&response[..filled]).into_owned())
}

fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.checked_duration_since(Instant::now());
    left.ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// Replaces the system's words for a socket's timeout, "resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    }
}

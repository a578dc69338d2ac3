//! `floor`: the least that a server on epoll can do, to show what of a request is the kernel's.
//!
//! One thread reads once and writes once per ready connection. It answers GET with a constant
//! bulk string and everything else with `+OK`; it has no keys, no clock and no counters. It is a
//! process of its own so that its processor time can be read like that of any server.
//!
//! How it fails: a connection that breaks or sends no RESP is closed, and the others go on.

mod scanner;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Registry, Token};

use self::scanner::{Request, Scanner};
use crate::interrupt;
use crate::requests::MAX_VALUE_BYTES;

const LISTENER: Token = Token(usize::MAX);
const READ_BUFFER_BYTES: usize = 256 * 1024;
const EVENTS_PER_POLL: usize = 1024;

/// The arguments of `floor`.
#[derive(Debug, clap::Args)]
pub(crate) struct FloorArgs {
    /// The port on 127.0.0.1
    #[arg(long)]
    port: u16,
    /// Length of the value that a GET is answered with
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
}

/// The command that starts the floor.
///
/// # Errors
/// If this program cannot find itself.
pub(crate) fn command(port: u16, value_bytes: usize) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["floor", "--port", &port.to_string()]);
    command.args(["--value-bytes", &value_bytes.to_string()]);
    Ok(command)
}

/// Serves until it is interrupted.
///
/// # Errors
/// If the port is taken, or no further connection can be accepted.
pub(crate) fn run(args: &FloorArgs) -> Result<()> {
    ensure!(
        args.value_bytes <= MAX_VALUE_BYTES,
        "a value has at most {MAX_VALUE_BYTES} bytes"
    );
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let mut listener =
        TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?;
    let mut poll = Poll::new()?;
    poll.registry()
        .register(&mut listener, LISTENER, Interest::READABLE)?;
    let value = "x".repeat(args.value_bytes);
    let bulk = format!("${}\r\n{value}\r\n", value.len()).into_bytes();
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let mut connections = Vec::new();
    let mut events = Events::with_capacity(EVENTS_PER_POLL);
    while interrupt::check().is_ok() {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            outcome => outcome?,
        }
        for event in &events {
            if event.token() == LISTENER {
                accept(&listener, poll.registry(), &mut connections)?;
                continue;
            }
            let slot = &mut connections[event.token().0];
            let Some(connection) = slot else { continue };
            let served = connection.serve(&mut buffer, &bulk, event.is_read_closed());
            if served.is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                *slot = None;
            }
        }
    }
    Ok(())
}

fn accept(
    listener: &TcpListener,
    registry: &Registry,
    connections: &mut Vec<Option<Connection>>,
) -> io::Result<()> {
    loop {
        let mut stream = match listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        stream.set_nodelay(true)?;
        let free = connections.iter().position(Option::is_none);
        let index = free.unwrap_or_else(|| {
            connections.push(None);
            connections.len() - 1
        });
        // The poll is edge triggered, so it tells of room to write only after there was none.
        let interest = Interest::READABLE | Interest::WRITABLE;
        registry.register(&mut stream, Token(index), interest)?;
        connections[index] = Some(Connection {
            stream,
            scanner: Scanner::default(),
            out: Vec::new(),
            written: 0,
        });
    }
}

/// One client.
///
/// Invariant: `written <= out.len()`, and `out` holds the replies to one read at most.
struct Connection {
    stream: TcpStream,
    scanner: Scanner,
    out: Vec<u8>,
    written: usize,
}

impl Connection {
    /// Answers what has come. Any error but `WouldBlock` ends the connection.
    fn serve(&mut self, buffer: &mut [u8], bulk: &[u8], is_closing: bool) -> io::Result<()> {
        self.flush()?;
        loop {
            let length = self.stream.read(buffer)?;
            if length == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.scanner
                .feed(&buffer[..length], |request| match request {
                    Request::Get => self.out.extend_from_slice(bulk),
                    Request::Other => self.out.extend_from_slice(b"+OK\r\n"),
                })?;
            self.flush()?;
            // A short read has emptied the socket, but no further event would tell of its end.
            if length < buffer.len() && !is_closing {
                return Ok(());
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.written < self.out.len() {
            self.written += self.stream.write(&self.out[self.written..])?;
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }
}

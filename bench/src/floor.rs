//! `floor`: the least that a server on epoll can do, to show what of a request is the kernel's.
//!
//! One thread reads once and writes once per ready connection. It answers GET with a constant
//! bulk string and everything else with `+OK`; it has no keys, no clock and no counters. It is a
//! process of its own so that its processor time can be read like that of any server.
//!
//! With a [`Log`], replies wait until the requests are on disk. An entry is made when every client
//! has sent a request, which takes the fewest syncs.
//!
//! How it fails: a connection that breaks or sends no RESP is closed, and the others go on.

mod log;
mod scanner;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Registry, Token};

use self::log::Log;
use self::scanner::{Request, Scanner};
use crate::interrupt;
use crate::requests::MAX_VALUE_BYTES;

const LISTENER: Token = Token(usize::MAX);
const READ_BUFFER_BYTES: usize = 256 * 1024;
const EVENTS_PER_POLL: usize = 1024;
/// Time without a request after which an entry waits for no further client.
const GATHER: Duration = Duration::from_millis(1);

/// The arguments of `floor`.
#[derive(Debug, clap::Args)]
pub(crate) struct FloorArgs {
    /// The port on 127.0.0.1
    #[arg(long)]
    port: u16,
    /// Length of the value that a GET is answered with
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Create this file, and sync requests to it before they are answered
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Also wait until the floor on this port has them in its log
    #[arg(long, value_name = "PORT", requires = "log")]
    follower: Option<u16>,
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
    let create = |path: &PathBuf| Log::create(path, args.follower);
    let mut log = args.log.as_ref().map(create).transpose()?;
    let mut poll = Poll::new()?;
    poll.registry()
        .register(&mut listener, LISTENER, Interest::READABLE)?;
    let value = "x".repeat(args.value_bytes);
    let bulk = format!("${}\r\n{value}\r\n", value.len()).into_bytes();
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let mut connections = Vec::new();
    let mut events = Events::with_capacity(EVENTS_PER_POLL);
    let mut waiting = Vec::new();
    while interrupt::check().is_ok() {
        match poll.poll(&mut events, (!waiting.is_empty()).then_some(GATHER)) {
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
            let (was_idle, entry) = (
                connection.out.is_empty(),
                log.as_mut().map(|it| &mut it.entry),
            );
            let served = connection.serve((&mut buffer, &bulk), event.is_read_closed(), entry);
            if log.is_some() && was_idle && !connection.out.is_empty() {
                waiting.push(event.token().0);
            }
            close_if_failed(slot, served);
        }
        if let Some(log) = log.as_mut().filter(|_| !waiting.is_empty())
            && (events.is_empty() || waiting.len() >= connections.iter().flatten().count())
        {
            log.commit()
                .context("the disk has failed, or the follower is gone")?;
            for index in waiting.drain(..) {
                let slot = &mut connections[index];
                // A client that does not read its replies is closed.
                slot.take_if(|connection| connection.flush().is_err());
            }
        }
    }
    Ok(())
}

fn close_if_failed(slot: &mut Option<Connection>, served: io::Result<()>) {
    if served.is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
        *slot = None;
    }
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
/// Invariant: `written <= out.len()`. Without a log, `out` holds the replies to one read at most.
struct Connection {
    stream: TcpStream,
    scanner: Scanner,
    out: Vec<u8>,
    written: usize,
}

impl Connection {
    /// Answers what has come; or adds it to a log's `entry`, and keeps the replies. Any error but
    /// `WouldBlock` ends the connection.
    fn serve(
        &mut self,
        (buffer, bulk): (&mut [u8], &[u8]),
        is_closing: bool,
        mut entry: Option<&mut Vec<u8>>,
    ) -> io::Result<()> {
        if entry.is_none() {
            self.flush()?;
        }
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
            match &mut entry {
                Some(entry) => entry.extend_from_slice(&buffer[..length]),
                None => self.flush()?,
            }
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

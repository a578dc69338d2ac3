//! One connection of the load generator: a batch out, its replies counted.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mio::net::TcpStream;
use mio::{Interest, Poll, Token};

use super::Batch;
use crate::replies::ReplyCounter;
use crate::requests::Content;
use crate::template::Template;
use crate::tls::{Tls, TlsSession};

/// From this length on, a system call more costs less than the copy of a value out of the kernel.
const DISCARDED_BYTES: usize = 32 * 1024;

/// How much is read of a reply whose value is then discarded.
const HEAD_BYTES: usize = 256;

/// Invariant: `counter.replies() <= expected`; a batch is in flight exactly while that is a strict
/// inequality.
pub(super) struct Connection {
    stream: TcpStream,
    tls: Option<TlsSession>,
    number: u64,
    batch: Batch,
    counter: ReplyCounter,
    expected: u64,
    /// When the batch in flight was due.
    pub(super) intended: Instant,
}

impl Connection {
    pub(super) fn open(
        address: SocketAddr,
        tls: Option<&Tls>,
        poll: &Poll,
        token: Token,
    ) -> Result<Self> {
        let mut stream = std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10))
            .with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        let tls = tls.map(|tls| tls.handshake(&mut stream)).transpose()?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.registry().register(&mut stream, token, interest)?;
        Ok(Self {
            stream,
            tls,
            number: token.0 as u64,
            batch: Batch::default(),
            counter: ReplyCounter::new(),
            expected: 0,
            intended: Instant::now(),
        })
    }

    /// Null replies so far.
    pub(super) fn misses(&self) -> u64 {
        self.counter.misses()
    }

    /// Sends a batch of so many operations, for each of which `pick` gives the commands.
    pub(super) fn start<'t>(
        &mut self,
        operations: u64,
        content: &mut Content,
        pick: impl Fn(&mut Content) -> &'t Template,
    ) -> Result<()> {
        assert!(
            self.counter.replies() == self.expected,
            "a batch is still in flight"
        );
        self.batch.clear();
        for _ in 0..operations {
            let template = pick(content);
            content.write(template, self.number, &mut self.batch);
            self.expected += template.commands;
        }
        if let Some(tls) = &mut self.tls {
            self.batch.gather(content.pool())?;
            tls.encrypt(&mut self.batch.bytes)?;
        }
        self.send(content)
    }

    /// Writes and reads what can be; true if this completed the batch in flight.
    pub(super) fn advance(&mut self, content: &Content, buffer: &mut [u8]) -> Result<bool> {
        self.send(content)?;
        let before = self.counter.replies();
        let discards = self.tls.is_none() && content.value_bytes() >= DISCARDED_BYTES;
        loop {
            let skipped = if discards {
                self.counter.skippable()
            } else {
                0
            };
            let wanted = match (discards, skipped) {
                (false, _) => buffer.len(),
                (true, 0) => HEAD_BYTES,
                (true, _) => skipped.min(buffer.len()),
            };
            let received = match skipped {
                0 => self.stream.read(&mut buffer[..wanted]),
                _ => self.discard(&mut buffer[..wanted]),
            };
            match received {
                Ok(0) => bail!("the server closed a connection"),
                Ok(length) => {
                    // After a discard the buffer holds old bytes, at which the counter never looks.
                    self.count(&buffer[..length])?;
                    // A short read means that the socket is empty, and the poll, being edge
                    // triggered, tells of whatever comes later.
                    if length < wanted || self.counter.replies() >= self.expected {
                        break;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("reading replies"),
            }
        }
        let replies = self.counter.replies();
        ensure!(
            replies <= self.expected,
            "the server sent more replies than it got requests"
        );
        Ok(replies > before && replies == self.expected)
    }

    /// Like a read, but the kernel drops the bytes instead of copying them.
    fn discard(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let (socket, start) = (self.stream.as_raw_fd(), buffer.as_mut_ptr().cast());
        // SAFETY: pointer and length are those of a live buffer.
        let length = unsafe { libc::recv(socket, start, buffer.len(), libc::MSG_TRUNC) };
        usize::try_from(length).map_err(|_| io::Error::last_os_error())
    }

    fn count(&mut self, received: &[u8]) -> Result<()> {
        let mut feed = |plain: &[u8]| Ok(self.counter.feed(plain)?);
        match &mut self.tls {
            Some(tls) => tls.decrypt(received, feed),
            None => feed(received),
        }
    }

    fn send(&mut self, content: &Content) -> Result<()> {
        let sent = self.batch.send(content.pool(), &mut self.stream);
        sent.context("writing requests")
    }
}

//! A client's socket: TCP, with or without TLS, or a Unix socket on the same machine.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use socket2::{MaybeUninitSlice, SockRef};
use tokio::io::{AsyncReadExt as _, AsyncWrite, Interest, Ready};
use tokio::net::{TcpStream, UnixStream};

use super::TlsStream;

/// Buffer space reserved for each read, in bytes.
pub const READ_BYTES: usize = 16 * 1024;

/// A connected socket.
pub enum Stream {
    /// A TCP connection, from any machine.
    Tcp(TcpStream),
    /// A TCP connection that is encrypted.
    Tls(Box<TlsStream>),
    /// A Unix socket connection, from this machine.
    Unix(UnixStream),
}

/// Applies an expression to any kind of socket, and another one to a TLS connection.
macro_rules! either {
    ($stream:expr, $socket:ident => $does:expr, $tls:ident => $over_tls:expr) => {
        match $stream {
            Stream::Tcp($socket) => $does,
            Stream::Unix($socket) => $does,
            Stream::Tls($tls) => $over_tls,
        }
    };
}

impl Stream {
    /// Waits until there may be something to read.
    #[inline]
    pub(crate) fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(
            self,
            socket => socket.poll_read_ready(context),
            tls => tls.poll_read_ready(context)
        )
    }

    /// Appends received bytes to a buffer, and returns their number; 0 if the client has finished.
    #[inline]
    pub(crate) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        either!(
            self,
            socket => pin!(socket.read_buf(buffer)).poll(context),
            tls => tls.poll_receive(context, buffer)
        )
    }

    /// Like [`Stream::poll_receive`], but fills the capacity of `first` before anything goes to
    /// `rest`, in one system call. Over TLS, everything goes to `rest`.
    pub(crate) fn poll_receive_two(
        &mut self,
        context: &mut Context<'_>,
        first: &mut Vec<u8>,
        rest: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        if let Self::Tls(tls) = self {
            return tls.poll_receive(context, rest);
        }
        loop {
            ready!(self.poll_read_ready(context))?;
            let mut received = None;
            let mut receive = || {
                let (count, is_drained) = receive_two(self.as_fd(), first, rest)?;
                received = Some(count);
                // Tells the runtime to wait for more, which saves a call that would find nothing.
                (!is_drained)
                    .then_some(())
                    .ok_or(io::ErrorKind::WouldBlock.into())
            };
            let outcome = either!(
                &*self,
                socket => socket.try_io(Interest::READABLE, &mut receive),
                _tls => unreachable!("it was served above")
            );
            match (received, outcome) {
                (Some(count), _) => return Poll::Ready(Ok(count)),
                (None, Err(error)) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                (None, _) => {}
            }
        }
    }

    /// Writes all of `out`, and reads incoming bytes meanwhile, up to `max_bytes` in `read`. Many
    /// clients write a whole pipeline before they read anything; if this side did the same, both
    /// would wait for ever. `on_wait` gets the length of `read` whenever the client takes no more,
    /// and returns false to give up.
    pub(crate) async fn write_and_read(
        &mut self,
        mut out: &mut [IoSlice<'_>],
        (read, max_bytes): (&mut Vec<u8>, usize),
        on_wait: impl Fn(usize) -> bool,
    ) -> io::Result<()> {
        let mut has_ended = false;
        IoSlice::advance_slices(&mut out, 0);
        poll_fn(|context| {
            loop {
                while !out.is_empty() {
                    let written = match &*out {
                        [only] => Pin::new(&mut *self).poll_write(context, only),
                        _ => Pin::new(&mut *self).poll_write_vectored(context, out),
                    };
                    match written? {
                        Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                        Poll::Ready(count) => IoSlice::advance_slices(&mut out, count),
                        Poll::Pending => break,
                    }
                }
                if out.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                if !on_wait(read.len()) {
                    return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
                }
                if has_ended || read.len() >= max_bytes {
                    return Poll::Pending;
                }
                read.reserve(READ_BYTES);
                // A client that has closed its sending side may still read.
                has_ended = ready!(self.poll_receive(context, read))? == 0;
            }
        })
        .await
    }

    /// Waits until the socket is ready for any of these.
    pub(crate) async fn ready(&self, interest: Interest) -> io::Result<Ready> {
        either!(
            self,
            socket => socket.ready(interest).await,
            tls => tls.socket.ready(interest).await
        )
    }
}

/// Appends to the spare capacities of two buffers. Returns the number of bytes, and whether there
/// were some, but fewer than would have fitted.
fn receive_two(
    socket: BorrowedFd<'_>,
    first: &mut Vec<u8>,
    rest: &mut Vec<u8>,
) -> io::Result<(usize, bool)> {
    let mut spare =
        [first.spare_capacity_mut(), rest.spare_capacity_mut()].map(MaybeUninitSlice::new);
    let [first_room, rest_room] = spare.each_ref().map(|it| it.len());
    let (count, _) = SockRef::from(&socket).recv_vectored(&mut spare)?;
    // SAFETY: the system has written this many bytes to the spare capacities, in their order.
    unsafe {
        first.set_len(first.len() + count.min(first_room));
        rest.set_len(rest.len() + count.saturating_sub(first_room));
    }
    Ok((count, (1..first_room + rest_room).contains(&count)))
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        either!(self, socket => socket.as_fd(), tls => tls.socket.as_fd())
    }
}

impl AsRawFd for Stream {
    fn as_raw_fd(&self) -> RawFd {
        either!(self, socket => socket.as_raw_fd(), tls => tls.socket.as_raw_fd())
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(
            self.get_mut(),
            socket => Pin::new(socket).poll_write(context, bytes),
            tls => tls.poll_write(context, bytes)
        )
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(
            self.get_mut(),
            socket => Pin::new(socket).poll_write_vectored(context, pieces),
            tls => {
                let first = pieces.iter().find(|piece| !piece.is_empty());
                tls.poll_write(context, first.map_or(&[], |piece| piece))
            }
        )
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(
            self.get_mut(),
            socket => Pin::new(socket).poll_flush(context),
            // What counts as written has been sent.
            _tls => Poll::Ready(Ok(()))
        )
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(
            self.get_mut(),
            socket => Pin::new(socket).poll_shutdown(context),
            tls => Pin::new(&mut tls.socket).poll_shutdown(context)
        )
    }
}

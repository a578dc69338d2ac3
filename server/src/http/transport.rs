//! The socket of an HTTP connection, shared between hyper and requests that wait.
//!
//! A client may close its sending side after a request and still expect the response, so hyper is
//! told to ignore the end of the input. But a client that has gone looks the same, and must not be
//! given an element or kept subscribed. Such requests watch for the end themselves.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bailiwick_settings::tls::RecordBudget;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket with or without TLS. It is boxed, so that hyper is compiled only once.
trait HttpSocket: AsyncRead + AsyncWrite {}
impl<T: AsyncRead + AsyncWrite> HttpSocket for T {}

/// A handle of the socket. All handles belong to one task.
#[derive(Clone)]
pub(super) struct Transport(Rc<RefCell<Lookahead>>);

struct Lookahead {
    socket: Pin<Box<dyn HttpSocket>>,
    /// A byte of the next request that was met while watching for the end.
    next: Option<u8>,
    budget: RecordBudget,
}

impl Transport {
    pub(super) fn new(socket: impl AsyncRead + AsyncWrite + 'static) -> Self {
        Self::with_budget(socket, RecordBudget::UNLIMITED)
    }

    pub(super) fn with_budget(
        socket: impl AsyncRead + AsyncWrite + 'static,
        budget: RecordBudget,
    ) -> Self {
        let socket = Box::pin(socket);
        Self(Rc::new(RefCell::new(Lookahead {
            socket,
            next: None,
            budget,
        })))
    }

    /// Whether the next response has to be the last one.
    pub(super) fn has_spent_budget(&self) -> bool {
        self.0.borrow().budget.is_spent()
    }

    /// Waits for the end of the input; for ever if anything else comes first.
    pub(super) fn poll_end(&self, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self.0.borrow_mut();
        if this.next.is_some() {
            return Poll::Pending;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let read = ready!(this.socket.as_mut().poll_read(context, &mut buffer));
        this.next = read.ok().and(buffer.filled().first().copied());
        if this.next.is_none() {
            return Poll::Ready(());
        }
        // hyper may be waiting for this byte.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self.0.borrow_mut();
        match this.next.take_if(|_| buffer.remaining() > 0) {
            Some(byte) => {
                buffer.put_slice(&[byte]);
                Poll::Ready(Ok(()))
            }
            None => this.socket.as_mut().poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self.0.borrow_mut();
        let written = ready!(this.socket.as_mut().poll_write_vectored(context, parts))?;
        this.budget.spend(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.borrow().socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().socket.as_mut().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().socket.as_mut().poll_shutdown(context)
    }
}

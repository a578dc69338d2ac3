//! Queue of answered proposals for the runtime thread they came from.
//!
//! Each runtime thread has one mailbox, so a group commit that answers fifty connections of a
//! thread wakes that thread only once.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;

use super::Proposal;

/// Interval at which a waiting caller checks whether to give up.
const LOOK: Duration = Duration::from_millis(50);

/// Returns answered proposals, waking each runtime thread once.
pub fn deliver(proposals: &mut Vec<Box<Proposal>>) {
    while let Some(mailbox) = proposals.first().map(|first| first.mailbox.clone()) {
        let is_its = |proposal: &mut Box<Proposal>| Arc::ptr_eq(&proposal.mailbox, &mailbox);
        if mailbox.put(proposals.extract_if(.., is_its)) {
            mailbox.wake();
        }
    }
}

/// A queue with a single waiting reader.
#[derive(Default)]
pub struct Mailbox {
    inner: Mutex<MailboxState>,
}

#[derive(Default)]
struct MailboxState {
    answered: Vec<Box<Proposal>>,
    waker: Option<Waker>,
}

impl Mailbox {
    /// Adds answered proposals without waking the reader; true if the reader must be woken.
    ///
    /// Every answer passes through here, so this is where it is checked that each request has its
    /// reply.
    pub fn put(&self, proposals: impl Iterator<Item = Box<Proposal>>) -> bool {
        let mut inner = self.inner.lock();
        let was_empty = inner.answered.is_empty();
        inner
            .answered
            .extend(proposals.inspect(|it| it.check_answered()));
        was_empty
    }

    /// Wakes the reader.
    pub fn wake(&self) {
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Blocks until there is a proposal, and takes it.
    pub fn wait(&self) -> Box<Proposal> {
        loop {
            if let Some(proposal) = self.wait_unless(|| false) {
                return proposal;
            }
        }
    }

    /// Blocks until there is a proposal, and takes it; `None` if `is_given_up` returns true before,
    /// which is checked periodically.
    pub fn wait_unless(&self, is_given_up: impl Fn() -> bool) -> Option<Box<Proposal>> {
        struct Unpark(Thread);
        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let (mut context, mut answered) = (Context::from_waker(&waker), Vec::new());
        loop {
            if self.poll_take(&mut context, &mut answered).is_ready()
                && let Some(proposal) = answered.pop()
            {
                return Some(proposal);
            }
            if is_given_up() {
                return None;
            }
            thread::park_timeout(LOOK);
        }
    }

    /// Moves everything into `out`; pending if there is nothing.
    pub fn poll_take(&self, context: &mut Context<'_>, out: &mut Vec<Box<Proposal>>) -> Poll<()> {
        let mut inner = self.inner.lock();
        if inner.answered.is_empty() {
            inner.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        mem::swap(&mut inner.answered, out);
        Poll::Ready(())
    }
}

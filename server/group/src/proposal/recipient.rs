//! Withdraws a blocking pop whose client has left, although it is already submitted.
//!
//! Its batch may be in a log, and holds other clients' requests, so it must be sent again under the
//! same sequence. The pop is therefore encoded as a *blank*: a command that changes nothing and has
//! one reply. The first copy in the log counts, and the replies fit the batch whichever that is.
//!
//! *Invariant: once its recipient has left, a pop is written into no message and no entry by its
//! node.*

use std::sync::{Arc, LazyLock};

use bailiwick_frame::{Args, RequestBuf};

use super::{Proposal, ProposalRequest, WITHDRAWN};

const BLANK_NAME: &[u8] = b"_UNBLOCK";
/// No waiter has this id, and all levels know the command.
static BLANK: LazyLock<RequestBuf> =
    LazyLock::new(|| RequestBuf::of([BLANK_NAME, b"0", b"0", b"0"]));
/// No request that has a recipient replies with this.
const BLANK_REPLY: &[u8] = b"+GONE\r\n";
/// Interval between two checks of a pending batch. Each recipient may cost a system call.
const CHECK_NS: u64 = 50_000_000;

/// The client for which a blocking command takes elements.
pub trait Recipient: Send + Sync {
    /// Whether it would not get them. Once true, this stays true until the command ends.
    fn has_left(&self) -> bool;
}

/// The recipients of pops that share a decision. It is withdrawn if one of them has left.
pub struct Recipients(Vec<Arc<dyn Recipient>>);

impl Recipients {
    /// `None` if no proposal has a recipient.
    #[must_use]
    pub fn of<'a>(
        requests: impl Iterator<Item = &'a ProposalRequest>,
    ) -> Option<Arc<dyn Recipient>> {
        let all = Vec::from_iter(requests.filter_map(|it| it.recipient.clone()));
        (!all.is_empty()).then(|| Arc::new(Self(all)) as _)
    }
}

impl Recipient for Recipients {
    fn has_left(&self) -> bool {
        self.0.iter().any(|it| it.has_left())
    }
}

impl ProposalRequest {
    /// Whether it has a recipient that has left.
    #[must_use]
    #[inline]
    pub fn is_withdrawn(&self) -> bool {
        self.recipient.as_ref().is_some_and(|it| it.has_left())
    }

    /// The arguments that the log gets for the request at this index.
    #[inline(always)]
    pub(crate) fn logged_args(&self, request: usize) -> Args<'_> {
        match self.is_withdrawn() {
            true => BLANK.get(0),
            false => self.args(request),
        }
    }
}

impl Proposal {
    /// Replaces the reply of a blank by an error. Whoever sets a recipient calls this on the answer.
    pub fn fail_if_blank(&mut self) {
        if self.request.recipient.is_some() && self.outcome.replies == BLANK_REPLY {
            self.outcome.ask_again();
            self.fail(&WITHDRAWN);
        }
    }
}

/// Counts the withdrawn proposals of a pending batch.
#[derive(Default)]
pub struct Withdrawals {
    count: usize,
    check_at: u64,
}

impl Withdrawals {
    /// Whether there are new ones. The batch is then sent again, to replace the leader's copy.
    pub fn have_grown(&mut self, proposals: &[Box<Proposal>], now: u64) -> bool {
        if now < self.check_at {
            return false;
        }
        self.check_at = now + CHECK_NS;
        let count = proposals
            .iter()
            .filter(|it| it.request.is_withdrawn())
            .count();
        std::mem::replace(&mut self.count, count) < count
    }
}

/// Compares the items of two copies of a batch, which may have arrived in either order.
pub(crate) fn has_more_blanks(items: &[u8], than: &[u8]) -> bool {
    let count = |it: &[u8]| {
        it.windows(BLANK_NAME.len())
            .filter(|it| *it == BLANK_NAME)
            .count()
    };
    items != than && count(items) > count(than)
}

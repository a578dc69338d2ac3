//! Waits with a limit, so that a hung group does not hold up the items of other groups.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::access::GroupAccess;

/// Time after which a batch goes on without a group of its region.
pub(crate) const NEAR_SILENCE: Duration = Duration::from_millis(500);

/// Polls all futures until they are done or the time is over, and returns what each has yielded.
pub(crate) async fn finish_within<F: Future>(
    groups: &impl GroupAccess,
    limit: Duration,
    futures: impl IntoIterator<Item = F>,
) -> Vec<Option<F::Output>> {
    finish_before(groups.pause(limit), futures).await
}

/// Waits for one future; `None` if `end` is done first.
pub(crate) async fn unless<F: Future>(
    end: impl Future<Output = ()>,
    future: F,
) -> Option<F::Output> {
    finish_before(end, [future]).await.pop().flatten()
}

/// Like [`finish_within`], until `end` is done.
pub(crate) async fn finish_before<F: Future>(
    end: impl Future<Output = ()>,
    futures: impl IntoIterator<Item = F>,
) -> Vec<Option<F::Output>> {
    let mut futures = Vec::from_iter(futures.into_iter().map(Box::pin));
    let mut outputs: Vec<Option<F::Output>> = futures.iter().map(|_| None).collect();
    let mut end = pin!(end);
    poll_fn(|context| {
        for (future, output) in futures.iter_mut().zip(&mut outputs) {
            if output.is_none()
                && let Poll::Ready(done) = future.as_mut().poll(context)
            {
                *output = Some(done);
            }
        }
        match outputs.iter().all(Option::is_some) {
            true => Poll::Ready(()),
            false => end.as_mut().poll(context),
        }
    })
    .await;
    outputs
}

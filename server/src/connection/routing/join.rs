//! Waiting for several things at once.

use std::future::poll_fn;
use std::task::Poll;

/// Waits for all futures; the results are in their order.
pub(crate) async fn all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut slots: Vec<_> = futures.into_iter().map(|it| (Box::pin(it), None)).collect();
    poll_fn(|context| {
        let mut progress = Poll::Ready(());
        for (future, result) in slots.iter_mut().filter(|(_, result)| result.is_none()) {
            match future.as_mut().poll(context) {
                Poll::Ready(output) => *result = Some(output),
                Poll::Pending => progress = Poll::Pending,
            }
        }
        progress
    })
    .await;
    slots.into_iter().filter_map(|(_, result)| result).collect()
}

/// Waits for the futures up to the first whose result `is_last`, and returns their results in order.
/// They run at the same time, but none is started behind a result that is known to be the last.
pub(crate) async fn leading<F: Future>(
    futures: impl IntoIterator<Item = F>,
    is_last: impl Fn(&F::Output) -> bool,
) -> Vec<F::Output> {
    let mut slots: Vec<_> = futures.into_iter().map(|it| (Box::pin(it), None)).collect();
    poll_fn(|context| {
        let (mut progress, mut at) = (Poll::Ready(()), 0);
        while let Some((future, result)) = slots.get_mut(at) {
            at += 1;
            if result.is_some() {
                continue;
            }
            match future.as_mut().poll(context) {
                Poll::Ready(output) => {
                    if is_last(result.insert(output)) {
                        slots.truncate(at);
                    }
                }
                Poll::Pending => progress = Poll::Pending,
            }
        }
        progress
    })
    .await;
    slots.into_iter().filter_map(|(_, result)| result).collect()
}

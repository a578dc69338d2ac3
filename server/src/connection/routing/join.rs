//! Waiting for several things at once.

use std::future::poll_fn;
use std::task::Poll;

/// Maximum number of futures that [`leading`] runs at the same time.
const AT_ONCE: usize = 256;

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
/// Many run at the same time, but none is started behind a result that is known to be the last.
pub(crate) async fn leading<F: Future>(
    mut futures: impl Iterator<Item = F>,
    is_last: impl Fn(&F::Output) -> bool,
) -> Vec<F::Output> {
    let mut results = Vec::new();
    loop {
        let more = leading_at_once(futures.by_ref().take(AT_ONCE), &is_last).await;
        let is_over = more.last().is_none_or(&is_last);
        results.extend(more);
        if is_over {
            return results;
        }
    }
}

async fn leading_at_once<F: Future>(
    futures: impl Iterator<Item = F>,
    is_last: impl Fn(&F::Output) -> bool,
) -> Vec<F::Output> {
    let mut slots: Vec<_> = futures.map(|it| (Box::pin(it), None)).collect();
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn nothing_runs_behind_the_last_result_and_all_before_it_is_awaited() {
        for last in [0, 7, AT_ONCE - 1, AT_ONCE + 7] {
            let started = Cell::new(0);
            let futures = (0..3 * AT_ONCE).map(async |number| {
                started.set(started.get() + 1);
                if number < last {
                    tokio::task::yield_now().await;
                }
                number
            });
            let results = leading(futures, |it| *it == last).await;
            assert!(results.into_iter().eq(0..=last));
            assert_eq!(started.get(), last + 1);
        }
    }
}

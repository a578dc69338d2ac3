//! [`BatchPipeline`]: the batches of a conversion that were sent and not yet answered.

use std::collections::VecDeque;
use std::time::Instant;

use bailiwick_runtime::{SendWindow, rare};

/// Counted for each key in addition to its size, because each is a request in the engine.
pub(super) const KEY_OVERHEAD_BYTES: usize = 128;

/// A batch takes up to three round trips: to the coordinator, for its read and for its write.
/// The requests for a page also wait behind the chunks that the group's log sends the other way, so
/// a smaller minimum would leave a narrow line idle.
const WINDOW: SendWindow = SendWindow::new(2 << 20, 32 << 20);

/// Batches in the order in which they were sent. `T` is the handle that waits for an answer.
pub(super) struct BatchPipeline<T> {
    batches: VecDeque<PipelinedBatch<T>>,
    bytes: usize,
    window: SendWindow,
}

struct PipelinedBatch<T> {
    handle: T,
    bytes: usize,
    sent_at: Instant,
}

impl<T> BatchPipeline<T> {
    pub(super) fn new() -> Self {
        Self {
            batches: VecDeque::new(),
            bytes: 0,
            window: WINDOW,
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.window.has_room(self.bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn push(&mut self, handle: T, bytes: usize) {
        self.batches.push_back(PipelinedBatch {
            handle,
            bytes,
            sent_at: Instant::now(),
        });
        self.bytes += bytes;
    }

    /// Waits for the oldest batch, if there is one.
    pub(super) fn pop<R>(&mut self, wait: impl FnOnce(T) -> R) -> Option<R> {
        let batch = self.batches.pop_front()?;
        rare::delay("open-batch");
        let answer = wait(batch.handle);
        self.window
            .acknowledge(batch.bytes, self.bytes, batch.sent_at.elapsed());
        self.bytes -= batch.bytes;
        Some(answer)
    }

    /// Waits for batches until a condition holds, or one of them fails.
    pub(super) fn wait_until<R, E>(
        &mut self,
        condition: fn(&Self) -> bool,
        wait: fn(T) -> Result<R, E>,
    ) -> Result<(), E> {
        while !condition(self)
            && let Some(answer) = self.pop(wait)
        {
            answer?;
        }
        Ok(())
    }
}

//! [`ChangeSignal`]: announces a change to those who wait for it.

use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

/// Wakes the [waits](crate::Wait::on) that listen to it. Clones are the same signal.
#[derive(Clone, Default)]
pub struct ChangeSignal(Arc<Mutex<Vec<Arc<Waker>>>>);

impl ChangeSignal {
    /// Announces a change that is already visible to other threads.
    pub fn notify(&self) {
        self.0.lock().iter().for_each(|waker| waker.wake_by_ref());
    }

    pub(crate) fn listen(&self, waker: Waker) -> SignalListener {
        let waker = Arc::new(waker);
        self.0.lock().push(waker.clone());
        SignalListener {
            signal: self.clone(),
            waker,
        }
    }
}

/// Listens to a signal until it is dropped.
pub(crate) struct SignalListener {
    signal: ChangeSignal,
    waker: Arc<Waker>,
}

impl Drop for SignalListener {
    fn drop(&mut self) {
        self.signal
            .0
            .lock()
            .retain(|waker| !Arc::ptr_eq(waker, &self.waker));
    }
}

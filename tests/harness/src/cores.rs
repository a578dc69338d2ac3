//! A limit on the tests that keep a core busy.
//!
//! Most system tests wait, so more of them run at once than there are cores. Their nodes must still
//! answer each other in time, or they elect new leaders. So tests that compute get half of the cores.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::available_parallelism;

static TAKEN: Mutex<usize> = Mutex::new(0);
static RETURNED: Condvar = Condvar::new();

/// The permission to keep a core busy, until it is dropped.
#[must_use]
pub struct Core(());

/// Waits for a core. A test takes only one, since it could otherwise wait for itself.
pub fn take() -> Core {
    let limit = available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
    let taken = RETURNED.wait_while(taken, |taken| *taken >= limit);
    *taken.unwrap_or_else(PoisonError::into_inner) += 1;
    Core(())
}

impl Drop for Core {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        RETURNED.notify_one();
    }
}

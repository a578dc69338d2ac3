//! The lock of a group's state.
//!
//! A lock cannot be passed to another thread, but the rest of an entry can (`order::local`).
//! Invariant: a [suspended](State::is_suspended) state counts as locked for writing, except for the
//! thread that resumes it. So no read and no checkpoint sees a part of an entry.
//!
//! A waiting writer keeps new readers out, and waits for the present ones. Invariant: a thread that
//! already reads any group's state is not kept out, since that writer may be waiting for it.

use std::cell::Cell;
use std::ops::Deref;
use std::time::Duration;

use bailiwick_state_machine::state::State;
use parking_lot::{Condvar, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

thread_local! {
    /// Number of this thread's [`StateGuard`]s.
    static GUARDS: Cell<usize> = const { Cell::new(0) };
}

/// Read access to a group's state.
pub struct StateGuard<'a>(RwLockReadGuard<'a, State>);

impl<'a> StateGuard<'a> {
    #[inline]
    fn new(guard: RwLockReadGuard<'a, State>) -> Self {
        GUARDS.set(GUARDS.get() + 1);
        Self(guard)
    }
}

impl Drop for StateGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        GUARDS.set(GUARDS.get() - 1);
    }
}

impl Deref for StateGuard<'_> {
    type Target = State;

    #[inline]
    fn deref(&self) -> &State {
        &self.0
    }
}

/// A reader-writer lock that shows the state only between entries.
pub(super) struct StateLock {
    state: RwLock<State>,
    /// The state's flag, for threads that wait. Changes under the write lock.
    is_suspended: Mutex<bool>,
    resumed: Condvar,
}

impl StateLock {
    pub(super) fn new(state: State) -> Self {
        Self {
            state: RwLock::new(state),
            is_suspended: Mutex::new(false),
            resumed: Condvar::new(),
        }
    }

    #[inline]
    pub(super) fn read(&self) -> StateGuard<'_> {
        loop {
            let state = StateGuard::new(match GUARDS.get() {
                0 => self.state.read(),
                _ => self.state.read_recursive(),
            });
            if !state.is_suspended() {
                return state;
            }
            drop(state);
            self.await_resumed();
        }
    }

    #[inline]
    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State> {
        loop {
            let state = self.state.write();
            if !state.is_suspended() {
                return state;
            }
            drop(state);
            self.await_resumed();
        }
    }

    #[inline]
    pub(super) fn try_read(&self) -> Option<StateGuard<'_>> {
        self.state
            .try_read()
            .map(StateGuard::new)
            .filter(|state| !state.is_suspended())
    }

    /// Gives up after a moment, since a writer that waits keeps new readers out.
    pub(super) fn try_write(&self) -> Option<RwLockWriteGuard<'_, State>> {
        let state = self.state.try_write_for(Duration::from_millis(1));
        state.filter(|state| !state.is_suspended())
    }

    /// Gives up after twice the timeout at most.
    pub(super) fn try_read_for(&self, timeout: Duration) -> Option<StateGuard<'_>> {
        let state = StateGuard::new(match GUARDS.get() {
            0 => self.state.try_read_for(timeout)?,
            _ => self.state.try_read_recursive_for(timeout)?,
        });
        if !state.is_suspended() {
            return Some(state);
        }
        drop(state);
        let mut is_suspended = self.is_suspended.lock();
        self.resumed
            .wait_while_for(&mut is_suspended, |it| *it, timeout);
        None
    }

    /// Releases a suspended state for [`StateLock::take_over`].
    pub(super) fn hand_over(&self, state: RwLockWriteGuard<'_, State>) {
        *self.is_suspended.lock() = state.is_suspended();
    }

    /// Locks a suspended state, which the caller must resume.
    pub(super) fn take_over(&self) -> RwLockWriteGuard<'_, State> {
        let state = self.state.write();
        *self.is_suspended.lock() = false;
        self.resumed.notify_all();
        state
    }

    /// Waits until the state has been taken over, if it is suspended.
    #[cold]
    pub(super) fn await_resumed(&self) {
        self.resumed
            .wait_while(&mut self.is_suspended.lock(), |it| *it);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_reads_again_while_a_writer_waits_for_it() {
        let lock = StateLock::new(State::empty());
        std::thread::scope(|scope| {
            let _first = lock.read();
            scope.spawn(|| drop(lock.write()));
            while lock.try_read().is_some() {
                std::thread::yield_now();
            }
            assert!(lock.try_read_for(Duration::ZERO).is_some());
            drop(lock.read());
        });
        assert_eq!(GUARDS.get(), 0);
    }
}

//! The script that runs on this thread, for the functions that it calls.
//!
//! Functions called from Lua get only their arguments, so the script's context is thread-local:
//! [`Running::enter`] sets it while Lua runs, and [`with`] lends it to a Rust function. Scripts do
//! not call scripts, so there is at most one.

use std::cell::{Cell, RefCell};
use std::ptr;

use bailiwick_frame::{ArgRange, Protocol};
use bailiwick_ids::Level;

use super::bounds::LuaMemory;
use super::host::ScriptHost;
use super::library::Registration;
use super::operators::Sampler;
use super::random::Lrand;

/// Steps between two calls of the observer.
pub const LOOK_STEPS: u64 = 32_000;

/// Step limit of a script: a few seconds of work. One Lua instruction is one step. **All replicas
/// abort a script at the same step**, so changing this number needs a new version of the log.
pub const MAX_STEPS: u64 = 600_000_000;

/// Cost of calling a command, in addition to its bytes.
const CALL_STEPS: u64 = 200;
/// Bytes of arguments, replies and scanned documents per step.
const BYTES_PER_STEP: u64 = 4;

/// Reason why a script was stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It reached its limit of steps.
    Steps,
    /// It exceeded the step budget of this thread.
    Budget,
    /// It was killed, at this source location.
    Killed(Option<(String, i64)>),
    /// Its host has aborted it.
    ByHost,
}

/// A script while it runs.
pub(super) struct Running<'a> {
    pub(super) host: &'a mut dyn ScriptHost,
    pub(super) memory: LuaMemory,
    /// The level whose rules apply.
    pub(super) level: Level,
    /// Protocol version of the replies that it receives and returns.
    pub(super) protocol: Protocol,
    /// Random numbers for `math.random`.
    pub(super) lrand: Lrand,
    pub(super) steps: u64,
    pub(super) sampler: Sampler,
    pub(super) max_steps: u64,
    /// Step budget, which may be below that limit.
    pub(super) budget: u64,
    /// Step count at which the observer is called next.
    pub(super) look_at: u64,
    /// The observer has asked to kill it.
    pub(super) is_doomed: bool,
    /// Once this is set, the script can only terminate.
    pub(super) ended: Option<Halt>,
    /// Memory has run out. The attempt is discarded even if the script catches the error, because
    /// available memory may differ between replicas.
    pub(super) is_out_of_memory: bool,
    /// The garbage collector has been started.
    pub(super) is_collecting: bool,
    /// A library is being loaded, and may register functions.
    pub(super) is_loading: bool,
    /// It has written to the process log.
    pub(super) has_logged: bool,
    /// Its next reply `OK` may be the table that an earlier script got.
    pub(super) has_spare_ok: bool,
    /// It may have changed its library in ways that its instructions do not show.
    pub(super) is_unforeseen: bool,
    /// `tostring` has numbered one of its values.
    pub(super) has_names: bool,
    /// The functions that a library registers.
    pub(super) registered: Vec<Registration>,
    pub(super) json: super::json::Configs,
    pub(super) request: ScriptRequest,
}

/// A command that a script calls, as a client would have sent it. Kept for the next one.
#[derive(Default)]
pub(super) struct ScriptRequest {
    pub(super) bytes: Vec<u8>,
    pub(super) ranges: Vec<ArgRange>,
    pub(super) reply: Vec<u8>,
}

impl ScriptRequest {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.ranges.clear();
        self.reply.clear();
    }

    /// Ends an argument that was written to `bytes` from `start` on, which may be as long as
    /// [`LuaMemory::text_bytes`] allows.
    pub(super) fn end_argument(&mut self, start: usize) {
        let (start, end) = (start as u32, self.bytes.len() as u32);
        self.ranges.push(ArgRange { start, end });
    }
}

impl Running<'_> {
    /// Charges for a command; false if that exceeds the limit.
    pub(super) fn charge_call(&mut self, bytes: usize, work: u64) -> bool {
        self.charge(CALL_STEPS + (bytes as u64 + work) / BYTES_PER_STEP)
    }

    /// Counts steps and enforces the step limit of a Lua script; false if the script is to end.
    #[inline]
    pub(super) fn charge(&mut self, steps: u64) -> bool {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > self.max_steps && self.ended.is_none() {
            self.ended = Some(Halt::Steps);
        }
        if self.steps > self.budget && self.ended.is_none() {
            self.ended = Some(Halt::Budget);
        }
        if self.steps >= self.look_at {
            self.look();
        }
        self.ended.is_none()
    }

    /// Charges for a function's work; false if the script must end for any reason.
    pub(super) fn goes_on(&mut self, steps: u64) -> bool {
        self.charge(steps) && !self.is_doomed
    }

    /// Calls the observer.
    #[cold]
    fn look(&mut self) {
        self.look_at = self.steps + LOOK_STEPS;
        self.is_doomed |= self.host.observe();
    }
}

thread_local! {
    static CURRENT: Cell<*mut ()> = const { Cell::new(ptr::null_mut()) };
    static IS_LENT: Cell<bool> = const { Cell::new(false) };
    /// Buffers of the last script, for the next one.
    static REQUEST: RefCell<ScriptRequest> = RefCell::default();
}

impl Running<'_> {
    /// Runs `f`, in which [`with`] finds this script.
    pub(super) fn enter<R>(&mut self, f: impl FnOnce() -> R) -> R {
        let before = CURRENT.replace(ptr::from_mut(self).cast());
        assert!(before.is_null(), "a script runs within a script");
        self.swap_request();
        let result = f();
        CURRENT.set(ptr::null_mut());
        // Do not keep the memory of one large reply forever.
        self.request.clear();
        self.request.bytes.shrink_to(1 << 16);
        self.request.reply.shrink_to(1 << 16);
        self.swap_request();
        result
    }

    fn swap_request(&mut self) {
        REQUEST.with_borrow_mut(|kept| std::mem::swap(kept, &mut self.request));
    }
}

/// Whether a script runs on this thread.
pub(super) fn is_entered() -> bool {
    !CURRENT.get().is_null()
}

/// Calls `f` with the script that runs on this thread.
///
/// # Panics
/// There is none, or `f` asks for it again.
#[inline]
pub(super) fn with<R>(f: impl FnOnce(&mut Running<'_>) -> R) -> R {
    let current = CURRENT.get();
    assert!(!current.is_null(), "no script runs");
    assert!(!IS_LENT.replace(true), "the script is lent already");
    // SAFETY: `enter` has set the pointer and does not touch what it points to before it has taken
    // it back, which it has not. The flag keeps a second reference from being made. The lifetimes
    // are shorter than in truth, and `f` cannot keep anything of them.
    let result = f(unsafe { &mut *current.cast::<Running<'_>>() });
    IS_LENT.set(false);
    result
}

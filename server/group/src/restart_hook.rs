//! What the process does before it restarts itself, which runs no exit handlers.

use std::sync::OnceLock;

static HOOK: OnceLock<fn()> = OnceLock::new();

/// Sets the function to call. Only the first one counts.
pub fn set(hook: fn()) {
    HOOK.get_or_init(|| hook);
}

pub(crate) fn run() {
    if let Some(hook) = HOOK.get() {
        hook();
    }
}

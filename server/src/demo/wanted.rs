//! Input of the demo's user: numbers of ended nodes that are to start again.
//!
//! Without input (a demo in the background, for instance) nothing is received.

use std::io::{self, BufRead as _};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use bailiwick_replication::NodeId;
use bailiwick_runtime::{threads, wait};

/// Wait after input that cannot be read, because the terminal belongs to another job of the shell.
const REST: Duration = Duration::from_secs(1);

/// Reads standard input on a thread that ends with the process.
pub(super) fn listen() -> Receiver<NodeId> {
    // Reading from a terminal in the background would stop the process unless it ignores this
    // signal. SAFETY: a plain system call without pointers to our memory.
    unsafe {
        libc::signal(libc::SIGTTIN, libc::SIG_IGN);
    }
    let (sender, wanted) = mpsc::channel();
    let listen = move || {
        loop {
            let mut line = String::new();
            match io::stdin().lock().read_line(&mut line) {
                Ok(0) => return,
                Ok(_) => {
                    let id = line.trim().trim_start_matches("node ").parse();
                    if id.is_ok_and(|id| sender.send(NodeId(id)).is_err()) {
                        return;
                    }
                }
                Err(_) => {
                    wait::pause(REST);
                }
            }
        }
    };
    // The demo works without this thread as well.
    let _ = threads::spawn("input", listen);
    wanted
}

//! Tests of script observers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bailiwick_lua::LOOK_STEPS;
use parking_lot::Mutex;

use crate::commands::redis::script::observer::{ScriptObserver, ScriptView};
use crate::commands::testing::{Fixture, run};

/// Kills a killable script at the `max_looks`-th call.
#[derive(Default)]
struct Onlooker {
    max_looks: u64,
    looks: AtomicU64,
    left: AtomicU64,
    seen: Mutex<Vec<(String, bool, usize)>>,
}

impl ScriptObserver for Onlooker {
    fn look(&self, script: &ScriptView<'_>) -> bool {
        let looks = self.looks.fetch_add(1, Ordering::Relaxed) + 1;
        if looks == 1 {
            let seen = (script.name(), script.is_function, script.request.len());
            self.seen.lock().push(seen);
        }
        looks < self.max_looks
    }

    fn left(&self) {
        self.left.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs a request under an observer, and returns the reply and the observer.
fn attended(max_looks: u64, request: &str, may_be_killed: bool) -> (String, Arc<Onlooker>) {
    let onlooker = Arc::new(Onlooker {
        max_looks,
        ..Onlooker::default()
    });
    let mut fixture = Fixture {
        observer: Some(onlooker.clone()),
        may_be_killed,
        ..Fixture::default()
    };
    let reply = run(&mut fixture, request);
    (reply, onlooker)
}

const LOOP: &str = "for i=1,1e6 do end";

fn request(command: &str, script: &str) -> String {
    format!("{command} \"{script}\" 0")
}

#[test]
fn a_short_script_is_looked_at_by_nobody() {
    let (reply, onlooker) = attended(1, &request("eval_ro", "return 1"), true);
    assert_eq!(reply, "1");
    assert_eq!(onlooker.looks.load(Ordering::Relaxed), 0);
    assert_eq!(onlooker.left.load(Ordering::Relaxed), 0);
}

#[test]
fn a_long_script_is_looked_at_again_and_again_and_left_once() {
    let (reply, onlooker) = attended(u64::MAX, &request("eval", LOOP), false);
    assert_eq!(reply, "nil");
    let looks = onlooker.looks.load(Ordering::Relaxed);
    assert!(looks >= 1_000_000 / (2 * LOOK_STEPS), "{looks} looks");
    assert_eq!(onlooker.left.load(Ordering::Relaxed), 1);
    let seen = onlooker.seen.lock();
    let (name, is_function, words) = &seen[0];
    assert_eq!((name.len(), *is_function, *words), (40, false, 3));
}

#[test]
fn what_only_reads_is_ended_where_its_reply_is_in_no_log() {
    let script = "while true do pcall(function() while true do end end) end";
    let (reply, onlooker) = attended(3, &request("eval_ro", script), true);
    assert!(
        reply.contains("Script killed by user with SCRIPT KILL. script: ")
            && reply.ends_with(", on @user_script:1."),
        "{reply}"
    );
    assert_eq!(onlooker.left.load(Ordering::Relaxed), 1);
    let (reply, _) = attended(3, &request("eval_ro", LOOP), false);
    assert_eq!(reply, "nil", "its reply may stand in the log");
    let (reply, _) = attended(3, &request("eval", LOOP), true);
    assert_eq!(reply, "nil", "it stands in the log itself");
}

#[test]
fn a_hard_pattern_is_ended_as_a_loop_is() {
    let script = "string.find(string.rep('a', 1000), string.rep('a-', 50) .. 'b')";
    let (reply, _) = attended(3, &request("eval_ro", script), true);
    assert!(
        reply.contains("Script killed by user with SCRIPT KILL. script: ")
            && reply.ends_with(", on @user_script:1."),
        "{reply}"
    );
}

#[test]
fn a_script_that_takes_too_long_for_a_thread_is_given_up() {
    let mut fixture = Fixture::default();
    let long = request("eval_ro", LOOP);
    assert_eq!(fixture.within(10_000, |it| run(it, &long)), None);
    let short = request("eval_ro", "return 1");
    let short = fixture.within(10_000, |it| run(it, &short));
    assert_eq!(short.as_deref(), Some("1"));
    assert_eq!(run(&mut fixture, &long), "nil", "elsewhere it has time");
}

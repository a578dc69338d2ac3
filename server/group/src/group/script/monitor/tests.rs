//! Reports a script from its first report to its end.

use std::sync::Arc;

use bailiwick_frame::Args;
use bailiwick_state_machine::commands::testing_script_view;

use super::*;

fn seen(is_function: bool, may_be_ended: bool) -> ScriptView<'static> {
    testing_script_view(is_function, may_be_ended, Args::new(&[], &[]))
}

#[test]
fn a_script_is_noticed_then_busy_then_over() {
    let told = Arc::new(Mutex::new(Vec::new()));
    let (notifications, errors) = (told.clone(), told.clone());
    let notice = move |on| notifications.lock().push(format!("noticed {on}"));
    let script_monitor = ScriptMonitor::new(Some(Arc::new(notice)));
    script_monitor.set_calls(move |error| errors.lock().push(error.to_string()), || {});
    let script = seen(false, false);
    assert!(script_monitor.look(&script, 1000, 50));
    assert!(script_monitor.runs() && script_monitor.busy().is_none());
    assert!(script_monitor.look(&script, 1009, 50));
    assert!(told.lock().is_empty());
    assert!(script_monitor.look(&script, 1010, 50));
    assert!(script_monitor.look(&script, 1049, 50));
    assert_eq!(*told.lock(), ["noticed true"]);
    assert!(script_monitor.look(&script, 1050, 50));
    assert_eq!(script_monitor.busy(), Some(BUSY_SCRIPT));
    assert!(script_monitor.look(&script, 1060, 50));
    script_monitor.left();
    assert!(!script_monitor.runs() && script_monitor.busy().is_none());
    let busy = BUSY_SCRIPT.to_string();
    let expected = ["noticed true", &busy, &busy, "noticed false"];
    assert_eq!(*told.lock(), expected);
}

#[test]
fn a_threshold_of_nothing_makes_busy_at_the_first_look() {
    let script_monitor = ScriptMonitor::default();
    assert!(script_monitor.look(&seen(true, true), 7, 0));
    assert_eq!(script_monitor.busy(), Some(BUSY_FUNCTION));
}

#[test]
fn only_what_may_be_ended_is_and_only_by_its_own_name() {
    let script_monitor = ScriptMonitor::default();
    assert_eq!(script_monitor.kill(false), Kill::Idle);
    script_monitor.look(&seen(false, false), 0, 50);
    assert_eq!(script_monitor.kill(false), Kill::Logged);
    assert!(script_monitor.look(&seen(false, false), 1, 50));
    script_monitor.left();
    script_monitor.look(&seen(true, true), 0, 50);
    assert_eq!(script_monitor.kill(false), Kill::Other(BUSY_FUNCTION));
    assert!(script_monitor.look(&seen(true, true), 1, 50));
    assert_eq!(script_monitor.kill(true), Kill::Done);
    assert!(!script_monitor.look(&seen(true, true), 2, 50));
    script_monitor.left();
    let next = seen(true, true);
    assert!(script_monitor.look(&next, 3, 50), "the next one lives");
}

#[test]
fn a_group_is_occupied_as_long_as_somebody_says_so() {
    let script_monitor = ScriptMonitor::default();
    let (first, second) = (script_monitor.occupy(), script_monitor.occupy());
    drop(first);
    assert!(script_monitor.is_occupied());
    drop(second);
    assert!(!script_monitor.is_occupied());
}

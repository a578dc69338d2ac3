use std::fs;

use super::*;

fn record_in(directory: &Path) -> Arc<EventRecord> {
    let record = Arc::<EventRecord>::default();
    record.keep_in(directory);
    record
}

fn close(record: &Arc<EventRecord>) {
    let mut state = record.state.lock();
    state.end_minute();
    assert!(record.await_file(&mut state, MINUTE));
}

fn login_from(host: usize) -> Event {
    Event {
        client: format!("10.0.{}.{}:5000", host / 256 % 256, host % 256),
        ..Event::new(EventKind::Login, "login by AUTH")
    }
}

#[test]
fn a_day_of_refused_logins_is_counted_and_displaces_no_command() {
    let directory = tempfile::tempdir().unwrap();
    let record = record_in(directory.path());
    // Without a writer until the end, the size of the file does not depend on when that runs.
    let command = Event::new(EventKind::Command, "CONFIG REWRITE");
    record.state.lock().offer(command);
    for minute in 0..1440 {
        let mut state = record.state.lock();
        let before = state.last_sequence;
        for attempt in 0..150 {
            state.offer(login_from(minute + attempt % 30));
        }
        state.end_minute();
        let newest_first = state.refusals.events.iter().rev().map(|it| &it.0);
        let added = newest_first.take_while(|it| it.sequence > before);
        assert_eq!(added.clone().map(|it| it.count).sum::<u64>(), 150);
        assert_eq!(added.count(), 20 * (3 + 1) + 1);
    }
    close(&record);
    let bytes = fs::metadata(directory.path().join("EVENTS")).unwrap().len();
    assert!(bytes < 600 << 10, "{bytes}");
    let (events, _) = record_in(directory.path()).after(0);
    assert_eq!(events[0].text, "CONFIG REWRITE");
}

#[test]
fn a_torn_or_damaged_line_costs_only_itself() {
    let directory = tempfile::tempdir().unwrap();
    let (record, path) = (record_in(directory.path()), directory.path().join("EVENTS"));
    for text in ["first", "damaged", "third", "torn"] {
        record.record(Event::new(EventKind::Command, text));
    }
    close(&record);
    let content = fs::read_to_string(&path)
        .unwrap()
        .replace("\"damaged\"", "\0");
    fs::write(&path, &content[..content.len() - 5]).unwrap();

    let record = record_in(directory.path());
    record.record(Event::new(EventKind::Command, "new"));
    close(&record);
    let (events, _) = record_in(directory.path()).after(0);
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it.text)),
        ["new", "third", "first"]
    );
}

#[test]
fn a_purge_leaves_no_name_of_its_keys_in_the_file_or_in_later_summaries() {
    let directory = tempfile::tempdir().unwrap();
    let record = record_in(directory.path());
    for key in ["us:bob", "é:alice", "é:alice", "é:alice", "é:alice"] {
        let mut event = Event::new(EventKind::Denial, "GET on a key");
        event.set_key(key.as_bytes());
        record.record(event);
    }
    record.forget("é:".as_bytes()).unwrap();
    let file = || fs::read_to_string(directory.path().join("EVENTS")).unwrap();
    assert!(!file().contains("alice"));
    close(&record);
    assert!(!file().contains("alice") && file().contains("us:bob"));
    assert_eq!(file().lines().count(), 4);
}

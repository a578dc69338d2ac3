use super::*;

const HOMES: [&str; 3] = ["a:", "b:", "c:"];

fn audit(workload: &mut Workload, purpose: Purpose, first: i64, second: i64) -> Result<(), String> {
    let mut balances = vec![Value::Null; 20];
    balances[0] = Value::bytes(first.to_string());
    balances[1] = Value::bytes(second.to_string());
    let job = workload.bank.audit(purpose);
    workload.conclude(job, &Value::List(balances), 0).map(drop)
}

#[test]
fn an_audit_has_to_add_up_and_the_last_has_to_match_the_transfers() {
    let workload = &mut Workload::new(&HOMES, &mut Rng::with_seed(1));
    assert_eq!(audit(workload, Purpose::Audit, 5, -5), Ok(()));
    let wrong = audit(workload, Purpose::Audit, 5, -4).unwrap_err();
    assert!(wrong.starts_with("an audit is off by 1"), "{wrong}");
    let wrong = audit(workload, Purpose::LastAudit, 5, -5).unwrap_err();
    assert!(wrong.starts_with("a:account:0 ends at 5"), "{wrong}");
}

#[test]
fn only_an_acknowledged_transfer_has_to_show() {
    let error = |text: &str| Value::Error(text.to_owned());
    for (reply, may_be_absent) in [
        (Value::Integer(1), false),
        (error("UNCERTAIN"), true),
        (error("TRYAGAIN"), true),
    ] {
        let rng = &mut Rng::with_seed(1);
        let workload = &mut Workload::new(&HOMES, rng);
        let mut job = workload.bank.transfer(rng);
        job.request = Request::Command(Line::new());
        assert!(workload.conclude(job, &reply, 0).unwrap().is_none());
        let last = audit(workload, Purpose::LastAudit, 0, 0);
        assert_eq!(last.is_ok(), may_be_absent, "{reply:?}");
    }
}

#[test]
fn half_of_the_flags_and_unknown_errors_are_wrong() {
    let workload = &mut Workload::new(&HOMES, &mut Rng::with_seed(1));
    let half = Value::List(vec![Value::bytes("7"), Value::bytes("7"), Value::Null]);
    for reply in [half, Value::Integer(2), Value::Error("CROSSSLOT".into())] {
        let job = workload.flags.read();
        assert!(workload.conclude(job, &reply, 0).is_err(), "{reply:?}");
    }
}

/// Answers a job of a new workload, and expects this reason for a failure.
#[track_caller]
fn assert_wrong(begin: fn(&mut Workload, &mut Rng) -> Job, replies: Vec<Value>, reason: &str) {
    let rng = &mut Rng::with_seed(1);
    let workload = &mut Workload::new(&HOMES, rng);
    let mut job = begin(workload, rng);
    job.request = Request::Exec(Vec::new());
    let wrong = workload
        .conclude(job, &Value::List(replies), 1)
        .unwrap_err();
    assert!(wrong.starts_with(reason), "{wrong}");
}

#[test]
fn a_failed_step_is_wrong_in_every_kind_of_transaction() {
    let replies = || vec![Value::ok(), Value::Error("TRYAGAIN".into())];
    assert_wrong(
        |it, rng| it.bank.transfer(rng),
        replies(),
        "a step of a transfer fails",
    );
    assert_wrong(|it, _| it.lists.read_all(0), replies(), "a step fails");
    assert_wrong(|it, rng| it.flush(rng), replies(), "a step fails");
}

#[test]
fn an_audit_needs_a_number_for_each_account() {
    for balances in [vec![Value::Null; 19], vec![Value::bytes("x"); 20]] {
        assert_wrong(
            |it, _| it.bank.audit(Purpose::Audit),
            balances,
            "these are not 20 balances",
        );
    }
}

#[test]
fn each_read_of_a_list_needs_a_list_of_numbers() {
    for (element, count, reason) in [
        ("1", 2, "3 lists were to be read"),
        ("1", 4, "3 lists were to be read"),
        ("x", 3, "invalid digit"),
    ] {
        let lists = vec![Value::List(vec![Value::bytes(element)]); count];
        assert_wrong(|it, _| it.lists.read_all(0), lists, reason);
    }
}

#[test]
fn an_element_that_nobody_has_appended_fails_the_last_check() {
    for (elements, is_right) in [(Vec::new(), true), (vec![Value::bytes("7")], false)] {
        let workload = &mut Workload::new(&HOMES, &mut Rng::with_seed(1));
        let job = workload.lists.read_all(0);
        let reply = Value::List(vec![Value::List(elements); HOMES.len()]);
        assert!(workload.conclude(job, &reply, 1).unwrap().is_none());
        assert_eq!(workload.check().is_ok(), is_right);
    }
}

#[test]
fn an_inventory_needs_all_items_of_the_catalog_once() {
    for (sets, is_right) in [
        ([0..32, 0..9, 9..32], true),
        ([0..32, 0..9, 8..31], false),
        ([0..31, 0..9, 9..31], false),
    ] {
        let item = |number: u32| Value::bytes(number.to_string());
        let sets = sets.map(|set| Value::List(set.map(item).collect()));
        let checked = stocks::check_inventory(&Value::List(sets.into()));
        assert_eq!(checked.is_ok(), is_right);
    }
}

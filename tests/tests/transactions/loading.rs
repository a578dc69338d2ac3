//! `SCRIPT` and `FUNCTION` within `MULTI`.

use super::{exec, expect_all, three_regions};

/// The SHA-1 of `return 1`.
const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
/// It finds keys of two groups, so the steps run several times.
const LOAD: &str = "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() \
    return redis.call('incr', 'n') + redis.call('incr', 'ap:n') end)\"";

#[test]
fn a_transaction_loads_and_removes_scripts_and_functions_in_order() {
    let world = three_regions();
    let (mut client, mut other) = (world.cluster.lines(2), world.cluster.lines(3));
    let (call, exists) = (
        format!("EVALSHA {SHA} 1 us:a"),
        format!("SCRIPT EXISTS {SHA}"),
    );
    let finds_key = "EVAL \"return redis.call('exists', 'ap:a')\" 1 us:a";
    assert_eq!(
        exec(
            &mut client,
            &[&exists, "SCRIPT LOAD \"return 1\"", &call, finds_key]
        ),
        format!("*4|*1|:0|$40|{SHA}|:1|:0")
    );
    assert_eq!(other.call(&format!("EVALSHA {SHA} 1 ap:a")), ":1");
    assert_eq!(exec(&mut client, &[&call, "SCRIPT FLUSH"]), "*2|:1|+OK");
    assert_eq!(other.call(&exists), "*1|:0");

    assert_eq!(exec(&mut client, &[LOAD, "FCALL f 1 us:a"]), "*2|$1|l|:2");
    expect_all(&mut client, &[("WATCH us:a", "+OK"), ("SET us:a 1", "+OK")]);
    assert_eq!(exec(&mut client, &["FUNCTION FLUSH"]), "*-1");
    assert_eq!(other.call("FCALL f 1 ap:a"), ":4");
    assert_eq!(
        exec(&mut client, &["FCALL f 0", "FUNCTION DELETE l"]),
        "*2|:6|+OK"
    );
    assert_eq!(other.call("FCALL f 1 ap:a"), "-ERR Function not found");
}

#[test]
fn a_transaction_that_changes_scripts_may_concern_all_keys() {
    let world = three_regions();
    let (mut client, mut other) = (world.cluster.lines(2), world.cluster.lines(3));
    assert_eq!(
        exec(&mut client, &[LOAD, "FCALL f 0", "DBSIZE"]),
        "*3|$1|l|:2|:2"
    );
    assert_eq!(
        exec(&mut client, &["SCRIPT FLUSH", "FUNCTION FLUSH", "FLUSHALL"]),
        "*3|+OK|+OK|+OK"
    );
    expect_all(
        &mut other,
        &[
            ("FCALL f 1 ap:a", "-ERR Function not found"),
            ("DBSIZE", ":0"),
        ],
    );
}

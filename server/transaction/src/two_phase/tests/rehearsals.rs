//! Scripts on large values, with a replica of the participant (`near:`) and without (`x:`).

use super::InstantGroups;
use super::batches::run_pipelines;

/// Appends the new length of one list to another.
const PUSH: &str = "EVAL return(redis.call('rpush',KEYS[2],redis.call('rpush',KEYS[1],'v'))) 2";
/// Far less than one list.
const MAX_BYTES: usize = 8000;

fn with_long_lists() -> InstantGroups {
    let groups = InstantGroups::new();
    let elements = format!(" {}", "v".repeat(100)).repeat(1000);
    for key in ["here:l", "near:l", "x:l"] {
        groups.cost(&format!("RPUSH {key}{elements}"));
    }
    groups.bytes.set(0);
    groups
}

#[test]
fn large_values_stay_in_their_groups_and_are_remembered() {
    for (key, trips) in [("near:l", 0), ("x:l", 2)] {
        let (groups, line) = (with_long_lists(), format!("{PUSH} {key} here:l"));
        assert_eq!(groups.cost(&line).0, ":1001|");
        assert_eq!(groups.cost(&line), (":1002|".to_owned(), trips, 4));
        assert!(groups.bytes.get() < MAX_BYTES);
        assert_eq!(groups.cost("RPOP here:l").0, "$4|1002|");

        groups.cost(&format!("DEL {key}"));
        for rehearsals in [1, 0] {
            groups.cost(&line);
            assert_eq!(groups.effort.get().rehearsals, rehearsals, "{key}");
        }
    }
}

#[test]
fn a_wrong_prediction_commits_nothing_and_leads_to_holds() {
    let mut groups = with_long_lists();
    groups.delay_ms = 1;
    let line = "EVAL return(redis.call('rpush',KEYS[2],redis.call('time')[2])) 2 here:l x:l";
    for (length, mismatches) in [(1001, 1), (1002, 1), (1003, 0)] {
        assert_eq!(groups.cost(line).0, format!(":{length}|"));
        assert_eq!(groups.effort.get().mismatches, mismatches);
    }
}

#[test]
fn a_batch_orders_calls_among_its_other_commands() {
    let groups = with_long_lists();
    let lines = format!("{PUSH} near:l here:l; RPOP here:l; LLEN near:l");
    let (outcomes, _) = run_pipelines(&groups, [lines.as_str(); 2]);
    let replies = outcomes.map(|it| String::from_utf8_lossy(&it.replies).replace("\r\n", "|"));
    assert_eq!(replies, [":1001|$4|1001|:1001|", ":1001|$4|1002|:1002|"]);
    assert!(groups.bytes.get() < MAX_BYTES);
}

#[test]
fn a_script_deletes_the_keys_that_it_lists_in_all_groups() {
    let groups = with_long_lists();
    groups.cost("MSET y:l 1 z:other 1");
    let line = "EVAL return(redis.call('del',unpack(redis.call('keys','*:l')))) 1 here:k";
    assert_eq!(groups.cost_after(line, Some("")).0, ":4|");
    assert_eq!(groups.cost("EXISTS here:l near:l x:l y:l z:other").0, ":1|");
}

#[test]
fn pops_and_moves_share_their_commits_and_copy_no_queue() {
    let element = format!("$100|{}|", "v".repeat(100));
    for (line, key) in [
        ("BRPOP here:none near:l 0", "near:l"),
        ("BRPOP near:none here:l 0", "here:l"),
        // Its first key has been filled since the look.
        ("BRPOP near:l here:l 0", "near:l"),
        ("RPOPLPUSH near:l here:l", "near:l"),
    ] {
        let groups = with_long_lists();
        // The first batch learns which keys are large.
        for _ in 0..2 {
            groups.entries.set(0);
            groups.bytes.set(0);
            for outcome in run_pipelines(&groups, [line; 8]).0 {
                let reply = String::from_utf8_lossy(&outcome.replies).replace("\r\n", "|");
                assert!(reply.ends_with(&element), "{line}: {reply}");
            }
            assert!(groups.bytes.get() < 2 * MAX_BYTES, "{line}");
        }
        assert_eq!(groups.entries.get(), 4, "{line}");
        assert_eq!(groups.cost(&format!("LLEN {key}")).0, ":984|");
    }
}

use bailiwick_frame::ArgRange;

use super::*;
use crate::commands::{Flag, by_id, count, lookup};

/// Returns what is denied of a request, or "nothing".
fn denied(rules: &Rules, request: &str) -> String {
    let mut ranges = Vec::new();
    let mut end = 0;
    for word in request.split(' ') {
        let start = end;
        end += word.len() as u32;
        ranges.push(ArgRange { start, end });
    }
    let bytes = request.replace(' ', "");
    let args = Args::new(bytes.as_bytes(), &ranges);
    let command = lookup(args).unwrap();
    let shown = |at| String::from_utf8_lossy(args.arg(at)).into_owned();
    match rules.denies(command, args) {
        None => "nothing".to_owned(),
        Some(Denied::Command) => "command".to_owned(),
        Some(Denied::Key(at)) => format!("key {}", shown(at)),
        Some(Denied::Channel(at)) => format!("channel {}", shown(at)),
    }
}

fn rules(text: &str) -> Rules {
    Rules::default().changed(text.split(' ')).unwrap()
}

#[test]
fn what_rules_allow_is_allowed_and_nothing_else() {
    let cases = [
        ("+get ~a*", "GET a1", "nothing"),
        ("+get ~a*", "GET b", "key b"),
        ("+get ~a*", "SET a1 x", "command"),
        // A user who may not authenticate could never switch to another user.
        ("+get ~a*", "AUTH x", "nothing"),
        ("+@all ~a* -@dangerous", "FLUSHALL", "command"),
        ("+@all ~a* -@dangerous", "MGET a b", "key b"),
        ("+@all ~* -config +config|get", "CONFIG GET x", "nothing"),
        ("+@all ~* -config +config|get", "CONFIG SET x y", "command"),
        ("+@all ~* -config|set", "CONFIG GET x", "nothing"),
        ("+@all ~* -config|set", "CONFIG SET x y", "command"),
        ("+@all ~* -select +select|0", "SELECT 0", "nothing"),
        ("+@all ~* -select +select|0", "SELECT 1", "command"),
        ("+@read ~*", "GET a", "nothing"),
        ("+@read ~*", "SET a x", "command"),
        // Keys that may only be read, or only be written.
        ("+@all %R~r* %W~w*", "GET r", "nothing"),
        ("+@all %R~r* %W~w*", "SET r x", "key r"),
        ("+@all %R~r* %W~w*", "SET w x", "nothing"),
        ("+@all %R~r* %W~w*", "SET w x GET", "key w"),
        ("+@all %R~r* %W~w*", "GET w", "key w"),
        ("+@all %R~r* %W~w*", "COPY r w", "nothing"),
        ("+@all %R~r* %W~w*", "COPY w r", "key w"),
        ("+@all %R~r* %W~w*", "SUNIONSTORE w r1 r2", "nothing"),
        ("+@all %R~r* %W~w*", "SORT r STORE w", "nothing"),
        ("+@all %R~r* %W~r*", "SET r x GET", "nothing"),
        // The keys that a pattern reads are known only when the command runs.
        ("+@all ~a", "SORT a BY nosort GET #", "nothing"),
        ("+@all ~a", "SORT a GET #", "nothing"),
        ("+@all ~a", "SORT a GET b*", "key b*"),
        ("+@all ~a %R~*", "SORT a BY b*", "nothing"),
        // One selector has to allow the whole request; selectors are not combined.
        ("+get ~a (+set ~b)", "SET b x", "nothing"),
        ("+get ~a (+set ~b)", "SET a x", "key a"),
        ("+get ~a (+set ~b) (+del ~*)", "DEL c", "nothing"),
        ("+@all ~* &news*", "PUBLISH news1 x", "nothing"),
        ("+@all ~* &news*", "PUBLISH other x", "channel other"),
        ("+@all ~* &news*", "SUBSCRIBE news1 other", "channel other"),
        ("+@all ~* &news*", "PSUBSCRIBE news1", "channel news1"),
        ("+@all ~* &news*", "PSUBSCRIBE news*", "nothing"),
        ("+@all ~*", "SPUBLISH a x", "channel a"),
    ];
    for (text, request, expected) in cases {
        assert_eq!(denied(&rules(text), request), expected, "{text}: {request}");
    }
}

#[test]
fn rules_are_shown_as_redis_shows_them_and_can_be_made_again() {
    let cases = [
        ("reset", "off sanitize-payload resetchannels -@all"),
        (
            "on nopass allkeys allchannels allcommands",
            "on nopass sanitize-payload ~* &* +@all",
        ),
        (
            "on ~a* +@all -@dangerous +config|get %R~b (+get ~z) skip-sanitize-payload",
            "on skip-sanitize-payload ~a* %R~b resetchannels +@all -@dangerous +config|get \
             (~z resetchannels -@all +get)",
        ),
        (
            "alldbs +@all -@search -FAILOVER +client|capa",
            "off sanitize-payload resetchannels +@all",
        ),
        ("%R~a %W~a", "off sanitize-payload ~a resetchannels -@all"),
        // Repeated rules count once, and a command includes its subcommands.
        (
            "+get +set -get +config|get +config",
            "off sanitize-payload resetchannels -@all +set -get +config",
        ),
        (
            "+GET &a &b &a",
            "off sanitize-payload resetchannels &a &b -@all +get",
        ),
    ];
    for (text, expected) in cases {
        let made = rules(text);
        assert_eq!(made.to_string(), expected, "{text}");
        assert_eq!(rules(expected).to_string(), expected);
        let again = rules(&made.permissions());
        assert_eq!(again.permissions(), made.permissions());
    }
}

#[test]
fn a_rule_that_says_nothing_changes_nothing() {
    let cases = [
        ("+nosuch", RuleError::Unknown),
        ("+@nosuch", RuleError::Unknown),
        ("-get|x", RuleError::Unknown),
        ("+config|nosuch", RuleError::Unknown),
        ("+config|get|x", RuleError::FirstArgument),
        ("+select|", RuleError::Syntax),
        ("+_as", RuleError::Unknown),
        ("db=1", RuleError::Syntax),
        ("what", RuleError::Syntax),
        ("%X~a", RuleError::Syntax),
        ("%R", RuleError::Syntax),
        ("#12", RuleError::Hash),
        ("<none", RuleError::NoSuchPassword),
    ];
    for (text, expected) in cases {
        let error = Rules::default()
            .changed(["on", text].into_iter())
            .unwrap_err();
        assert_eq!(error, RulesError::Rule(text.to_owned(), expected), "{text}");
    }
    let after_all = |text| rules("~* &*").changed([text].into_iter()).unwrap_err();
    for (text, expected) in [
        ("~a", RuleError::KeysAfterAll),
        ("&a", RuleError::ChannelsAfterAll),
    ] {
        assert_eq!(after_all(text), RulesError::Rule(text.to_owned(), expected));
    }
    let open = Rules::default()
        .changed("(+get ~a on".split(' '))
        .unwrap_err();
    assert_eq!(open, RulesError::Parenthesis("(+get".to_owned()));
}

#[test]
fn every_category_has_commands_and_internal_ones_have_no_name() {
    for name in crate::commands::category_names() {
        let made = rules(&format!("+@{name}"));
        let has_any = (0..count()).map(by_id).any(|command| {
            let args = Args::new(&[], &[]);
            !command.has(Flag::NoAuth) && made.denies(command, args) != Some(Denied::Command)
        });
        assert!(has_any, "{name}");
    }
}

#[test]
fn a_user_places_only_prefixes_whose_keys_are_all_its_own() {
    for (given, request, expected) in [
        (
            "+prefix|create ~eu:*",
            "PREFIX CREATE eu:de: GROUP g",
            "nothing",
        ),
        ("+prefix|create ~eu:*", "PREFIX CREATE eu GROUP g", "key eu"),
        ("+prefix|create ~eu:*", "PREFIX DROP eu:de:", "command"),
        ("+@prefix ~eu:*", "PREFIX MOVE us: GROUP g", "key us:"),
        ("+@prefix ~eu:*", "PREFIX RECLAIM us: FORCE", "key us:"),
        ("+@prefix ~eu:*", "PREFIX INFO us:", "nothing"),
        ("+@prefix ~eu:", "PREFIX DROP eu:", "key eu:"),
        ("+@prefix ~eu:\\*", "PREFIX DROP eu:*", "key eu:*"),
        ("+@prefix ~eu:[*", "PREFIX DROP eu:*", "key eu:*"),
        ("+@prefix ~[a-f]u:*", "PREFIX DROP eu:", "nothing"),
        ("+@prefix %R~eu:*", "PREFIX DROP eu:", "key eu:"),
        ("+@admin", "PREFIX DROP eu:", "nothing"),
        ("+@all ~* -@group", "GROUP LIST", "command"),
        ("+@route", "ROUTE EXPLAIN k", "nothing"),
    ] {
        assert_eq!(
            denied(&rules(given), request),
            expected,
            "{given}: {request}"
        );
    }
}

#[test]
fn scripts_carry_no_category_that_the_released_level_lacks() {
    assert_eq!(
        rules("~@group +@read +@prefix (+@all -@route)").permissions_for_log(),
        "~@group resetchannels -@all +@read +prefix (resetchannels +@all -route)"
    );
    assert_eq!(
        rules("+hotkeys|get (+@all -hotkeys|start)").permissions_for_log(),
        "resetchannels -@all +hotkeys (resetchannels +@all -hotkeys)"
    );
}

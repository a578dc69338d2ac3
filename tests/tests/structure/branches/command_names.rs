//! What code needs to know of a command is in its row. Only the module that has the row may tell
//! the command by its name.

use std::collections::{BTreeMap, BTreeSet};

use super::find::{Branch, Form, branches, words};
use super::{Exception, SOURCES, Source, check};
use crate::tokens::{Kind, Token};

const READS_MASTER: &str = "It reads the stream of a Redis master, whose commands are Redis's.";
const OWN_ORDERS: &str = "It looks at an order of a move that this node is about to send.";
const OWN_REQUESTS: &str = "It looks at a request that it has just made.";

pub(super) const EXCEPTIONS: &[Exception] = &[
    ("server/control/src/handoff/batch.rs", OWN_ORDERS),
    ("server/control/src/handoff/job.rs", OWN_ORDERS),
    ("server/control/src/handoff/order.rs", OWN_ORDERS),
    (
        "server/open/src/commands/unsupported.rs",
        "It only chooses the explanation of a refusal, and has a general one.",
    ),
    ("server/services/src/follow/decoder.rs", READS_MASTER),
    ("server/services/src/follow/dialect.rs", READS_MASTER),
    ("server/services/src/follow/feeder.rs", READS_MASTER),
    ("server/services/src/follow/plan.rs", READS_MASTER),
    ("server/services/src/follow/stale_keys.rs", READS_MASTER),
    (
        "server/src/connection/migrate/target.rs",
        "It reads another server's replies to requests that it has just composed.",
    ),
    (
        "server/src/connection/routing/open_listing.rs",
        "It translates a request that this node has composed for groups, for an open prefix.",
    ),
    (
        "server/src/sentinel_port/session.rs",
        "A Sentinel has commands of its own, which are in no table.",
    ),
    (
        "server/state_machine/src/acl/selector.rs",
        "The rules of users name commands.",
    ),
    (
        "server/state_machine/src/commands/internal/cross_group/rehearsal/asking.rs",
        OWN_REQUESTS,
    ),
    (
        "server/state_machine/src/commands/internal/cross_group/rehearsal/guesses.rs",
        "A wrong guess of a reply only costs another round.",
    ),
    (
        "server/state_machine/src/commands/internal/cross_group/rehearsal/mod.rs",
        OWN_REQUESTS,
    ),
    (
        "server/state_machine/src/commands/internal/feeds/marks.rs",
        "These are the names of events in a feed.",
    ),
    (
        "server/state_machine/src/commands/internal/follow.rs",
        READS_MASTER,
    ),
    (
        "server/state_machine/src/commands/internal/steps.rs",
        "Which steps a carrier takes is part of the format of entries.",
    ),
    (
        "server/state_machine/src/commands/redis/script/answers.rs",
        "It searches the text of scripts. A test compares its list with the table.",
    ),
    (
        "server/state_machine/src/commands/redis/script/released.rs",
        "It records what released builds did, which never changes.",
    ),
    (
        "server/state_machine/src/commands/table/docs/syntax.rs",
        "It only refines the types of arguments in `COMMAND DOCS`.",
    ),
    (
        "server/state_machine/src/waiters/waiter.rs",
        "The table uses waiters, so they cannot use the table.",
    ),
    (
        "server/src/worker/blocking_lanes.rs",
        "It only chooses the lane of an administrative command, by its container.",
    ),
];

const COMMANDS: &str = "server/state_machine/src/commands/";
/// The lists in this folder are the rows of the table of open prefixes.
const OPEN_COMMANDS: &str = "server/open/src/commands/";

/// Commands whose names are also options, types, settings or other words of the product. They count
/// only where they are compared with something that looks like a name, or among other commands.
const ORDINARY_WORDS: &str = "acl auth client cluster command config copy debug del digest discard \
    dump exists failover fence function get group hotkeys info keys latency memory module monitor \
    move object persist prefix pubsub readonly replicaof reset restore role route save script \
    sentinel set shutdown slaveof slowlog snapshot sync time ttl type wait";

#[test]
fn no_branch_is_on_the_name_of_a_command_outside_its_module() {
    let table = Table::of(&SOURCES);
    assert!(table.commands.len() > 400, "the rows were not recognized");
    let advice = "make it a property of the command's row";
    check(&SOURCES, EXCEPTIONS, |it| table.offending_lines(it), advice);
}

#[derive(Default)]
struct Table {
    /// The names of the rows of each module, including subcommands.
    modules: BTreeMap<String, BTreeSet<String>>,
    /// Without subcommands.
    commands: BTreeSet<String>,
}

/// What surrounds a token of a module with rows.
#[derive(Clone, Copy, Default)]
struct Place {
    is_in_table: bool,
    is_of_subcommands: bool,
    is_in_call: bool,
}

/// The file or folder of a data type or protocol.
fn module_of(path: &str) -> Option<&str> {
    let path = path.strip_prefix(COMMANDS)?;
    let mut parts = path.split('/');
    let module = parts.find(|it| !["redis", "internal"].contains(it))?;
    let end = path.find(module)? + module.trim_end_matches(".rs").len();
    Some(&path[..end])
}

/// Whether these tokens end with the name of a function that makes an element of a list, or its rest.
fn is_element(tokens: &[Token]) -> bool {
    let mut last = tokens.iter().rev();
    last.next().is_some_and(|it| it.word().is_some())
        && last.next().is_none_or(|it| it.is(",") || it.is(".."))
}

impl Table {
    fn of(sources: &[Source]) -> Self {
        let mut table = Self::default();
        for source in sources {
            if let Some(module) = module_of(&source.path) {
                table.add_rows(module, &source.tokens, Place::default());
            }
        }
        table
    }

    /// A row has a field `name`, or is a call of a function with the name as its first argument.
    fn add_rows(&mut self, module: &str, tokens: &[Token], outer: Place) {
        let mut place = outer;
        for (at, token) in tokens.iter().enumerate() {
            let word = token.word().unwrap_or_default();
            place.is_of_subcommands |= word.to_lowercase().contains("subcommands");
            let is_list = matches!(token.inside('['), Some([it, ..]) if it.is("Command"));
            place.is_in_table |= is_list;
            let is_name = match &tokens[..at] {
                [] => outer.is_in_table && outer.is_in_call,
                [.., field, colon] => field.is("name") && colon.is(":"),
                _ => false,
            };
            match &token.kind {
                Kind::Group(bracket, inner) => {
                    let before = &tokens[..at];
                    let is_step = before
                        .last()
                        .is_some_and(|it| it.is("step") || it.is("query"));
                    let is_in_call = *bracket == '(' && (is_step || is_element(before));
                    self.add_rows(
                        module,
                        inner,
                        Place {
                            is_in_call,
                            ..place
                        },
                    );
                }
                Kind::Text(name) if is_name => {
                    let names = self.modules.entry(module.to_owned()).or_default();
                    names.insert(name.clone());
                    if !place.is_of_subcommands && !tokens.iter().any(|it| it.is("parent")) {
                        self.commands.insert(name.clone());
                    }
                }
                _ if token.is(";") || token.is(",") => place = outer,
                _ => {}
            }
        }
    }

    fn offending_lines(&self, source: &Source) -> Vec<usize> {
        let own = module_of(&source.path).and_then(|it| self.modules.get(it));
        let is_foreign = |text: &String| {
            let name = text.to_lowercase();
            self.modules.values().any(|it| it.contains(&name))
                && !own.is_some_and(|it| it.contains(&name))
        };
        let is_allowed = |branch: &Branch| {
            own.is_some() && !branch.texts.iter().any(is_foreign)
                || branch.form == Form::List && source.path.starts_with(OPEN_COMMANDS)
        };
        let branches = branches(&source.tokens).into_iter();
        let found = branches.filter(|it| self.is_on_name(it) && !is_allowed(it));
        found.map(|it| it.line).collect()
    }

    fn is_on_name(&self, branch: &Branch) -> bool {
        let texts = branch.texts.iter().filter(|it| !it.is_empty());
        let texts = BTreeSet::from_iter(texts.map(|it| it.to_lowercase()));
        let names = Vec::from_iter(texts.intersection(&self.commands));
        let are_mostly_names = names.len() > 1 && 2 * names.len() > texts.len();
        let is_ordinary = |name: &str| ORDINARY_WORDS.split(' ').any(|it| it == name);
        let has_distinct_name = names.iter().any(|it| !is_ordinary(it));
        if branch.form == Form::List {
            return are_mostly_names && (has_distinct_name || names.len() > 2);
        }
        let has_side = |is_meant: fn(&str) -> bool| branch.sides.iter().any(|it| is_meant(it));
        // An empty parent only says that it is no subcommand.
        has_distinct_name
            || has_side(is_name) && branch.texts != [""]
            || has_side(|it| it.contains("(0)")) && !names.is_empty()
            || has_side(may_be_name) && 2 * names.len() > texts.len()
            || are_mostly_names && names.len() > 2
    }
}

/// Whether an expression is the name of a command.
fn is_name(side: &str) -> bool {
    let mut fields = ["command.name", "command.parent", ".full_name"].into_iter();
    fields.any(|field| {
        let mut rests = side.split(field).skip(1);
        rests.any(|rest| !rest.starts_with(|it: char| it.is_alphanumeric() || it == '_'))
    })
}

/// Whether an expression is the name of something. A setting's is `row.name`.
fn may_be_name(side: &str) -> bool {
    let is_name = |word| ["name", "parent", "command", "first"].contains(&word);
    words(&side.replace("row.name", "")).any(is_name)
}

#[test]
fn names_of_commands_are_told_from_other_words() {
    let table = Table::of(&SOURCES);
    let is_found = |code| !table.offending_lines(&Source::new("a.rs", code)).is_empty();
    for code in [
        r#"command.name == "get""#,
        "request.command.name != EXPORT",
        r#"match command.name { "set" => 1, _ => 0 }"#,
        r#"match (command.parent, len) { ("object", 1) => 1, _ => 0 }"#,
        r#"matches!(it.name, "move" | "copy")"#,
        r#"it.parent == "client""#,
        "step.command.name.starts_with('b')",
        r#"let it = command.name; it.contains("pop")"#,
        r#"name.contains("get")"#,
        "REFUSED.contains(&command.name)",
        r#"const REMOVALS: [&str; 2] = ["del", "unlink"];"#,
        r#"const ALL: &[(&str, u8)] = &[("lpush", 1), ("rpush", 2)];"#,
        r#"[b"MULTI", b"EXEC"].iter().any(is_sent)"#,
        r#"args.arg(0).eq_ignore_ascii_case(b"SET")"#,
        r#"words[0] == b"GET""#,
        r#"if let Some(b"get") = args.get(0) {}"#,
        r#"let word = args.arg(0).to_ascii_lowercase(); word == b"set""#,
        r#"match word { b"flushall" => { all() } b"other" => one(), _ => {} }"#,
        r#"internal() == Some("_unblock")"#,
        r#"order == b"_HELD""#,
    ] {
        assert!(is_found(code), "{code}");
    }
    for code in [
        r#"args.arg(3).eq_ignore_ascii_case(b"GET")"#,
        r#"match option { b"nx" => 1, b"xx" => 2, b"get" => 3, _ => 0 }"#,
        r#"args.arg(0) == b"NX""#,
        r#"match name { b"id" => 1, b"type" => 2, b"user" => 3, _ => 0 }"#,
        r#"entry.type_name() == "set""#,
        r#"row.name == "save""#,
        r#"client.call(&[b"CONFIG", b"GET", name])"#,
        r#"let words = [b"MULTI", b"EXEC"];"#,
        r#"run(&[b"FLUSHALL"]) == expected"#,
        r#"match end { Front => b"LPOP", Back => b"RPOP" }"#,
        r#"match command.parent { "" => command.name, parent => parent }"#,
        "Err(CommandError::arity(command.name))",
        r#"// command.name == "get""#,
    ] {
        assert!(!is_found(code), "{code}");
    }
}

#[test]
fn a_module_may_name_its_own_commands_only() {
    let source = |file: &str, code: &str| Source::new(&format!("{COMMANDS}{file}"), code);
    let table = Table::of(&[
        source("redis/list/push.rs", r#"Command { name: "lpush" }"#),
        source("redis/set.rs", r#"Command { name: "sadd" }"#),
    ]);
    for (file, name, expected) in [
        ("redis/list/pages.rs", "lpush", false),
        ("redis/list.rs", "lpush", false),
        ("redis/list/pages.rs", "sadd", true),
        ("table/pages.rs", "lpush", true),
    ] {
        let lines = table.offending_lines(&source(file, &format!("command.name == {name:?}")));
        assert_eq!(!lines.is_empty(), expected, "{name} in {file}");
    }
}

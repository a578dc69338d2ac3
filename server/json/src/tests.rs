//! Tests of the crate as a whole. The replies of commands are tested with the commands.

mod model;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_tree::{MemoryStore, PageNeeds};

use crate::*;

fn spill(document: &mut Document, store: &Arc<MemoryStore>) {
    if let Document::Large(rope) = document {
        rope.tree_mut().spill(usize::MAX, &store.handle()).unwrap();
        rope.tree_mut().end_loans();
    }
}

fn text(json: &str) -> Text {
    Text::parse(json.as_bytes()).unwrap()
}

fn path(text: &str) -> Path<'_> {
    Path::parse(text.as_bytes()).unwrap()
}

fn shown(document: &Document) -> String {
    String::from_utf8(document.view().to_vec()).unwrap()
}

fn get(document: &Document, path: &str) -> Result<String> {
    let (work, mut out) = (Work::for_bytes(document.view().text_len()), Vec::new());
    let root = Node::root(document.view(), &work);
    let matches = Path::parse(path.as_bytes())?.select(root)?;
    Printer::new(Style::default(), &work, &mut |it| out.extend_from_slice(it))
        .array(root, &matches)?;
    Ok(String::from_utf8(out).unwrap())
}

fn edit<R>(
    document: &mut Document,
    change: impl FnOnce(&mut Editor<'_>) -> Result<R>,
) -> Result<R> {
    let work = Work::for_bytes(document.view().text_len());
    Editor::run(document, &work, 1 << 20, change).map(|it| it.0)
}

/// Documents of about this length in several shapes, each with the path of a value near its end.
fn shapes(bytes: usize) -> [(Document, String); 4] {
    let joined = |count, item: fn(usize) -> String| Vec::from_iter((0..count).map(item)).join(",");
    let (members, numbers, records) = (bytes / 10, bytes / 2, bytes / 40);
    let record = |n| format!(r#"{{"id":{n},"name":"item {n}","tags":["a"]}}"#);
    [
        (
            format!("{{{}}}", joined(members, |n| format!(r#""{n:05x}":1"#))),
            format!("$.{:05x}", members - 2),
        ),
        (
            format!("[{}]", joined(numbers, |_| "7".into())),
            format!("$[{}]", numbers - 2),
        ),
        (
            format!(r#"{{"items":[{}]}}"#, joined(records, record)),
            format!("$.items[{}].id", records - 2),
        ),
        (
            format!(r#"{{"body":"{}","seen":1}}"#, "x".repeat(bytes)),
            "$.seen".into(),
        ),
    ]
    .map(|(json, path)| (text(&json).into(), path))
}

#[test]
fn text_becomes_compact_and_keeps_order_and_the_kinds_of_numbers() {
    for (json, compact) in [
        ("\r\n{ \"b\" : 1 ,\t\"a\" : [ ] }", r#"{"b":1,"a":[]}"#),
        ("[1,1.0,1e2,1E22,-0,0.10]", "[1,1.0,100.0,1e22,-0.0,0.1]"),
        (
            "[18446744073709551615,18446744073709551616]",
            "[18446744073709551615,1.8446744073709552e19]",
        ),
        (
            r#""\u0041\/\ud83d\ude00\u000a\u0001\"""#,
            r#""A/😀\n\u0001\"""#,
        ),
        (
            r#"{"a":1,"b":{"c":1,"c":2},"\u0061":[3]}"#,
            r#"{"a":[3],"b":{"c":2}}"#,
        ),
    ] {
        assert_eq!(shown(&text(json).into()), compact);
    }
    for invalid in [
        "",
        "[1,]",
        "01",
        "1 2",
        "1e999",
        "NaN",
        "{1:2}",
        r#""\ud800""#,
    ] {
        assert!(Text::parse(invalid.as_bytes()).is_err(), "{invalid}");
    }
}

#[test]
fn paths_select_what_they_do_in_redis() {
    let json = r#"{"a":[1,2.0,3,4],"o":[{"n":"Ärmel","t":[1,2]},{"n":"x\"y"}],"max":2,"q\"":0}"#;
    let document = text(json).into();
    for (path, expected) in [
        ("a[-1]", "[4]"),
        (".a.[ 0 , 0,9]", "[1,1]"),
        ("$.a[-9]", "[1]"),
        ("$.a[1::2]", "[2.0,4]"),
        ("$.a[:-3]", "[1]"),
        ("$..[1]", r#"[2.0,{"n":"x\"y"},2]"#),
        (r#"$['max',"q\""]"#, "[2,0]"),
        ("$.a[?(@==$.max)]", "[2.0]"),
        ("$.a[?@<2||@>2&&@<3.5]", "[1,3]"),
        ("$.o[?(@.t[*]==2)].t", "[[1,2]]"),
        ("$.o[?(@.t[0]!=1)].n", r#"["x\"y"]"#),
        (r#"$.o[?(@.n=~"(?i)^ä\\w+$")].n"#, r#"["Ärmel"]"#),
        (r#"$.o[?(@.n=~"(")]"#, "[]"),
    ] {
        assert_eq!(get(&document, path).unwrap(), expected, "{path}");
    }
    let nested = format!("$[?{}@{}]", "(".repeat(40), ")".repeat(40));
    for invalid in [
        "",
        "$.",
        "$..",
        "$[",
        "$[01]",
        "$[::0]",
        "$[0,'a']",
        "$.ä",
        r"$['\ä']",
        &nested,
    ] {
        assert!(
            matches!(get(&document, invalid), Err(JsonError::PathSyntax { .. })),
            "{invalid}"
        );
    }
}

#[test]
fn a_document_takes_little_more_memory_than_its_text() {
    for bytes in [400, 6200, 9000, 50_000, 1 << 20] {
        for (document, path) in shapes(bytes) {
            let (memory, len) = (document.view().memory_bytes(), document.view().text_len());
            assert!(memory * 100 <= len * 118, "{path}: {memory} for {len}");
        }
    }
}

#[test]
fn the_counted_memory_is_that_of_released_builds() {
    let string = Document::from(text(&format!("\"{}\"", "x".repeat(9998))));
    assert_eq!(string.view().memory_bytes(), 10_140);
    let counted = shapes(50_000).map(|it| it.0.view().memory_bytes());
    assert_eq!(counted, [57_161, 52_161, 55_363, 50_348]);
}

#[test]
fn edits_of_a_deep_rope_leave_its_clones_alone_and_share_the_rest() {
    let string = |n: usize| format!("\"{n:01500}\"");
    let joined = |all: &[String]| format!("[{}]", all.join(","));
    let mut model = Vec::from_iter((0..1500).map(string));
    let (mut document, mut rng) = (
        Document::from(text(&joined(&model))),
        fastrand::Rng::with_seed(1),
    );
    for step in 0..30 {
        let (clone, before, index) = (
            document.clone(),
            joined(&model),
            rng.usize(..model.len() - 50),
        );
        if step % 2 == 0 {
            let end = index + rng.usize(1..50);
            model.drain(index..end);
            edit(&mut document, |it| {
                it.delete(&path(&format!("$[{index}:{end}]")))
            })
            .unwrap();
        } else {
            model.insert(index, string(step));
            let values = [text(&model[index])];
            edit(&mut document, |it| {
                it.insert(Place::default(), Some(index as i64), &values)
            })
            .unwrap();
        }
        assert!(shown(&document) == joined(&model) && shown(&clone) == before);
        let (Document::Large(old), Document::Large(new)) = (&clone, &document) else {
            panic!("both are large");
        };
        assert!(new.gaps(old).into_iter().flat_map(|it| it.new).count() <= 4);
    }
}

#[test]
fn setting_a_field_reads_little_and_copies_one_chunk() {
    for (mut document, field) in shapes(1 << 20) {
        let (before, work) = (document.clone(), Work::for_bytes(0));
        let set =
            |it: &mut Editor<'_>| it.set(&path(&field), &text("123456"), Condition::IfPresent);
        assert_eq!(Editor::run(&mut document, &work, 8, set), Ok((true, true)));
        let spent = work.spent();
        assert!(spent < 10_000, "{field}: {spent}");
        let pairs = before.view().text().zip(document.view().text());
        assert_eq!(
            pairs.filter(|(old, new)| !std::ptr::eq(*old, *new)).count(),
            1
        );
        assert_eq!(get(&document, &field).unwrap(), "[123456]");
    }
}

#[test]
fn the_budget_suffices_for_changing_every_record() {
    let [_, _, (mut document, _), _] = shapes(1 << 20);
    let tag = |it: &mut Editor<'_>, at| it.insert(at, None, &[text("2")]);
    let tagged = edit(&mut document, |it| {
        it.each(&path("$..tags"), Kind::Array, tag)
    });
    let deleted = edit(&mut document, |it| {
        it.delete(&path("$.items[?(@.name=~'m')].id"))
    });
    assert_eq!(deleted, Ok(tagged.unwrap().len()));
    assert_eq!(
        get(&document, "items[9]").unwrap(),
        r#"[{"name":"item 9","tags":["a",2]}]"#
    );
}

#[test]
fn costly_paths_are_refused() {
    let document = text(&format!(r#"{}"a"{}"#, "[".repeat(100), "]".repeat(100))).into();
    for path in [
        "$..*..*..*..*..*..*..*",
        &"[0,0,0,0]".repeat(30),
        "$..[?@..[?@..[?@..[?@..x]]]]",
        "$..[?@=~'((a{999}){999}){999}']",
        &format!("$..[?@=~'(?i){}']", r"[\\S]".repeat(99)),
        &format!("$..[?@=~'(?i){}']", "[[^a]b]".repeat(50)),
    ] {
        assert_eq!(get(&document, path), Err(JsonError::TooMuchWork), "{path}");
    }
}

#[test]
fn an_edit_that_fails_half_way_changes_nothing() {
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(Text::parse(nested(DEPTH_MAX + 1).as_bytes()).is_err());
    assert_eq!(text(&nested(DEPTH_MAX)).depth, DEPTH_MAX);
    let json = format!(r#"[[{{"a":{}}}]{}]"#, i64::MAX, r#",{"a":1}"#.repeat(2000));
    let before = Document::from(text(&json));
    let (mut document, all) = (before.clone(), path("$..a"));
    let add = |it: &mut Editor<'_>, at| it.calculate(at, Arithmetic::Add, &text("99"));
    assert_eq!(
        edit(&mut document, |it| it.each(&all, Kind::Number, add)),
        Err(JsonError::Overflow)
    );
    for (value, error) in [
        (nested(DEPTH_MAX - 2), JsonError::TooDeep),
        (format!("\"{}\"", "x".repeat(1000)), JsonError::NoRoom),
    ] {
        let set = edit(&mut document, |it| {
            it.set(&all, &text(&value), Condition::Always)
        });
        assert_eq!(set, Err(error.clone()));
        assert_eq!(
            edit(&mut document, |it| it.merge(&all, text(&value))),
            Err(error)
        );
    }
    assert!(document == before);
}

#[test]
fn ordinary_filters_fit_the_budget() {
    let (numbers, strings) = (vec![7; 100_000], vec!["x".repeat(50); 2000]);
    let document = text(&format!(r#"{{"s":{strings:?},"n":{numbers:?},"limit":7}}"#)).into();
    for path in [
        "$.n[?@>$.limit]",
        "$.s[?@=~'^.{51,255}$']",
        r"$.s[?@=~'(?i)^[\\w.]+@[^ ]+$']",
    ] {
        assert_eq!(get(&document, path).as_deref(), Ok("[]"), "{path}");
    }
}

#[test]
fn a_path_reads_few_pages_and_its_probe_finds_them() {
    for (mut document, field) in shapes(1 << 20) {
        let (store, expected) = (MemoryStore::new(usize::MAX), get(&document, &field));
        let middle = ["$.0f000", "$[200000]", "$.items[9000].id"];
        spill(&mut document, &store);
        for at in middle.into_iter().chain([&*field, "$.absent"]) {
            let document = document.clone();
            path(at).need(
                document.view(),
                Reach::Text,
                &mut PageNeeds::looking(usize::MAX),
            );
            assert_eq!(store.reads.load(Relaxed), 0, "{at}");
            let mut needs = PageNeeds::reading(usize::MAX);
            path(at).need(document.view(), Reach::Text, &mut needs);
            assert!(store.reads.swap(0, Relaxed) <= 6, "{at}");
            get(&document, at).unwrap();
            assert_eq!(store.reads.load(Relaxed), 0, "{at}");
        }
        assert_eq!(get(&document, &field), expected);
    }
}

#[test]
fn changing_a_divided_string_reads_only_the_ends_that_its_probe_finds() {
    let body = "x".repeat(1 << 20);
    let mut cold = Document::new(text(&format!(r#"["{body}a","{body}b"]"#)), true);
    assert_eq!(get(&cold, "$[?$[0]==$[1]]").unwrap(), "[]");
    let (store, at) = (MemoryStore::new(usize::MAX), path("$[1]"));
    spill(&mut cold, &store);
    let mut needs = PageNeeds::reading(usize::MAX);
    at.need(cold.view(), Reach::Ends, &mut needs);
    assert!(store.reads.swap(0, Relaxed) <= 4);
    let value = text(&format!(r#""{body}""#));
    let lens = edit(&mut cold.clone(), |it| {
        it.each(&at, Kind::String, |it, at| it.append(at, &value))
    });
    assert_eq!(lens.unwrap()[..], [Some(2 * body.len() + 1)]);
    edit(&mut cold, |it| it.set(&at, &value, Condition::Always)).unwrap();
    assert_eq!(store.reads.load(Relaxed), 0);
}

#[test]
fn walks_hold_a_small_part_of_a_document_on_disk() {
    let record = |n| format!(r#""{n}":{{"id":{n},"body":"{n:0900}"}}"#);
    let records = Vec::from_iter((0..5000).map(record)).join(",");
    let hot = Document::from(text(&format!("{{{records}}}")));
    let (mut cold, store) = (hot.clone(), MemoryStore::new(usize::MAX));
    spill(&mut cold, &store);
    for at in ["$", "$..id", "$.id", "$[?@.id>4990].id"] {
        assert!(get(&cold, at) == get(&hot, at), "{at}");
    }
    assert_eq!(edit(&mut cold, |it| it.delete(&path("$.*.id"))), Ok(5000));
    assert!(store.peak_loaded_bytes.load(Relaxed) < 1 << 20);
}

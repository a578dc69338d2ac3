//! Random edits of documents of many chunks, beside the same edits of a tree.

use fastrand::Rng;
use serde_json::{Value, json};

use super::*;

fn name(rng: &mut Rng) -> String {
    match rng.u16(..400) {
        0 => "n".repeat(7000),
        number => format!(
            "{}{number}",
            ["", "\"", "\\", ":,]"][usize::from(number % 4)]
        ),
    }
}

/// Its fragments begin and end with bytes that mean something outside of a string.
fn string(rng: &mut Rng) -> String {
    let parts = ["\"", "\":", "\\", "\u{1}", "u", ",", "]", "{", "é"];
    let unit = String::from_iter((0..rng.u8(1..5)).map(|_| parts[rng.usize(..parts.len())]));
    let most_bytes = [9, 9000, 25_000][rng.usize(..3)];
    unit.repeat(rng.usize(..most_bytes) / unit.len())
}

fn value(rng: &mut Rng, size: usize) -> Value {
    let count = rng.usize(..=size).min([3, 20, 900][rng.usize(..3)]);
    let each = size / (count + 1);
    match rng.u8(if size > 1 { 0..2 } else { 0..8 }) {
        0 => (0..count).map(|_| value(rng, each)).collect(),
        1 => (0..count).map(|_| (name(rng), value(rng, each))).collect(),
        2 if rng.u8(..40) == 0 => "\\\"".repeat(rng.usize(..2000)).into(),
        2 | 3 => name(rng).into(),
        4 => Value::Null,
        _ => rng.i16(..).into(),
    }
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(members) = patch else {
        return *target = patch.clone();
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, member) in members {
        match member {
            Value::Null => drop(target.as_object_mut().unwrap().remove(name)),
            _ => merge(&mut target[name], member),
        }
    }
}

/// Picks a value, and extends the path to it.
fn pick<'a>(rng: &mut Rng, tree: &'a mut Value, path: &mut String) -> &'a mut Value {
    let len = tree
        .as_array()
        .map(Vec::len)
        .or(tree.as_object().map(|it| it.len()));
    let Some(index) = rng.choice(0..len.unwrap_or(0)).filter(|_| rng.u8(..3) > 0) else {
        return tree;
    };
    let (selector, child) = match tree {
        Value::Object(members) => members
            .iter_mut()
            .nth(index)
            .map(|(name, it)| (json!(name), it))
            .unwrap(),
        array => (json!(index), &mut array[index]),
    };
    *path += &format!("[{selector}]");
    pick(rng, child, path)
}

fn change(rng: &mut Rng, at: &str, tree: &mut Value, editor: &mut Editor<'_>) -> Result<()> {
    let new = match rng.choice([0, 0, 30, 1500]).filter(|_| rng.u8(..16) > 0) {
        Some(size) => value(rng, size),
        None => string(rng).into(),
    };
    let (json, own) = (text(&new.to_string()), path(at));
    match (rng.u8(..6), tree) {
        (0 | 1, Value::Array(array)) => {
            let index = rng.usize(..=array.len());
            array.insert(index, new);
            let values = [json];
            let lens = editor.each(&own, Kind::Array, |it, at| {
                it.insert(at, Some(index as i64), &values)
            })?;
            assert_eq!(lens[..], [Some(array.len())]);
        }
        (2, Value::Array(array)) => {
            array.pop();
            editor.each(&own, Kind::Array, |it, at| it.pop(at, -1))?;
        }
        (3, Value::Array(array)) if !array.is_empty() => {
            let (first, last) = (
                rng.usize(..=array.len() / 3),
                rng.usize(array.len() / 2..array.len()),
            );
            *array = array[first..=last].to_vec();
            editor.each(&own, Kind::Array, |it, at| {
                it.trim(at, first as i64, last as i64)
            })?;
        }
        (4, Value::Array(array)) => {
            array.retain(|it| it.as_i64() < Some(0));
            editor.delete(&path(&format!("{at}[?@>=0]")))?;
        }
        (0..3, Value::Object(members)) => {
            let name = name(rng);
            editor.set(
                &path(&format!("{at}[{}]", json!(name))),
                &json,
                Condition::Always,
            )?;
            members.insert(name, new);
        }
        (0..4, Value::String(old)) => {
            let more = string(rng);
            *old += &more;
            let more = text(&json!(more).to_string());
            let lens = editor.each(&own, Kind::String, |it, at| it.append(at, &more))?;
            assert_eq!(lens[..], [Some(old.len())]);
        }
        (_, tree) => {
            merge(tree, &new);
            editor.merge(&own, json)?;
        }
    }
    Ok(())
}

#[test]
fn divided_strings_read_like_whole_ones() {
    let (work, style) = (
        Work::for_bytes(usize::MAX >> 16),
        Style {
            indent: b"  ",
            newline: b"\n",
            space: b" ",
        },
    );
    for seed in 0..12 {
        let mut rng = Rng::with_seed(seed);
        let mut tree = Value::from_iter((0..3).map(|_| string(&mut rng)));
        let mut document = Document::new(text(&tree.to_string()), seed % 2 == 0);
        for _ in 0..5 {
            let mut at = "$".to_owned();
            let picked = pick(&mut rng, &mut tree, &mut at);
            edit(&mut document, |it| change(&mut rng, &at, picked, it)).unwrap();
        }
        let whole = Document::from(text(&shown(&document)));
        let [divided, whole] = [&document, &whole].map(|it| Node::root(it.view(), &work));
        let read = |root: Node<'_>| {
            let mut out = Vec::new();
            Printer::new(style, &work, &mut |it| out.extend_from_slice(it))
                .value(root)
                .unwrap();
            let strings = path("$[?@>='']")
                .select(root)
                .unwrap()
                .into_iter()
                .map(|it| root.at(it));
            (
                out,
                Vec::from_iter(strings.map(|it| (it.string_len(), it.string().into_owned()))),
            )
        };
        assert!(read(divided) == read(whole), "seed {seed}");
        let expected = Document::from(text(&tree.to_string()));
        assert_eq!(
            divided.is_identical(Node::root(expected.view(), &work)),
            Ok(true)
        );
    }
}

#[test]
fn a_document_follows_a_tree_and_its_summaries_follow_from_its_chunks() {
    let mut large = 0;
    for seed in 0..40 {
        let mut rng = Rng::with_seed(seed);
        let mut tree = value(&mut rng, 3000);
        let mut document = Document::from(text(&tree.to_string()));
        let (mut paged, store) = (document.clone(), MemoryStore::new(5000));
        for step in 0..60 {
            let mut at = "$".to_owned();
            let picked = pick(&mut rng, &mut tree, &mut at);
            let kept = (step % 2 == 0).then(|| (document.clone(), shown(&document)));
            let spent = |document: &mut Document, rng: &mut Rng, picked: &mut Value| {
                edit(document, |it| {
                    change(rng, &at, picked, it).map(|()| it.root().work().spent())
                })
                .unwrap()
            };
            spill(&mut paged, &store);
            let reads = store.reads.load(Relaxed);
            path(&format!("{at}[?@==$]")).need(
                paged.view(),
                Reach::Ends,
                &mut PageNeeds::looking(usize::MAX),
            );
            assert_eq!(store.reads.load(Relaxed), reads);
            let mut same_rng = Rng::with_seed(rng.get_seed());
            let on_disk = spent(&mut paged, &mut same_rng, &mut picked.clone());
            assert_eq!(spent(&mut document, &mut rng, picked), on_disk);
            assert!(paged == document, "seed {seed}, step {step}");
            assert!(kept.is_none_or(|(clone, before)| shown(&clone) == before));
            let parsed = |json: String| serde_json::from_str::<Value>(&json).unwrap();
            assert!(
                parsed(get(&document, &at).unwrap())[0] == *picked,
                "seed {seed}, step {step}"
            );
            assert!(parsed(shown(&document)) == tree, "seed {seed}, step {step}");
            if let Document::Large(rope) = &document {
                let mut copy = Rope::default();
                for (number, chunk) in document.view().text().enumerate() {
                    assert!(copy.replace_chunks(number..number, Some(chunk)));
                }
                assert!(copy == **rope, "seed {seed}, step {step}");
                assert_eq!(copy.heap_bytes(), rope.heap_bytes());
                large += 1;
            }
        }
    }
    assert!(large > 1000, "{large}");
}

//! JSON documents that are changed by paths equal a model, and Bloom filters forget nothing.
//!
//! Each client has its own documents. A document is an array of one object, which every path selects
//! by its member `turn`. After an unknown outcome the client raises the turn, so that the write can
//! no longer land, and then has to find all of it or nothing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;
use serde_json::json;

use super::{Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::chaos::features::Shape;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "json",
    fits: |_| true,
    set_up,
};

const CLIENTS: usize = 3;
const MAX_ARRAY_LENGTH: usize = 12;
const FILTER_ITEMS: u32 = 2000;
/// Runs two edits. Unlike MULTI, it has one of the documents copied between groups.
const SCRIPT: &str =
    "redis.call(unpack(ARGV, 2, ARGV[1] + 1)) redis.call(unpack(ARGV, ARGV[1] + 2))";

struct Documents {
    models: Vec<Mutex<Model>>,
    filters: Vec<Filter>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let mut models = Vec::new();
    for client in 0..CLIENTS {
        let mut model = Model::default();
        for key in context.keys(&format!("document-{client}")) {
            context.order(&format!(
                "JSON.SET {key} $ {} NX",
                Document::default().to_json()
            ))?;
            model.documents.insert(key, Document::default());
        }
        models.push(Mutex::new(model));
    }
    let filters = context.keys("bloom").into_iter().map(|key| Filter {
        key,
        added: Mutex::default(),
    });
    Ok(Box::new(Documents {
        models,
        filters: filters.collect(),
    }))
}

impl Workload for Documents {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, CLIENTS, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let model = &mut *self.models[client].lock();
        if !model.in_doubt.is_empty() {
            return settle(model, caller);
        }
        let count = rng.usize(1..=2);
        let keys = rng.choose_multiple(model.documents.keys().cloned(), count);
        match rng.u8(..5) {
            0 => pick(&self.filters, rng).add_and_test(caller, rng),
            1 => match caller.run(&read_line(&keys)) {
                Ok(reply) => model.compare(&keys, &reply).map(|()| true),
                Err(_) => Ok(false),
            },
            _ => edit(model, &keys, caller, rng),
        }
    }

    fn check(&self, context: &Context) -> Result<()> {
        for model in &self.models {
            let mut model = model.lock();
            let keys = Vec::from_iter(model.documents.keys().cloned());
            model.compare(&keys, &context.order(&read_line(&keys))?)?;
        }
        for filter in &self.filters {
            let items = Vec::from_iter(filter.added.lock().iter().cloned());
            if !items.is_empty() {
                filter.check_present(&items, &context.order(&filter.test_line(&items))?)?;
            }
        }
        Ok(())
    }
}

fn read_line(keys: &[String]) -> String {
    format!("JSON.MGET {} .", keys.join(" "))
}

fn edit(
    model: &mut Model,
    keys: &[String],
    caller: &mut Caller<'_>,
    rng: &mut Rng,
) -> Result<bool> {
    let mut edited = BTreeMap::from_iter(
        keys.iter()
            .map(|it| (it.clone(), model.documents[it].clone())),
    );
    let lines = Vec::from_iter(
        edited
            .iter_mut()
            .map(|(key, document)| words(&document.edit(key, rng))),
    );
    let answer = match &lines[..] {
        [line] => caller.call(line),
        [first, second] if first[0] == "JSON.SET" && second[0] == "JSON.SET" => {
            caller.call(&[&words("JSON.MSET"), &first[1..], &second[1..]].concat())
        }
        [first, second] if rng.bool() => {
            let head = [
                "EVAL",
                SCRIPT,
                "2",
                &keys[0],
                &keys[1],
                &first.len().to_string(),
            ]
            .map(String::from);
            caller.call(&[&head[..], first, second].concat())
        }
        _ => caller.transaction(&lines),
    };
    match &answer {
        Ok(reply) => {
            ensure!(
                !reply.list().iter().any(|it| matches!(it, Value::Error(_))),
                "an edit gave {reply:?}"
            );
            model.documents.extend(edited);
        }
        Err(failure) if failure.may_have_run => model.in_doubt = edited,
        Err(_) => {}
    }
    Ok(answer.is_ok())
}

/// Finds out what became of the write in doubt. A repetition of these requests changes nothing.
fn settle(model: &mut Model, caller: &mut Caller<'_>) -> Result<bool> {
    let keys = Vec::from_iter(model.in_doubt.keys().cloned());
    let raises = model
        .in_doubt
        .iter()
        .map(|(key, it)| words(&format!("JSON.NUMINCRBY {key} {}.turn 1", it.path())));
    let raised = caller.transaction(&Vec::from_iter(raises));
    let Ok(reply) = raised.and_then(|_| caller.run(&read_line(&keys))) else {
        return Ok(false);
    };
    model.compare(&keys, &reply)?;
    for key in keys {
        model.documents.entry(key).and_modify(|it| it.turn += 1);
    }
    Ok(true)
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(String::from).collect()
}

#[derive(Clone, Default)]
struct Document {
    turn: u64,
    count: u64,
    flag: bool,
    text: String,
    items: Vec<u8>,
    tags: BTreeMap<String, u8>,
}

impl Document {
    fn to_json(&self) -> serde_json::Value {
        let Self {
            turn,
            count,
            flag,
            text,
            items,
            tags,
        } = self;
        json!([{ "turn": turn, "body": { "count": count, "flag": flag, "text": text, "items": items, "tags": tags } }])
    }

    fn path(&self) -> String {
        format!("$[?(@.turn=={})]", self.turn)
    }

    /// Makes a random change, and returns the command that does the same.
    fn edit(&mut self, key: &str, rng: &mut Rng) -> String {
        let (body, number) = (format!("{key} {}.body", self.path()), rng.u8(..));
        let tag = format!("tag{}", rng.u8(..6));
        match rng.u8(..10) {
            0 | 1 if self.items.len() < MAX_ARRAY_LENGTH => {
                self.items.push(number);
                format!("JSON.ARRAPPEND {body}.items {number}")
            }
            0 | 1 => {
                self.items.retain(|it| *it <= number);
                format!("JSON.DEL {body}.items[?(@>{number})]")
            }
            2 => {
                self.flag = !self.flag;
                format!("JSON.TOGGLE {body}.flag")
            }
            3 => {
                self.tags.insert(tag.clone(), number);
                format!("JSON.MERGE {body}.tags {}", json!({ tag: number }))
            }
            4 => {
                self.tags.remove(&tag);
                format!("JSON.DEL {body}.tags.{tag}")
            }
            5 => {
                self.text += &tag;
                format!("JSON.STRAPPEND {body}.text \"{tag}\"")
            }
            6 | 7 => {
                self.text = tag.repeat(*pick(&[1, 1, 500, 5000], rng));
                format!("JSON.SET {body}.text \"{}\"", self.text)
            }
            _ => {
                self.count += u64::from(number);
                format!("JSON.NUMINCRBY {body}..count {number}")
            }
        }
    }
}

#[derive(Default)]
struct Model {
    documents: BTreeMap<String, Document>,
    /// The documents of a write with an unknown outcome, as it would leave them.
    in_doubt: BTreeMap<String, Document>,
}

impl Model {
    /// Checks a snapshot of these keys, which include all that are in doubt, and ends the doubt.
    fn compare(&mut self, keys: &[String], reply: &Value) -> Result<()> {
        let in_doubt = std::mem::take(&mut self.in_doubt);
        self.check_equal(keys, reply).or_else(|_| {
            let doubted = format!("with {} documents in doubt", in_doubt.len());
            self.documents.extend(in_doubt);
            self.check_equal(keys, reply).context(doubted)
        })
    }

    fn check_equal(&self, keys: &[String], reply: &Value) -> Result<()> {
        ensure!(reply.list().len() == keys.len(), "{keys:?} are {reply:?}");
        for (key, text) in keys.iter().zip(reply.list().iter().map(Value::text)) {
            let actual: serde_json::Value = text
                .parse()
                .with_context(|| format!("{key} is '{text:.300}'"))?;
            let expected = self.documents[key].to_json();
            ensure!(
                actual[0]["body"] == expected[0]["body"],
                "{key} is {text:.300} instead of {:.300}",
                expected.to_string()
            );
        }
        Ok(())
    }
}

struct Filter {
    key: String,
    added: Mutex<BTreeSet<String>>,
}

impl Filter {
    fn add_and_test(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let item = rng.u32(..FILTER_ITEMS).to_string();
        // The small capacity makes the filter grow several times.
        if caller
            .run(&format!(
                "BF.INSERT {} CAPACITY 8 ERROR 0.0001 ITEMS {item}",
                self.key
            ))
            .is_err()
        {
            return Ok(false);
        }
        self.added.lock().insert(item);
        let items = rng.choose_multiple(self.added.lock().iter().cloned(), 20);
        let Ok(reply) = caller.run(&self.test_line(&items)) else {
            return Ok(false);
        };
        self.check_present(&items, &reply).map(|()| true)
    }

    fn test_line(&self, items: &[String]) -> String {
        format!("BF.MEXISTS {} {}", self.key, items.join(" "))
    }

    fn check_present(&self, items: &[String], reply: &Value) -> Result<()> {
        for (index, item) in items.iter().enumerate() {
            ensure!(
                reply.list().get(index) == Some(&Value::Integer(1)),
                "{} has lost {item}",
                self.key
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_write_in_doubt_has_to_be_complete_or_absent() {
        let keys = words("a b");
        let document = |count| Document {
            count,
            ..Document::default()
        };
        let both = |count| {
            keys.iter()
                .map(|it| (it.clone(), document(count)))
                .collect()
        };
        let passed = [[0, 0], [1, 1], [0, 1], [2, 2]].map(|counts| {
            let texts = counts.map(|it| Value::bytes(document(it).to_json().to_string()));
            Model {
                documents: both(0),
                in_doubt: both(1),
            }
            .compare(&keys, &Value::List(texts.into()))
            .is_ok()
        });
        assert_eq!(passed, [true, true, false, false]);
    }

    #[test]
    fn a_false_negative_is_found() {
        let filter = Filter {
            key: String::new(),
            added: Mutex::default(),
        };
        let passed = [0, 1].map(|it| {
            filter
                .check_present(&words("a"), &Value::List(vec![Value::Integer(it)]))
                .is_ok()
        });
        assert_eq!(passed, [false, true]);
    }

    #[test]
    fn an_error_among_the_replies_to_an_edit_is_found() {
        let edit_with = |reply| {
            let mock = Mock::always(Value::List(vec![Value::ok(), reply]));
            let (keys, mut model) = (words("a b"), Model::default());
            model
                .documents
                .extend(keys.iter().map(|it| (it.clone(), Document::default())));
            edit(
                &mut model,
                &keys,
                &mut mock.caller(),
                &mut Rng::with_seed(0),
            )
        };
        assert!(edit_with(Value::ok()).unwrap());
        assert_fails(edit_with(Value::Error("ERR".into())), "an edit gave");
    }
}

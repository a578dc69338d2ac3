//! Each part of a connection owns its state, so no type there collects the methods of all.

use std::collections::BTreeMap;

use crate::tokens::{self, Token};
use crate::{source_folder, sources, without_tests};

const MAX_METHODS: usize = 60;

#[test]
fn no_type_of_a_connection_has_too_many_methods() {
    let folder = source_folder("server");
    let (mut counts, mut types) = (BTreeMap::new(), Vec::new());
    for file in sources(&folder) {
        let tokens = tokens::parse(&without_tests(&file));
        count_methods(&tokens, &mut counts);
        if file.starts_with(folder.join("connection")) {
            let is_type = |it: &&[Token]| ["struct", "enum", "trait"].iter().any(|k| it[0].is(k));
            let definitions = tokens.windows(2).filter(is_type);
            types.extend(definitions.filter_map(|it| it[1].word().map(str::to_owned)));
        }
    }
    counts.retain(|name, _| types.contains(name));
    assert!(!counts.is_empty(), "no type was recognized");
    counts.retain(|_, count| *count > MAX_METHODS);
    assert!(counts.is_empty(), "split these types: {counts:?}");
}

/// Adds the functions of each `impl` block, also for a trait, to the count of its type.
fn count_methods(tokens: &[Token], counts: &mut BTreeMap<String, usize>) {
    for item in tokens.split_inclusive(|it| it.is(";") || it.inside('{').is_some()) {
        let Some(body) = item.last().and_then(|it| it.inside('{')) else {
            continue;
        };
        let start = item.iter().position(|it| it.is("impl") || it.is("fn"));
        if let Some(name) = start.and_then(|at| implemented_type(&item[at..])) {
            let methods = body.iter().filter(|it| it.is("fn")).count();
            *counts.entry(name.to_owned()).or_default() += methods;
        }
    }
}

/// The last name outside of angle brackets in the head of an `impl` block.
fn implemented_type(head: &[Token]) -> Option<&str> {
    let (mut depth, mut name) = (0, None);
    for token in head
        .iter()
        .take_while(|it| head[0].is("impl") && !it.is("where"))
    {
        depth += i32::from(token.is("<")) - i32::from(token.is(">"));
        name = token.word().filter(|_| depth == 0).or(name);
    }
    name
}

#[test]
fn methods_are_counted_over_all_blocks_of_a_type() {
    let code = "impl<'a, T: Fn() -> u8> Link<'a, T> { fn a() { fn inner() {} } async fn b() {} }
        impl<T> Drop for super::Link<'_, T> where T: Send { fn drop(&mut self) {} }
        fn free(it: impl Other) { fn inner() {} }";
    let mut counts = BTreeMap::new();
    count_methods(&tokens::parse(code), &mut counts);
    assert_eq!(Vec::from_iter(counts), [("Link".to_owned(), 3)]);
}

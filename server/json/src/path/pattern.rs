//! The regular expressions of `=~`. Their work is paid before it is done, by an estimate from the
//! expression alone.

use std::cell::RefCell;

use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use super::case_folding;
use crate::error::Result;
use crate::work::Work;

/// Bounds the depth of calls while an expression is compiled.
const NESTING_MAX: u32 = 32;

const COMPILE_BASE: usize = 4000;
/// For each byte of an expression; two bytes can stand for a class of hundreds of ranges.
const PARSE_BYTE: usize = 1000;
const COMPILE_RANGE: usize = 200;
const MATCH_BYTE: usize = 16;

/// The expression that a comparison has used last. It may come from the document.
#[derive(Debug, Default)]
pub(super) struct PatternCache(RefCell<Option<Box<Pattern>>>);

#[derive(Debug)]
struct Pattern {
    source: Vec<u8>,
    /// `None` if the expression is invalid. As in Redis, it then matches nothing.
    machine: Option<(PikeVM, Cache)>,
    /// Number of places in it that a match can have reached at once.
    width: usize,
}

impl PatternCache {
    pub(super) fn is_match(&self, source: &[u8], text: &[u8], work: &Work) -> Result<bool> {
        let mut last = self.0.borrow_mut();
        let pattern = match last.take().filter(|it| it.source == source) {
            Some(known) => last.insert(known),
            None => last.insert(Box::new(Pattern::compile(source, work)?)),
        };
        work.spend((text.len() + 1).saturating_mul(MATCH_BYTE + 2 * pattern.width))?;
        let machine = pattern.machine.as_mut();
        Ok(machine.is_some_and(|(machine, cache)| machine.is_match(cache, text)))
    }
}

impl Pattern {
    fn compile(source: &[u8], work: &Work) -> Result<Self> {
        work.spend(COMPILE_BASE + source.len().saturating_mul(PARSE_BYTE))?;
        let text = String::from_utf8_lossy(source);
        let mut pattern = Self {
            source: source.to_vec(),
            machine: None,
            width: 0,
        };
        let Ok(syntax) = ParserBuilder::new()
            .nest_limit(NESTING_MAX)
            .build()
            .parse(&text)
        else {
            return Ok(pattern);
        };
        work.spend(case_folding::cost(&syntax))?;
        if let Ok(tree) = Translator::new().translate(&text, &syntax) {
            work.spend(size(&tree, range_count).saturating_mul(COMPILE_RANGE))?;
            pattern.width = width(&tree);
            pattern.machine = build(&tree);
        }
        Ok(pattern)
    }
}

fn build(tree: &Hir) -> Option<(PikeVM, Cache)> {
    let config = NFA::config().which_captures(WhichCaptures::Implicit);
    let automaton = NFA::compiler()
        .configure(config)
        .build_from_hir(tree)
        .ok()?;
    let machine = PikeVM::new_from_nfa(automaton).ok()?;
    let cache = machine.create_cache();
    Some((machine, cache))
}

/// Behind `^` there is one way to match, up to the end of the first repetition of variable length.
fn width(tree: &Hir) -> usize {
    let mut is_one_way = tree.properties().look_set_prefix().contains(Look::Start);
    let HirKind::Concat(parts) = tree.kind() else {
        return size(tree, |_| 1);
    };
    let is_single = |it: &Hir| it.kind().subs().is_empty();
    let widths = parts.iter().map(|part| match part.kind() {
        _ if is_one_way && is_single(part) => usize::from(matches!(part.kind(), HirKind::Look(_))),
        HirKind::Repetition(it) if is_one_way && is_single(&it.sub) => {
            is_one_way = it.max == Some(it.min);
            1
        }
        _ => {
            is_one_way = false;
            size(part, |_| 1)
        }
    });
    widths.fold(1, usize::saturating_add)
}

/// The size of an expression with its counted repetitions written out.
fn size(tree: &Hir, of_class: fn(&Class) -> usize) -> usize {
    let parts = tree.kind().subs().iter().map(|it| size(it, of_class));
    let with_parts = parts.fold(1, usize::saturating_add);
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(class) => of_class(class).max(1),
        HirKind::Repetition(it) => {
            with_parts.saturating_mul(it.max.unwrap_or(it.min).max(1) as usize)
        }
        _ => with_parts,
    }
}

fn range_count(class: &Class) -> usize {
    match class {
        Class::Unicode(class) => class.ranges().len(),
        Class::Bytes(class) => class.ranges().len(),
    }
}

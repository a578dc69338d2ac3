//! What `(?i)` costs: the other case is looked up for each character of a class, once for each
//! bracket around it. A few bytes can name all of Unicode.

use std::convert::Infallible;

use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag, Visitor};

const PER_CHARACTER: usize = 4;
const ALL: usize = char::MAX as usize;
/// The ranges of `\w` that have letters with cases hold fewer.
const WORD: usize = 30_000;

/// An upper bound of the work.
pub(super) fn cost(syntax: &Ast) -> usize {
    let Ok(cost) = ast::visit(syntax, FoldCount::default());
    cost
}

#[derive(Default)]
struct FoldCount {
    ignores_case: bool,
    /// Number of open brackets and operations within the outermost bracket.
    depth: usize,
    characters: usize,
}

type Visited = Result<(), Infallible>;

impl Visitor for FoldCount {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(if self.ignores_case {
            self.characters.saturating_mul(PER_CHARACTER)
        } else {
            0
        })
    }

    fn visit_pre(&mut self, syntax: &Ast) -> Visited {
        let flags = match syntax {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignores_case |=
            flags.and_then(|it| it.flag_state(Flag::CaseInsensitive)) == Some(true);
        if matches!(syntax, Ast::ClassUnicode(_)) {
            self.add(ALL);
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Visited {
        self.add(match item {
            ClassSetItem::Range(range) => (range.end.c as usize).abs_diff(range.start.c as usize),
            ClassSetItem::Bracketed(class) if class.negated => ALL,
            ClassSetItem::Ascii(class) if class.negated => ALL,
            ClassSetItem::Perl(class) if class.negated => ALL,
            ClassSetItem::Perl(_) => WORD,
            ClassSetItem::Unicode(_) => 2 * ALL,
            _ => 0,
        });
        self.depth += usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Visited {
        self.depth -= usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Visited {
        self.depth += 1;
        Ok(())
    }

    fn visit_class_set_binary_op_post(&mut self, _: &ClassSetBinaryOp) -> Visited {
        self.depth -= 1;
        Ok(())
    }
}

impl FoldCount {
    fn add(&mut self, characters: usize) {
        self.characters = self
            .characters
            .saturating_add(characters * (1 + self.depth));
    }
}

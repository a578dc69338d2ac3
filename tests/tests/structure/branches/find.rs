//! Finds the places where code compares something.

use crate::tokens::{Kind, Token};

/// A comparison of two things, or a list in which something can be looked up.
pub(super) struct Branch {
    pub(super) line: usize,
    pub(super) form: Form,
    /// The two sides, without spaces and the arguments of calls. A variable is replaced by the
    /// expression that it was given.
    pub(super) sides: [String; 2],
    /// The strings on either side.
    pub(super) texts: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// An operator, or a method that tests for equality.
    Comparison,
    /// A method that looks for a part.
    Search,
    /// The second side has the patterns.
    Match,
    /// An array that is a constant, or is searched where it stands. It has no sides.
    List,
}

const OPERATORS: [&str; 6] = ["==", "!=", " < ", " > ", "<=", ">="];
const COMPARISONS: [&str; 4] = ["eq", "eq_ignore_ascii_case", "is", "is_named"];
const SEARCHES: [&str; 5] = [
    "contains",
    "starts_with",
    "ends_with",
    "strip_prefix",
    "strip_suffix",
];
const KEYWORDS: [&str; 7] = ["if", "else", "match", "while", "return", "let", "in"];

/// Variables with the expressions that they were given, the latest last.
type Bindings = Vec<(String, String)>;

pub(super) fn branches(tokens: &[Token]) -> Vec<Branch> {
    let mut found = Vec::new();
    collect(tokens, &mut Bindings::new(), &mut found);
    found
}

/// The names and numbers in a side.
pub(super) fn words(side: &str) -> impl DoubleEndedIterator<Item = &str> {
    let parts = side.split(|it: char| !it.is_alphanumeric() && it != '_');
    parts.filter(|it| !it.is_empty())
}

fn collect(tokens: &[Token], bindings: &mut Bindings, found: &mut Vec<Branch>) {
    let outer_bindings = bindings.len();
    for (at, token) in tokens.iter().enumerate() {
        let (before, after) = (&tokens[..at], &tokens[at + 1..]);
        if let Some((form, left, rights)) = compared(before, token, after) {
            let right = Vec::from_iter(rights.iter().map(|it| render(it, bindings))).join("|");
            found.push(Branch {
                line: token.line,
                form,
                sides: [render(left, bindings), right],
                texts: rights.into_iter().chain([left]).flat_map(texts).collect(),
            });
        }
        if let Some(elements) = token.inside('[').filter(|_| is_for_lookup(before, after)) {
            found.push(Branch {
                line: token.line,
                form: Form::List,
                sides: Default::default(),
                texts: texts(elements),
            });
        }
        if let Kind::Group(_, inner) = &token.kind {
            collect(inner, bindings, found);
        }
        if token.is(";") {
            bindings.extend(binding(statement(before), bindings));
        }
    }
    bindings.truncate(outer_bindings);
}

/// The form of a branch, its subject, and the values with which that is compared.
type Compared<'a> = (Form, &'a [Token], Vec<&'a [Token]>);

/// What `token` compares with what.
fn compared<'a>(before: &'a [Token], token: &Token, after: &'a [Token]) -> Option<Compared<'a>> {
    let is_among = |all: &[&str]| all.iter().any(|it| token.is(it));
    if is_among(&OPERATORS) {
        let end = after.iter().take_while(|it| is_operand(it)).count();
        Some((
            Form::Comparison,
            operand_before(before),
            vec![&after[..end]],
        ))
    } else if is_among(&COMPARISONS) || is_among(&SEARCHES) {
        let receiver = before.split_last().filter(|(dot, _)| dot.is("."))?.1;
        let form = match is_among(&SEARCHES) {
            true => Form::Search,
            false => Form::Comparison,
        };
        Some((
            form,
            operand_before(receiver),
            vec![after.first()?.inside('(')?],
        ))
    } else if token.is("matches") && after.first()?.is("!") {
        let (subject, pattern) = split(after.get(1)?.inside('(')?, ",")?;
        Some((Form::Match, subject, vec![without_guard(pattern)]))
    } else if token.is("match") {
        let body = after.iter().position(|it| it.inside('{').is_some())?;
        Some((
            Form::Match,
            &after[..body],
            patterns(after[body].inside('{')?),
        ))
    } else if token.is("let") {
        let (pattern, value) = split(after, "=").filter(|it| !texts(it.0).is_empty())?;
        let end = value.iter().take_while(|it| is_operand(it)).count();
        Some((Form::Match, &value[..end], vec![pattern]))
    } else {
        None
    }
}

fn split<'a>(tokens: &'a [Token], mark: &str) -> Option<(&'a [Token], &'a [Token])> {
    let at = tokens.iter().position(|it| it.is(mark))?;
    Some((&tokens[..at], &tokens[at + 1..]))
}

fn without_guard(pattern: &[Token]) -> &[Token] {
    split(pattern, "if").map_or(pattern, |(pattern, _)| pattern)
}

fn patterns(mut arms: &[Token]) -> Vec<&[Token]> {
    let mut patterns = Vec::new();
    while let Some((pattern, rest)) = split(arms, "=>") {
        patterns.push(without_guard(pattern));
        arms = match rest[0].inside('{') {
            Some(_) => &rest[1..],
            None => split(rest, ",").map_or(&[], |(_, rest)| rest),
        };
    }
    patterns
}

fn is_operand(token: &Token) -> bool {
    match &token.kind {
        Kind::Word(word) => !KEYWORDS.contains(&&**word),
        Kind::Text(_) => true,
        Kind::Mark(mark) => [".", "::", "?", "&", "*"].contains(&&**mark),
        Kind::Group(bracket, _) => *bracket != '{',
    }
}

fn operand_before(tokens: &[Token]) -> &[Token] {
    let count = tokens.iter().rev().take_while(|it| is_operand(it)).count();
    &tokens[tokens.len() - count..]
}

/// The part of these tokens after the last statement or block.
fn statement(tokens: &[Token]) -> &[Token] {
    let mut statements = tokens.rsplit(|it| it.is(";") || it.inside('{').is_some());
    statements.next().unwrap_or_default()
}

fn binding(statement: &[Token], bindings: &Bindings) -> Option<(String, String)> {
    let ([keyword, name], value) = split(statement, "=")? else {
        return None;
    };
    let is_simple = keyword.is("let") && value.iter().all(is_operand);
    Some((
        name.word().filter(|_| is_simple)?.to_owned(),
        render(value, bindings),
    ))
}

fn is_for_lookup(before: &[Token], after: &[Token]) -> bool {
    let is_constant = (statement(before).iter()).any(|it| it.is("const") || it.is("static"));
    let mut methods = after.iter().take_while(|it| is_operand(it));
    is_constant
        || methods.any(|it| {
            ["contains", "any", "find", "position"]
                .iter()
                .any(|m| it.is(m))
        })
}

/// The strings in tokens, except in blocks and in the arguments of functions.
fn texts(tokens: &[Token]) -> Vec<String> {
    let of = |(at, token): (usize, &Token)| match &token.kind {
        Kind::Text(text) => vec![text.clone()],
        Kind::Group('(' | '[', inner) if !ends_with_function(&tokens[..at]) => texts(inner),
        _ => Vec::new(),
    };
    tokens.iter().enumerate().flat_map(of).collect()
}

/// Whether a bracket after these tokens has the arguments of a function, rather than the parts of a
/// tuple or variant.
fn ends_with_function(tokens: &[Token]) -> bool {
    let last = tokens.last().and_then(Token::word);
    last.is_some_and(|it| it.starts_with(char::is_lowercase))
}

fn render(tokens: &[Token], bindings: &Bindings) -> String {
    let of = |(at, token): (usize, &Token)| match &token.kind {
        Kind::Word(word) => {
            let is_member = at > 0 && (tokens[at - 1].is(".") || tokens[at - 1].is("::"));
            let bound = bindings.iter().rfind(|it| it.0 == *word && !is_member);
            // The variable's own name may say more than its expression.
            bound.map_or(word.clone(), |(_, value)| format!("{word}={value}"))
        }
        Kind::Text(_) => "\"\"".to_owned(),
        Kind::Mark(mark) => mark.clone(),
        Kind::Group(_, inner) if ends_with_function(&tokens[..at]) => {
            let is_index = matches!(&inner[..], [it] if it.is("0"));
            if is_index { "(0)" } else { "()" }.to_owned()
        }
        Kind::Group(_, inner) => format!("({})", render(inner, bindings)),
    };
    tokens.iter().enumerate().map(of).collect()
}

//! Source code as nested tokens, without comments.

use std::iter::Peekable;
use std::str::Chars;

/// A piece of code, and the line in which it begins.
pub(crate) struct Token {
    pub(crate) line: usize,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    /// A name, keyword or number.
    Word(String),
    /// The content of a string or byte string, as it is written.
    Text(String),
    /// An operator or other punctuation. `<` and `>` have a space on each side if they compare.
    Mark(String),
    /// The opening bracket, and what is between it and the closing one.
    Group(char, Vec<Token>),
}

impl Token {
    /// Whether it is this word or mark.
    pub(crate) fn is(&self, expected: &str) -> bool {
        matches!(&self.kind, Kind::Word(it) | Kind::Mark(it) if it == expected)
    }

    pub(crate) fn word(&self) -> Option<&str> {
        match &self.kind {
            Kind::Word(word) => Some(word),
            _ => None,
        }
    }

    /// Its content, if it is a group in this kind of bracket.
    pub(crate) fn inside(&self, bracket: char) -> Option<&[Token]> {
        match &self.kind {
            Kind::Group(it, tokens) if *it == bracket => Some(tokens),
            _ => None,
        }
    }
}

pub(crate) fn parse(code: &str) -> Vec<Token> {
    let chars = code.chars().peekable();
    Lexer { chars, line: 1 }.until_closed()
}

struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
}

impl Lexer<'_> {
    fn next(&mut self) -> Option<char> {
        let char = self.chars.next()?;
        self.line += usize::from(char == '\n');
        Some(char)
    }

    fn take(&mut self, is_meant: impl Fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.chars.next_if(|it| is_meant(*it))).collect()
    }

    fn until_closed(&mut self) -> Vec<Token> {
        let (mut tokens, mut follows_space) = (Vec::new(), false);
        while let Some(char) = self.next().filter(|it| !")]}".contains(*it)) {
            let line = self.line;
            let kind = self.kind(char, follows_space);
            tokens.extend(kind.map(|kind| Token { line, kind }));
            follows_space = char.is_whitespace();
        }
        tokens
    }

    fn kind(&mut self, first: char, follows_space: bool) -> Option<Kind> {
        let second = self.chars.peek().copied().unwrap_or(' ');
        let pair = format!("{first}{second}");
        Some(match first {
            _ if first.is_whitespace() => return None,
            '/' if second == '/' => {
                self.take(|it| it != '\n');
                return None;
            }
            '(' | '[' | '{' => Kind::Group(first, self.until_closed()),
            '"' => self.text(),
            'b' if second == '"' || second == '\'' => return None,
            '\'' => self.character_or_lifetime(),
            _ if first.is_alphanumeric() || first == '_' => self.word_or_raw_text(first),
            _ if ["==", "!=", "<=", ">=", "=>", "->", "::", "&&", "||", ".."].contains(&&*pair) => {
                self.next();
                Kind::Mark(pair)
            }
            '<' | '>' if follows_space && second == ' ' => Kind::Mark(format!(" {first} ")),
            _ => Kind::Mark(first.into()),
        })
    }

    fn text(&mut self) -> Kind {
        let mut text = String::new();
        while let Some(char) = self.next().filter(|it| *it != '"') {
            text.push(char);
            if char == '\\' {
                text.extend(self.next());
            }
        }
        Kind::Text(text)
    }

    fn character_or_lifetime(&mut self) -> Kind {
        let is_escape = self.next() == Some('\\');
        if is_escape {
            self.next();
            self.take(|it| it != '\'');
        }
        self.take(char::is_alphanumeric);
        self.chars.next_if_eq(&'\'');
        Kind::Word("'_'".into())
    }

    fn word_or_raw_text(&mut self, first: char) -> Kind {
        let word = format!(
            "{first}{}",
            self.take(|it| it.is_alphanumeric() || it == '_')
        );
        if word != "r" && word != "br" {
            return Kind::Word(word);
        }
        let end = format!("\"{}", self.take(|it| it == '#'));
        if self.chars.next_if_eq(&'"').is_none() {
            return Kind::Word(word);
        }
        let mut text = String::new();
        while !text.ends_with(&end) {
            text.push(self.next().unwrap());
        }
        Kind::Text(text.replace(&end, ""))
    }
}

#[test]
fn brackets_and_quotes_in_literals_and_comments_end_nothing() {
    let code = r##"f::<'a>('"', b')', '\'', "\")", // )
        r#"")"#) last"##;
    let tokens = parse(code);
    let [.., arguments, last] = &tokens[..] else {
        panic!("too few tokens");
    };
    assert!(last.is("last") && last.line == 2);
    let commas = arguments
        .inside('(')
        .unwrap()
        .iter()
        .filter(|it| it.is(","));
    assert_eq!(commas.count(), 4);
}

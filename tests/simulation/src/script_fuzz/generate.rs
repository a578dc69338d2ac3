//! Makes random scripts from a grammar of Lua, and mutates their text.
//!
//! Most arguments have the kind that their function wants, so that calls get past its checks. Most
//! statements are protected, so that a script goes on after an error.

use bailiwick_replication::Level;
use bailiwick_state_machine::commands;
use fastrand::Rng;

use super::vocabulary as words;

/// Depth of expressions and blocks from which only simple values are made.
const MAX_DEPTH: u32 = 5;

/// The generator of one script.
pub(super) struct Grammar<'r> {
    rng: &'r mut Rng,
    level: Level,
    depth: u32,
}

impl<'r> Grammar<'r> {
    pub(super) fn new(rng: &'r mut Rng, level: Level) -> Self {
        Self {
            rng,
            level,
            depth: 0,
        }
    }

    /// A script that is also the body of a function with variable arguments.
    pub(super) fn script(mut self) -> Vec<u8> {
        let mut script = words::HELPERS.to_owned();
        for _ in 0..self.rng.u32(1..8) {
            script += &format!("pcall(function(...) {} end, a, b)\n", self.statement());
        }
        (script + "return " + &self.value('v')).into_bytes()
    }

    fn word(&mut self, words: &'static str) -> &'static str {
        let words: Vec<_> = words.split(' ').collect();
        self.one_of(&words)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn variable(&mut self) -> &'static str {
        self.word("a b c d")
    }

    /// Replaces each `@x` of a template by a value of kind `x`, and each `@B` by a statement.
    fn fill(&mut self, template: &str) -> String {
        self.depth += 1;
        let mut parts = template.split('@');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (kind, rest) = part.split_at(1);
            text += &match char::from(kind.as_bytes()[0]) {
                'B' => self.statement(),
                'x' => self.variable().to_owned(),
                'M' => self.word(words::METAMETHODS).to_owned(),
                'O' => self.word(words::OPERATORS).to_owned(),
                'D' => self.word("3 60 190 195 196 197 198 199 200").to_owned(),
                'C' => self.call(),
                kind => self.value(kind),
            };
            text += rest;
        }
        self.depth -= 1;
        text
    }

    fn statement(&mut self) -> String {
        if self.depth >= MAX_DEPTH {
            return format!("{} = {};", self.variable(), self.value('v'));
        }
        let template = match self.rng.u32(..10) {
            0..4 => self.one_of(&["@x, @x = @C;", "@x = @C; @x = @C;", "@x = {@C};"]),
            4 => return (0..3).map(|_| self.command()).collect(),
            _ => self.one_of(&[
                "@B @B",
                "@x = @t;",
                "@x = @c;",
                "c[@v] = @v;",
                "@x = (@f)(@*);",
                "if @v then @B else @B end",
                "for i = 1, 3 do @B end",
                "for k, v in pairs(@t) do c[k] = nil; @B end",
                "for k, v in @C do @x = k; @B break end",
                "xpcall(function(...) @B error(@v) end, function(e, ...) d = e; @B return @v end);",
                "@x = {coroutine.resume(@c, @*)};",
                "do local w = coroutine.wrap(function(...) @B coroutine.yield(@*) @B end) w() w(@*) end",
                "@x = newproxy(true); getmetatable(@x).@M = @f;",
                "do local function deep(n, ...) if n > 0 then return (pcall(deep, n - 1)) end @B end deep(@D) end",
                "do local function deep(n, ...) if n > 0 then coroutine.wrap(deep)(n - 1) else @B end end deep(@D) end",
                "do local function deep() deep() end xpcall(deep, function(...) @B end) end",
                "@x = loadstring(@l)(@*);",
            ]),
        };
        self.fill(template)
    }

    /// A call of any command, with about as many arguments as it takes.
    fn command(&mut self) -> String {
        let command = commands::by_id(self.rng.usize(..commands::count()));
        let names = [command.parent, command.name];
        let mut arguments: Vec<_> = names.into_iter().filter(|name| !name.is_empty()).collect();
        let more = if command.arity < 0 { 4 } else { 0 };
        let len = usize::from(command.arity.unsigned_abs()) + self.rng.usize(..=more);
        while arguments.len() < len {
            arguments.push(self.word(words::COMMAND_WORDS));
        }
        let (protocol, variable) = (self.word("2 3"), self.variable());
        format!(
            "redis.setresp({protocol}); {variable} = redis.pcall('{}');",
            arguments.join("', '")
        )
    }

    /// A function, and the kinds of its parameters.
    fn function(&mut self) -> (&'static str, &'static str) {
        let word = match self.level >= Level::V6 && self.rng.u32(..6) == 0 {
            true => self.word(words::COUNTED_FUNCTIONS),
            false => self.word(words::FUNCTIONS),
        };
        word.split_once(':').expect("a colon")
    }

    fn call(&mut self) -> String {
        let (name, kinds) = self.function();
        let len = match self.rng.u32(..4) {
            0 => self.rng.usize(..=kinds.len()),
            _ => kinds.len(),
        };
        let arguments: Vec<_> = kinds.chars().take(len).map(|it| self.value(it)).collect();
        format!("{name}({})", arguments.join(", "))
    }

    /// An expression, which is usually of this kind (see [`words::FUNCTIONS`]).
    fn value(&mut self, kind: char) -> String {
        let is_deep = self.depth >= MAX_DEPTH;
        let kind = match self.rng.u32(..12) {
            0 => 'v',
            1 => return self.variable().to_owned(),
            _ => kind,
        };
        let template = match kind {
            'n' => return format!("({})", self.word(words::NUMBERS)),
            's' => return self.one_of(words::STRINGS).to_owned(),
            'p' => return self.text_of(words::PATTERN_PARTS),
            'F' => return self.text_of(words::FORMAT_PARTS),
            'S' => return self.text_of(words::STRUCT_PARTS),
            'j' => return self.text_of(words::JSON_PARTS),
            'm' => return self.text_of(words::MESSAGEPACK_PARTS),
            'l' => return self.source(),
            't' if is_deep || self.rng.bool() => return self.one_of(words::TABLES).to_owned(),
            'f' if is_deep || self.rng.u32(..3) == 0 => return self.function().0.to_owned(),
            _ if is_deep => return self.word(words::OTHER_VALUES).to_owned(),
            't' => self.one_of(&[
                "{@v, @v, @M = @v}",
                "{@*}",
                "{[@v] = @v}",
                "setmetatable(@t, {@M = @f, @M = @v})",
                "setmetatable({{}, {}, a = {}}, {__mode = 'kv'})",
            ]),
            'f' => self.one_of(&[
                "function(...) @B return @v end",
                "function(p, q, ...) return @* end",
                "function(p, ...) return arg, @C end",
            ]),
            'c' => "coroutine.create(@f)",
            '*' => self.one_of(&[
                "...",
                "@v, @v",
                "@n, @n, @s",
                "many(@D)",
                "unpack({}, 1, 7690)",
                "unpack({}, 1, 7995)",
                "(function(...) return 1, 2, 3, 4, 5, 6, 7, 8, ... end)(unpack({}, 1, 7995))",
            ]),
            _ if self.rng.u32(..5) == 0 => return self.word(words::OTHER_VALUES).to_owned(),
            _ => self.one_of(&[
                "@n",
                "@n",
                "@s",
                "@s",
                "@t",
                "@t",
                "@f",
                "@c",
                "@x",
                "@C",
                "(@v @O @v)",
                "#(@v)",
                "(-(@v))",
                "(@t)[@v]",
            ]),
        };
        self.fill(template)
    }

    /// A string of some of these parts, which is sometimes repeated.
    fn text_of(&mut self, parts: &'static str) -> String {
        let text: String = (0..self.rng.u32(1..7)).map(|_| self.word(parts)).collect();
        match self.rng.u32(..8) {
            0 => format!("('{text}'):rep({})", self.word("33 999 1001 7700")),
            _ => format!("'{text}'"),
        }
    }

    /// A string with source text near one of the parser's limits.
    fn source(&mut self) -> String {
        let [head, open, middle, close] = self.one_of(words::NESTED_SOURCES);
        let times = self.word("1 60 61 99 195 198 199 200 201 249 251 256 3000");
        format!("('{head}' .. ('{open}'):rep({times}) .. '{middle}' .. ('{close}'):rep({times}))")
    }
}

/// A script with a few bytes changed, pieces removed or repeated, or tokens inserted.
pub(super) fn mutated(rng: &mut Rng, script: &[u8]) -> Vec<u8> {
    let tokens: Vec<_> = words::TOKENS.split(' ').collect();
    let mut script = script.to_vec();
    for _ in 0..rng.u32(1..4) {
        let at = rng.usize(words::HELPERS.len()..=script.len());
        let end = script.len().min(at + rng.usize(1..20));
        let (replaced, by) = match rng.u32(..4) {
            0 => (at..script.len().min(at + 1), vec![rng.u8(..)]),
            1 => (at..end, Vec::new()),
            2 => (at..at, script[at..end].repeat(rng.usize(1..300))),
            _ => (at..at, tokens[rng.usize(..tokens.len())].into()),
        };
        script.splice(replaced, by);
    }
    script
}

//! Reads `shapes.txt`, whose head explains the notation.

use bailiwick_frame::{ArgRange, Args};

/// Enough to fill the pack or node at the end of a queue, whose state differs between the sizes.
pub const ROUNDS: usize = 16;
/// All numbers have seven digits, so that they sort as text, and can be replaced in place.
const FIRST_NUMBER: usize = 1_000_000;
const JSON_ELEMENT_BYTES: usize = 256;
const FOR_EVERY_SHAPE: [&str; 4] = ["EXPIRE k 100", "PERSIST k", "TYPE k", "OBJECT ENCODING k"];

pub struct Shape {
    pub name: &'static str,
    /// Commands, some with the bytes that each call stands for.
    pub build: Vec<(&'static str, Option<usize>)>,
    pub sections: Vec<Section>,
}

pub struct Section {
    pub rounds: usize,
    pub steps: Vec<Step>,
}

pub struct Step {
    pub line: &'static str,
    pub database: usize,
    pub is_measured: bool,
    pub may_be_zero: bool,
}

impl Step {
    pub fn parse(line: &'static str) -> Self {
        let (mark, line) = match line.split_once(' ') {
            Some(marked @ ("!" | "?" | "1>", _)) => marked,
            _ => ("", line),
        };
        Self {
            line,
            database: usize::from(mark == "1>"),
            is_measured: mark != "!",
            may_be_zero: mark == "?",
        }
    }
}

pub fn all() -> Vec<Shape> {
    let texts = include_str!("shapes.txt").split("\nshape ").skip(1);
    texts.map(Shape::parse).collect()
}

impl Shape {
    fn parse(text: &'static str) -> Self {
        let mut lines = text.lines().filter(|line| !line.is_empty());
        let name = lines.next().unwrap();
        let (mut build, mut sections) = (Vec::new(), Vec::<Section>::new());
        for line in lines {
            if matches!(line, "rounds" | "once") {
                let rounds = if line == "once" { 1 } else { ROUNDS };
                let steps = Vec::new();
                sections.push(Section { rounds, steps });
            } else if let Some(section) = sections.last_mut() {
                section.steps.push(Step::parse(line));
            } else if let Some(rest) = line.strip_prefix("each ") {
                let (bytes, line) = rest.split_once(' ').unwrap();
                build.push((line, Some(bytes.parse().unwrap())));
            } else {
                build.push((line, None));
            }
        }
        let steps = FOR_EVERY_SHAPE.map(Step::parse).into();
        sections.push(Section { rounds: 1, steps });
        Self {
            name,
            build,
            sections,
        }
    }

    pub fn size(&self, bytes: usize) -> Size {
        let each = self.build.iter().find_map(|it| it.1);
        let elements = bytes / each.unwrap_or(2 * JSON_ELEMENT_BYTES);
        Size { bytes, elements }
    }
}

#[derive(Clone, Copy, Default)]
pub struct Size {
    pub bytes: usize,
    elements: usize,
}

/// A command with its placeholders filled in.
#[derive(Default)]
pub struct Request {
    bytes: Vec<u8>,
    ranges: Vec<ArgRange>,
    /// The position of each number, and its value in turn 0.
    numbers: Vec<(usize, usize)>,
}

impl Request {
    pub fn new(line: &str, size: Size) -> Self {
        let mut request = Self::default();
        for word in line.split(' ') {
            let start = request.bytes.len() as u32;
            let mut parts = word.split('{');
            request.put(parts.next().unwrap());
            for part in parts {
                // Such a brace belongs to JSON.
                if part.starts_with('"') {
                    request.put("{");
                    request.put(part);
                } else {
                    let (placeholder, rest) = part.split_once('}').unwrap();
                    request.fill_in(placeholder, size);
                    request.put(rest);
                }
            }
            let end = request.bytes.len() as u32;
            request.ranges.push(ArgRange { start, end });
        }
        request
    }

    pub fn args(&mut self, turn: usize) -> Args<'_> {
        for &(at, first) in &self.numbers {
            let digits = (first + turn).to_string();
            self.bytes[at..at + digits.len()].copy_from_slice(digits.as_bytes());
        }
        Args::new(&self.bytes, &self.ranges)
    }

    fn fill_in(&mut self, placeholder: &str, size: Size) {
        let (name, number) = placeholder.split_once(':').unwrap_or((placeholder, "0"));
        let number: usize = number.parse().unwrap();
        match name {
            "i" => self.put_number(FIRST_NUMBER),
            "m" => self.put_number(FIRST_NUMBER + size.elements / 2),
            "n" => self.put_number(3 * FIRST_NUMBER),
            "r" => self.put(&(size.elements / 2).to_string()),
            "x" => self.put(&"x".repeat(number)),
            "huge" => self.put(&"x".repeat(size.bytes)),
            "size" => self.put(&(size.bytes / number).to_string()),
            "document" => {
                let element = format!("\"{}\",", "x".repeat(JSON_ELEMENT_BYTES));
                self.put("{\"o\":{");
                for name in 0..size.elements {
                    self.put(&format!("\"{name}\":{element}"));
                }
                self.put("\"last\":0},\"a\":[");
                self.put(&element.repeat(size.elements));
                self.put("0]}");
            }
            _ => panic!("unknown placeholder {placeholder}"),
        }
    }

    fn put_number(&mut self, first: usize) {
        self.numbers.push((self.bytes.len(), first));
        self.put(&first.to_string());
    }

    fn put(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }
}

//! Single-byte items of Lua patterns: literals, classes and sets.

/// An item for one byte.
#[derive(Clone, Copy)]
pub(super) enum Item<'t> {
    Any,
    Byte(u8),
    /// Any byte but this one.
    Not(u8),
    Class(u8),
    /// The text between the brackets, and whether a byte must be in the set or outside it.
    Set(&'t [u8], bool),
}

impl<'t> Item<'t> {
    /// Parses the text of one complete item.
    pub(super) fn new(text: &'t [u8]) -> Self {
        match text {
            [b'%', class] => Self::Class(*class),
            [b'[', b'^', byte, _] => Self::Not(*byte),
            [b'[', b'^', set @ .., _] => Self::Set(set, false),
            [b'[', set @ .., _] => Self::Set(set, true),
            [b'.', ..] | [] => Self::Any,
            [byte, ..] => Self::Byte(*byte),
        }
    }

    /// Whether a byte matches.
    pub(super) fn has(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Byte(own) => byte == own,
            Self::Not(own) => byte != own,
            Self::Class(class) => is_in_class(byte, class),
            Self::Set(set, is_in) => is_in_set(byte, set) == is_in,
        }
    }
}

fn is_in_set(byte: u8, mut set: &[u8]) -> bool {
    loop {
        let (is_in, rest) = match set {
            [] => return false,
            [b'%', class, rest @ ..] => (is_in_class(byte, *class), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [member, rest @ ..] => (byte == *member, rest),
        };
        if is_in {
            return true;
        }
        set = rest;
    }
}

/// Whether a byte is in a class, in the locale "C". A capital letter negates the class; a byte that
/// names no class matches itself.
fn is_in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == class,
    };
    is_in != class.is_ascii_uppercase()
}

/// The length of the set that a text begins with, brackets included. A `]` that comes first is in
/// the set.
pub(super) fn set_len(text: &[u8]) -> Option<usize> {
    let mut at = if text.get(1) == Some(&b'^') { 2 } else { 1 };
    loop {
        at += match text.get(at)? {
            b'%' => 2,
            _ => 1,
        };
        if text.get(at)? == &b']' {
            return Some(at + 1);
        }
    }
}

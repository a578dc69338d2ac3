//! What this thread has found out about the texts that EVAL brought recently.
//!
//! Clients send the same few texts again and again. Recognizing one is many times faster than
//! computing its SHA-1 and searching it for questions. Texts are compared in full, so the result is
//! the same with and without this cache.

use std::cell::RefCell;

use bailiwick_lua::{Digest, PrehashedMap};
use xxhash_rust::xxh3::xxh3_64;

use super::mentions::names_question;
use super::store::digest_of;

/// Maximum number of texts that a thread keeps.
const MAX_TEXTS: usize = 64;
/// Maximum size of one of them.
const MAX_KEPT_BYTES: usize = 32 << 10;

struct KnownText {
    text: Box<[u8]>,
    digest: Digest,
    may_ask: bool,
}

thread_local! {
    static TEXTS: RefCell<PrehashedMap<u64, KnownText>> = RefCell::default();
}

/// The SHA-1 of a script.
pub(super) fn script_digest(text: &[u8]) -> Digest {
    examine(text).map_or_else(|| digest_of(text), |(digest, _)| digest)
}

/// Whether a script names a command that only its client's node can answer.
#[must_use]
pub fn text_may_ask(text: &[u8]) -> bool {
    examine(text).map_or_else(|| names_question(text), |(_, may_ask)| may_ask)
}

fn examine(text: &[u8]) -> Option<(Digest, bool)> {
    (text.len() <= MAX_KEPT_BYTES).then(|| look_up(xxh3_64(text), text))
}

fn look_up(hash: u64, text: &[u8]) -> (Digest, bool) {
    TEXTS.with_borrow_mut(|texts| {
        if let Some(known) = texts.get(&hash).filter(|known| *known.text == *text) {
            return (known.digest, known.may_ask);
        }
        if texts.len() >= MAX_TEXTS {
            texts.clear();
        }
        let (digest, may_ask, text) = (digest_of(text), names_question(text), text.into());
        texts.insert(
            hash,
            KnownText {
                text,
                digest,
                may_ask,
            },
        );
        (digest, may_ask)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_with_the_same_hash_are_told_apart() {
        for text in [b"'info'", b"'info'", b"'incr'", b"'info'"] {
            assert_eq!(look_up(7, text), (digest_of(text), text == b"'info'"));
        }
    }

    #[test]
    fn neither_many_texts_nor_long_ones_are_kept() {
        for len in (0..3 * MAX_TEXTS).chain([MAX_KEPT_BYTES]) {
            let text = (" ".repeat(len) + "'info'").into_bytes();
            assert_eq!(script_digest(&text), digest_of(&text));
            assert!(text_may_ask(&text));
        }
        TEXTS.with_borrow(|texts| {
            assert!(texts.len() <= MAX_TEXTS);
            assert!(texts.values().all(|it| it.text.len() <= MAX_KEPT_BYTES));
        });
    }
}

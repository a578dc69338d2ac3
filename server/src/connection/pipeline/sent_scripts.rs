//! [`SentScripts`]: the scripts whose texts are in the requests of a batch.

use std::collections::BTreeSet;
use std::mem;

use sha1::{Digest as _, Sha1};

/// An `EVALSHA` of such a script cannot join the batch: its group could not be supplied in advance.
#[derive(Default)]
pub(super) struct SentScripts {
    /// Most pipelines with `EVAL` have no `EVALSHA`, so these are hashed only on demand.
    texts: BTreeSet<Box<[u8]>>,
    names: Vec<String>,
}

impl SentScripts {
    pub(super) fn add(&mut self, text: &[u8]) {
        if !self.texts.contains(text) {
            self.texts.insert(text.into());
        }
    }

    /// Whether one of them has this SHA-1.
    pub(super) fn has(&mut self, name: &[u8]) -> bool {
        for text in mem::take(&mut self.texts) {
            let digits = Sha1::digest(text).into_iter().map(|it| format!("{it:02x}"));
            let name = digits.collect();
            if !self.names.contains(&name) {
                self.names.push(name);
            }
        }
        (self.names.iter()).any(|it| it.as_bytes().eq_ignore_ascii_case(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_found_by_its_name_in_either_case() {
        let name = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        let mut sent = SentScripts::default();
        sent.add(b"return 2");
        assert!(!sent.has(name.as_bytes()));
        sent.add(b"return 1");
        assert!(sent.has(name.as_bytes()) && sent.has(name.to_uppercase().as_bytes()));
    }
}

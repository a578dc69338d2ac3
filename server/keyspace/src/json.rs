//! A JSON document as a value. Its elements are the chunks of its text.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bailiwick_json::{Document, DocumentRef, Rope};
use bailiwick_tree::{Gap, PageNeeds, PageStore, PagedTree};

use crate::defrag::Mover;
use crate::patch::{
    DiffProgress, INSERT_PIECE, PUT, PatchStep, PatchWriter, Patchable, REMOVE, diff_pieces,
    need_piece_gaps,
};
use crate::{Elements, Layout, Loader, Paged, Parts, Restore};

/// The name of the type, which is that of Redis's module.
pub(crate) const JSON_TYPE: &str = "ReJSON-RL";

const SMALL: u8 = 0;
const LARGE: u8 = 1;
const CHUNKS_AT_ONCE: usize = 16;

fn chunk(document: DocumentRef<'_>, number: usize) -> Option<&[u8]> {
    match document {
        DocumentRef::Small(text) => (number < document.len()).then_some(text),
        DocumentRef::Large(rope) => rope.chunk(number),
    }
}

impl Elements for DocumentRef<'_> {
    fn len(&self) -> usize {
        match self {
            Self::Small(text) => usize::from(!text.is_empty()),
            Self::Large(rope) => rope.chunk_count(),
        }
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::Small(text) => text.len(),
            Self::Large(rope) => rope.heap_bytes(),
        }
    }

    fn least_bytes(&self) -> usize {
        self.text_len()
    }

    fn representation(&self) -> u8 {
        match self {
            Self::Small(_) => SMALL,
            Self::Large(_) => LARGE,
        }
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        match self {
            Self::Small(_) => chunk(*self, from).into_iter().take(count).for_each(visit),
            Self::Large(rope) => rope.visit_chunks(from..from.saturating_add(count), visit),
        }
    }

    fn pieces_at_once(&self) -> usize {
        CHUNKS_AT_ONCE
    }
}

impl Elements for Document {
    fn len(&self) -> usize {
        self.view().len()
    }

    fn encoding(&self) -> &'static str {
        self.view().encoding()
    }

    fn heap_bytes(&self) -> usize {
        self.view().heap_bytes()
    }

    fn least_bytes(&self) -> usize {
        self.view().least_bytes()
    }

    fn representation(&self) -> u8 {
        self.view().representation()
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.view().visit(from, count, visit);
    }
}

/// The text is not parsed again: it has a checksum, and that of a key on its way is not whole yet.
impl Restore for Document {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        match representation {
            SMALL => {
                let text = parts
                    .next()
                    .filter(|it| it.len() <= Self::SMALL_MAX_BYTES)?;
                Some(Self::Small(text.to_vec()))
            }
            _ => {
                let mut loader = JsonLoader::new(representation, layout)?;
                loader.add(parts)?;
                loader.finish()
            }
        }
    }
}

/// Restores a large [`Document`].
pub struct JsonLoader(Box<Rope>);

impl Loader for JsonLoader {
    type Value = Document;

    fn new(representation: u8, _: &Layout) -> Option<Self> {
        (representation == LARGE).then(|| Self(Box::default()))
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        let mut numbered = (self.0.chunk_count()..).zip(parts);
        numbered
            .all(|(at, text)| self.0.replace_chunks(at..at, Some(text)))
            .then_some(())
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.0.tree_mut().spill(usize::MAX, store).map(drop)
    }

    fn finish(self) -> Option<Document> {
        Some(Document::Large(self.0))
    }
}

/// A large document is one tree, and has no frame.
impl Paged for Document {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        if let Self::Large(rope) = self {
            visit(rope.tree());
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        if let Self::Large(rope) = self {
            visit(rope.tree_mut());
        }
    }

    fn visit_frame(&self, _: &mut dyn FnMut(&[u8])) {}

    fn from_frame(_: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        Some(Self::Large(Box::default()))
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        if let Self::Large(rope) = self {
            rope.tree().need_items(pieces, needs);
        }
    }
}

impl Patchable for Document {
    fn empty_large(_: u64) -> Self {
        Self::Large(Box::default())
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let find = || match (old, self) {
            (Self::Large(old), Self::Large(new)) => new.gaps(old),
            _ => vec![Gap {
                old: 0..old.len(),
                new: 0..self.len(),
            }],
        };
        diff_pieces(
            [old, self],
            |it, at| chunk(it.view(), at),
            find,
            progress,
            out,
        )
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        if let (Self::Large(old), Self::Large(new)) = (old, self) {
            need_piece_gaps([old.tree(), new.tree()], progress, bytes, needs);
        }
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        matches!(step.action, PUT | INSERT_PIECE | REMOVE)
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        let Self::Large(rope) = self else {
            return false;
        };
        let end = step
            .position()
            .saturating_add((step.action != INSERT_PIECE).into());
        rope.replace_chunks(
            step.position()..end,
            (step.action != REMOVE).then_some(step.value),
        )
    }
}

/// Moves the chunk with this number; returns whether there are more.
pub(crate) fn defragment(document: &mut Document, number: usize, mover: &mut Mover<'_>) -> bool {
    if let Document::Large(rope) = document
        && let Some(block) = rope.chunk_block(number)
    {
        mover.slice(block);
    }
    number + 1 < document.len()
}

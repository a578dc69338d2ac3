//! The steps that turn one version of a large value into another, and how they are found.
//!
//! ```text
//! step = action u8 | number | name | value
//! ```
//!
//! Each type of value gives the fields its own meaning. Two versions of a value share the pieces
//! that have not changed, so only the *gaps* between those are compared.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use bailiwick_tree::{CountedTree, Gap, Item, PageNeeds};

use crate::TimeShift;
use crate::codec::{Reader, put_bytes, put_varint};

/// Adds or replaces an element.
pub(crate) const PUT: u8 = 0;
/// Removes an element.
pub(crate) const REMOVE: u8 = 1;
/// The last step of a difference, which describes the whole value.
pub(crate) const END: u8 = 2;
/// The actions from here on belong to single types.
pub(crate) const OWN_ACTIONS: u8 = 3;
/// For [`diff_pieces`]: adds a piece before the one at a position.
pub(crate) const INSERT_PIECE: u8 = OWN_ACTIONS;
/// For hashes, from level 8: sets or removes the expiry of a field, which keeps its value.
pub(crate) const SET_EXPIRY: u8 = OWN_ACTIONS;

/// A step counts as at least this many bytes, because small ones take as long to apply.
const STEP_MIN_BYTES: usize = 48;
/// Comparing this many bytes takes about as long as writing one byte of a step.
pub(crate) const COMPARED_PER_BYTE: usize = 128;
/// Comparing two elements or pointers takes about as long as writing this many bytes.
pub(crate) const COMPARISON_BYTES: usize = 2;

/// One change of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PatchStep<'a> {
    pub(crate) action: u8,
    pub(crate) number: u64,
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> PatchStep<'a> {
    pub(crate) fn take(reader: &mut Reader<'a>) -> Option<Self> {
        let [action] = reader.array().ok()?;
        Some(Self {
            action,
            number: reader.varint().ok()?,
            name: reader.string().ok()?,
            value: reader.string().ok()?,
        })
    }

    /// The number as a position, which is beyond every value if it is too large.
    pub(crate) fn position(&self) -> usize {
        usize::try_from(self.number).unwrap_or(usize::MAX)
    }
}

/// Collects steps, until their size and the work of finding them have used up a budget.
pub struct PatchWriter {
    steps: Vec<u8>,
    budget: usize,
    /// Applies to all times that are written.
    pub shift: TimeShift,
    /// True if the receiver accepts the expiry of a field without its value.
    pub may_omit_values: bool,
    /// What a type that takes no loans has read of the pages of one version.
    pub(crate) unlent_bytes: usize,
}

impl PatchWriter {
    /// Creates a writer for about `bytes` of steps. The last one may exceed that.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self {
            steps: Vec::new(),
            budget: bytes,
            shift: TimeShift::ZERO,
            may_omit_values: false,
            unlent_bytes: 0,
        }
    }

    /// Whether the budget is used up.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.budget == 0
    }

    /// Uses up a part of the budget.
    pub fn charge(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes);
    }

    /// Calls `write` with a budget for about one step, and charges what it has used.
    pub(crate) fn briefly(&mut self, write: impl FnOnce(&mut Self) -> bool) -> bool {
        let (budget, start) = (
            std::mem::replace(&mut self.budget, STEP_MIN_BYTES),
            self.steps.len(),
        );
        let is_done = write(self);
        let used = (STEP_MIN_BYTES - self.budget).max(self.steps.len() - start);
        self.budget = budget.saturating_sub(used);
        is_done
    }

    pub(crate) fn take_steps(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.steps)
    }

    pub(crate) fn step(&mut self, action: u8, number: u64, name: &[u8], value: &[u8]) {
        let start = self.steps.len();
        self.steps.push(action);
        put_varint(&mut self.steps, number);
        put_bytes(&mut self.steps, name);
        put_bytes(&mut self.steps, value);
        self.charge((self.steps.len() - start).max(STEP_MIN_BYTES));
    }

    /// Compares two strings at the cost of their length.
    pub(crate) fn is_same(&mut self, one: &[u8], other: &[u8]) -> bool {
        self.charge(one.len().min(other.len()) / COMPARED_PER_BYTE);
        one == other
    }
}

/// A type whose large representation can be changed by steps.
pub(crate) trait Patchable: Sized {
    /// Creates a value without elements in the large representation.
    fn empty_large(seed: u64) -> Self;

    /// Writes further steps from `old` to `self`, both in the large representation. Returns true
    /// after the last one. The value is fit for a checkpoint after each step, or empty.
    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool;

    /// Adds the next pages that [`Patchable::diff`] will read, about `bytes` of each version. The
    /// sender ends a patch before they run out, and then ends the loans.
    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds);

    /// Whether [`Patchable::diff`] could have written the step.
    fn is_valid(step: PatchStep<'_>) -> bool;

    /// Applies a valid step, unless it does not fit the value. Returns whether the value holds
    /// what the step says when it is read again.
    fn apply(&mut self, step: PatchStep<'_>) -> bool;
}

/// A position in a value that does not change; each type uses the levels that it has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiffPlace {
    pub(crate) leaf: usize,
    pub(crate) element: usize,
}

/// How far two versions of a value have been compared.
#[derive(Debug, Default)]
pub(crate) struct DiffProgress {
    pub(crate) old: DiffPlace,
    pub(crate) new: DiffPlace,
    /// For values that are walked several times: the number of the walk.
    pub(crate) walk: u8,
    /// For [`each_gap`]: the gaps of this walk, and the number of the present one.
    gaps: Option<Vec<Gap>>,
    gap: usize,
    /// For streams: the changed groups that are left. The last one is being compared.
    pub(crate) groups: Vec<Arc<[u8]>>,
}

impl DiffProgress {
    pub(crate) fn begin_walk(&mut self, walk: u8) {
        (self.old, self.new) = Default::default();
        self.walk = walk;
        (self.gaps, self.gap) = (None, 0);
    }

    /// Returns what [`each_gap`] has not passed.
    pub(crate) fn gaps_left(&self, find: impl FnOnce() -> Vec<Gap>) -> Vec<Gap> {
        let Some(gaps) = &self.gaps else {
            return find();
        };
        let mut left = gaps[self.gap..].to_vec();
        if let Some(gap) = left.first_mut() {
            (gap.old.start, gap.new.start) = (self.old.leaf, self.new.leaf);
        }
        left
    }
}

/// Calls `walk` for each gap, with the old and the new place at its start: `leaf` is the index of
/// an item. If `walk` returns false, the next call resumes it at the places that it has left.
/// Returns true after the last gap.
pub(crate) fn each_gap(
    at: &mut DiffProgress,
    find: impl FnOnce() -> Vec<Gap>,
    mut walk: impl FnMut(&Gap, &mut DiffPlace, &mut DiffPlace) -> bool,
) -> bool {
    let mut is_resumed = at.gaps.is_some();
    let gaps = at.gaps.get_or_insert_with(find);
    while let Some(gap) = gaps.get(at.gap) {
        if !is_resumed {
            (at.old, at.new) = Default::default();
            (at.old.leaf, at.new.leaf) = (gap.old.start, gap.new.start);
        }
        if !walk(gap, &mut at.old, &mut at.new) {
            return false;
        }
        at.gap += 1;
        is_resumed = false;
    }
    true
}

/// Adds about `bytes` of each tree's pages, from where [`each_gap`] goes on in `new.gaps(old)`.
/// A walk that has not begun has the default progress.
pub(crate) fn need_gaps<T: Item>(
    [old, new]: [&CountedTree<T>; 2],
    progress: &DiffProgress,
    bytes: usize,
    needs: &mut PageNeeds,
) {
    let gaps = progress.gaps_left(|| new.gaps(old));
    need_ranges(
        old,
        &mut gaps.iter().map(|gap| gap.old.clone()),
        bytes,
        needs,
    );
    need_ranges(
        new,
        &mut gaps.iter().map(|gap| gap.new.clone()),
        bytes,
        needs,
    );
}

/// Like [`need_gaps`], for [`diff_pieces`], which does not read the pieces that it removes.
pub(crate) fn need_piece_gaps<T: Item>(
    [old, new]: [&CountedTree<T>; 2],
    progress: &DiffProgress,
    bytes: usize,
    needs: &mut PageNeeds,
) {
    let gaps = progress.gaps_left(|| new.gaps(old));
    let compared = |gap: &Gap| gap.old.start..gap.old.end.min(gap.old.start + gap.new.len());
    need_ranges(old, &mut gaps.iter().map(compared), bytes, needs);
    need_ranges(
        new,
        &mut gaps.iter().map(|gap| gap.new.clone()),
        bytes,
        needs,
    );
}

/// Adds the pages of these items in order: the first, which may be used up, and about `bytes` more.
pub(crate) fn need_ranges<T: Item>(
    tree: &CountedTree<T>,
    indexes: &mut dyn Iterator<Item = Range<usize>>,
    bytes: usize,
    needs: &mut PageNeeds,
) {
    if !tree.is_paged() {
        return;
    }
    let mut end = None;
    for page in indexes
        .flat_map(|it| tree.spans(it))
        .filter_map(|span| span.page)
    {
        if !needs.add(page)
            || needs.bytes() > *end.get_or_insert(needs.bytes().saturating_add(bytes))
        {
            break;
        }
    }
}

/// A position in sorted elements.
pub(crate) trait DiffCursor {
    type Item: Copy;

    /// Cost of passing shared pieces, beyond that of a comparison.
    const PASSING_BYTES: usize = 0;

    /// The element here; `None` at the end.
    fn item(&mut self) -> Option<Self::Item>;

    /// Passes the element that [`DiffCursor::item`] has returned.
    fn advance(&mut self);

    /// Moves both cursors behind a piece that they share, if they are at one.
    fn pass_shared(&mut self, _other: &mut Self) -> bool {
        false
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering;
}

/// Calls `compare` with the old and the new version of each element outside the shared pieces,
/// until `out` is full. Returns true at the end.
pub(crate) fn merge<C: DiffCursor>(
    (mut old, mut new): (C, C),
    out: &mut PatchWriter,
    mut compare: impl FnMut(Option<C::Item>, Option<C::Item>, &mut PatchWriter),
) -> bool {
    while !out.is_full() {
        out.charge(COMPARISON_BYTES);
        let (before, after) = (old.item(), new.item());
        let order = match (before, after) {
            (None, None) => return true,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(_), Some(_)) if old.pass_shared(&mut new) => {
                out.charge(C::PASSING_BYTES);
                continue;
            }
            (Some(before), Some(after)) => C::order(before, after),
        };
        let before = before.filter(|_| order.is_le());
        let after = after.filter(|_| order.is_ge());
        compare(before, after, out);
        if before.is_some() {
            old.advance();
        }
        if after.is_some() {
            new.advance();
        }
    }
    false
}

/// Writes further steps between two rows of shared pieces, none of which is empty. Returns true at
/// the end. A step's number is a position, and its value the piece.
pub(crate) fn diff_pieces<T>(
    [old, new]: [&T; 2],
    piece_of: fn(&T, usize) -> Option<&[u8]>,
    find: impl FnOnce() -> Vec<Gap>,
    progress: &mut DiffProgress,
    out: &mut PatchWriter,
) -> bool {
    // The receiver has the new pieces before `at`, and then the old ones from `from` on.
    each_gap(progress, find, |gap, from, at| {
        while !out.is_full() {
            out.charge(COMPARISON_BYTES);
            // A piece is read only if it is needed, since it may be on disk.
            let has_old = from.leaf < gap.old.end;
            let after = (at.leaf < gap.new.end)
                .then(|| piece_of(new, at.leaf))
                .flatten();
            let position = at.leaf as u64;
            match after {
                Some(after) if has_old => {
                    if !piece_of(old, from.leaf).is_some_and(|it| out.is_same(it, after)) {
                        out.step(PUT, position, b"", after);
                    }
                }
                Some(after) => out.step(INSERT_PIECE, position, b"", after),
                None if has_old => out.step(REMOVE, position, b"", b""),
                None => return true,
            }
            from.leaf += usize::from(has_old);
            at.leaf += usize::from(after.is_some());
        }
        false
    })
}

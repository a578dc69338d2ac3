//! The pages that commands on hashes and sets read. Both have the same tree.

use bailiwick_frame::Args;
use bailiwick_keyspace::{Hash, HashTree, PageNeeds, Paged, Set};

use super::{PageRequest, Pages};
use crate::commands::random::SampleSize;
use crate::commands::scan::{self, ScanOptions, Walk};
use crate::commands::{Group, is_option, parse};

impl Pages {
    pub(crate) const FIELD: Self = Self::Hash(|it| it.keys(it.args.iter().skip(2).take(1)));
    pub(crate) const FIELDS: Self = Self::Hash(|it| it.keys(it.args.iter().skip(2)));
    pub(crate) const FIELD_HEADS: Self = Self::Hash(|it| it.heads(it.args.iter().skip(2)));
    pub(crate) const FIELD_PAIRS: Self =
        Self::Hash(|it| it.heads(it.args.iter().skip(2).step_by(2)));
    pub(crate) const COUNTED_HEADS: Self = Self::Hash(|it| it.heads(counted_fields(it.args, 1)));
    pub(crate) const COUNTED_FIELDS: Self = Self::Hash(|it| it.keys(counted_fields(it.args, 1)));
    pub(crate) const COUNTED_PAIRS: Self = Self::Hash(|it| it.keys(counted_fields(it.args, 2)));
    pub(crate) const HASH_ALL: Self = Self::Hash(|it| it.value.need_all(it.needs));
    pub(crate) const HASH_SCAN: Self = Self::Hash(|it| it.scan(Walk::Fields));
    pub(crate) const HASH_SAMPLE: Self = Self::Hash(|it| it.sample());

    pub(crate) const SET_MEMBERS: Self = Self::Set(|it| it.keys(it.args.iter().skip(2)));
    pub(crate) const SET_MOVED: Self = Self::Set(|it| it.keys(it.args.iter().skip(3)));
    pub(crate) const SET_SCAN: Self = Self::Set(|it| it.scan(Walk::Elements));
    pub(crate) const SET_SAMPLE: Self = Self::Set(|it| it.sample());
}

pub(super) fn need(hash: &Hash, request: PageRequest<'_>, needs: &mut PageNeeds) {
    if let (Pages::Hash(run), Some(tree)) = (request.pages, hash.view().paged_tree()) {
        run(&mut TableProbe::new(hash, tree, request.args, needs));
    }
}

pub(super) fn need_of_set(set: &Set, request: PageRequest<'_>, needs: &mut PageNeeds) {
    let Some(tree) = set.paged_tree() else {
        return;
    };
    let mut probe = TableProbe::new(set, tree, request.args, needs);
    match request.pages {
        Pages::Set(run) => run(&mut probe),
        _ if request.pop(Group::Set).is_some() => probe.sample(),
        _ if request.reads_members() => set.need_all(probe.needs),
        _ => {}
    }
}

/// For `FIELDS count`, followed by `step` arguments for each field.
pub(crate) fn counted_fields(args: Args<'_>, step: usize) -> impl Iterator<Item = &[u8]> {
    let at = (2..args.len()).find(|&at| is_option(args, at, "fields"));
    let count = at.and_then(|at| usize::try_from(parse::integer(args.get(at + 1)?).ok()?).ok());
    let names = args.iter().skip(at.unwrap_or(0) + 2).step_by(step);
    names.take(count.unwrap_or(0))
}

/// Finds the pages of one request in the tree of a hash, a set, or the members of a sorted set.
pub(crate) struct TableProbe<'a> {
    value: &'a dyn Paged,
    tree: &'a HashTree,
    args: Args<'a>,
    needs: &'a mut PageNeeds,
}

impl<'a> TableProbe<'a> {
    pub(super) fn new(
        value: &'a dyn Paged,
        tree: &'a HashTree,
        args: Args<'a>,
        needs: &'a mut PageNeeds,
    ) -> Self {
        Self {
            value,
            tree,
            args,
            needs,
        }
    }

    pub(super) fn keys<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        for key in keys {
            if !self.tree.need_key(key, self.needs) && self.needs.has_ended() {
                return;
            }
        }
    }

    /// For commands that do not read the values.
    fn heads<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        let tree = self.tree;
        self.keys(keys.filter(|key| !tree.has_summary(key)));
    }

    pub(super) fn scan(&mut self, walk: Walk) {
        if let Ok(cursor) = scan::parse_cursor(self.args.arg(2))
            && let Ok(options) = ScanOptions::parse(self.args, 3, walk)
        {
            self.tree.need_scan(cursor, options.count, self.needs);
        }
    }

    /// Random elements are not known beforehand, but enough of them are in most pages.
    fn sample(&mut self) {
        if let Some(Ok(SampleSize::Different(count) | SampleSize::Repeated(count))) =
            self.args.get(2).map(SampleSize::parse)
            && count >= self.value.page_usage().pages
        {
            self.value.need_all(self.needs);
        }
    }
}

#[cfg(test)]
mod tests;

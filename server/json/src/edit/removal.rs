//! Deleting and clearing values.

use std::ops::Range;

use super::Editor;
use crate::chunk::CHUNK_MIN_BYTES;
use crate::error::Result;
use crate::node::{Kind, Place};
use crate::path::Path;

/// Maximum number of gaps that one change closes, which bounds the text that it copies.
const GAPS_AT_ONCE: usize = 256;

impl Editor<'_> {
    /// Removes the matches other than the root, and returns their number.
    pub fn delete(&mut self, path: &Path<'_>) -> Result<usize> {
        let mut matches = self.outermost(path.select(self.root())?);
        matches.retain(|place| place.depth() > 0);
        self.remove(&matches)?;
        Ok(matches.len())
    }

    /// Empties containers and sets numbers to 0. Returns how many were not so before.
    pub fn clear(&mut self, path: &Path<'_>) -> Result<usize> {
        let matches = self.outermost(path.select(self.root())?);
        self.expect_changes(matches.len());
        let mut count = 0;
        for place in matches.into_iter().rev() {
            self.document.limit_loans();
            let node = self.node(place);
            let cleared: &[u8] = match node.kind() {
                Kind::Array if !node.is_empty() => b"[]",
                Kind::Object if !node.is_empty() => b"{}",
                Kind::Number if node.number().is_some_and(|it| it.to_float() != 0.0) => b"0",
                _ => continue,
            };
            self.replace(place, cleared)?;
            count += 1;
        }
        Ok(count)
    }

    /// Removes values that do not overlap, and are in the order of the text.
    pub(super) fn remove(&mut self, places: &[Place]) -> Result<()> {
        let mut gaps: Vec<Range<usize>> = Vec::new();
        for place in places {
            self.document.limit_loans();
            let end = self.node(*place).span().end;
            match gaps.last_mut() {
                Some(sibling) if sibling.end + 1 == place.start() => sibling.end = end,
                _ => gaps.push(place.start()..end),
            }
        }
        for gap in &mut gaps {
            self.document.limit_loans();
            *gap = self.with_comma(gap.clone());
        }
        self.expect_changes(gaps.len());
        // Otherwise a chunk would be summarised again for each value that it loses.
        let near = gaps.chunk_by(|one, next| next.start - one.end < CHUNK_MIN_BYTES);
        for gaps in near.flat_map(|it| it.chunks(GAPS_AT_ONCE)).rev() {
            let document = self.document.view();
            let between = gaps
                .windows(2)
                .flat_map(|it| document.slices(it[0].end..it[1].start));
            let kept = Vec::from_iter(between).concat();
            self.splice(
                0..document.text_len(),
                gaps[0].start..gaps[gaps.len() - 1].end,
                &kept,
            )?;
        }
        Ok(())
    }

    /// Extends the text of neighbouring elements or members by the comma that goes with them.
    pub(super) fn with_comma(&self, Range { start, end }: Range<usize>) -> Range<usize> {
        let document = self.document.view();
        match (document.byte(start - 1), document.byte(end)) {
            (_, b',') => start..end + 1,
            (b',', _) => start - 1..end,
            _ => start..end,
        }
    }
}

//! The set-up and the exceptions of a page. An entry that no longer fits its page is an error.

use anyhow::{Context, Result, ensure};

use super::steps::{Step, blocks, parse};

/// The nodes that run before the first example.
#[derive(Clone, Copy, Default)]
pub(super) enum Nodes {
    /// None: the examples start their own.
    #[default]
    Own,
    Standalone,
    /// The demo's regions, with one node in each.
    Regions,
}

type Pairs = Vec<(&'static str, &'static str)>;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) nodes: Nodes,
    skipped_blocks: Pairs,
    skipped_lines: Pairs,
    preparations: Pairs,
    varying: Pairs,
    awaited: Vec<&'static str>,
}

impl Plan {
    pub(super) fn own_nodes() -> Self {
        Self::default()
    }

    pub(super) fn standalone() -> Self {
        Self {
            nodes: Nodes::Standalone,
            ..Self::default()
        }
    }

    pub(super) fn regions() -> Self {
        Self {
            nodes: Nodes::Regions,
            ..Self::default()
        }
    }

    /// Leaves out the one block that has this start.
    pub(super) fn skip_block(mut self, start: &'static str, reason: &'static str) -> Self {
        self.skipped_blocks.push((start, reason));
        self
    }

    /// Leaves out the one command that has this start.
    pub(super) fn skip_line(mut self, start: &'static str, reason: &'static str) -> Self {
        self.skipped_lines.push((start, reason));
        self
    }

    /// Runs a block before the one command that has this start.
    pub(super) fn before(mut self, start: &'static str, block: &'static str) -> Self {
        self.preparations.push((start, block));
        self
    }

    /// Reads a sample value of the page as a pattern with placeholders.
    pub(super) fn varies(mut self, sample: &'static str, pattern: &'static str) -> Self {
        self.varying.push((sample, pattern));
        self
    }

    /// Repeats the steps whose command or reply has this text until they get their reply. This is
    /// for what is only promised eventually.
    pub(super) fn awaits(mut self, text: &'static str) -> Self {
        self.awaited.push(text);
        self
    }

    pub(super) fn is_awaited(&self, step: &Step) -> bool {
        let mut texts = self.awaited.iter();
        texts.any(|&text| step.command.contains(text) || step.reply.contains(text))
    }

    /// All that is to be run for a page.
    pub(super) fn steps(&self, page: &str) -> Result<Vec<Step>> {
        let mut page = page.to_owned();
        for &text in &self.awaited {
            ensure!(page.contains(text), "the page lacks {text:?}");
        }
        for &(sample, pattern) in &self.varying {
            ensure!(page.contains(sample), "the page lacks {sample:?}");
            page = page.replace(sample, pattern);
        }
        let mut blocks = blocks(&page);
        for &(start, reason) in &self.skipped_blocks {
            let at = only(blocks.iter().copied(), start);
            blocks.remove(at.with_context(|| format!("the block that {reason}"))?);
        }
        let mut steps: Vec<Step> = blocks.into_iter().flat_map(parse).collect();
        for &(start, reason) in &self.skipped_lines {
            let at = only(steps.iter().map(|step| step.command.as_str()), start);
            steps.remove(at.with_context(|| format!("the command that {reason}"))?);
        }
        for &(start, block) in &self.preparations {
            let at = only(steps.iter().map(|step| step.command.as_str()), start)?;
            steps.splice(at..at, parse(block));
        }
        Ok(steps)
    }
}

/// The position of the only text with this start, so that no entry also covers a new example.
fn only<'a>(texts: impl Iterator<Item = &'a str>, start: &str) -> Result<usize> {
    let found: Vec<_> = texts
        .enumerate()
        .filter(|(_, it)| it.starts_with(start))
        .collect();
    ensure!(
        found.len() == 1,
        "{} examples begin with {start:?}",
        found.len()
    );
    Ok(found[0].0)
}

#[test]
fn a_reason_covers_exactly_one_block() {
    let plan = Plan::own_nodes().skip_block("key", "is a table");
    let fits = |count: usize| plan.steps(&"```\nkey\n```\n".repeat(count)).is_ok();
    assert_eq!([0, 1, 2].map(fits), [false, true, false]);
}

//! What the rounds so far have covered: time, pairs of features, and marked states.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bailiwick_runtime::rare::MARKS;

use super::faults::FAULTS;
use super::features::ON_REQUEST;
use super::gaps::Gaps;
use super::{Scenario, Summary};

/// Returns the marked states that the nodes of a run have reached. Release builds report none.
pub(super) fn reached_marks(directory: &Path) -> Result<BTreeSet<String>> {
    Ok(read_if_present(&directory.join("marks"))?
        .lines()
        .map(str::to_owned)
        .collect())
}

/// A file with a line for each round. Several programs may add to it at once.
pub struct Ledger {
    directory: PathBuf,
}

/// A line of the ledger. One that has failed has neither features nor marks.
struct Round<'l> {
    has_passed: bool,
    time: Duration,
    features: BTreeSet<&'l str>,
    marks: BTreeSet<&'l str>,
}

impl Ledger {
    /// The ledger of a directory, which need not exist yet.
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
        }
    }

    /// Adds a round, which has a summary if it has passed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add(
        &self,
        scenario: &Scenario,
        time: Duration,
        summary: Option<&Summary>,
    ) -> Result<()> {
        let (mut outcome, mut features, mut marks) = ("failed", Vec::new(), Vec::new());
        if let Some(summary) = summary {
            let took_effect = |name: &&str| {
                summary.faults.contains_key(name) || FAULTS.iter().all(|it| it.name != *name)
            };
            outcome = "passed";
            features.extend(scenario.features.iter().copied().filter(took_effect));
            marks.extend(summary.marks.iter().map(String::as_str));
        }
        let (features, marks) = (features.join(";"), marks.join(";"));
        let line = format!(
            "{outcome}\t{}\t{features}\t{marks}\t{}\n",
            time.as_millis(),
            scenario.arguments()
        );
        fs::create_dir_all(&self.directory)?;
        // A single write in append mode does not mix with those of other programs.
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.path())?;
        Ok(file.write_all(line.as_bytes())?)
    }

    /// Describes the time of all rounds, and what those that passed have not covered.
    ///
    /// # Errors
    /// The file cannot be read, or is malformed.
    pub fn report(&self) -> Result<String> {
        let text = read_if_present(&self.path())?;
        let rounds = parse_rounds(&text)?;
        Ok([
            describe_time(&rounds),
            describe_pairs(&rounds),
            describe_marks(&rounds),
        ]
        .join("\n"))
    }

    /// Returns what the rounds that passed have not covered.
    ///
    /// # Errors
    /// The file cannot be read, or is malformed.
    pub fn gaps(&self) -> Result<Gaps> {
        let text = read_if_present(&self.path())?;
        let rounds = parse_rounds(&text)?;
        Ok(Gaps::new(&missing_pairs(&rounds), missing_marks(&rounds)))
    }

    fn path(&self) -> PathBuf {
        self.directory.join("ledger")
    }
}

impl<'l> Round<'l> {
    fn parse(line: &'l str) -> Option<Self> {
        let mut fields = line.split('\t');
        Some(Self {
            has_passed: fields.next()? == "passed",
            time: Duration::from_millis(fields.next()?.parse().ok()?),
            features: fields.next()?.split_terminator(';').collect(),
            marks: fields.next()?.split_terminator(';').collect(),
        })
    }
}

fn parse_rounds(text: &str) -> Result<Vec<Round<'_>>> {
    // Another program may be writing the last line.
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    let parse =
        |line| Round::parse(line).with_context(|| format!("malformed line in the ledger: {line}"));
    lines.map(parse).collect()
}

fn missing_pairs(rounds: &[Round<'_>]) -> Vec<(&'static str, &'static str)> {
    let mut pairs = Scenario::possible_pairs();
    for Round { features, .. } in rounds {
        pairs.retain(|(one, other)| !(features.contains(one) && features.contains(other)));
    }
    pairs
}

fn missing_marks(rounds: &[Round<'_>]) -> Vec<&'static str> {
    let mut marks = MARKS.to_vec();
    marks.retain(|mark| !rounds.iter().any(|it| it.marks.contains(mark)));
    marks
}

fn describe_time(rounds: &[Round<'_>]) -> String {
    let minutes =
        |rounds: &[Round<'_>]| rounds.iter().map(|it| it.time).sum::<Duration>().as_secs() / 60;
    let failed = rounds.iter().filter(|it| !it.has_passed).count();
    let clean = rounds
        .rsplit(|it| !it.has_passed)
        .next()
        .unwrap_or_default();
    format!(
        "rounds: {}, of which {failed} failed\ntime: {} min, the last {} min without a failure",
        rounds.len(),
        minutes(rounds),
        minutes(clean)
    )
}

fn describe_pairs(rounds: &[Round<'_>]) -> String {
    let (possible, missing) = (Scenario::possible_pairs().len(), missing_pairs(rounds));
    let mut lines = String::new();
    for pairs in missing.chunk_by(|one, next| one.0 == next.0) {
        let others = Vec::from_iter(pairs.iter().map(|it| it.1));
        lines += &format!("\n  {} never met: {}", pairs[0].0, others.join(" "));
    }
    for name in ON_REQUEST {
        let count = rounds
            .iter()
            .filter(|it| it.features.contains(name))
            .count();
        lines += &format!("\n  {name} is only drawn on request; passed rounds: {count}");
    }
    format!(
        "pairs that have met: {}{lines}",
        share(possible - missing.len(), possible)
    )
}

fn describe_marks(rounds: &[Round<'_>]) -> String {
    let missing = missing_marks(rounds).into_iter();
    let lines = Vec::from_iter(missing.map(|it| format!("\n  never reached: {it}")));
    format!(
        "marks reached: {}{}",
        share(MARKS.len() - lines.len(), MARKS.len()),
        lines.concat()
    )
}

/// Rounds down, so that 100 % means all.
fn share(part: usize, whole: usize) -> String {
    format!("{part} of {whole} ({} %)", 100 * part / whole.max(1))
}

fn read_if_present(path: &Path) -> Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        result => result.with_context(|| format!("reading {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::Selection;

    #[test]
    fn only_passed_rounds_and_faults_that_took_effect_count() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::in_directory(directory.path());
        let with = ["three-nodes", "cold", "kill-leader", "churn"]
            .map(str::to_owned)
            .to_vec();
        let selection = Selection {
            with,
            is_exact: true,
            ..Selection::default()
        };
        let scenario = Scenario::draw(0, &selection, Duration::ZERO).unwrap();
        let add = |summary: Option<&Summary>, expected: &[&str]| {
            ledger
                .add(&scenario, Duration::from_secs(60), summary)
                .unwrap();
            let report = ledger.report().unwrap();
            assert!(
                expected.iter().all(|it| report.contains(it)),
                "{expected:?}: {report}"
            );
        };
        let mut summary = Summary::default();
        add(None, &["have met: 0 of", "reached: 0 of", MARKS[0]]);
        add(Some(&summary), &["have met: 1 of", "2 min, the last 1 min"]);
        summary.faults.insert("kill-leader", 1);
        summary
            .marks
            .extend([MARKS[0], "no longer a mark"].map(str::to_owned));
        add(Some(&summary), &["have met: 3 of", "reached: 1 of"]);
        add(None, &["of which 2 failed", "4 min, the last 0 min"]);
    }
}

//! Bailiwick and Redis side by side: the same random commands must give the same replies.
//!
//! A seed makes a sequence of [`Step`]s over two connections (`generate`). Each step is sent to
//! both servers and the replies are compared byte for byte; where they may differ, `rules` says by
//! how much and why. At the end the whole keyspaces are compared. A sequence with a difference is
//! reduced to a shorter one that still shows it ([`minimise`]); its seed reproduces it.
//!
//! *Joined* steps are sent in one write, so that reads behind writes in the same batch are tested,
//! too. The same sequences go each of the `ways` that a command can take.
//!
//! `pushes` compares other sequences, with client tracking, pub/sub and server commands.

mod confined;
mod generate;
mod pair;
mod pushes;
mod rules;
mod ways;

use std::fmt;

use anyhow::{Context, Result};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_state_machine::commands::lookup;

pub(crate) use confined::Confined;
pub use generate::{DATABASES, sequence};
pub use pair::Pair;
pub(crate) use pair::Referee;
pub use pushes::run_push_seed;
pub use ways::{WAYS, Way};

/// Number of connections in a sequence.
pub const CONNECTIONS: usize = 2;

/// Maximum number of shortened sequences that are tried.
const MINIMISE_TRIALS: usize = 600;

/// One command of a sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Number of its connection.
    pub connection: usize,
    /// The command and its arguments.
    pub words: Vec<Vec<u8>>,
    /// True if it is sent in one write with the next step, provided that is on the same connection.
    pub joined: bool,
    /// Pause after the step, so that short expiries pass on both servers.
    pub pause_ms: u64,
}

impl Step {
    fn new(connection: usize, words: &[&str]) -> Self {
        Self {
            connection,
            words: words.iter().map(|word| word.as_bytes().to_vec()).collect(),
            joined: false,
            pause_ms: 0,
        }
    }

    fn is(&self, command: &str) -> bool {
        self.words[0].eq_ignore_ascii_case(command.as_bytes())
    }

    fn has(&self, word: &str) -> bool {
        self.words
            .iter()
            .any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// The indexes of the words that are keys, or patterns of keys.
    fn key_places(&self) -> Vec<usize> {
        let request = RequestBuf::of(self.words.iter().map(Vec::as_slice));
        let Ok(command) = lookup(request.get(0)) else {
            return Vec::new();
        };
        let mut places: Vec<usize> = command.keys.indexes(request.get(0)).collect();
        let before_patterns: &[&str] = match command.name {
            "keys" => &["KEYS"],
            "scan" => &["MATCH"],
            "sort" | "sort_ro" => &["BY", "GET"],
            _ => &[],
        };
        for (at, pair) in self.words.windows(2).enumerate() {
            let is = |word: &&str| pair[0].eq_ignore_ascii_case(word.as_bytes());
            if before_patterns.iter().any(is) && pair[1] != b"#" {
                places.push(at + 1);
            }
        }
        places
    }

    /// The commands of a step that is a whole pipeline.
    fn commands(&self) -> impl Iterator<Item = &[Vec<u8>]> {
        self.words
            .split(|it| it == b";")
            .filter(|it| !it.is_empty())
    }
}

fn letter_of(connection: usize) -> char {
    char::from(b'a' + connection as u8)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}>", letter_of(self.connection))?;
        for word in &self.words {
            let plain = !word.is_empty() && word.iter().all(u8::is_ascii_graphic);
            match (plain, word.len()) {
                (true, 0..=80) => write!(f, " {}", word.escape_ascii())?,
                (_, 0..=200) => write!(f, " \"{}\"", word.escape_ascii())?,
                (_, length) => write!(
                    f,
                    " ({length} bytes of \"{}\"...)",
                    word[..8].escape_ascii()
                )?,
            }
        }
        if self.joined {
            write!(f, "   (sent with the next)")?;
        }
        if self.pause_ms > 0 {
            write!(f, "   (then a pause of {} ms)", self.pause_ms)?;
        }
        Ok(())
    }
}

/// A disagreement between the servers.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The step, or a request about the keyspace after all steps.
    pub step: Step,
    /// Bailiwick's reply.
    pub ours: Vec<u8>,
    /// Redis's reply.
    pub theirs: Vec<u8>,
}

impl Difference {
    /// Whether Bailiwick aborted a transaction that Redis executed, which costs the client a retry.
    fn is_retry(&self) -> bool {
        let is_null = self.ours == b"*-1\r\n" || self.ours == b"_\r\n";
        let is_run = self.theirs.starts_with(b"*") && self.theirs != b"*-1\r\n";
        self.step.is("EXEC") && is_null && is_run
    }

    /// The command and the start of both replies, which are the same for differences with the same
    /// cause.
    #[must_use]
    pub fn signature(&self) -> String {
        let start = |reply: &[u8]| {
            let is_error = reply.first() == Some(&b'-');
            reply[..reply.len().min(if is_error { 40 } else { 1 })]
                .escape_ascii()
                .to_string()
        };
        let name = self.step.words[0].to_ascii_uppercase();
        format!(
            "{} {} {}",
            name.escape_ascii(),
            start(&self.ours),
            start(&self.theirs)
        )
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |reply: &[u8]| reply[..reply.len().min(1000)].escape_ascii().to_string();
        writeln!(f, "  {}", self.step)?;
        writeln!(f, "    Redis:     {}", shown(&self.theirs))?;
        write!(f, "    Bailiwick: {}", shown(&self.ours))
    }
}

/// Removes steps as long as the servers still differ.
///
/// # Errors
/// A connection broke.
pub fn minimise(
    steps: &[Step],
    found: Difference,
    run: impl Fn(&[Step]) -> Result<Option<Difference>>,
) -> Result<(Vec<Step>, Difference)> {
    let mut steps = steps.to_vec();
    let mut found = found;
    let mut chunk = steps.len().div_ceil(2);
    let mut trials = 0;
    while chunk > 0 && trials < MINIMISE_TRIALS {
        let mut at = 0;
        let mut shortened = false;
        while at < steps.len() && trials < MINIMISE_TRIALS {
            let mut shorter = steps.clone();
            shorter.drain(at..(at + chunk).min(steps.len()));
            trials += 1;
            match run(&shorter)? {
                Some(difference) => {
                    (steps, found, shortened) = (shorter, difference, true);
                }
                None => at += chunk,
            }
        }
        if !shortened || chunk > 1 {
            chunk /= 2;
        }
    }
    Ok((steps, found))
}

/// Runs the sequence of a seed in one protocol version. A difference is returned as text, with all
/// details needed to investigate it.
///
/// # Errors
/// A connection broke.
pub fn run_seed(
    pair: &Pair,
    seed: u64,
    count: usize,
    protocol: Protocol,
) -> Result<Option<(String, String)>> {
    let run = format!(
        "way {}, seed {seed}, {count} steps, {protocol:?}",
        pair.way.name
    );
    let steps = pair.adapt(sequence(seed, count));
    let Some(found) = pair.run(protocol, &steps).context(run.clone())? else {
        return Ok(None);
    };
    // Once in several thousand times, the creation of another key looks like that of a watched one.
    // Which keys collide depends on the node's hash seed: on another node it does not happen.
    if found.is_retry() && Pair::start(pair.way)?.run(protocol, &steps)?.is_none() {
        return Ok(None);
    }
    // The difference comes first: logs are cut, and one that depends on timing does not come again.
    let mut text = format!("{run}: the servers differ at\n{found}\n");
    let (shorter, found) =
        minimise(&steps, found, |steps| pair.run(protocol, steps)).context(text.clone())?;
    // SETBIT converts a short string to the form that is edited in place, even if the bit was set
    // already. WATCH considers that a change, and Redis does not.
    if found.is_retry() && shorter.iter().any(|step| step.is("SETBIT")) {
        return Ok(None);
    }
    text.push_str(&describe_shorter(&steps, &shorter, &found));
    Ok(Some((found.signature(), text)))
}

fn describe_shorter(steps: &[Step], shorter: &[Step], found: &Difference) -> String {
    let mut text = String::new();
    if shorter.len() < steps.len() {
        text.push_str(&format!("a shorter sequence differs at\n{found}\nafter\n"));
    } else {
        text.push_str("no shorter sequence differs, so it may depend on timing; the steps are\n");
    }
    for step in shorter {
        text.push_str(&format!("  {step}\n"));
    }
    text
}

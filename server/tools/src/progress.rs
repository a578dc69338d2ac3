//! The progress display of a run: a bar on a terminal, otherwise an occasional line.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// Interval between updates of the bar.
const BAR_EVERY: Duration = Duration::from_millis(200);

/// Interval between lines if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Width of the bar, in columns.
const BAR_COLUMNS: usize = 30;

/// The state of a run, shown on standard error.
pub(crate) struct Progress {
    verb: &'static str,
    started: Instant,
    /// Start of the action that `verb` names.
    began: Instant,
    shown: Instant,
    is_terminal: bool,
    has_bar: bool,
}

impl Progress {
    /// Starts the display; `verb` names the action, as in `imported`.
    pub(crate) fn start(verb: &'static str) -> Self {
        let now = Instant::now();
        Self {
            verb,
            started: now,
            began: now,
            shown: now,
            is_terminal: io::stderr().is_terminal(),
            has_bar: false,
        }
    }

    /// Goes on with another action, whose counts begin at 0.
    pub(super) fn begin(&mut self, verb: &'static str) {
        (self.verb, self.began) = (verb, Instant::now());
    }

    /// Updates the display if it is due: the number of keys and bytes, and the completed part of
    /// the whole, if that is known.
    pub(crate) fn show(&mut self, keys: u64, bytes: u64, part: Option<f64>) {
        if self.is_due() {
            self.show_text(&self.line(keys, bytes, part));
        }
    }

    fn is_due(&self) -> bool {
        let every = if self.is_terminal {
            BAR_EVERY
        } else {
            LINE_EVERY
        };
        self.shown.elapsed() >= every
    }

    /// Like [`Progress::show`], for a step that is not measured in keys.
    pub(crate) fn show_text(&mut self, line: &str) {
        if !self.is_due() {
            return;
        }
        self.shown = Instant::now();
        let mut error = io::stderr().lock();
        // If the output is closed, the run goes on.
        let _ = if self.is_terminal {
            self.has_bar = true;
            write!(error, "\r\x1b[K{line}").and_then(|()| error.flush())
        } else {
            writeln!(error, "{line}")
        };
    }

    /// Writes a separate line, above the bar if there is one.
    pub(crate) fn say(&mut self, line: &str) {
        self.clear();
        let _ = writeln!(io::stderr().lock(), "{line}");
    }

    /// Returns the time since the start.
    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Removes the bar.
    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.has_bar) {
            let _ = write!(io::stderr().lock(), "\r\x1b[K");
        }
    }

    fn line(&self, keys: u64, bytes: u64, part: Option<f64>) -> String {
        let seconds = self.began.elapsed().as_secs_f64().max(0.001);
        let mut line = String::new();
        if let Some(part) = part.filter(|_| self.is_terminal) {
            let full = (part * BAR_COLUMNS as f64) as usize;
            let (full, empty) = (
                "#".repeat(full),
                ".".repeat(BAR_COLUMNS - full.min(BAR_COLUMNS)),
            );
            let _ = write!(line, "[{full}{empty}] ");
        }
        if let Some(part) = part {
            let _ = write!(line, "{:.0}%, ", 100.0 * part);
        }
        if keys > 0 {
            let _ = write!(line, "{keys} keys {}, ", self.verb);
        }
        let _ = write!(
            line,
            "{} at {}/s",
            size(bytes as f64),
            size(bytes as f64 / seconds)
        );
        line
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Formats a number of bytes in readable form.
pub(super) fn size(bytes: f64) -> String {
    const UNITS: [&str; 4] = ["bytes", "KiB", "MiB", "GiB"];
    let mut unit = 0;
    let mut number = bytes;
    while number >= 1024.0 && unit + 1 < UNITS.len() {
        number /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(unit > 0);
    format!("{number:.decimals$} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_what_is_known_and_a_bar_only_in_a_terminal() {
        let mut progress = Progress::start("read");
        progress.is_terminal = false;
        assert!(progress.line(0, 5, None).starts_with("5 bytes at "));
        progress.begin("sent");
        let line = progress.line(7, 2048, Some(0.5));
        assert!(line.starts_with("50%, 7 keys sent, 2.0 KiB at "), "{line}");
        progress.shown -= LINE_EVERY;
        let before = progress.shown;
        progress.show_text("");
        assert!(progress.shown > before && !progress.has_bar);
        progress.is_terminal = true;
        assert!(progress.line(7, 0, Some(0.1)).starts_with("[###."));
    }

    #[test]
    fn sizes_have_a_unit_that_fits() {
        assert_eq!(size(0.0), "0 bytes");
        assert_eq!(size(1023.0), "1023 bytes");
        assert_eq!(size(1536.0), "1.5 KiB");
        assert_eq!(size(3.0 * 1024.0 * 1024.0 * 1024.0 * 1024.0), "3072.0 GiB");
    }
}

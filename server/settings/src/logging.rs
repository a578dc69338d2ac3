//! The node's log: lines or JSON on standard error or in a file, through `tracing`.
//!
//! [`start`] installs it once. The [`Logging`] that it returns changes the level while the node
//! runs, and reopens the file after log rotation. A thread of its own writes the lines (`queue`), so
//! an output that blocks or fails does not stop the node.
//!
//! **Every line has the same form**: time, level, message, and then fields as `name=value`. Texts
//! are in quotes; numbers, `true` and `false` are not. A group is in the field `group`, another
//! node in `peer`, a client in `client`, all written as commands show them. Control characters
//! are escaped, so that no text of a client can begin a line or steer a terminal.

mod queue;

use std::borrow::Cow;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use arc_swap::ArcSwap;
use bailiwick_runtime::threads;
use tracing::Level;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{Layer, Registry, reload};

use crate::config::{LogFormat, LogLevel, Settings};
use queue::LineQueue;

/// Maximum wait for an operation on the output that bypasses the queue.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: LazyLock<LineQueue> = LazyLock::new(LineQueue::default);

/// The running log.
#[derive(Clone)]
pub struct Logging {
    level: reload::Handle<LevelFilter, Registry>,
    output: Output,
}

/// The log could not be installed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The process already has a log.
    #[error("the log is already set up: {0}")]
    AlreadyStarted(#[from] TryInitError),
    /// The file cannot be written to.
    #[error("logfile {path:?}: {source}")]
    File { path: PathBuf, source: io::Error },
}

/// Sets up the log for the process.
///
/// # Errors
/// It is already set up, or its file cannot be opened.
pub fn start(settings: &Settings) -> Result<Logging, LoggingError> {
    let output = Output::open(Path::new(&settings.logfile))?;
    let (subscriber, mut logging) = build(settings, || QueueWriter);
    logging.output = output.clone();
    subscriber.try_init()?;
    threads::spawn_early("logging", || QUEUE.write_to(output));
    extern "C" fn at_exit() {
        flush();
    }
    // SAFETY: the function only uses a static that is never dropped.
    unsafe { libc::atexit(at_exit) };
    bailiwick_group::restart_hook::set(flush);
    Ok(logging)
}

/// Waits a bounded time until the lines so far are written. This is automatic when the process exits
/// or restarts itself, but not when it aborts.
pub fn flush() {
    QUEUE.flush();
}

/// The number of lines that were lost because the output was blocked or has failed.
#[must_use]
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// Prints a line on standard error after those of the log, unless that is blocked.
pub fn print_last_line(line: String) {
    flush();
    let _ = with_timeout(move || writeln!(io::stderr(), "{line}"));
}

/// Runs an operation that may block permanently, and leaves it behind if it does.
fn with_timeout(
    operation: impl FnOnce() -> io::Result<()> + Clone + Send + 'static,
) -> io::Result<()> {
    let ((sender, result), copy) = (mpsc::channel(), operation.clone());
    match threads::spawn("log-output", move || drop(sender.send(copy()))) {
        Ok(_) => result
            .recv_timeout(OUTPUT_TIMEOUT)
            .map_err(|_| io::ErrorKind::TimedOut)?,
        // The lack of threads may be the very error that is to be printed.
        Err(_) => operation(),
    }
}

impl Logging {
    /// Changes the minimum level that is logged.
    pub fn set_level(&self, level: LogLevel) {
        // This fails only if the subscriber is gone, and then nothing is logged at any level.
        let _ = self.level.reload(filter(level));
    }

    /// Returns the current level.
    #[must_use]
    pub fn level(&self) -> Option<Level> {
        self.level.clone_current().and_then(LevelFilter::into_level)
    }

    /// Reopens the log's file by name, which may refer to another file by now; false if the log has
    /// none. If that fails, the old file stays in use.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn reopen(&self) -> Result<bool, LoggingError> {
        let Output::File(path, file) = &self.output else {
            return Ok(false);
        };
        let (name, file) = (path.clone(), file.clone());
        with_timeout(move || open(&name).map(|opened| file.store(Arc::new(opened))))
            .map_err(|source| unusable(path, source))?;
        Ok(true)
    }

    /// Creates a log for the current thread alone, which writes to `writer`; it ends with the
    /// guard.
    #[must_use]
    pub fn scoped<W>(settings: &Settings, writer: W) -> (Self, DefaultGuard)
    where
        W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
    {
        let (subscriber, logging) = build(settings, writer);
        (logging, subscriber.set_default())
    }
}

impl fmt::Debug for Logging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logging")
            .field("level", &self.level())
            .finish()
    }
}

/// Destination of log lines.
#[derive(Clone)]
enum Output {
    StandardError,
    File(Arc<PathBuf>, Arc<ArcSwap<File>>),
}

impl Output {
    fn open(path: &Path) -> Result<Self, LoggingError> {
        if path.as_os_str().is_empty() {
            return Ok(Self::StandardError);
        }
        let file = open(path).map_err(|source| unusable(path, source))?;
        let file = Arc::new(ArcSwap::from_pointee(file));
        Ok(Self::File(Arc::new(path.to_owned()), file))
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

fn unusable(path: &Path, source: io::Error) -> LoggingError {
    let path = path.to_owned();
    LoggingError::File { path, source }
}

/// Takes lines from `tracing`, which writes each with one call.
struct QueueWriter;

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::StandardError => io::stderr().write(bytes),
            Self::File(_, file) => file.load_full().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn build<W>(settings: &Settings, writer: W) -> (impl SubscriberInitExt, Logging)
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let (level, handle) = reload::Layer::new(filter(settings.log_level));
    // Otherwise a failed write would be reported on standard error, and would end the process if
    // that is gone as well, as with a closed terminal.
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .log_internal_errors(false);
    let layer = match settings.log_format {
        // Colours are for terminals, but the text also goes into files and journals.
        LogFormat::Text => layer
            .with_ansi(false)
            .with_target(false)
            .fmt_fields(debug_fn(write_field).delimited(" "))
            .boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    // The client for S3 reports each of its retries. The backup logs their failure once.
    let quiet = Targets::new().with_default(LevelFilter::TRACE);
    let quiet = quiet.with_target("object_store", LevelFilter::WARN);
    // The level filter is outermost, so that lines below the level are not even formatted.
    let subscriber = Registry::default().with(level).with(quiet).with(layer);
    let logging = Logging {
        level: handle,
        output: Output::StandardError,
    };
    (subscriber, logging)
}

/// Whether a character could end a line, or steer a terminal.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A text with such characters escaped, as `\n` or `\u{1b}`.
#[must_use]
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_control(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped.into()
}

/// Writes a field in the standard form, whatever form the caller has chosen. The field `to_paste`
/// has a command for the operator, which gets a line of its own.
fn write_field(out: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let text = format!("{value:?}");
    match field.name() {
        "message" => return out.write_str(&escape_controls(&text)),
        "to_paste" => return write!(out, "\n{}", escape_controls(&text)),
        _ => {}
    }
    let is_number =
        text.ends_with(|last: char| last.is_ascii_digit()) && text.parse::<f64>().is_ok();
    let is_bare = is_number || text == "true" || text == "false";
    let is_quoted = text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    if is_bare || is_quoted && is_one_text(&text[1..text.len() - 1]) {
        write!(out, "{field}={text}")
    } else {
        write!(out, "{field}={text:?}")
    }
}

/// Whether a text can stand between quotes as it is.
fn is_one_text(text: &str) -> bool {
    let mut is_escaped = false;
    let is_fit = text.chars().all(|character| {
        let ends = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        !ends && !is_control(character)
    });
    is_fit && !is_escaped
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Memory(Arc<Mutex<Vec<u8>>>);

    impl Write for Memory {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(settings: &Settings, f: impl FnOnce(&Logging)) -> String {
        let memory = Memory::default();
        let copy = memory.clone();
        let (logging, guard) = Logging::scoped(settings, move || copy.clone());
        f(&logging);
        drop(guard);
        let bytes = memory.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn the_level_changes_while_the_log_runs() {
        let text = logged(&Settings::default(), |logging| {
            tracing::debug!("one");
            logging.set_level(LogLevel::Debug);
            tracing::debug!("two");
            logging.set_level(LogLevel::Error);
            tracing::warn!("three");
            assert_eq!(logging.level(), Some(Level::ERROR));
        });
        assert!(text.contains("two"), "{text}");
        assert!(!text.contains("one") && !text.contains("three"), "{text}");
    }

    #[test]
    fn text_lines_begin_with_a_timestamp_and_bear_fields() {
        let text = logged(&Settings::default(), |_| {
            tracing::info!(port = 6379, "listening")
        });
        assert!(
            text.starts_with("20") && text.contains("listening port=6379"),
            "{text}"
        );
    }

    #[test]
    fn texts_stand_in_quotes_and_numbers_do_not_whatever_the_line_says() {
        let text = logged(&Settings::default(), |_| {
            let path = Path::new("/a b");
            tracing::info!(word = "x", path = %path.display(), list = ?[1, 2], on = true, n = 3u8, "so");
        });
        let expected = r#"so word="x" path="/a b" list="[1, 2]" on=true n=3"#;
        assert!(text.trim_end().ends_with(expected), "{text}");
    }

    #[test]
    fn no_text_begins_a_line_or_a_field() {
        let text = logged(&Settings::default(), |_| {
            let (line, field) = ("\"a\n\x1b\u{2028}\"", "\"a\" forged=\"b\"");
            tracing::info!(a = line, b = %line, c = %field, "{line}");
        });
        assert!(!text.trim_end().contains(is_control), "{text:?}");
        assert!(!text.contains("forged=\""), "{text}");
    }

    #[test]
    fn a_file_that_was_moved_away_is_begun_anew() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let mut output = Output::open(&path).unwrap();
        let (_, logging) = build(&Settings::default(), io::sink);
        let logging = Logging {
            output: output.clone(),
            ..logging
        };
        output.write_all(b"one").unwrap();
        std::fs::rename(&path, directory.path().join("log.1")).unwrap();
        assert!(logging.reopen().unwrap());
        output.write_all(b"two").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
    }

    #[test]
    fn json_lines_are_one_object_each() {
        let settings = Settings {
            log_format: LogFormat::Json,
            ..Settings::default()
        };
        let text = logged(&settings, |_| tracing::warn!(bytes = 3, "low"));
        let line = text.trim_end();
        assert!(
            line.starts_with('{') && line.ends_with('}') && !line.contains('\n'),
            "{line}"
        );
        assert!(
            line.contains("\"message\":\"low\"") && line.contains("\"bytes\":3"),
            "{line}"
        );
    }
}

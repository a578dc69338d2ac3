//! The `bailiwick` binary.

mod allocator;
#[cfg(debug_assertions)]
mod test_hooks;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use bailiwick::daemon::Daemon;
use bailiwick::status_command::{self, Verdict};
use bailiwick::{demo, operator_tools, run};
use bailiwick_runtime::{threads, wait};
use bailiwick_settings::config::{self, ConfigError, Startup};
use bailiwick_settings::logging;
use bailiwick_tools::{self as tools, Completion};

/// Small allocations and releases make up much of a write. The system's allocator is slower at them
/// and packs them less tightly.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Exit code for a configuration that is refused.
const EXIT_CONFIGURATION: u8 = 2;

/// Exit code of an import or export that left something out.
const EXIT_PARTIAL: u8 = 3;

/// Exit codes of `bailiwick status`.
const EXIT_DEGRADED: u8 = 3;
const EXIT_OUTAGE: u8 = 4;

/// Maximum time for the last log lines and the message of a panic.
const PANIC_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    abort_on_panic();
    match config::load(std::env::args_os()) {
        Ok(Startup::Run(settings)) => start(settings),
        Ok(Startup::Demo(args)) => match demo::run(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("bailiwick demo: {error}");
                // Nodes that did start end with the process.
                std::process::exit(1);
            }
        },
        Ok(Startup::Init(args)) => report("init", tools::init(&args)),
        Ok(Startup::Import(args)) => report("import", tools::import(&args)),
        Ok(Startup::Follow(args)) => report("follow", tools::follow(&args)),
        Ok(Startup::Compare(args)) => report("compare", tools::compare(&args)),
        Ok(Startup::Export(args)) => report("export", tools::export(&args)),
        Ok(Startup::Backup(args)) => report("backup", tools::backup(&args)),
        Ok(Startup::Restore(args)) => report("restore", tools::restore(&args)),
        Ok(Startup::Rotate(args)) => report("rotate", tools::rotate(&args)),
        Ok(Startup::Events(args)) => report("events", operator_tools::events(&args)),
        Ok(Startup::Top(args)) => report("top", operator_tools::top(&args)),
        Ok(Startup::Stop(args)) => report("stop", operator_tools::stop(&args)),
        Ok(Startup::Status(args)) => match status_command::run(&args) {
            Ok(Verdict::Healthy) => ExitCode::SUCCESS,
            Ok(Verdict::Degraded) => ExitCode::from(EXIT_DEGRADED),
            Ok(Verdict::Outage) => ExitCode::from(EXIT_OUTAGE),
            Err(error) => {
                eprintln!("bailiwick status: {error}");
                ExitCode::FAILURE
            }
        },
        Ok(Startup::Print(text)) => {
            // A reader that closes the pipe early, such as `head`, is not a failure.
            let _ = io::stdout().write_all(text.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("bailiwick: {error}");
            match error {
                ConfigError::Unresolved { .. } => ExitCode::FAILURE,
                _ => ExitCode::from(EXIT_CONFIGURATION),
            }
        }
    }
}

/// Ends the process when any thread panics, in every profile: a node with a broken invariant must not
/// go on serving.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // A blocked standard error must not keep the process alive.
        let _ = threads::spawn("abort", || {
            wait::throttle(PANIC_REPORT_TIMEOUT);
            std::process::abort();
        });
        logging::flush();
        report(panic);
        std::process::abort();
    }));
}

fn report(command: &str, outcome: anyhow::Result<Completion>) -> ExitCode {
    match outcome {
        Ok(Completion::Whole) => ExitCode::SUCCESS,
        Ok(Completion::Partial) => ExitCode::from(EXIT_PARTIAL),
        Err(error) => {
            eprintln!("bailiwick {command}: {}", tools::describe(&error));
            ExitCode::FAILURE
        }
    }
}

fn start(settings: config::Store) -> ExitCode {
    #[cfg(debug_assertions)]
    if let Err(error) = test_hooks::enable() {
        eprintln!("bailiwick: {error:#}");
        return ExitCode::from(EXIT_CONFIGURATION);
    }
    // SAFETY: reading the configuration has started no thread.
    let daemon = match unsafe { Daemon::start(&settings.load()) } {
        Ok(daemon) => daemon,
        Err(error) => {
            eprintln!("bailiwick: {error}");
            return ExitCode::FAILURE;
        }
    };
    let has_logfile = !settings.load().logfile.is_empty();
    let logging = match logging::start(&settings.load()) {
        Ok(logging) => logging,
        Err(error) => {
            eprintln!("bailiwick: {error}");
            return ExitCode::FAILURE;
        }
    };
    match run::run(settings, logging, daemon) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            logging::print_last_line(format!("bailiwick: {error}"));
            if has_logfile {
                // A daemon may have left its terminal by now.
                tracing::error!(%error, "the node cannot start");
            }
            // Other threads may still be busy; the process ends regardless.
            std::process::exit(match error.is_configuration() {
                true => EXIT_CONFIGURATION.into(),
                false => 1,
            });
        }
    }
}

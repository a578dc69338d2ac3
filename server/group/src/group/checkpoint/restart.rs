//! Starts the process anew, when the state in its memory is no longer valid.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

static START_DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Remembers the working directory for a restart. Call it before changing that: relative paths in
/// the arguments would otherwise name other files the second time.
pub fn keep_start_directory() {
    if let Ok(directory) = std::env::current_dir() {
        START_DIRECTORY.get_or_init(|| directory);
    }
}

/// Restarts the process with the same program, arguments and process id. Ends it if that fails.
pub(crate) fn restart_process() -> ! {
    crate::restart_hook::run();
    let error = same_command().exec();
    tracing::error!(%error, "the node cannot restart itself; start it again");
    std::process::exit(1);
}

fn same_command() -> Command {
    // The file may have been replaced by another version, which is for the next start.
    let file = std::env::current_exe().ok().filter(|path| path.is_file());
    let mut command = Command::new(file.unwrap_or_else(|| "/proc/self/exe".into()));
    command.args(std::env::args_os().skip(1));
    if let Some(directory) = START_DIRECTORY.get() {
        command.current_dir(directory);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_begins_where_the_start_began() {
        keep_start_directory();
        let directory = std::env::current_dir().unwrap();
        assert_eq!(same_command().get_current_dir(), Some(&*directory));
    }
}

//! Client libraries and frameworks in the versions pinned in `clients/`, installed as their users
//! do.
//!
//! They are installed from their registries into a directory of the caller's, once per version, and
//! driven by the scripts beside the pins. Failures: a missing interpreter or a failing script is an
//! error with its output.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bailiwick_harness::child::die_with_this_thread;

/// Directory of the pins and the scripts.
pub const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients");

/// Creates a virtual environment with the packages of `requirements.txt`; returns its interpreter.
///
/// # Errors
/// The installation fails.
pub fn python(installed: &Path) -> Result<PathBuf> {
    environment(&installed.join("python"), "requirements.txt")
}

/// Does the same with the frameworks of `frameworks.txt`, which may need other versions of the
/// library.
///
/// # Errors
/// The installation fails.
pub fn python_frameworks(installed: &Path) -> Result<PathBuf> {
    environment(&installed.join("python-frameworks"), "frameworks.txt")
}

/// Does the same with the readers of metrics and traces in `monitoring.txt`.
///
/// # Errors
/// The installation fails.
pub fn python_monitoring(installed: &Path) -> Result<PathBuf> {
    environment(&installed.join("python-monitoring"), "monitoring.txt")
}

/// Does the same with the S3 server of `s3.txt`.
///
/// # Errors
/// The installation fails.
pub fn python_s3(installed: &Path) -> Result<PathBuf> {
    environment(&installed.join("python-s3"), "s3.txt")
}

fn environment(directory: &Path, pins: &str) -> Result<PathBuf> {
    let interpreter = directory.join("bin/python");
    install(directory, &[pins], || {
        let make = ["-m", "venv", "--clear"];
        run(Command::new("python3").args(make).arg(directory))?;
        let quiet = [
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--retries",
            "2",
            "--timeout",
            "30",
            "-r",
        ];
        let pins = format!("{SCRIPTS}/{pins}");
        run(Command::new(&interpreter).args(quiet).arg(pins))
    })?;
    Ok(interpreter)
}

/// Creates a directory with the packages of `package-lock.json`.
///
/// # Errors
/// The installation fails.
pub fn node(installed: &Path) -> Result<PathBuf> {
    let directory = installed.join("node");
    let files = ["package.json", "package-lock.json"];
    install(&directory, &files, || {
        fs::create_dir_all(&directory)?;
        for file in files {
            fs::copy(format!("{SCRIPTS}/{file}"), directory.join(file))?;
        }
        let quiet = [
            "ci",
            "--loglevel=error",
            "--fetch-retries=2",
            "--fetch-timeout=60000",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
        ];
        run(Command::new("npm").args(quiet).current_dir(&directory))
    })?;
    Ok(directory)
}

/// Runs a program to its end, prints its output, and checks that it succeeded.
///
/// # Errors
/// The program is missing or fails.
pub fn run(command: &mut Command) -> Result<()> {
    die_with_this_thread(command);
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| {
        format!("cannot run {program}; tests/run says which packages are needed")
    })?;
    let (out, err) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    print!("{out}");
    ensure!(
        output.status.success(),
        "{command:?}: {}\n{out}\n{err}",
        output.status
    );
    Ok(())
}

/// Opens the file that is locked while packages are installed into a directory. It is not in that
/// directory, as the installation may recreate it.
fn lock_beside(directory: &Path) -> Result<File> {
    let path = directory.with_extension("lock");
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    File::create(&path).with_context(|| format!("cannot make {}", path.display()))
}

/// Installs packages unless exactly these have been installed before.
fn install(directory: &Path, pins: &[&str], install: impl FnOnce() -> Result<()>) -> Result<()> {
    let pinned = pins
        .iter()
        .map(|pin| fs::read_to_string(format!("{SCRIPTS}/{pin}")));
    let pinned: String = pinned.collect::<Result<_, _>>()?;
    let mark = directory.join("installed");
    // Several tests need the same packages. Each opens the file anew, so the lock also keeps the
    // threads of one process apart.
    let lock = lock_beside(directory)?;
    lock.lock()
        .with_context(|| format!("cannot lock what is beside {}", directory.display()))?;
    if fs::read_to_string(&mark).is_ok_and(|installed| installed == pinned) {
        return Ok(());
    }
    install()?;
    Ok(fs::write(mark, pinned)?)
}

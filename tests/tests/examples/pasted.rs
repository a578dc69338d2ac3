//! The first commands that a reader meets, pasted into one shell without any pause. They use fixed
//! ports, so they get a network of their own.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::cores;
use bailiwick_harness::server::{bailiwick_program, directory, wait_until};

use super::steps::blocks;

/// Every process of the page ends with the first one.
const NAMESPACES: [&str; 5] = [
    "--map-root-user",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
];

/// Stands in for building. A node starts late, so a command that does not wait for it always fails.
const PRELUDE: &str = r#"set -e
ip link set lo up
bailiwick() { sleep 0.5; "$PROGRAM" "$@"; }
cargo() { [ "$1" = install ] || { [ "$1 $2" = 'run --release' ] && bailiwick "${@:4}"; }; }
"#;

#[test]
fn the_commands_of_the_readme_work_when_they_are_pasted_as_a_whole() {
    let _core = cores::take();
    let page = read("README.md");
    paste(
        &blocks(&page).concat(),
        &["\nOK\n", "Things to try", "http://127.0.0.1:"],
    );
}

#[test]
fn the_first_nodes_of_getting_started_run_when_their_commands_are_pasted_as_a_whole() {
    let page = read("docs/start/getting-started.md");
    let commands = blocks(&page)[..3].concat() + "redis-cli -p 6381 GET greeting";
    paste(&commands, &["\nOK\n", "\nhello\n"]);
}

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).unwrap()
}

/// Runs commands until they have printed all these texts. The first one that fails ends them.
fn paste(commands: &str, texts: &[&str]) {
    let probe = Command::new("unshare")
        .args(NAMESPACES)
        .arg("true")
        .output();
    if !probe.unwrap().status.success() {
        eprintln!("skipped: this user may not make network namespaces");
        return;
    }
    let holder = directory().unwrap();
    let [tests, printed, logged] =
        ["tests/run", "stdout", "stderr"].map(|it| holder.path().join(it));
    fs::create_dir(tests.parent().unwrap()).unwrap();
    fs::write(&tests, "").unwrap();
    fs::set_permissions(&tests, fs::Permissions::from_mode(0o755)).unwrap();
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/sbin";
    let mut command = Command::new("unshare");
    command
        .args(NAMESPACES)
        .args(["bash", "-c", &format!("{PRELUDE}echo\n{commands}")])
        .current_dir(holder.path())
        .env_clear()
        .env("PATH", path)
        .env("TMPDIR", holder.path())
        .env(
            "PROGRAM",
            bailiwick_program().unwrap().canonicalize().unwrap(),
        )
        .stdin(Stdio::null())
        .stdout(fs::File::create(&printed).unwrap())
        .stderr(fs::File::create(&logged).unwrap());
    die_with_this_thread(&mut command);
    let mut shell = command.spawn().unwrap();
    let read = |path| fs::read_to_string(path).unwrap();
    let has_all = || texts.iter().all(|it| read(&printed).contains(it));
    let waited = wait_until("the commands have run", || {
        shell.try_wait().unwrap().is_some() || has_all()
    });
    shell.kill().unwrap();
    shell.wait().unwrap();
    assert!(
        has_all(),
        "{waited:?}\n{}\n{}",
        read(&printed),
        read(&logged)
    );
}

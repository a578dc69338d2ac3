//! The man pages and the completions for shells.

use std::fs;
use std::process::Command;

use bailiwick_harness::server::{Directory, bailiwick_program, directory};

use super::{packaging, run};

const BASH: &str = "bash-completion/completions/bailiwick";

fn generate() -> Directory {
    let directory = directory().unwrap();
    run(Command::new(packaging("manuals.py"))
        .arg(bailiwick_program().unwrap())
        .arg(directory.path()));
    directory
}

#[test]
fn every_flag_is_in_the_man_page_and_in_the_completions() {
    let directory = generate();
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
    let files = [
        (
            read("man/man1/bailiwick.1").replace("\\-", "-"),
            "--FLAG\\fR",
        ),
        (read(BASH), " --FLAG,*)"),
        (read("zsh/vendor-completions/_bailiwick"), "'--FLAG["),
        (
            read("fish/vendor_completions.d/bailiwick.fish"),
            " -l FLAG ",
        ),
    ];
    let help = run(Command::new(bailiwick_program().unwrap()).arg("--help"));
    let flags = help
        .lines()
        .filter_map(|line| line.trim().strip_prefix("--")?.split_once(" <"));
    assert!(flags.clone().count() > 50, "{help}");
    for (flag, _) in flags {
        for (text, form) in &files {
            assert!(
                text.contains(&form.replace("FLAG", flag)),
                "{flag} as {form}"
            );
        }
    }
}

#[test]
fn bash_completes_commands_flags_values_and_files() {
    let directory = generate();
    fs::write(directory.path().join("my dump.rdb"), "").unwrap();
    let script = r#"source "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        _bailiwick "$1" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; IFS=,; echo "${COMPREPLY[*]}""#;
    for (line, offered) in [
        ("im", "import"),
        ("--fsy", "--fsync"),
        ("--fsync ", "always,interval,never"),
        ("--maxmemory-policy noe", "noeviction"),
        ("--port ", ""),
        ("--data m", "man"),
        ("demo --reg", "--regions"),
        ("import --replace my", "my dump.rdb"),
        ("export x --fr", "--from,--from-data"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["-c", script, BASH, "bailiwick"])
            .args(line.split(' '));
        assert_eq!(
            run(bash.current_dir(directory.path())).trim(),
            offered,
            "{line}"
        );
    }
}

#[test]
fn help_is_also_a_subcommand() {
    let print =
        |words: &str| run(Command::new(bailiwick_program().unwrap()).args(words.split(' ')));
    assert_eq!(print("help"), print("--help"));
    assert_eq!(print("help init"), print("init --help"));
    assert_ne!(print("help init"), print("help"));
}

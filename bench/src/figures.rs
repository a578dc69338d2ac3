//! `figures`: runs the comparisons with other systems, and writes the results as Markdown.
//!
//! A section is a command line of this program, so what the document shows is what has run. Each
//! is written as soon as it is measured: a run that is cut short leaves what it has.
//!
//! How it fails: a command that fails is marked in the document, the others still run, and the
//! whole is an error at the end.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;

use crate::etcd::EtcdProgram;
use crate::findings::Findings;
use crate::interrupt;
use crate::memory::kib_field;
use crate::node_program::NodeProgram;
use crate::report::Machine;
use crate::rounds::ROUNDS;

/// The runs are short, so that seven rounds of all take minutes and not hours.
const SECTIONS: [Section; 6] = [
    Section {
        name: "redis",
        heading: "The work of applications",
        command: "compare redis --classes memory,interval,always --seconds 0.1",
        programs: &[Program::Redis, Program::Valkey],
    },
    Section {
        name: "benchmark",
        heading: "The tests of redis-benchmark",
        command: "compare benchmark --requests 200000",
        programs: &[Program::Redis, Program::Valkey, Program::Benchmark],
    },
    Section {
        name: "etcd",
        heading: "Three nodes compared with etcd",
        command: "compare etcd --seconds 0.7 --warm-up 0.2",
        programs: &[Program::Etcd],
    },
    Section {
        name: "memory",
        heading: "Memory of a key",
        command: "memory redis --keys 1000000 --values 8",
        programs: &[Program::Redis],
    },
    Section {
        name: "types",
        heading: "Memory of small collections",
        command: "memory types --lengths 10",
        programs: &[Program::Redis],
    },
    Section {
        name: "checkpoint",
        heading: "Latency during checkpoints",
        command: "compare checkpoint --seconds 2",
        programs: &[Program::Redis],
    },
];

struct Section {
    /// What `--only` calls it.
    name: &'static str,
    heading: &'static str,
    command: &'static str,
    /// What it runs besides bailiwick.
    programs: &'static [Program],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Program {
    Redis,
    Valkey,
    Benchmark,
    Etcd,
}

/// The arguments of `figures`.
#[derive(Debug, clap::Args)]
pub(crate) struct FiguresArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// The redis-server program
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    redis: PathBuf,
    /// A valkey-server as a second peer
    #[arg(long, value_name = "PATH")]
    valkey: Option<PathBuf>,
    /// The redis-benchmark program
    #[arg(long, value_name = "PATH", default_value = "redis-benchmark")]
    benchmark: PathBuf,
    #[command(flatten)]
    etcd: EtcdProgram,
    /// Sections [default: all]
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(SECTIONS.map(|section| section.name))
    )]
    only: Vec<String>,
    /// Rounds of each command
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// Write the Markdown here instead of to standard output
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Measures and writes the sections; `measure` runs a command line of this program.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &FiguresArgs, measure: fn(&[OsString]) -> Result<Findings>) -> Result<()> {
    let is_wanted =
        |section: &&Section| args.only.is_empty() || args.only.iter().any(|n| n == section.name);
    let sections: Vec<&Section> = SECTIONS.iter().filter(is_wanted).collect();
    let mut out: Box<dyn Write> = match &args.output {
        Some(path) => Box::new(
            File::create(path).with_context(|| format!("cannot write {}", path.display()))?,
        ),
        None => Box::new(std::io::stdout()),
    };
    write!(out, "# Figures\n\n{}", setting(args, &sections))?;
    let mut failed = Vec::new();
    for section in sections {
        let shown = args.shown(section);
        eprintln!("{shown}");
        let text = match measure(&args.words(section)) {
            Ok(findings) => findings.text,
            Err(error) => {
                interrupt::check()?;
                eprintln!("{} failed: {error:#}", section.name);
                failed.push(section.name);
                "The command failed.\n".to_owned()
            }
        };
        write!(
            out,
            "\n## {}\n\n```\n$ {shown}\n{text}```\n",
            section.heading
        )?;
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

impl FiguresArgs {
    /// The flag that names a program, and its path; none for a peer that was not asked for.
    fn program(&self, program: Program) -> Option<(&'static str, &PathBuf)> {
        match program {
            Program::Redis => Some(("--redis", &self.redis)),
            Program::Valkey => Some(("--valkey", self.valkey.as_ref()?)),
            Program::Benchmark => Some(("--benchmark", &self.benchmark)),
            Program::Etcd => Some(("--etcd", &self.etcd.etcd)),
        }
    }

    /// The part of a command line that is the same on every machine.
    fn portable(&self, section: &Section) -> Vec<String> {
        let line = format!(
            "bailiwick-bench {} --rounds {}",
            section.command, self.rounds
        );
        let passed_on = self.node.arguments().iter();
        let words = line.split_whitespace().map(str::to_owned);
        words
            .chain(passed_on.map(|argument| format!("--bailiwick-arg={argument}")))
            .collect()
    }

    /// The command line as the document shows it.
    fn shown(&self, section: &Section) -> String {
        let has_valkey = self.valkey.is_some() && section.programs.contains(&Program::Valkey);
        self.portable(section).join(" ") + if has_valkey { " --valkey PATH" } else { "" }
    }

    /// The command line as it runs.
    fn words(&self, section: &Section) -> Vec<OsString> {
        let mut words: Vec<_> = self.portable(section).iter().map(OsString::from).collect();
        let (bailiwick, dir) = (self.node.path(), self.node.parent_dir());
        let others = section.programs.iter().filter_map(|it| self.program(*it));
        for (flag, path) in others.chain([("--bailiwick", &bailiwick), ("--dir", &dir)]) {
            words.extend([flag.into(), path.into()]);
        }
        words
    }
}

/// The machine and the versions of the programs, as a list.
fn setting(args: &FiguresArgs, sections: &[&Section]) -> String {
    let machine = Machine::this();
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let gib = kib_field(&meminfo, "MemTotal").unwrap_or(0) as f64 / f64::from(1 << 30);
    let mut text = format!(
        "- Machine: {}, {} cores, {gib:.1} GiB, Linux {}\n",
        machine.processor, machine.processors, machine.kernel
    );
    let used = sections.iter().flat_map(|section| section.programs);
    let used: std::collections::BTreeSet<_> = used.collect();
    let others = used.into_iter().filter_map(|it| args.program(*it));
    let bailiwick = args.node.path();
    for (flag, path) in [("--bailiwick", &bailiwick)].into_iter().chain(others) {
        let output = Command::new(path).arg("--version").output();
        let said = output.map(|output| output.stdout).unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        let version = said.lines().next().unwrap_or("unknown");
        text += &format!("- {}: `{version}`\n", flag.trim_start_matches('-'));
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Command};

    #[test]
    fn each_section_is_a_valid_command_line_and_shows_no_path() {
        let line = "bench figures --valkey /v --bailiwick /b --dir /d --bailiwick-arg=--threads=1";
        let Command::Figures(args) = Cli::parse_from(line.split(' ')).command else {
            panic!("another command");
        };
        for section in &SECTIONS {
            Cli::try_parse_from(args.words(section)).unwrap();
            let shown = args.shown(section);
            assert!(
                !shown.contains('/') && shown.contains("--threads=1"),
                "{shown}"
            );
        }
    }
}

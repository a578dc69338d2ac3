//! `bailiwick init`, and the clusters that start from its files.

mod files;
mod ipv6;
mod operating;
mod protection;
mod running;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use bailiwick_harness::child;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Directory, bailiwick_program, directory, wait_until};

use crate::backup::{expect_tool, path_in, tool};

/// The files of a cluster named shop, and its running nodes. They share a port, and differ in their
/// loopback addresses, on which no other test listens.
struct Shop {
    subnet: String,
    port: u16,
    nodes: BTreeMap<u32, Child>,
    directory: Directory,
}

impl Shop {
    /// Runs `init` for three nodes, with a backup.
    fn init() -> Self {
        let shop = Self {
            subnet: format!("127.72.{}", fastrand::u8(..)),
            port: free_address().unwrap().port(),
            nodes: BTreeMap::new(),
            directory: directory().unwrap(),
        };
        let nodes = [1, 2, 3].map(|it| shop.address(it)).join(",");
        let backup = path_in(&shop.directory, "backup");
        let flags = [
            "--nodes",
            &nodes,
            "--zones",
            "a,b,c",
            "--backup-to",
            &backup,
        ];
        let printed = shop.run_init(&flags, 0, "Wrote the files of shop");
        assert!(printed.contains(&shop.url(1)), "{printed}");
        shop
    }

    #[track_caller]
    fn run_init(&self, flags: &[&str], code: i32, text: &str) -> String {
        let out = self.path("");
        expect_tool(
            &[&["init", "shop", "--out", &out], flags].concat(),
            code,
            text,
        )
    }

    fn path(&self, name: &str) -> String {
        path_in(&self.directory, &format!("my shop/{name}"))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn address(&self, node: u32) -> String {
        format!("{}.{node}:{}", self.subnet, self.port)
    }

    fn url(&self, node: u32) -> String {
        let url = self.read("url");
        url.trim().replace(&self.address(1), &self.address(node))
    }

    /// The place to which the folder of a node is moved at its first start.
    fn machine(&self, node: u32) -> PathBuf {
        self.directory.path().join(format!("machine-{node}"))
    }

    fn start(&mut self, node: u32) {
        let machine = self.machine(node);
        if !machine.exists() {
            fs::rename(self.path(&format!("node-{node}")), &machine).unwrap();
        }
        let log = File::create(machine.join("log")).unwrap();
        let mut command = Command::new(bailiwick_program().unwrap().canonicalize().unwrap());
        command.arg("--config").arg(machine.join("bailiwick.toml"));
        command.current_dir(self.directory.path());
        child::die_with_this_thread(command.stdout(log.try_clone().unwrap()).stderr(log));
        self.nodes.insert(node, command.spawn().unwrap());
    }

    /// Starts the first nodes, and waits until the review of the setup finds nothing.
    fn start_founders(&mut self) {
        (1..=3).for_each(|node| self.start(node));
        self.await_status(1, &["--strict"], 0, "healthy");
    }

    fn kill(&mut self, node: u32) {
        let mut process = self.nodes.remove(&node).unwrap();
        process.kill().and_then(|()| process.wait()).unwrap();
    }

    /// Sends SIGHUP, and waits until the log has one more line with this text.
    #[track_caller]
    fn reload(&self, node: u32, text: &str) {
        let before = self.log(node).matches(text).count();
        let pid = self.nodes[&node].id().to_string();
        let signalled = Command::new("sh")
            .args(["-c", "kill -HUP $0", &pid])
            .status();
        assert!(signalled.unwrap().success());
        let waited = wait_until(text, || self.log(node).matches(text).count() > before);
        assert!(waited.is_ok(), "{text}:\n{}", self.log(node));
    }

    fn log(&self, node: u32) -> String {
        fs::read_to_string(self.machine(node).join("log")).unwrap()
    }

    /// Runs a command with nothing but the URL and the CA certificate.
    fn call(&self, node: u32, line: &str) -> String {
        let login = ["-u", &self.url(node), "--cacert", &self.path("ca.crt")];
        redis_cli(&login, line)
    }

    #[track_caller]
    fn await_reply(&self, node: u32, line: &str, wanted: &str) {
        let waited = wait_until(line, || self.call(node, line) == wanted);
        assert!(
            waited.is_ok(),
            "{}\n{}",
            self.call(node, line),
            self.log(node)
        );
    }

    #[track_caller]
    fn await_status(&self, node: u32, flags: &[&str], code: i32, text: &str) -> String {
        let (url, ca) = (self.url(node), self.path("ca.crt"));
        let words = [&["status", "-u", &url, "--cacert", &ca], flags].concat();
        let mut seen = (0, String::new());
        let waited = wait_until(text, || {
            seen = tool(&words);
            seen.0 == code && seen.1.contains(text)
        });
        assert!(waited.is_ok(), "{text}: {}\n{}", seen.1, self.log(node));
        seen.1
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        for process in self.nodes.values_mut() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

fn redis_cli(flags: &[&str], line: &str) -> String {
    let mut command = Command::new("redis-cli");
    command.arg("--no-auth-warning").args(flags);
    let output = command.args(line.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    text.unwrap().trim().to_owned()
}

//! What `init` writes, and what it refuses.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use bailiwick_harness::server::directory;

use super::Shop;
use crate::backup::{expect_tool, path_in};

fn contents(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|it| it.unwrap().path()) {
        match fs::read_to_string(&path) {
            Ok(text) => all.extend([(path, text)]),
            Err(_) => all.extend(contents(&path)),
        }
    }
    all
}

#[test]
fn no_file_is_overwritten_and_only_the_owner_reads_secrets() {
    let shop = Shop::init();
    let before = contents(shop.directory.path());
    shop.run_init(&["--nodes", "a,b,c"], 1, "use --add");
    shop.run_init(&["--add", &shop.address(2)], 1, "a port of node 2");
    assert_eq!(contents(shop.directory.path()), before);
    shop.run_init(&["--add", "db4"], 0, "node-4");
    let added = shop.read("node-4/bailiwick.toml");
    assert!(
        added.contains(&format!("tls-port = {}", shop.port)),
        "{added}"
    );
    shop.run_init(&["--renew"], 0, "SIGHUP");

    let after = contents(shop.directory.path());
    assert!(before.iter().all(|(path, text)| after[path] == *text));
    let secrets = ["password", "cluster.secret", "backup.key"].map(|it| shop.read(it));
    for (path, text) in &after {
        let is_secret =
            text.contains("PRIVATE KEY") || secrets.iter().any(|it| text.contains(it.trim()));
        let mode = path.metadata().unwrap().permissions().mode();
        assert!(!is_secret || mode & 0o077 == 0, "{}", path.display());
    }
    let renewed = after
        .keys()
        .find(|it| it.to_str().unwrap().contains("renewal-") && it.ends_with("node-4/node.crt"));
    let mut verify = Command::new("openssl");
    verify.args([
        "verify",
        "-x509_strict",
        "-purpose",
        "sslserver",
        "-verify_hostname",
        "db4",
    ]);
    let output = verify
        .args(["-CAfile", &shop.path("ca.crt")])
        .arg(renewed.unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_mistake_is_named_and_leaves_no_file() {
    let directory = directory().unwrap();
    let out = path_in(&directory, "out");
    for (flags, code, text) in [
        ("", 2, "one of --nodes, --add and --renew"),
        ("--nodes 3", 2, "a host that others can reach"),
        ("--nodes 0.0.0.0", 2, "a host that others can reach"),
        ("--nodes a:60000", 2, "a port up to 55535"),
        ("--nodes a,b,A", 1, "a port of node 1"),
        ("--nodes a,b,c --zones x,y", 2, "one name for each node (3)"),
        ("--nodes a --backup-to bucket/shop", 2, "is ambiguous"),
        ("--nodes a --backup-to ./backup", 2, "absolute path"),
        ("--nodes a --maxmemory much", 2, "a size"),
        ("--nodes a --maxmemory 8", 2, "means bytes"),
        ("--add a --maxmemory 1gb", 2, "only with --nodes"),
        ("--add a", 1, "has no files of bailiwick init"),
    ] {
        let words = ["init", "shop", "--out", &out].into_iter();
        expect_tool(
            &Vec::from_iter(words.chain(flags.split_whitespace())),
            code,
            text,
        );
        assert!(!Path::new(&out).exists(), "{flags}");
    }
    // The last folder cannot be made, so all that came before it is removed.
    fs::create_dir(&out).unwrap();
    fs::write(format!("{out}/node-2"), "mine").unwrap();
    expect_tool(
        &["init", "shop", "--out", &out, "--nodes", "a,b"],
        1,
        "cannot write",
    );
    assert_eq!(Path::new(&out).read_dir().unwrap().count(), 1);
}

//! `bailiwick import`, `export` and `status` over TLS.

use std::ffi::OsStr;
use std::process::Command;

use bailiwick_harness::client::Value;
use bailiwick_harness::server::bailiwick_program;

use super::OPEN;
use super::node::{Authority, NOW, TlsNode};

/// Runs the program in the directory of the node's authority, on a system that trusts `system`, and
/// checks its exit code and its output.
#[track_caller]
fn expect(node: &TlsNode, system: &Authority, line: &str, outcome: (i32, &str)) {
    expect_with(
        node,
        ("SSL_CERT_FILE", system.file().as_ref()),
        line,
        outcome,
    );
}

#[track_caller]
fn expect_with(
    node: &TlsNode,
    (name, value): (&str, &OsStr),
    line: &str,
    (code, text): (i32, &str),
) {
    let output = Command::new(bailiwick_program().unwrap())
        .current_dir(node.authority.file().parent().unwrap())
        .env(name, value)
        .args(line.split_whitespace())
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}: {told}");
    assert!(told.contains(text), "{line}: {told}");
}

#[test]
fn keys_are_exported_and_imported_with_a_client_certificate() {
    let (node, other) = (TlsNode::start(&[]).unwrap(), Authority::new().unwrap());
    let identity = node.authority.sign("backup", NOW).unwrap();
    let [cert, key] =
        [&identity.certificate, &identity.key].map(|it| it.file_name().unwrap().display());
    let flags = format!(
        "{} --tls --cacert ca.crt --cert {cert} --key {key}",
        node.address
    );
    let (mut client, large) = (node.server.connect().unwrap(), "0123456789".repeat(200_000));
    client
        .call(["MSET", "small", "1", "large", &large])
        .unwrap();
    expect(
        &node,
        &other,
        &format!("export x.rdb --from {flags}"),
        (0, "2 keys exported"),
    );
    client.run("FLUSHALL").unwrap();
    expect(
        &node,
        &other,
        &format!("import x.rdb --to {flags}"),
        (0, "2 keys imported"),
    );
    assert_eq!(client.run("GET large").unwrap(), Value::bytes(large));
    expect(&node, &other, &format!("status --from {flags}"), (0, ""));
}

#[test]
fn the_node_is_verified_and_errors_name_the_flag_that_helps() {
    let (node, other) = (TlsNode::start(&OPEN).unwrap(), Authority::new().unwrap());
    let line = |flags| format!("export x.rdb --from {} {flags}", node.address);
    let done = (0, "keys exported");
    for (flags, outcome) in [
        ("--tls --cacertdir . --sni localhost", done),
        (
            "--tls --insecure --tls-ciphersuites TLS_AES_256_GCM_SHA384",
            done,
        ),
        ("--tls", (1, "with --cacert")),
        ("--tls --cacert ca.crt --sni other.test", (1, "with --sni")),
        ("--tls --cacert none", (1, "--cacert none: cannot read it")),
        ("--cacert ca.crt", (2, "--cacert: needs --tls")),
        ("--tls --cert ca.crt", (2, "--cert: needs --key")),
        ("", (1, "TLS")),
    ] {
        expect(&node, &other, &line(flags), outcome);
    }
    expect(&node, &node.authority, &line("--tls"), done);
    let plain = format!("export x.rdb --from {} --tls", node.server.port());
    expect(&node, &other, &plain, (1, "needs the node's tls-port"));
}

#[test]
fn a_user_with_the_documented_rights_exports_and_imports() {
    let node = TlsNode::start(&OPEN).unwrap();
    let mut admin = node.server.lines();
    for line in [
        "SET k 1",
        "ACL SETUSER out on >secret %R~* +select +scan +dump +pexpiretime +function|dump",
        "ACL SETUSER in on >secret %W~* +select +restore +function|load",
        "ACL SETUSER default off",
    ] {
        assert_eq!(admin.call(line), "+OK");
    }
    for (line, code, text) in [
        ("export x.rdb --from", 1, "name the user with --user"),
        ("export x.rdb --user out --from", 0, "1 keys exported"),
        (
            "import x.rdb --user in --replace --to",
            0,
            "1 keys imported",
        ),
        (
            "follow 1 --user in --to",
            1,
            "REPLICAOF with: NOPERM User in",
        ),
    ] {
        let line = format!("{line} {} --tls --cacert ca.crt", node.address);
        expect_with(
            &node,
            ("REDISCLI_AUTH", "secret".as_ref()),
            &line,
            (code, text),
        );
    }
}

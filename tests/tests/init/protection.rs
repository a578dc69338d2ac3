//! The protection that `init` has set up lasts: through restarts, and to the end of the CA.

use std::fs;
use std::process::Command;

use bailiwick_harness::server::{Launch, wait_until};

use super::Shop;
use crate::backup::expect_tool;

#[test]
fn a_node_needs_a_configuration_file_and_is_named_if_that_protects_less() {
    let mut shop = Shop::init();
    shop.start_founders();
    shop.run_init(&["--add", &shop.address(4)], 0, "node-4");
    shop.start(4);
    shop.await_reply(4, "SET card private", "OK");
    shop.kill(3);
    shop.kill(4);
    let path = |node, name| shop.machine(node).join(name).display().to_string();
    let founder = [
        "--data",
        &path(3, "data"),
        "--cluster",
        &path(3, "cluster.toml"),
        "--node",
        "3",
    ];
    expect_tool(&founder, 2, &path(3, "bailiwick.toml"));
    expect_tool(&["--data", &path(4, "data")], 2, &path(4, "bailiwick.toml"));
    // As version 0.3.0 leaves it.
    fs::remove_file(path(4, "data/CONFIGURATION")).unwrap();
    expect_tool(&["--data", &path(4, "data")], 2, "bailiwick.toml");

    // A file of the operator's own is taken at its word, and ends the need for one.
    let (own, data) = (path(4, "own.toml"), shop.machine(4).join("data"));
    fs::write(&own, "").unwrap();
    let launch = || Launch::bailiwick().unwrap().data(&data);
    let weak = launch().args(["--config", &own]).start().unwrap();
    let said = shop.await_status(1, &[], 3, "a password on nodes 1, 2, but not on node 4");
    assert!(
        said.contains("TLS on nodes 1, 2, but not on node 4"),
        "{said}"
    );
    assert!(weak.output().contains("check its TLS and its password"));
    drop(weak);
    let bare = launch().start().unwrap();
    wait_until("it serves", || bare.lines().call("STRLEN card") == ":7").unwrap();
}

#[test]
fn no_certificate_outlasts_the_authority_which_can_be_extended() {
    let shop = Shop::init();
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        let output = command
            .args(["-ec", script])
            .current_dir(shop.path(""))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let sign_again = |days: i32| {
        shell(&format!(
            "openssl x509 -in ca.crt -key ca.key -days {days} -out ca.crt"
        ))
    };
    sign_again(10);
    shop.run_init(&["--add", "db4"], 0, "The CA expires in ");
    let end_of = |file: &str| shell(&format!("openssl x509 -noout -enddate -in {file}"));
    assert_eq!(end_of("node-4/node.crt"), end_of("ca.crt"));

    sign_again(0);
    shop.run_init(&["--add", "db5"], 1, "has expired");
    let refusal = shop.run_init(&["--renew"], 1, "has expired");
    shell(&refusal[refusal.find("openssl").unwrap()..]);
    assert!(
        !shop
            .run_init(&["--renew"], 0, "renewal-")
            .contains("expires")
    );
    shell(
        "openssl verify -x509_strict -purpose sslserver -CAfile ca.crt node-1/node.crt renewal-*/*/node.crt",
    );
}

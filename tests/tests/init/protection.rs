//! The protection that `init` has set up lasts: through restarts, and to the end of the CA.

use std::fs;
use std::process::Command;

use bailiwick_harness::server::{Launch, wait_until};

use super::Shop;
use crate::backup::expect_tool;

impl Shop {
    /// Runs a script in the directory of `init`, and returns its output.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        let output = command
            .args(["-ec", script])
            .current_dir(self.path(""))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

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
    let shell = |script: &str| shop.shell(script);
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

#[test]
fn the_status_names_each_certificate_that_clients_of_init_refuse() {
    let mut shop = Shop::init();
    shop.start_founders();
    let machine = shop.machine(2);
    let install = |script: &str| {
        shop.shell(&format!("M='{}'; {script}", machine.display()));
        shop.reload(2, "new connections get the certificate");
    };
    let issue = |authority: &str, name: &str| {
        install(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \
             -CA {authority}.crt -CAkey {authority}.key -subj /CN=node \
             -addext subjectAltName={name} -addext basicConstraints=CA:FALSE \
             -keyout $M/node.key -out $M/node.crt"
        ));
    };
    let own_name = format!("IP:{}.2", shop.subnet);
    issue("ca", "DNS:elsewhere.example");
    let finding = format!("not valid for its host {}.2", shop.subnet);
    shop.await_status(1, &["--strict"], 3, &finding);
    issue("ca", &own_name);
    shop.await_status(1, &["--strict"], 0, "healthy");

    // As with version 0.3.0, the certificate outlasts the CA.
    install("openssl x509 -in ca.crt -key ca.key -days 0 -out $M/ca.crt");
    shop.await_status(1, &[], 4, "from node 2 has expired, or that of its CA");
    install("cp ca.crt $M");
    shop.await_status(1, &["--strict"], 0, "healthy");

    shop.shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other \
         -days 365 -keyout other.key -out other.crt",
    );
    issue("other", &own_name);
    shop.await_status(1, &["--strict"], 3, "the ca.crt beside it has not signed");
    install("cp other.crt $M/ca.crt");
    shop.await_status(1, &["--strict"], 0, "healthy");
}

//! The certificates that the manual's commands make, as strict clients check them.

use std::fs;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::server::directory;

#[test]
fn the_certificates_of_the_manual_pass_strict_checks_for_servers_and_clients() {
    for page in ["security.md", "secure-cluster.md"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../docs/operate")
            .join(page);
        let text = fs::read_to_string(path).unwrap().replace("\\\n", " ");
        let mut script = Vec::from_iter(text.lines().filter(|it| it.starts_with("openssl req ")));
        script.extend([
            "openssl verify -x509_strict -purpose sslserver -verify_hostname localhost -CAfile ca.crt node.crt",
            "openssl verify -x509_strict -purpose sslclient -CAfile ca.crt node.crt",
        ]);
        let home = directory().unwrap();
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script.join("\n")])
            .current_dir(home.path());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{page}: {output:?}");
    }
}

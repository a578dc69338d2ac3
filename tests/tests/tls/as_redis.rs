//! Certificates as people make them for Redis, with OpenSSL's program, and their limits.

use std::process::Command;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Directory, Launch, Server, directory, wait_until};

/// `forged` has the name of `root`, and `fenced` may only sign for `example.com`.
const SCRIPT: &str = r#"
set -e
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
make() { name=$1 cn=$2; shift 2; openssl req -x509 $key -days 2 -subj "/CN=$cn" -keyout $name.key -out $name.crt "$@"; }
leaf() { a=$1 b=$2 ca=$3; shift 3; make $a "$b" -CA $ca.crt -CAkey $ca.key -addext basicConstraints=critical,CA:FALSE "$@"; }
old() {
    openssl req $key -subj "/CN=$2" -keyout $1.key -out $1.csr
    openssl x509 -req -in $1.csr -CA $3.crt -CAkey $3.key -set_serial 1 -days $4 -out $1.crt
}
make root root; make forged root; make single localhost; make stranger localhost
make servers localhost -addext extendedKeyUsage=serverAuth
make middle middle -CA root.crt -CAkey root.key
make fenced fenced -addext 'nameConstraints=permitted;DNS:example.com'
leaf deep deep middle -addext subjectAltName=DNS:localhost
leaf named localhost root
leaf aliased localhost root -addext subjectAltName=DNS:other.test
leaf escaped localhost fenced
old v1 'Generic cert' root 2; old v1-forged app forged 2; old v1-expired app root -1
cat middle.crt root.crt single.crt servers.crt fenced.crt > trusted.crt
"#;

/// Without a port of its own, a node with TLS would have no plain one.
fn node() -> Launch {
    Launch::unsynced().unwrap().at(free_address().unwrap())
}

struct Certificates(Directory);

impl Certificates {
    fn make() -> Self {
        let directory = directory().unwrap();
        let mut shell = Command::new("sh");
        let output = shell
            .args(["-c", SCRIPT])
            .current_dir(directory.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        Self(directory)
    }

    /// Starts a server with a certificate, and returns its port for TLS.
    fn serve(&self, launch: Launch, own: &str, trusted: &str) -> (Server, String) {
        let (port, at) = (free_address().unwrap().port(), self.0.path().display());
        let flags = format!(
            "--tls-port {port} --tls-cert-file {at}/{own}.crt --tls-key-file {at}/{own}.key \
             --tls-ca-cert-file {at}/{trusted}.crt"
        );
        (
            launch.args(flags.split(' ')).start().unwrap(),
            port.to_string(),
        )
    }

    fn admits(&self, port: &str, own: &str) -> bool {
        let flags =
            format!("--tls -p {port} --cacert root.crt --cert {own}.crt --key {own}.key PING");
        let mut cli = Command::new("redis-cli");
        let output = cli
            .args(flags.split(' '))
            .current_dir(self.0.path())
            .output();
        output.unwrap().stdout == b"PONG\n"
    }
}

#[test]
fn clients_get_the_whole_chain_and_may_be_self_signed_or_of_version_1_if_they_are_trusted() {
    let certificates = Certificates::make();
    let (ours, port) = certificates.serve(node(), "deep", "trusted");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let order = format!("CONFIG SET tls-protocols {version}");
        assert_eq!(ours.lines().call(&order), "+OK");
        for own in ["named", "single", "v1"] {
            assert!(certificates.admits(&port, own), "{own}: {}", ours.output());
        }
        for own in ["stranger", "servers", "v1-forged", "v1-expired"] {
            assert!(!certificates.admits(&port, own), "{own}");
        }
    }
}

#[test]
fn a_master_may_be_self_signed_or_have_its_name_in_the_subject_but_is_still_verified() {
    let certificates = Certificates::make();
    // The master knows only the root, so the node has to complete its own chain.
    let (ours, _) = certificates.serve(node(), "deep", "trusted");
    let mut replica = ours.lines();
    assert_eq!(replica.call("CONFIG SET tls-replication yes"), "+OK");
    for (own, name, expected) in [
        ("single", "", "master_link_status:up"),
        ("named", "", "master_link_status:up"),
        ("v1", "", "CONFIG SET tls-replication-server-name"),
        ("v1", "Generic cert", "master_link_status:up"),
        ("aliased", "", "CONFIG SET tls-replication-server-name"),
        ("aliased", "other.test", "master_link_status:up"),
        ("stranger", "", "if it is self-signed, append it"),
        ("escaped", "", "has no name that counts"),
    ] {
        let redis = Launch::redis().unwrap();
        let redis = redis.args(["--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0"]);
        let (_redis, port) = certificates.serve(redis, own, "root");
        let setting = format!("CONFIG SET tls-replication-server-name \"{name}\"");
        for order in [setting, format!("REPLICAOF localhost {port}")] {
            assert_eq!(replica.call(&order), "+OK");
        }
        let found = wait_until(expected, || {
            replica.call("INFO replication").contains(expected)
        });
        assert!(found.is_ok(), "{own}: {}", replica.call("INFO replication"));
    }
}

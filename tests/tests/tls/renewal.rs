//! Certificates whose files change without a signal, and what the status says of their dates.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use bailiwick_harness::ports::free_addresses;
use bailiwick_harness::server::{Directory, Launch, Server, directory, wait_until};

use super::node::{Authority, Identity, NOW, connect};
use super::{OPEN, whoami};
use crate::backup::{expect_tool, tool};

const PAST: (i32, i32) = (2000, 2001);

/// A node whose certificate is behind a link to a directory, like a Secret of Kubernetes.
struct MountedNode {
    server: Server,
    tls_address: SocketAddr,
    mount: Directory,
}

impl MountedNode {
    fn start(authority: &Authority, identity: &Identity, flags: &[&str]) -> Self {
        let (mount, free) = (directory().unwrap(), free_addresses(2).unwrap());
        switch(&mount, identity);
        let mounted = Identity {
            certificate: mount.path().join("current/tls.crt"),
            key: mount.path().join("current/tls.key"),
        };
        let launch = Launch::unsynced()
            .unwrap()
            .at(free[0])
            .args(OPEN)
            .args(flags);
        let launch = launch.args(mounted.arguments(&authority.file()));
        let server = launch
            .args(["--tls-port", &free[1].port().to_string()])
            .start()
            .unwrap();
        Self {
            server,
            tls_address: free[1],
            mount,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.mount.path().join("current").join(name)
    }

    fn is_trusted_by(&self, authority: &Authority) -> bool {
        let mut client = connect(self.tls_address, &authority.client(None).unwrap()).unwrap();
        client.run("PING").is_ok()
    }

    fn expect_status(&self, code: i32, text: &str) -> String {
        expect_tool(
            &["status", "--from", &self.server.port().to_string()],
            code,
            text,
        )
    }

    fn await_status(&self, text: &str) {
        let port = self.server.port().to_string();
        wait_until(text, || tool(&["status", "--from", &port]).1.contains(text)).unwrap();
    }
}

/// Copies a certificate and its key to a new directory, and points the link `current` to that.
fn switch(mount: &Directory, identity: &Identity) {
    let version = mount.path().join(identity.key.file_stem().unwrap());
    fs::create_dir(&version).unwrap();
    fs::copy(&identity.certificate, version.join("tls.crt")).unwrap();
    fs::copy(&identity.key, version.join("tls.key")).unwrap();
    symlink(version, mount.path().join("next")).unwrap();
    fs::rename(mount.path().join("next"), mount.path().join("current")).unwrap();
}

#[test]
fn changed_files_are_read_again_unless_the_interval_is_0() {
    let [old, new] = [(); 2].map(|()| Authority::new().unwrap());
    let (first, renewed) = (
        old.sign("node", NOW).unwrap(),
        new.sign("node", NOW).unwrap(),
    );
    let disabled = MountedNode::start(&old, &first, &["--tls-auto-reload-interval", "0"]);
    let usual = MountedNode::start(&old, &first, &[]);
    let mut connected = connect(usual.tls_address, &old.client(None).unwrap()).unwrap();
    connected.run("PING").unwrap();
    switch(&disabled.mount, &renewed);
    switch(&usual.mount, &renewed);
    wait_until("the new certificate is in use", || {
        usual.is_trusted_by(&new)
    })
    .unwrap();
    assert_eq!(whoami(connected), "default");
    assert!(disabled.is_trusted_by(&old));
    assert_eq!(
        disabled
            .server
            .lines()
            .call("CONFIG SET tls-auto-reload-interval 1"),
        "+OK"
    );
    wait_until("the change is noticed", || disabled.is_trusted_by(&new)).unwrap();
}

#[test]
fn half_of_a_renewal_leaves_the_old_certificate_in_use_and_is_named() {
    let [old, new] = [(); 2].map(|()| Authority::new().unwrap());
    let (first, renewed) = (
        old.sign("node", NOW).unwrap(),
        new.sign("node", NOW).unwrap(),
    );
    let node = MountedNode::start(&old, &first, &["--tls-auto-reload-interval", "1"]);
    fs::copy(&renewed.certificate, node.file("tls.crt")).unwrap();
    node.await_status("has rejected its new TLS certificate");
    assert!(node.is_trusted_by(&old));
    fs::copy(&renewed.key, node.file("tls.key")).unwrap();
    wait_until("the log has the renewal", || {
        node.server.output().contains("were read again")
    })
    .unwrap();
    assert!(node.is_trusted_by(&new));
    assert!(!node.expect_status(0, "healthy").contains("rejected"));
}

#[test]
fn a_chain_whose_issuer_has_expired_does_not_replace_one_that_works() {
    let (valid, expired) = (
        Authority::new().unwrap(),
        Authority::valid_in(PAST).unwrap(),
    );
    let first = valid.sign("node", NOW).unwrap();
    let node = MountedNode::start(&valid, &first, &["--tls-auto-reload-interval", "1"]);
    let renewed = expired.sign("node", NOW).unwrap();
    let chain = [&renewed.certificate, &expired.file()].map(|it| fs::read(it).unwrap());
    fs::write(&renewed.certificate, chain.concat()).unwrap();
    switch(&node.mount, &renewed);
    node.await_status("has rejected its new TLS certificate");
    assert!(node.server.output().contains("its issuer has expired"));
    assert!(node.is_trusted_by(&valid));
}

#[test]
fn a_certificate_for_clients_only_does_not_replace_one_that_works() {
    let authority = Authority::new().unwrap();
    let first = authority.sign("node", NOW).unwrap();
    let node = MountedNode::start(&authority, &first, &["--tls-auto-reload-interval", "1"]);
    let made = Command::new("openssl")
        .args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(' '))
        .args("-subj /CN=node -addext extendedKeyUsage=clientAuth".split(' '))
        .args("-keyout tls.key -out tls.crt".split(' '))
        .current_dir(node.file(""))
        .output();
    assert!(made.unwrap().status.success());
    wait_until("it is refused", || {
        node.server.output().contains("lacks serverAuth")
    })
    .unwrap();
    assert!(node.is_trusted_by(&authority));
}

#[test]
fn a_certificate_that_clients_refuse_for_its_dates_is_an_outage() {
    let (valid, expired) = (
        Authority::new().unwrap(),
        Authority::valid_in(PAST).unwrap(),
    );
    for (authority, years, text) in [
        (&valid, PAST, "has expired"),
        (&valid, (2090, 2100), "is not valid yet"),
        (&expired, NOW, "has expired, or that of its CA"),
    ] {
        let node = MountedNode::start(authority, &authority.sign("node", years).unwrap(), &[]);
        let said = node.expect_status(4, &format!("clients get from node 1 {text}"));
        assert!(!said.contains("expires in"), "{said}");
    }
}

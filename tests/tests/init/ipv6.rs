//! Hosts whose names have only IPv6 addresses.

use std::process::Command;

use bailiwick_harness::child;
use bailiwick_harness::server::{DEADLINE, bailiwick_program, directory};

/// Has a network, names and processes of its own. `$0` is the program.
const SCRIPT: &str = r#"
ip link set lo up
echo '::1 db1.test db2.test db3.test' >hosts
mount --bind hosts /etc/hosts
"$0" init shop --nodes db1.test:6381,db2.test:6382 --out shop
"$0" init shop --add db3.test:6383 --out shop
for node in 1 2 3; do "$0" --config shop/node-$node/bailiwick.toml & done
export REDISCLI_AUTH="$(cat shop/password)"
for host in db1.test:6381 db3.test:6383 127.0.0.1:6382 127.0.0.1:6383; do
    until redis-cli -e -u rediss://$host --cacert shop/ca.crt INCR count 2>/dev/null; do sleep 0.1; done
done
"#;

#[test]
fn nodes_with_such_names_form_a_cluster_and_still_serve_ipv4() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child"]);
        command
    };
    let probe = unshare()
        .args(["sh", "-c", "ip link set lo up && ip -6 address | grep ::1"])
        .output();
    if !probe.is_ok_and(|it| it.status.success()) {
        eprintln!("NOT CHECKED: names with only IPv6 addresses, which takes root, ip and IPv6");
        return;
    }
    let (home, mut command) = (directory().unwrap(), unshare());
    command.args([
        "timeout",
        &DEADLINE.as_secs().to_string(),
        "sh",
        "-ec",
        SCRIPT,
    ]);
    command.arg(bailiwick_program().unwrap().canonicalize().unwrap());
    child::die_with_this_thread(command.current_dir(home.path()));
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

//! MIGRATE to a server, and to a target that the test plays itself.

use std::net::TcpListener;

use bailiwick_harness::client::{Client, Value};

use super::node;

#[test]
fn keys_move_with_all_options_and_stay_after_errors() {
    let (source, target) = (node(), node());
    let (mut here, mut there) = (source.lines(), target.lines());
    here.run_all(&[
        "SET a 1 EX 9999",
        "RPUSH b x",
        "SET c 1",
        "CONFIG SET slowlog-log-slower-than 0",
    ]);
    there.run_all(&["SELECT 3", "CONFIG SET requirepass secret", "AUTH secret"]);
    for (rest, reply, left) in [
        ("absent 3 60000", "+NOKEY", ":3"),
        ("a 3 60000", "NOAUTH", ":3"),
        ("a 3 60000 AUTH", "syntax error", ":3"),
        ("a 3 60000 KEYS b", "empty string", ":3"),
        ("a 99 60000 AUTH secret", "out of range", ":3"),
        ("a 3 60000 COPY AUTH secret", "+OK", ":3"),
        ("'' 3 60000 AUTH secret KEYS a b absent", "BUSYKEY", ":2"),
        ("a 3 60000 REPLACE AUTH2 default secret", "+OK", ":1"),
    ] {
        let got = here.call(&format!("MIGRATE 127.0.0.1 {} {rest}", target.port()));
        assert!(got.contains(reply), "{rest}: {got}");
        assert_eq!(here.call("DBSIZE"), left, "{rest}");
    }
    assert_eq!(there.call("LPOP b"), "$1|x");
    assert_eq!(there.call("PERSIST a"), ":1");
    assert!(!here.call("SLOWLOG GET 99").contains("secret"));
    let to_itself = format!(
        "MIGRATE 127.0.0.1 {} '' 0 60000 REPLACE KEYS c",
        source.port()
    );
    assert!(here.call(&to_itself).contains("The target is this server"));
    here.run_all(&["ACL SETUSER u on nopass +@all ~a", "AUTH u x"]);
    assert!(here.call(&to_itself).starts_with("-NOPERM"));
}

#[test]
fn a_write_during_the_transfer_is_not_lost() {
    let (source, listener) = (node(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (mut mover, mut writer) = (source.lines(), source.connect().unwrap());
    let port = listener.local_addr().unwrap().port();
    let order = format!("MIGRATE 127.0.0.1 {port} k 0 60000");
    let accept = || {
        let mut target = Client::over(Box::new(listener.accept().unwrap().0));
        assert_eq!(target.read().unwrap().list()[0].text(), "SELECT");
        target.send(b"+OK\r\n").unwrap();
        target
    };
    mover.run_all(&["XADD k 1 f v"]);
    mover.send(&order);
    accept().read().unwrap();
    assert!(mover.read().starts_with("-IOERR"));
    mover.send(&order);
    let mut target = accept();
    // WATCH would not notice the second one.
    for write in ["XADD k 2 f v", "XGROUP CREATE k g 0", "PING"] {
        assert_eq!(
            target.read().unwrap().list()[3],
            writer.run("DUMP k").unwrap()
        );
        writer.run(write).unwrap();
        target.send(b"+OK\r\n").unwrap();
    }
    assert_eq!(mover.read(), "+OK");
    assert_eq!(writer.run("EXISTS k").unwrap(), Value::Integer(0));
}

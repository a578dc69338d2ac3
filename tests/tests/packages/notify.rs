//! The reports that a node sends to `NOTIFY_SOCKET`.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use bailiwick_harness::client::uninterrupted;
use bailiwick_harness::server::{DEADLINE, Launch, directory, wait_until};

fn reporting_to(socket: &str) -> Launch {
    Launch::unsynced()
        .unwrap()
        .through(["env", &format!("NOTIFY_SOCKET={socket}")])
}

#[test]
fn a_node_asks_for_time_until_it_is_ready_and_says_when_it_stops() {
    let directory = directory().unwrap();
    let path = format!("{}/notify", directory.path().display());
    for (name, address) in [
        (path.clone(), SocketAddr::from_pathname(&path)),
        (format!("@{path}"), SocketAddr::from_abstract_name(&path)),
    ] {
        let socket = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        let mut messages = std::iter::repeat_with(|| {
            let mut buffer = [0; 1024];
            let length = uninterrupted(|| socket.recv(&mut buffer)).unwrap();
            String::from_utf8_lossy(&buffer[..length]).into_owned()
        });
        let extends = |message: &str| message.starts_with("EXTEND_TIMEOUT_USEC=");
        let mut node = reporting_to(&name).spawn().unwrap();
        assert!(extends(&messages.next().unwrap()));
        let ready = messages.find(|message| !extends(message)).unwrap();
        assert_eq!(ready, "READY=1\nSTATUS=Ready for commands");
        node.wait_until_listening().unwrap();
        assert!(node.lines().call("PING").contains("PONG"));
        assert_eq!(node.lines().info("server", "process_supervised"), "systemd");
        node.signal(libc::SIGTERM).unwrap();
        assert_eq!(node.wait_for_end().unwrap(), 0);
        assert_eq!(messages.next().unwrap(), "STOPPING=1\nSTATUS=Stopping");
    }
}

#[test]
fn a_node_runs_although_nobody_takes_its_reports() {
    let directory = directory().unwrap();
    let absent = format!("{}/absent", directory.path().display());
    let mut node = reporting_to(&absent).start().unwrap();
    let warning = "cannot report to systemd";
    wait_until("a warning", || node.output().contains(warning)).unwrap();
    node.signal(libc::SIGTERM).unwrap();
    assert_eq!(node.wait_for_end().unwrap(), 0);
    assert_eq!(node.output().matches(warning).count(), 1);
}

//! A node that is started like redis-server.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{
    Directory, Launch, Server, bailiwick_program, directory, wait_until,
};

/// Returns a directory that is the `dir` of its `redis.conf`, which also has these lines.
fn configured(lines: &str) -> Directory {
    let holder = directory().unwrap();
    let text = format!(
        "dir {:?}\nbind 127.0.0.1\nappendfsync no\n{lines}\n",
        holder.path()
    );
    fs::write(holder.path().join("redis.conf"), text).unwrap();
    holder
}

/// Starts a node; `source` is how a shell hands it the file.
fn start(holder: &Directory, source: &str) -> Server {
    let script = format!("cd {:?} && exec \"$0\" {source} \"$@\"", holder.path());
    let launch = Launch::bailiwick_in(holder).data(holder.path());
    launch
        .at(free_address().unwrap())
        .through(["sh", "-c", &script])
        .start()
        .unwrap()
}

fn check(client: &mut Client, line: &str, part: &str) {
    let reply = format!("{:?}", client.run(line).unwrap().text());
    assert!(reply.contains(part), "{line}: {reply}");
}

#[test]
fn users_and_settings_survive_a_rewrite() {
    let holder = configured("user old on >a +@all\nio-threads 4");
    let mut server = start(&holder, "redis.conf");
    assert!(
        server
            .output()
            .contains("without effect directives=\"io-threads\"")
    );
    for line in [
        "AUTH old a",
        "ACL SETUSER new on >b (+get ~k)",
        "CONFIG SET maxclients 77",
    ] {
        check(&mut server.connect().unwrap(), line, "OK");
    }
    super::run(&server, "ACL DELUSER old");
    assert_eq!(super::run(&server, "CONFIG REWRITE"), "OK");
    let users = server.lines().call("ACL LIST");
    server.kill().unwrap();
    let text = fs::read_to_string(holder.path().join("redis.conf")).unwrap();
    assert!(
        text.contains("\nmaxclients 77\n") && !text.contains("user default"),
        "{text}"
    );
    assert_eq!(start(&holder, "redis.conf").lines().call("ACL LIST"), users);
}

#[test]
fn renamed_commands_have_only_their_new_names_and_the_log_the_usual_ones() {
    let holder = configured(
        "rename-command FLUSHALL ''\nrename-command SET put\nrename-command blpop b\n\
         user app on nopass (+@all ~*)",
    );
    let mut server = start(&holder, "- <redis.conf");
    let client = &mut server.connect().unwrap();
    // The last request is completed while an earlier one waits.
    client
        .send(b"PUT k v\r\nb l 0\r\n*2\r\n$3\r\nGET\r\n$1")
        .unwrap();
    wait_until("it waits", || {
        server.lines().info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    client.send(b"\r\nk\r\n").unwrap();
    super::run(&server, "RPUSH l x");
    let replies = [(); 3].map(|()| client.read().unwrap());
    assert_eq!(
        [&replies[0], &replies[1].list()[1], &replies[2]].map(|it| it.text()),
        ["OK", "x", "v"]
    );
    check(client, "SET k w", "unknown command 'SET', with");
    for login in ["AUTH default x", "AUTH app x"] {
        check(client, login, "OK");
        check(client, "EVAL return(redis.call('get','k')) 0", "\"v\"");
        check(
            client,
            "EVAL redis.call('flushall') 0",
            "'flushall' command",
        );
    }
    check(client, "MULTI", "OK");
    check(client, "flushall", "unknown command");
    check(client, "EXEC", "EXECABORT");
    server.kill().unwrap();
    let plain = Launch::bailiwick_in(&holder).data(holder.path());
    assert_eq!(super::run(&plain.start().unwrap(), "GET k"), "v");
}

/// Ends the daemon of this file if a test fails.
struct Pidfile(PathBuf);

impl Drop for Pidfile {
    fn drop(&mut self) {
        if let Ok(Ok(pid)) = fs::read_to_string(&self.0).map(|text| text.trim().parse()) {
            // SAFETY: a plain system call.
            unsafe { libc::kill(pid, libc::SIGKILL) };
        }
    }
}

#[test]
fn a_daemon_listens_when_its_command_returns_and_a_second_one_fails() {
    let holder =
        configured("daemonize yes\npidfile pid\nlogfile log.txt\nport 0\nunixsocket socket");
    let path = |name| holder.path().join(name);
    let launch = || -> Output {
        Command::new(bailiwick_program().unwrap())
            .arg(path("redis.conf"))
            .output()
            .unwrap()
    };
    let pidfile = Pidfile(path("pid"));
    let first = launch();
    assert!(first.status.success(), "{first:?}");
    let client = &mut Client::connect(&Address::Unix(path("socket"))).unwrap();
    let second = launch();
    assert!(
        second.status.code() == Some(1) && !second.stderr.is_empty(),
        "{second:?}"
    );
    let pid = fs::read_to_string(&pidfile.0).unwrap();
    wait_until("it has loaded", || {
        client.run("PING").unwrap().text() == "PONG"
    })
    .unwrap();
    check(
        client,
        "INFO server",
        &format!("process_id:{}\\r", pid.trim()),
    );
    check(client, "INFO server", "tcp_port:0\\r");
    client.send(b"SHUTDOWN\r\n").unwrap();
    wait_until("the pidfile is gone", || !pidfile.0.exists()).unwrap();
    assert!(
        fs::read_to_string(path("log.txt"))
            .unwrap()
            .contains("stopped")
    );
}

#[test]
fn new_users_get_the_default_channels_and_keep_theirs_over_a_rewrite() {
    let holder = configured("user old on nopass +@all\nacl-pubsub-default allchannels");
    let mut server = start(&holder, "redis.conf");
    let mut client = server.connect().unwrap();
    for (line, reply) in [
        ("ACL DRYRUN old PUBLISH jobs x", "OK"),
        ("ACL SETUSER new on nopass +@all", "OK"),
        ("ACL DRYRUN new PUBLISH jobs x", "OK"),
        ("CONFIG SET acl-pubsub-default resetchannels", "OK"),
        ("ACL SETUSER last on nopass +@all", "OK"),
        ("ACL DRYRUN last PUBLISH jobs x", "no permissions"),
        ("CONFIG REWRITE", "OK"),
        ("CONFIG SET min-replicas-to-write 1", "OK"),
    ] {
        check(&mut client, line, reply);
    }
    let warning = "without effect directives=\"min-replicas-to-write\"";
    wait_until("a warning", || server.output().contains(warning)).unwrap();
    let users = server.lines().call("ACL LIST");
    server.kill().unwrap();
    assert_eq!(start(&holder, "redis.conf").lines().call("ACL LIST"), users);
}

//! The health check of the image, on nodes that are started as in a pod.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use bailiwick_harness::ports::free_addresses;
use bailiwick_harness::server::{
    Directory, Launch, Server, bailiwick_program, directory, wait_until,
};

use super::packaging;

pub(crate) const PASSWORD: &str = r#"a "b" \c $d 'é' %s"#;

/// A node that the chart's script has started.
pub(crate) struct Pod {
    pub(crate) node: Server,
    launch: Launch,
    directory: Directory,
}

impl Pod {
    /// Starts a pod of the cluster's file.
    pub(crate) fn start(ordinal: usize, client: SocketAddr, cluster: &str, settings: &str) -> Self {
        let files = [
            ("cluster.toml", cluster),
            ("bailiwick.toml", settings),
            ("pods.sh", "founders=9 zones="),
        ];
        Self::start_with(ordinal, client, &files)
    }

    /// Starts a pod with these files beside the script.
    pub(crate) fn start_with(ordinal: usize, client: SocketAddr, texts: &[(&str, &str)]) -> Self {
        let directory = directory().unwrap();
        let (home, files) = (directory.path(), directory.path().join("etc"));
        fs::create_dir(&files).unwrap();
        for (name, text) in texts {
            fs::write(files.join(name), text).unwrap();
        }
        fs::copy(packaging("helm/start.sh"), files.join("start.sh")).unwrap();
        let program = bailiwick_program().unwrap().canonicalize().unwrap();
        std::os::unix::fs::symlink(program, home.join("bailiwick")).unwrap();
        let home = home.display();
        // The script ignores the program and the flags that a launch appends.
        let launch = Launch::bailiwick_in(&directory).at(client).through([
            "env",
            &format!("--chdir={home}"),
            &format!("PATH={home}:{}", std::env::var("PATH").unwrap()),
            &format!("TMPDIR={home}"),
            &format!("POD_NAME=my-shop-{ordinal}"),
            &format!("REDISCLI_AUTH={PASSWORD}"),
            "BAILIWICK_CLUSTER_SECRET=0123456789abcdef0123456789abcdef",
            "sh",
            "etc/start.sh",
        ]);
        let mut node = launch.spawn().unwrap();
        node.wait_until_listening().unwrap();
        Self {
            node,
            launch,
            directory,
        }
    }

    /// Starts a new pod with the volume of this one, which has ended.
    pub(crate) fn recreate(&mut self) {
        fs::remove_file(self.directory.path().join("bailiwick.toml")).unwrap();
        self.node = self.launch.spawn().unwrap();
        self.node.wait_until_listening().unwrap();
    }

    /// Waits until the health check, with the password, has this exit code and text.
    pub(crate) fn expect_health(&self, code: i32, text: &str) {
        self.expect_health_with(Some(PASSWORD), code, text);
    }

    fn show_standalone(&self) {
        let mut client = self.node.connect().unwrap();
        client.call(["AUTH", PASSWORD]).unwrap();
        let reply = client.run("CONFIG SET client-view standalone").unwrap();
        assert_eq!(reply.text(), "OK");
    }

    fn expect_health_with(&self, password: Option<&str>, code: i32, text: &str) {
        let mut check = Command::new(packaging("container/bailiwick-health"));
        check
            .arg(self.directory.path().join("bailiwick.sock"))
            .env_remove("REDISCLI_AUTH");
        check.envs(password.map(|password| ("REDISCLI_AUTH", password)));
        let is_so = || {
            let output = check.output().unwrap();
            output.status.code() == Some(code) && output.stdout.starts_with(text.as_bytes())
        };
        assert!(
            wait_until(text, is_so).is_ok(),
            "{:?}\n{}",
            check.output(),
            self.node.output()
        );
    }
}

#[test]
fn a_node_is_healthy_from_the_beginning_of_its_cluster_until_it_ends() {
    let free = free_addresses(4).unwrap();
    let node = |id: usize| {
        let (client, peer) = (free[id - 1], free[id + 1]);
        format!("[[node]]\nid = {id}\nregion = 'a'\nclient = '{client}'\npeer = '{peer}'\n")
    };
    let cluster = format!("cluster = 'shop'\n{}{}", node(1), node(2));
    let mut first = Pod::start(0, free[0], &cluster, "");
    first.expect_health(1, "LOADING Node 1 waits for node 2");
    let mut second = Pod::start(1, free[1], &cluster, "");
    first.expect_health(0, "PONG");
    first.expect_health_with(None, 0, "NOAUTH");
    second.node.kill().unwrap();
    first.expect_health(1, "CLUSTERDOWN");
    first.show_standalone();
    first.expect_health(1, "CLUSTERDOWN");
    first.node.kill().unwrap();
    first.expect_health(1, "Could not connect");
}

#[test]
fn a_pod_may_not_stop_while_the_majority_depends_on_it() {
    let free = free_addresses(6).unwrap();
    let node = |id: usize| {
        let (client, peer) = (free[id - 1], free[id + 2]);
        format!("[[node]]\nid = {id}\nregion = 'a'\nclient = '{client}'\npeer = '{peer}'\n")
    };
    let cluster = format!("cluster = 'shop'\n{}{}{}", node(1), node(2), node(3));
    let mut pods = [0, 1, 2].map(|pod| Pod::start(pod, free[pod], &cluster, ""));
    pods.iter().for_each(|pod| pod.expect_health(0, "PONG"));
    let socket = pods[0].directory.path().join("bailiwick.sock");
    let may_stop = || {
        let mut check = Command::new(packaging("container/bailiwick-health"));
        check.args(["--wait-to-stop", "0"]).arg(&socket);
        let output = check.env("REDISCLI_AUTH", PASSWORD).output();
        output.unwrap().status.success()
    };
    wait_until("any node may stop", may_stop).unwrap();
    pods[2].node.kill().unwrap();
    wait_until("the others have to stay", || !may_stop()).unwrap();
    pods[0].show_standalone();
    wait_until("that holds in either view", || !may_stop()).unwrap();
    pods[1].node.kill().unwrap();
    wait_until("there is no majority to keep", may_stop).unwrap();
}

#[test]
fn checks_fail_when_they_cannot_authenticate() {
    let free = free_addresses(2).unwrap();
    let (client, peer) = (free[0], free[1]);
    let cluster = format!(
        "cluster = 'shop'\n[[node]]\nid = 1\nregion = 'a'\nclient = '{client}'\npeer = '{peer}'\n"
    );
    let pod = Pod::start(0, client, &cluster, "");
    pod.expect_health(0, "PONG");
    let mut admin = pod.node.connect().unwrap();
    admin.call(["AUTH", PASSWORD]).unwrap();
    for order in [
        "ACL SETUSER probe on >secret +ping +info +cluster|info",
        "ACL SETUSER pinger on >secret +ping",
        "ACL SETUSER default off",
    ] {
        assert_eq!(admin.run(order).unwrap().text(), "OK");
    }
    pod.expect_health(1, "cannot authenticate as default");
    for (user, codes) in [("probe", [0, 0]), ("pinger", [1, 2]), ("nobody", [1, 2])] {
        let exit_code = |flags: &[&str]| {
            let mut check = Command::new(packaging("container/bailiwick-health"));
            check
                .args(flags)
                .arg(pod.directory.path().join("bailiwick.sock"));
            check.envs([("BAILIWICK_USER", user), ("REDISCLI_AUTH", "secret")]);
            check.output().unwrap().status.code().unwrap()
        };
        assert_eq!(
            [&[][..], &["--wait-to-stop", "0"]].map(exit_code),
            codes,
            "{user}"
        );
    }
}

#[test]
fn probes_get_in_when_clients_have_taken_all_places() {
    let free = free_addresses(2).unwrap();
    let (client, peer) = (free[0], free[1]);
    let cluster = format!(
        "cluster = 'shop'\n[[node]]\nid = 1\nregion = 'a'\nclient = '{client}'\npeer = '{peer}'\n"
    );
    let pod = Pod::start(0, client, &cluster, "max-clients = 2\n");
    pod.expect_health(0, "PONG");
    let mut held = Vec::new();
    wait_until("two clients are in", || {
        let mut client = pod.node.connect().unwrap();
        if client
            .run("PING")
            .is_ok_and(|it| it.text().contains("NOAUTH"))
        {
            held.push(client);
        }
        held.len() == 2
    })
    .unwrap();
    pod.expect_health(0, "PONG");
}

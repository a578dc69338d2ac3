//! Bailiwick nodes that form a cluster on this machine: three in one group, or as a [`Plan`] has
//! it.
//!
//! The harness of the tests launches them; this module adds what measurements ask of them.
//!
//! How it fails: nodes that do not agree on a leader in time, or end, give an error with the end
//! of what they wrote.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::admin::{Admin, info_field, pair_value};
use crate::cpu::ProcessClock;
use crate::interrupt;
use crate::node_program::NodeProgram;

/// Nodes that have no leader by then will not get one.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL: Duration = Duration::from_millis(20);

/// A node by its place in the cluster, from 0. Its id in the cluster file is one more.
pub(crate) type Place = usize;

/// Which nodes there are, and which keys belong to whom.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// How many nodes.
    pub(crate) nodes: usize,
    /// Groups by name with their members, the root group first; if there are none, all nodes form
    /// it.
    pub(crate) groups: Vec<(&'static str, Vec<Place>)>,
    /// Prefixes with their groups.
    pub(crate) prefixes: Vec<(&'static str, &'static str)>,
}

impl Plan {
    /// Three nodes in one group.
    fn one_group() -> Self {
        Self {
            nodes: 3,
            groups: Vec::new(),
            prefixes: Vec::new(),
        }
    }

    /// The tables of the cluster's file, without the nodes and the root group.
    fn tables(&self) -> String {
        let mut text = String::new();
        for (name, members) in self.groups.iter().skip(1) {
            let ids: Vec<usize> = members.iter().map(|place| place + 1).collect();
            let _ = write!(text, "\n[[group]]\nname = \"{name}\"\nnodes = {ids:?}\n");
        }
        for (prefix, group) in &self.prefixes {
            let _ = write!(
                text,
                "\n[[prefix]]\nprefix = \"{prefix}\"\ngroup = \"{group}\"\n"
            );
        }
        text
    }
}

/// A running cluster.
pub(crate) struct Cluster {
    plan: Plan,
    nodes: bailiwick_harness::cluster::Cluster,
}

fn id_of(place: Place) -> u32 {
    place as u32 + 1
}

/// What a node says of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct View {
    /// None while the node knows of none.
    pub(crate) leader: Option<Place>,
    /// The last log index that the node has executed.
    pub(crate) applied: u64,
}

impl Cluster {
    /// Starts three nodes with empty data directories on a disk and waits for their leader.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn start(program: &NodeProgram, arguments: &[&str]) -> Result<Self> {
        Self::start_as(&Plan::one_group(), program, arguments)
    }

    /// Starts the nodes of a plan with empty data directories on a disk, and waits until each of
    /// them answers for all prefixes.
    ///
    /// # Errors
    /// See the module.
    pub(crate) fn start_as(plan: &Plan, program: &NodeProgram, arguments: &[&str]) -> Result<Self> {
        let mut options = program.cluster_options(plan.nodes)?;
        options
            .arguments
            .extend(arguments.iter().map(ToString::to_string));
        options
            .regions
            .extend((1..=options.nodes).map(|id| (id, "local".to_owned())));
        if let Some((name, members)) = plan.groups.first() {
            options.root_name = name;
            options.group.extend(members.iter().copied().map(id_of));
        }
        options.tables = plan.tables();
        let mut cluster = Self {
            plan: plan.clone(),
            nodes: bailiwick_harness::cluster::Cluster::start(&options)?,
        };
        cluster
            .wait_until_serving()
            .map_err(|error| cluster.explain(error))?;
        Ok(cluster)
    }

    /// Where a node takes clients.
    pub(crate) fn address(&self, place: Place) -> SocketAddr {
        self.nodes.address(id_of(place))
    }

    /// All places but this one.
    pub(crate) fn others(&self, place: Place) -> Vec<Place> {
        (0..self.plan.nodes)
            .filter(|other| *other != place)
            .collect()
    }

    /// What a node says of the group.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) fn view(&self, place: Place) -> Result<View> {
        let text = Admin::connect(self.address(place))?.ask(&["GROUP", "INFO"])?;
        View::parse(&text, self.plan.nodes)
    }

    /// Waits until all nodes that are up name the same leader, which is up, and returns it.
    ///
    /// # Errors
    /// If that takes too long or a node ends.
    pub(crate) fn wait_for_leader(&mut self) -> Result<Place> {
        interrupt::check()?;
        self.check_alive()?;
        Ok(self.nodes.wait_for_lasting_leader()? as Place - 1)
    }

    /// All places.
    pub(crate) fn places(&self) -> std::ops::Range<Place> {
        0..self.plan.nodes
    }

    /// Which group owns a key, as a node says; an error if it does not answer.
    ///
    /// # Errors
    /// See above.
    pub(crate) fn owner(&self, place: Place, key: &str) -> Result<String> {
        let text = Admin::connect(self.address(place))?.ask(&["PREFIX", "OWNER", key])?;
        let owner = pair_value(&text, "group").context("PREFIX OWNER without 'group'")?;
        Ok(owner.to_owned())
    }

    /// Waits until a member of a group says that it leads the group, and returns it.
    ///
    /// # Errors
    /// If that takes too long or a node ends.
    pub(crate) fn wait_for_leader_of(&mut self, group: &str) -> Result<Place> {
        let known = self.plan.groups.iter().find(|(name, _)| *name == group);
        let (_, members) = known.context("the plan has no such group")?;
        let members = members.clone();
        self.wait_for(&format!("group {group} got no leader"), |cluster| {
            members.iter().copied().find(|place| {
                let info = Admin::connect(cluster.address(*place))
                    .and_then(|mut admin| admin.ask(&["GROUP", "INFO", group]));
                let info = info.unwrap_or_default();
                info_field(&info, "leader") == Some(&(place + 1).to_string())
            })
        })
    }

    fn wait_until_serving(&mut self) -> Result<()> {
        let prefixes = self.plan.prefixes.clone();
        self.wait_for("the nodes do not serve all prefixes", |cluster| {
            let serves = |place| {
                let mut admin = Admin::connect(cluster.address(place)).ok()?;
                for (prefix, group) in &prefixes {
                    admin.ask(&["EXISTS", prefix]).ok()?;
                    let owner = cluster.owner(place, prefix).ok()?;
                    (owner == *group).then_some(())?;
                }
                Some(())
            };
            cluster.places().try_for_each(serves)
        })
    }

    fn wait_for<T>(&mut self, what: &str, look: impl Fn(&Self) -> Option<T>) -> Result<T> {
        let start = Instant::now();
        loop {
            interrupt::check()?;
            self.check_alive()?;
            if let Some(found) = look(self) {
                return Ok(found);
            }
            ensure!(
                start.elapsed() < READY_TIMEOUT,
                "{what} within {} s",
                READY_TIMEOUT.as_secs()
            );
            std::thread::sleep(READY_POLL);
        }
    }

    /// Waits until a node that was started has executed all that the leader had a moment before.
    ///
    /// # Errors
    /// If that takes longer than `limit`, or a node ends.
    pub(crate) fn wait_until_level(&mut self, place: Place, limit: Duration) -> Result<()> {
        let start = Instant::now();
        loop {
            interrupt::check()?;
            self.check_alive()?;
            if self.is_level(place) {
                return Ok(());
            }
            ensure!(
                start.elapsed() < limit,
                "node {} did not catch up within {} s",
                place + 1,
                limit.as_secs()
            );
        }
    }

    /// The clocks of all nodes that are up.
    ///
    /// # Errors
    /// If one has ended.
    pub(crate) fn clocks(&self) -> Result<Vec<ProcessClock>> {
        self.pids()
            .into_iter()
            .map(|pid| ProcessClock::of(pid).context("a node has ended"))
            .collect()
    }

    /// The processes of all nodes that are up.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes
            .nodes()
            .filter_map(|id| self.nodes.pid(id))
            .collect()
    }

    /// The clock of one node's process.
    ///
    /// # Errors
    /// If it is down or has ended.
    pub(crate) fn clock(&self, place: Place) -> Result<ProcessClock> {
        let pid = self.nodes.pid(id_of(place)).context("the node is down")?;
        ProcessClock::of(pid).context("the node has ended")
    }

    /// Kills a node, as by kill -9, and returns when it is gone.
    pub(crate) fn kill(&mut self, place: Place) {
        self.nodes
            .kill(id_of(place))
            .expect("a process may kill its child");
    }

    /// Starts a node that was killed, on its old data, without waiting for it.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(crate) fn restart(&mut self, place: Place) -> Result<()> {
        self.nodes.spawn(id_of(place))
    }

    /// Removes what a node that is down has on disk.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(crate) fn wipe(&mut self, place: Place) -> Result<()> {
        self.nodes.wipe(id_of(place))
    }

    /// An error if a node that should be up has ended.
    ///
    /// # Errors
    /// See above.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        self.nodes.ensure_running()
    }

    /// What the nodes say they are.
    ///
    /// # Errors
    /// If the first does not answer.
    pub(crate) fn version(&self) -> Result<String> {
        let version = Admin::connect(self.address(0))?.info("server", "bailiwick_version")?;
        Ok(version.unwrap_or_else(|| "unknown".to_owned()))
    }

    /// Adds what the nodes wrote to an error.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        explain(&self.nodes, error)
    }

    fn is_level(&self, place: Place) -> bool {
        let goal = self
            .nodes
            .leader()
            .and_then(|leader| self.view(leader as Place - 1).ok());
        // Under load the leader is always a little ahead; what it had a moment ago must be there.
        std::thread::sleep(READY_POLL);
        let own = self.view(place).ok();
        goal.zip(own)
            .is_some_and(|(goal, own)| own.applied >= goal.applied)
    }
}

/// Adds the states and logs of the nodes to an error, unless the user has interrupted the run.
pub(crate) fn explain(
    nodes: &bailiwick_harness::cluster::Cluster,
    error: anyhow::Error,
) -> anyhow::Error {
    match interrupt::check() {
        Ok(()) => anyhow::anyhow!("{error:#}{}", nodes.states()),
        Err(_) => error,
    }
}

impl View {
    fn parse(text: &str, nodes: usize) -> Result<Self> {
        let applied = info_field(text, "applied").context("GROUP INFO without 'applied'")?;
        let applied = applied
            .parse()
            .with_context(|| format!("'applied:{applied}' in GROUP INFO"))?;
        let leader = info_field(text, "leader").and_then(|id| id.parse::<Place>().ok());
        let leader = match leader {
            None | Some(0) => None,
            Some(id) if id <= nodes => Some(id - 1),
            Some(id) => bail!("GROUP INFO names node {id} as the leader, which there is not"),
        };
        Ok(Self { leader, applied })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_names_the_leader_by_its_place() {
        let view = View::parse("name:root\r\nleader:3\r\napplied:17\r\n", 3).unwrap();
        let expected = View {
            leader: Some(2),
            applied: 17,
        };
        assert_eq!(view, expected);
    }

    #[test]
    fn a_node_without_a_leader_names_none() {
        for leader in ["leader:0\r\n", "leader:none\r\n", ""] {
            let view = View::parse(&format!("{leader}applied:0\r\n"), 3).unwrap();
            assert_eq!(view.leader, None);
        }
    }

    #[test]
    fn a_view_of_another_cluster_is_refused() {
        assert!(View::parse("leader:4\r\napplied:1\r\n", 3).is_err());
        assert!(View::parse("leader:1\r\n", 3).is_err());
    }

    #[test]
    fn a_plan_names_groups_and_prefixes_in_the_clusters_file() {
        let plan = Plan {
            nodes: 2,
            groups: vec![("root", vec![0]), ("home", vec![1])],
            prefixes: vec![("key:", "home")],
        };
        let text = plan.tables();
        for expected in [
            "[[group]]\nname = \"home\"\nnodes = [2]\n",
            "[[prefix]]\nprefix = \"key:\"\ngroup = \"home\"\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn nodes_that_end_at_once_are_an_error_and_leave_no_directory() {
        let parent = tempfile::tempdir().unwrap();
        let program = NodeProgram::at("false", &[]).in_dir(parent.path());
        let error = Cluster::start(&program, &[]).err().unwrap().to_string();
        assert!(error.contains("has ended"), "{error}");
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}

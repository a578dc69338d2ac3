//! `bailiwick rotate`: replaces a credential of a running cluster, one step in each run.
//!
//! The folder of `init` records how far a rotation has come, and the nodes say what they have.
//!
//! *Invariants: a step is taken only when every node has the previous one. A run that is interrupted can
//! be repeated.*

mod certificates;
mod password;
mod secret;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bailiwick_runtime::Wait;
use bailiwick_services::credentials::{CredentialsReply, NodeCredentials};
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::config::{Credential, RotateArgs, init_folder, replace_file};

pub(super) use password::handed_out_password;

use super::next_steps::shown;
use super::records::Setup;
use crate::Completion;

/// A node that finds a new secret cuts its links, and with them the question. This is the time for all to
/// be linked again, and the interval between questions.
const RELINKING: Duration = Duration::from_secs(10);
const ASK_AGAIN: Duration = Duration::from_millis(300);

/// A cluster all of whose nodes have answered, and its folder.
struct Rotation<'a> {
    folder: &'a Path,
    setup: Setup,
    client: NodeClient,
    nodes: Vec<NodeCredentials>,
}

/// Takes the next step, and prints what to do before the one after it.
///
/// # Errors
/// A node does not answer or lacks the previous step, or a file cannot be read or written.
pub fn rotate(args: &RotateArgs) -> Result<Completion> {
    let login = init_folder::login(&args.folder).map_err(anyhow::Error::msg)?;
    let mut rotation = Rotation {
        folder: &args.folder,
        setup: Setup::read_any(&args.folder)?,
        client: NodeClient::log_in(&login)?,
        nodes: Vec::new(),
    };
    let patience = match args.credential {
        Credential::Secret => RELINKING,
        _ => Duration::ZERO,
    };
    rotation.ask_nodes(patience).context("no step was taken")?;
    let text = match &args.credential {
        Credential::Secret => secret::step(&rotation)?,
        Credential::Password => password::step(&mut rotation)?,
        Credential::Certificates { hostname } => {
            certificates::step(&mut rotation, hostname.as_deref())?
        }
    };
    // The step is taken, also if nobody reads on.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(Completion::Whole)
}

impl Rotation<'_> {
    fn ask_nodes(&mut self, patience: Duration) -> Result<()> {
        let wait = Wait::at_most(patience).every(ASK_AGAIN);
        let reply = loop {
            let reply: CredentialsReply = self.client.expect_json(&[b"CLUSTER", b"CREDENTIALS"])?;
            if reply.missing.is_none() || !wait.again() {
                break reply;
            }
        };
        if let Some(missing) = reply.missing {
            bail!(
                "a rotation needs every node, but some are missing ({missing}). Start or upgrade them, \
                 or remove them with CLUSTER DRAIN and CLUSTER FORGET"
            );
        }
        self.nodes = reply.nodes;
        Ok(())
    }

    /// Refuses unless all nodes have `what`, which a `remedy` would give them.
    fn check(
        &self,
        has_it: impl Fn(&NodeCredentials) -> bool,
        what: &str,
        remedy: &str,
    ) -> Result<()> {
        let describe = |node: &NodeCredentials| {
            let reasons = node
                .rejected
                .iter()
                .map(|it| format!(", has rejected its {it}"));
            format!(
                "node {} ({}{})",
                node.node,
                node.address,
                String::from_iter(reasons)
            )
        };
        let behind = Vec::from_iter(self.nodes.iter().filter(|it| !has_it(it)).map(describe));
        if !behind.is_empty() {
            bail!(
                "{what} is not in force on {}. {remedy}, and repeat this command",
                behind.join(", ")
            );
        }
        Ok(())
    }

    /// The path of a file of the folder, for a shell.
    fn shown(&self, name: &str) -> String {
        shown(&self.folder.join(name))
    }

    /// Reads a file of the folder, if it exists.
    fn read(&self, name: &str) -> Result<Option<String>> {
        let exists = self.folder.join(name).exists();
        exists.then(|| super::read(self.folder, name)).transpose()
    }

    /// Writes a file of the folder as a whole. A new one is private.
    fn write(&self, name: impl AsRef<Path>, text: &str) -> Result<()> {
        let path = self.folder.join(name);
        replace_file(&path, text.as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn remove(&self, name: &str) -> Result<()> {
        let path = self.folder.join(name);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
    }

    /// The paths of a file in those folders of nodes that are still here. One of these may later be copied
    /// to a new machine.
    fn copies_of(&self, name: &str) -> Vec<std::path::PathBuf> {
        let paths = self.setup.current_nodes().map(|it| it.folder().join(name));
        paths.filter(|it| self.folder.join(it).exists()).collect()
    }
}

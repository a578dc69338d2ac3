//! Observing the links between the nodes of a cluster, by `CLUSTER LINKS` and the logs.

use anyhow::{Context, Result};

use super::Cluster;
use crate::client::Value;
use crate::server::wait_until;

impl Cluster {
    /// A field of a node's link to `peer`, as text.
    ///
    /// # Errors
    /// The node does not answer, or shows no such link or field.
    pub fn link(&self, node: u32, peer: u32, name: &str) -> Result<String> {
        let reply = self.connect(node)?.run("CLUSTER LINKS")?;
        let mut links = reply.list().iter();
        let link = links.find(|link| field(link, "node-id") == Some(peer.to_string()));
        link.and_then(|link| field(link, name))
            .with_context(|| format!("no {name} for node {peer} in {reply:?}"))
    }

    /// Waits until a field of a node's link to `peer` contains a text.
    ///
    /// # Errors
    /// It does not in time.
    pub fn wait_for_link(&self, node: u32, peer: u32, name: &str, text: &str) -> Result<()> {
        let shown = || self.link(node, peer, name);
        wait_until(text, || shown().is_ok_and(|it| it.contains(text))).with_context(|| {
            format!(
                "{name} from {node} to {peer}: {:?}{}",
                shown(),
                self.states()
            )
        })
    }

    /// Waits until no node lacks a link that it needs.
    ///
    /// # Errors
    /// A link does not come up in time.
    pub fn wait_for_links(&self) -> Result<()> {
        let is_missing =
            |link: &Value| matches!(field(link, "state").as_deref(), Some("connecting" | "down"));
        for node in self.nodes() {
            let mut client = self.connect(node)?;
            wait_until(&format!("node {node} has its links"), || {
                let links = client.run("CLUSTER LINKS");
                links.is_ok_and(|links| !links.list().iter().any(is_missing))
            })
            .with_context(|| self.states())?;
        }
        Ok(())
    }

    /// Waits until all links are up, with this value of `trust`.
    ///
    /// # Errors
    /// They are not in time.
    pub fn wait_for_trust(&self, trust: &str) -> Result<()> {
        for node in self.nodes() {
            for peer in self.nodes().filter(|peer| *peer != node) {
                self.wait_for_link(node, peer, "trust", trust)?;
                self.wait_for_link(node, peer, "state", "up")?;
            }
        }
        Ok(())
    }

    /// Waits until two nodes give this reason for having no link, when asked and in their logs.
    ///
    /// # Errors
    /// They do not in time.
    pub fn wait_for_refusal(&self, a: u32, b: u32, reason: &str) -> Result<()> {
        for (node, peer) in [(a, b), (b, a)] {
            self.wait_for_link(node, peer, "last-error", reason)?;
            self.wait_for_link(node, peer, "state", "refused")?;
            self.wait_for_output(node, reason)?;
        }
        Ok(())
    }
}

fn field(link: &Value, name: &str) -> Option<String> {
    let mut pairs = link.list().as_chunks::<2>().0.iter();
    let value = &pairs.find(|pair| pair[0] == Value::bytes(name))?[1];
    Some(
        value
            .as_integer()
            .map_or_else(|| value.text(), |it| it.to_string()),
    )
}

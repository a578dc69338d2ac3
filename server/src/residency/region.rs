//! The file `REGION`, by which a node notices that its data directory is started in another region.

use bailiwick_authority::policy::Within;
use bailiwick_replication::DataDir;

use crate::node::Node;

const FILE: &str = "REGION";

/// Notes the region of a starting node.
///
/// # Errors
/// The node has left the regions of a rule, and may have keys of it.
pub(crate) fn settle(node: &Node, data: &DataDir) -> Result<(), String> {
    let (path, region) = (data.path().join(FILE), node.core.region());
    let policies = node.core.policies();
    let has_rules = Within::all(&policies).next().is_some();
    let noted = match std::fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if has_rules && error.kind() != std::io::ErrorKind::NotFound => {
            return Err(format!(
                "cannot read {}: {error}; it is needed to check the rules WITHIN. Remove it if the \
                 node is still in the same region",
                path.display()
            ));
        }
        Err(_) => String::new(),
    };
    let before = noted.trim();
    if before == region {
        return Ok(());
    }
    if let Some(rule) = Within::all(&policies).find(|it| it.allows(before) && !it.allows(region)) {
        return Err(format!(
            "this data directory was in region '{before}', and '{region}' is outside {rule}; start \
             the node in '{before}' again, or in '{region}' with an empty directory. If only the \
             region's name has changed, add the new one to the rule, and remove {}",
            path.display()
        ));
    }
    // A node on a full disk has to start, too.
    if let Err(error) = data.replace(FILE, format!("{region}\n").as_bytes()) {
        tracing::warn!(%error, "a start in another region would go unnoticed");
    }
    Ok(())
}

//! The steps of a rotation of the cluster secret. Nodes that are one step apart accept each other.
//!
//! ```text
//! step   the node proves   it also accepts
//! 1      old               new
//! 2      new               old
//! 3      new
//! ```

use anyhow::{Result, bail};
use bailiwick_directory::text_file::split_keys;
use bailiwick_services::credentials::digest;

use super::Rotation;
use crate::init::{CLUSTER_SECRET, random_hex, read};

/// Has the secret that is being introduced, until all nodes have the last step.
const NEW_SECRET: &str = "cluster.secret.new";

pub(super) fn step(rotation: &Rotation<'_>) -> Result<String> {
    let (text, file) = (
        read(rotation.folder, CLUSTER_SECRET)?,
        rotation.shown(CLUSTER_SECRET),
    );
    let (own, accepted) = split_keys(&text);
    let secrets =
        Vec::from_iter(std::iter::once(own.trim()).chain(accepted.iter().map(|it| it.trim())));
    let digests = Vec::from_iter(secrets.iter().map(|it| digest(it.as_bytes())));
    let copy = format!("Copy {file} over {CLUSTER_SECRET} on each node");
    rotation.check(|node| node.secrets == digests, &file, &copy)?;
    let new = match rotation.read(NEW_SECRET)? {
        Some(new) => new.trim().to_owned(),
        None if secrets.len() > 1 => {
            bail!("{file} accepts further secrets; finish that rotation by hand first")
        }
        None => {
            let new = random_hex(32)?;
            rotation.write(NEW_SECRET, &new)?;
            new
        }
    };
    let (number, effect, text) = match secrets[..] {
        [only] if only == new => {
            rotation.remove(NEW_SECRET)?;
            return Ok(
                "The rotation is complete: all nodes use the new secret, and refuse the old one.\n"
                    .to_owned(),
            );
        }
        [old] => (
            1,
            "also accept a new secret",
            format!("{old}\naccept {new}\n"),
        ),
        [old, next] if next == new => (2, "use the new secret", format!("{new}\naccept {old}\n")),
        [first, _] if first == new => (3, "refuse the old secret", format!("{new}\n")),
        _ => bail!(
            "{file} does not have the secret of {}",
            rotation.shown(NEW_SECRET)
        ),
    };
    for copy in rotation.copies_of(CLUSTER_SECRET) {
        rotation.write(copy, &text)?;
    }
    rotation.write(CLUSTER_SECRET, &text)?;
    Ok(format!(
        "Step {number} of 3: the nodes will {effect}.\n{copy}, and repeat this command.\n"
    ))
}

//! The steps of a rotation of the nodes' certificates: new ones are issued, and found to be in use.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use bailiwick_services::credentials::{NodeCredentials, digest};
use bailiwick_settings::config::init_folder;
use bailiwick_settings::tls::first_certificate;

use super::Rotation;
use crate::init::records::address;
use crate::init::{NODE_CERTIFICATE, NODE_KEY, URL, read, renew};

/// The directory of the new certificates, until all nodes use them.
const NEW_CERTIFICATES: &str = "certificates.new";

pub(super) fn step(rotation: &mut Rotation<'_>, hostname: Option<&str>) -> Result<String> {
    if rotation.folder.join(NEW_CERTIFICATES).exists() {
        ensure!(
            hostname.is_none() || hostname == rotation.setup.cluster.hostname.as_deref(),
            "the certificates in {} lack that name; finish their rotation without --hostname, or remove them",
            rotation.shown(NEW_CERTIFICATES)
        );
        return finish(rotation);
    }
    if let Some(name) = hostname {
        rotation.setup.cluster.set_hostname(name);
        rotation.write(init_folder::CLUSTER_RECORD, &rotation.setup.cluster.text()?)?;
    }
    let issued = renew(
        &rotation.setup,
        rotation.folder,
        Path::new(NEW_CERTIFICATES),
    )?;
    Ok(format!("Step 1 of 2. {issued}Then repeat this command.\n"))
}

fn finish(rotation: &Rotation<'_>) -> Result<String> {
    let (issued, mut expected) = (rotation.folder.join(NEW_CERTIFICATES), Vec::new());
    // A node that was added meanwhile has none here, and needs none.
    let records = rotation.setup.current_nodes();
    let (renewed, added): (Vec<_>, Vec<_>) =
        records.partition(|it| issued.join(it.folder()).exists());
    for node in &renewed {
        let pem = read(&issued, node.folder().join(NODE_CERTIFICATE))?;
        let certificate = first_certificate(&pem).map(|it| digest(&it));
        expected.push((address(&node.host, node.port), certificate));
    }
    let is_renewed = |node: &NodeCredentials| {
        let is_there = |at: &str| at.eq_ignore_ascii_case(&node.address);
        expected
            .iter()
            .any(|(at, it)| is_there(at) && *it == node.certificate)
            || added.iter().any(|it| is_there(&address(&it.host, it.port)))
    };
    let copy = format!(
        "Copy the files of each node from {} to it",
        rotation.shown(NEW_CERTIFICATES)
    );
    rotation.check(is_renewed, "The new certificate", &copy)?;
    for path in [NODE_CERTIFICATE, NODE_KEY]
        .iter()
        .flat_map(|it| rotation.copies_of(it))
    {
        if issued.join(&path).exists() {
            rotation.write(&path, &read(&issued, &path)?)?;
        }
    }
    let mut text = "The rotation is complete: all nodes show their new certificates.\n".to_owned();
    if let Some(name) = &rotation.setup.cluster.hostname
        && let Some(url) = rotation.read(URL)?
        && let Some((login, _)) = url
            .rsplit_once('@')
            .filter(|it| !it.1.contains(name.as_str()))
    {
        rotation.write(
            URL,
            &format!("{login}@{}\n", address(name, rotation.setup.nodes[0].port)),
        )?;
        text += &format!("The URL in {} now names {name}.\n", rotation.shown(URL));
    }
    fs::remove_dir_all(&issued).with_context(|| format!("cannot remove {}", issued.display()))?;
    Ok(text)
}

//! The steps of a rotation of the default user's password: a new one is added, and the old one removed.
//!
//! *Invariant: the file `password` has one that all nodes accept,* so this tool can always log in.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_services::credentials::digest;

use super::Rotation;
use crate::init::templates::quoted;
use crate::init::{CONFIG_FILE, PASSWORD, URL, random_hex, read};

/// Has the new password from the first step to the second.
const NEW_PASSWORD: &str = "password.new";
/// Has the old one during the second step.
const OLD_PASSWORD: &str = "password.old";

const WAIT: &str = "See bailiwick status";

/// The new password of an unfinished rotation, if applications were to get it.
pub(crate) fn handed_out_password(folder: &Path) -> Option<String> {
    let new = read(folder, NEW_PASSWORD).ok()?.trim().to_owned();
    read(folder, URL).ok()?.contains(&new).then_some(new)
}

pub(super) fn step(rotation: &mut Rotation<'_>) -> Result<String> {
    let current = read(rotation.folder, PASSWORD)?.trim().to_owned();
    let Some(new) = rotation.read(NEW_PASSWORD)? else {
        let new = random_hex(16)?;
        rotation.write(NEW_PASSWORD, &new)?;
        return add(rotation, &new);
    };
    let (new, url) = (new.trim(), rotation.read(URL)?.unwrap_or_default());
    // The URL is the last thing that the first step writes.
    if !url.contains(new) {
        return add(rotation, new);
    }
    check_accepted(rotation, new)?;
    if current != new {
        rotation.write(OLD_PASSWORD, &current)?;
        rotation.write(PASSWORD, &format!("{new}\n"))?;
    }
    let old = rotation.read(OLD_PASSWORD)?.unwrap_or_default();
    remove(rotation, old.trim(), new)
}

fn add(rotation: &mut Rotation<'_>, new: &str) -> Result<String> {
    change_default_user(rotation, &format!("#{}", digest(new.as_bytes())))?;
    check_accepted(rotation, new)?;
    rotation.write(URL, &format!("{}\n", with_password(rotation, new)?))?;
    Ok(format!(
        "Step 1 of 2: all nodes also accept a new password.\n\
         Give all applications the URL in {}, and then repeat this command.\n\
         That removes the old password, and disconnects all clients of the default user.\n",
        rotation.shown(URL)
    ))
}

fn remove(rotation: &mut Rotation<'_>, old: &str, new: &str) -> Result<String> {
    let hash = digest(old.as_bytes());
    if rotation.nodes.iter().any(|it| it.passwords.contains(&hash)) {
        change_default_user(rotation, &format!("!{hash}"))?;
    }
    rotation.check(
        |it| !it.passwords.contains(&hash),
        "The removal of the old password",
        WAIT,
    )?;
    // Nothing says with which password a client has logged in.
    let client = &mut rotation.client;
    client.expect_ok("ROUTE SCOPE", &[b"ROUTE", b"SCOPE", b"CLUSTER"])?;
    let killed = match client.call(&[b"CLIENT", b"KILL", b"USER", b"default"])? {
        Resp2Frame::Error(reply) => return Err(client.refused("CLIENT KILL", reply).into()),
        Resp2Frame::Integer(killed) => killed,
        _ => 0,
    };
    for path in rotation.copies_of(CONFIG_FILE) {
        let text = read(rotation.folder, &path)?;
        rotation.write(path, &text.replace(&quoted(old), &quoted(new)))?;
    }
    rotation.remove(NEW_PASSWORD)?;
    rotation.remove(OLD_PASSWORD)?;
    let counts = rotation.nodes.iter().map(|it| it.passwords.len());
    let others = match counts.max() {
        Some(count @ 2..) => format!(
            "Warning: the default user has {count} passwords, so another one still works. To keep only \
             the new one: ACL SETUSER default resetpass #{}\n",
            digest(new.as_bytes())
        ),
        _ => String::new(),
    };
    Ok(format!(
        "The rotation is complete: all nodes refuse the old password. Clients disconnected: {killed}.\n\
         The nodes keep the new password with their data, where it overrides requirepass in {CONFIG_FILE}.\n{others}"
    ))
}

/// The rule has a hash, so that the password is in no request but `AUTH`.
fn change_default_user(rotation: &mut Rotation<'_>, rule: &str) -> Result<()> {
    let words = ["ACL", "SETUSER", "default", rule].map(str::as_bytes);
    rotation.client.expect_ok("ACL SETUSER", &words)?;
    rotation.ask_nodes(Duration::ZERO)
}

fn check_accepted(rotation: &Rotation<'_>, new: &str) -> Result<()> {
    let hash = digest(new.as_bytes());
    let remedy = format!(
        "{WAIT}; to begin again, remove {}",
        rotation.shown(NEW_PASSWORD)
    );
    rotation.check(
        |it| it.passwords.contains(&hash),
        "The new password",
        &remedy,
    )
}

/// The URL with another password. It keeps its address, which the operator may have edited.
fn with_password(rotation: &Rotation<'_>, password: &str) -> Result<String> {
    let url = rotation.read(URL)?.unwrap_or_default();
    Ok(match url.trim().rsplit_once('@') {
        Some((_, address)) => format!("rediss://default:{password}@{address}"),
        None => rotation.setup.url(password),
    })
}

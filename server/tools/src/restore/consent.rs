//! Keeps a restore from replacing a database that was not meant.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{Result, bail};
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::config::{NodeLogin, RestoreArgs};

use super::running::{brings_shape, count_keys, is_other_database, refuse_uncovered_keys};
use super::staging::patiently;
use super::{Restored, clocks, single_keys};
use crate::capture::plan_of;
use crate::reading::Reading;

/// Reaches the destination, and refuses if it needs a `--replace` that was not given.
pub(super) fn check_protection(
    args: &RestoreArgs,
    login: &NodeLogin,
    reading: &mut Reading,
) -> Result<()> {
    let client = &mut NodeClient::log_in(login)?;
    let plan = patiently(|| plan_of(client))?;
    if args.is_confirmed
        || !plan
            .is_protected
            .unwrap_or_else(|| is_cluster_protected(client))
    {
        return Ok(());
    }
    let reason = format!(
        "{} has restore-protection, so a restore needs --replace",
        login.address
    );
    if !args.is_dry_run {
        bail!(
            "{reason}. Nothing was restored. Check the address; --dry-run shows what would be replaced"
        );
    }
    reading.progress.say(&format!("note: {reason}"));
    Ok(())
}

/// A node that does not know the setting still shows the value that its cluster has for it.
fn is_cluster_protected(client: &mut NodeClient) -> bool {
    let reply = client.call(&[b"CONFIG", b"CLUSTER", b"GET", b"restore-protection"]);
    let Ok(Resp2Frame::Array(pair)) = reply else {
        return false;
    };
    matches!(pair.last(), Some(Resp2Frame::BulkString(value)) if value == b"yes")
}

/// Shows what would be replaced and asks, if somebody can see the question.
pub(super) fn obtain(
    args: &RestoreArgs,
    login: &NodeLogin,
    restored: &Restored,
    reading: &mut Reading,
) -> Result<()> {
    if !args.is_confirmed && io::stdin().is_terminal() && io::stderr().is_terminal() {
        reading.progress.say(&describe(args, login, restored)?);
        write!(io::stderr(), "Replace? [y/N] ")?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            bail!("not confirmed. Nothing was restored. Answer yes, or give --replace");
        }
    }
    Ok(())
}

/// The dry run: shows what would be replaced, and makes the checks that change nothing.
pub(super) fn try_out(
    args: &RestoreArgs,
    login: &NodeLogin,
    restored: &Restored,
    reading: &mut Reading,
) -> Result<()> {
    reading.progress.say(&describe(args, login, restored)?);
    if args.is_key_by_key() {
        single_keys::check(args, &mut NodeClient::log_in(login)?, &restored.image)?;
    } else if args.includes("keys", false) {
        let (client, image) = (&mut NodeClient::log_in(login)?, &restored.image);
        let is_other = is_other_database(client, image)?;
        let status = clocks::check(client, image, is_other)?;
        // A new cluster has no keys to evict.
        if !brings_shape(args, is_other) || count_keys(&mut NodeClient::log_in(login)?)? != Some(0)
        {
            status.check_room(image)?;
        }
        if !image.gaps.is_empty() {
            refuse_uncovered_keys(client, image)?;
        }
    }
    reading.progress.say("dry run: nothing was changed");
    Ok(())
}

fn describe(args: &RestoreArgs, login: &NodeLogin, restored: &Restored) -> Result<String> {
    let (client, image) = (&mut NodeClient::log_in(login)?, &restored.image);
    let is_other = is_other_database(client, image)?;
    let relation = match is_other {
        true => "ANOTHER database than that of the backup",
        false => "the database of the backup",
    };
    if args.is_key_by_key() {
        let effect = single_keys::describe(args, image);
        return Ok(format!(
            "{} is {relation}. This would {effect}.",
            login.address
        ));
    }
    let present = count_keys(client)?.map(|it| format!(", and has {it} keys"));
    let mut text = format!(
        "{} is {relation}{}. This would replace:",
        login.address,
        present.unwrap_or_default()
    );
    for part in RestoreArgs::PARTS
        .iter()
        .copied()
        .filter(|it| args.includes(it, is_other))
    {
        let line = match part {
            "keys" => {
                let scope = match args.prefix.is_empty() {
                    true => "all keys".to_owned(),
                    false => format!("the keys with prefix {}", quoted(&args.prefix)),
                };
                format!(
                    "{scope}, by the {} keys of {}",
                    image.stored_keys().count(),
                    image.at
                )
            }
            "users" => "the passwords and rights of users that the backup also has".to_owned(),
            _ => format!("the {part} that the backup also has"),
        };
        text += &format!("\n  {line}");
    }
    if is_other && args.prefix.is_empty() && args.only.is_none() {
        text += "\nA cluster without keys also gets the groups and settings of the backup.";
    }
    Ok(text)
}

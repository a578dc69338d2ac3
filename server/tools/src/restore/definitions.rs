//! Restores what a database has beside its keys: prefixes, rules, functions and users.
//!
//! Groups and nodes are not restored, since the new cluster may have another shape. A prefix goes to the
//! group of the same name. One that the operator has created already stays as it is.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use bailiwick_authority::policy::Within;
use bailiwick_backup::layout::Users;
use bailiwick_backup::restore::Image;
use bailiwick_control::open::OpenSettings;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::{prefix_of, quoted};
use bailiwick_runtime::Wait;
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_state_machine::commands::dump_libraries;

use super::staging::patiently;
use crate::reading::Reading;

/// Maximum wait for a new prefix to reach its group.
const ARRIVAL: Duration = Duration::from_secs(10);

/// When a rule is set. Those that place keys come first. A feed that is set afterwards finds its
/// stream, with its entries and consumer groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleTime {
    BeforeKeys,
    AfterKeys,
}

impl RuleTime {
    fn of(rule: &[u8]) -> Self {
        match rule {
            b"WITHIN" | b"EACH" | b"STORE" => Self::BeforeKeys,
            _ => Self::AfterKeys,
        }
    }
}

/// Whether the database had anything that a node alone cannot have.
pub(super) fn needs_cluster(image: &Image) -> bool {
    !homes(image).is_empty()
}

/// The options of `PREFIX CREATE` for each prefix.
fn homes(image: &Image) -> BTreeMap<&[u8], String> {
    let (root, mut homes) = (&image.root().authority, BTreeMap::new());
    for (prefix, domain) in image
        .states()
        .flat_map(|it| it.authority.published_domains())
    {
        let group = domain
            .delegated
            .filter(|_| prefix_of(prefix) == prefix)
            .map(|it| it.moving.map_or(it.group, |it| it.to));
        if let Some((_, record)) = root.groups().find(|it| Some(it.0) == group) {
            homes.insert(
                prefix,
                format!("GROUP {}", String::from_utf8_lossy(&record.name)),
            );
        }
    }
    for (prefix, order) in root
        .placement()
        .spreads
        .iter()
        .filter(|it| image.states().any(|state| state.authority.is_spread(it.0)))
    {
        // The log has the numbers of the groups.
        let name = |word: &str| {
            root.groups()
                .find(|it| order.rule.starts_with("GROUPS") && it.0.0.to_string() == word)
        };
        let words = order
            .rule
            .split(' ')
            .map(|word| name(word).map_or(word.into(), |it| String::from_utf8_lossy(&it.1.name)));
        homes.insert(
            prefix,
            format!("SPREAD {}", Vec::from_iter(words).join(" ")),
        );
    }
    for record in image.states().flat_map(|it| it.authority.open_records()) {
        if let Some(it) = OpenSettings::of(record) {
            let conflicts = if it.refuses_conflicts {
                "error"
            } else {
                "newest"
            };
            let regions = root
                .policies()
                .within(&record.prefix)
                .map(|it| format!(" REGIONS {}", it.1.join(" ")));
            let options = format!(
                "COPIES {} READ {} WRITE {} CONFLICTS {conflicts}",
                it.copies, it.read, it.write
            );
            homes.insert(
                &record.prefix,
                format!("OPEN{} {options}", regions.unwrap_or_default()),
            );
        }
    }
    homes.retain(|prefix, _| concerns(image, prefix));
    homes
}

fn concerns(image: &Image, prefix: &[u8]) -> bool {
    prefix.starts_with(&image.prefix) || image.prefix.starts_with(prefix)
}

pub(super) fn restore_prefixes(
    client: &mut NodeClient,
    image: &Image,
    reading: &mut Reading,
) -> Result<()> {
    for (prefix, home) in homes(image) {
        let options = home.split(' ').map(|it| it.as_bytes().to_vec());
        if prefix.is_empty() {
            order(client, "SET", prefix, options.collect(), reading)?;
        } else if !exists(client, prefix)?
            && order(
                client,
                "CREATE",
                prefix,
                options.chain([b"LITERAL".to_vec()]).collect(),
                reading,
            )?
        {
            let wait = Wait::at_most(ARRIVAL).every(Duration::from_millis(20));
            while !has_arrived(client, prefix)? && wait.again() {}
        }
    }
    restore_rules(client, image, RuleTime::BeforeKeys, reading)?;
    check_residency(client, image)
}

pub(super) fn restore_rules(
    client: &mut NodeClient,
    image: &Image,
    time: RuleTime,
    reading: &mut Reading,
) -> Result<()> {
    for (prefix, policy) in image
        .root()
        .authority
        .policies()
        .iter()
        .filter(|it| concerns(image, it.0))
    {
        for rule in policy.rules() {
            // The regions of a new cluster may have other names.
            if RuleTime::of(&rule[0]) == time
                && (rule[0] != b"WITHIN" || !is_confined(client, prefix)?)
            {
                order(client, "SET", prefix, rule, reading)?;
            }
        }
    }
    Ok(())
}

/// Keys that were confined to regions go only where they are confined again.
pub(super) fn check_residency(client: &mut NodeClient, image: &Image) -> Result<()> {
    for rule in
        Within::all(image.root().authority.policies()).filter(|it| concerns(image, it.prefix))
    {
        if !is_confined(client, rule.prefix)? {
            bail!(
                "the keys have {rule}, which is not set here. No key was restored. Create the prefix with a rule WITHIN, \
                 or restore without it: --only keys,functions,users"
            );
        }
    }
    Ok(())
}

/// Returns whether the node has accepted it.
fn order(
    client: &mut NodeClient,
    verb: &str,
    prefix: &[u8],
    options: Vec<Vec<u8>>,
    reading: &mut Reading,
) -> Result<bool, NodeError> {
    let shown = format!(
        "PREFIX {verb} {} {}",
        quoted(prefix),
        options.join(&b' ').escape_ascii()
    );
    let shown = shown.trim_end_matches(" LITERAL");
    let mut words = vec![b"PREFIX", verb.as_bytes(), prefix];
    words.extend(options.iter().map(Vec::as_slice));
    match patiently(|| client.expect_ok(shown, &words)) {
        Err(NodeError::Refused { reply, .. }) => {
            reading.warn(format_args!("left out {shown}: {reply}"));
            Ok(false)
        }
        outcome => outcome.map(|()| reading.progress.say(shown)).map(|()| true),
    }
}

fn field<'a>(reply: &'a Resp2Frame, name: &str) -> Option<&'a Resp2Frame> {
    let Resp2Frame::Array(parts) = reply else {
        return None;
    };
    parts
        .chunks(2)
        .find(|it| text(&it[0]) == Some(name.as_bytes()))?
        .get(1)
}

fn text(frame: &Resp2Frame) -> Option<&[u8]> {
    match frame {
        Resp2Frame::BulkString(text) | Resp2Frame::SimpleString(text) => Some(text),
        _ => None,
    }
}

fn exists(client: &mut NodeClient, prefix: &[u8]) -> Result<bool, NodeError> {
    Ok(
        field(&client.call(&[b"PREFIX", b"OWNER", prefix])?, "prefix").and_then(text)
            == Some(prefix),
    )
}

fn has_arrived(client: &mut NodeClient, prefix: &[u8]) -> Result<bool, NodeError> {
    let reply = client.call(&[b"PREFIX", b"INFO", prefix])?;
    Ok(
        exists(client, prefix)?
            && field(&reply, "handoff").is_none_or(|it| *it == Resp2Frame::Null),
    )
}

fn is_confined(client: &mut NodeClient, prefix: &[u8]) -> Result<bool, NodeError> {
    let Resp2Frame::Array(rows) = client.call(&[b"PREFIX", b"POLICIES", prefix])? else {
        return Ok(false);
    };
    let own = rows
        .iter()
        .find(|it| field(it, "prefix").and_then(text) == Some(prefix));
    Ok(own
        .and_then(|it| text(field(it, "policy")?))
        .is_some_and(|it| it.starts_with(b"WITHIN")))
}

pub(super) fn restore_functions(
    client: &mut NodeClient,
    image: &Image,
    reading: &mut Reading,
) -> Result<(), NodeError> {
    let dump = dump_libraries(&image.root().scripts);
    patiently(|| {
        client.expect_ok(
            "FUNCTION RESTORE",
            &[b"FUNCTION", b"RESTORE", &dump, b"REPLACE"],
        )
    })?;
    reading.progress.say("functions restored");
    Ok(())
}

/// The default user and that of this connection stay, so that a restore neither opens the new cluster
/// to everybody nor locks its operator out.
pub(super) fn restore_users(
    client: &mut NodeClient,
    users: &Users,
    own: Option<&str>,
    reading: &mut Reading,
) -> Result<(), NodeError> {
    let (kept, restored): (Vec<_>, Vec<_>) = users
        .iter()
        .partition(|it| it.0 == "default" || Some(&**it.0) == own);
    for (name, rules) in &restored {
        let words = ["ACL", "SETUSER", name, "reset"]
            .into_iter()
            .chain(rules.split(' '));
        let words = Vec::from_iter(words.map(str::as_bytes));
        patiently(|| client.expect_ok(&format!("ACL SETUSER {name}"), &words))?;
    }
    reading
        .progress
        .say(&format!("{} users restored", restored.len()));
    for (name, _) in kept.iter().filter(|it| !is_unrestricted(it.1)) {
        reading.progress.say(&format!("note: user {name} keeps the password and rights that it has here, not those of the backup"));
    }
    Ok(())
}

fn is_unrestricted(rules: &str) -> bool {
    rules.starts_with("on nopass") && rules.ends_with("~* &* +@all")
}

/// The content of an `aclfile`; `None` if there is only a default user that anybody may use.
pub(super) fn acl_file(users: &Users) -> Option<String> {
    let is_needed = users
        .iter()
        .any(|(name, rules)| name != "default" || !is_unrestricted(rules));
    is_needed.then(|| {
        users
            .iter()
            .map(|(name, rules)| ["user ", name, " ", rules, "\n"].concat())
            .collect()
    })
}

/// Quotes text for a shell, if it needs that.
pub(super) fn shell_word(text: &str) -> String {
    match text
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"/:._-=,".contains(&it))
    {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

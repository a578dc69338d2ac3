//! Restores what a database has beside its keys: prefixes, rules, functions and users.
//!
//! A prefix goes to the group of the same name. One that the operator has put elsewhere stays there.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use bailiwick_authority::policy::Within;
use bailiwick_backup::layout::Users;
use bailiwick_backup::restore::Image;
use bailiwick_control::open::OpenSettings;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::{prefix_of, quoted};
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_state_machine::commands::dump_libraries;

use super::destination::DestinationStatus;
use super::groups::{HAS_KEYS, LACKS_NODES, is_planned, is_shard};
use super::orders::{ShapeOrder, await_none, field, group_name, query, text, text_field, words_of};
use super::spreads;
use super::staging::patiently;
use crate::reading::Reading;

const EXISTS: &str = "the prefix was set up differently here";

/// Where the keys of a prefix were.
#[derive(Default)]
struct FormerHome {
    group: Option<String>,
    spread: Option<String>,
    open: Option<OpenSettings>,
}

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

fn homes(image: &Image) -> BTreeMap<&[u8], FormerHome> {
    let mut homes = BTreeMap::<&[u8], FormerHome>::new();
    for (prefix, domain) in image
        .states()
        .flat_map(|it| it.authority.published_domains())
    {
        let group = domain
            .delegated
            .filter(|_| prefix_of(prefix) == prefix)
            .map(|it| it.moving.map_or(it.group, |it| it.to));
        if let Some(name) = group.and_then(|it| group_name(image, it)) {
            homes.entry(prefix).or_default().group = Some(name);
        }
    }
    for prefix in image.root().authority.placement().spreads.keys() {
        let is_of_shards = |rule: &String| {
            prefix.is_empty() && rule.split(' ').skip(1).all(|it| is_shard(image, it))
        };
        if let Some(rule) = spreads::rule_of(image, prefix).filter(|it| !is_of_shards(it)) {
            homes.entry(prefix).or_default().spread = Some(rule);
        }
    }
    for record in image.states().flat_map(|it| it.authority.open_records()) {
        if let Some(settings) = OpenSettings::of(record) {
            homes.entry(&record.prefix).or_default().open = Some(settings);
        }
    }
    homes.retain(|prefix, _| concerns(image, prefix));
    homes
}

fn concerns(image: &Image, prefix: &[u8]) -> bool {
    prefix.starts_with(&image.prefix) || image.prefix.starts_with(prefix)
}

/// `is_new` if the destination is another database without keys, which takes the whole shape.
pub(super) fn restore_prefixes(
    client: &mut NodeClient,
    image: &Image,
    shape: &DestinationStatus,
    is_new: bool,
    reading: &mut Reading,
) -> Result<()> {
    // The groups of the planner exist only when another prefix has been spread over their region.
    let (late, early): (Vec<_>, Vec<_>) = homes(image).into_iter().partition(|(_, home)| {
        let mut words = home
            .group
            .iter()
            .chain(&home.spread)
            .flat_map(|it| it.split(' '));
        words.any(|it| is_planned(image, it))
    });
    for round in [early, late] {
        // Spreading comes last, since a new prefix below a spread one has to gather its slots.
        let mut spread = Vec::new();
        for (prefix, home) in &round {
            let is_free = restore_home(client, prefix, home, is_new, reading)?;
            if let Some(settings) = &home.open {
                restore_open(
                    client,
                    image,
                    shape,
                    prefix,
                    settings,
                    (is_free, is_new),
                    reading,
                )?;
            } else if let Some(rule) = &home.spread {
                spread.push((*prefix, rule.as_str(), is_free));
            }
        }
        for &(prefix, rule, is_free) in &spread {
            let order = spreads::order_of(prefix, rule);
            let info = query(client, &[b"PREFIX", b"INFO", prefix])?;
            match text_field(&info, "spread") {
                Some(present) if present == rule => {}
                present if is_free && present.is_none() || prefix.is_empty() => {
                    order.demand(client, reading)?;
                }
                _ => order.leave_out(
                    if is_new { EXISTS } else { HAS_KEYS },
                    &mut reading.progress,
                ),
            }
        }
        for (prefix, ..) in spread.into_iter().filter(|_| is_new) {
            spreads::await_slots(client, prefix, shape.is_paused(), &mut reading.progress)?;
        }
    }
    restore_rules(client, image, RuleTime::BeforeKeys, reading)?;
    check_residency(client, image)
}

/// Creates a prefix in its group. Returns whether it may be opened or spread.
fn restore_home(
    client: &mut NodeClient,
    prefix: &[u8],
    home: &FormerHome,
    is_new: bool,
    reading: &mut Reading,
) -> Result<bool, NodeError> {
    let is_present = exists(client, prefix)?;
    let Some(group) = home.group.as_deref() else {
        return Ok(is_new || !is_present);
    };
    let order =
        |verb: &str| ShapeOrder::of_prefix(verb, prefix, words_of(&format!("GROUP {group}")));
    if is_present {
        let info = query(client, &[b"PREFIX", b"INFO", prefix])?;
        let is_at_home = text_field(&info, "group") == Some(group);
        if !is_at_home {
            order("MOVE").leave_out(EXISTS, &mut reading.progress);
        }
        return Ok(is_new && is_at_home);
    }
    let is_created = match home.spread.is_some() || home.open.is_some() {
        true => is_new && order("CREATE").offer(client, &mut reading.progress)?,
        false => order("CREATE").demand(client, reading)?,
    };
    if is_created {
        await_arrival(client, prefix, None, reading)?;
    }
    Ok(true)
}

/// Opens a prefix on the nodes that it had, or else on all that its rules allow.
fn restore_open(
    client: &mut NodeClient,
    image: &Image,
    shape: &DestinationStatus,
    prefix: &[u8],
    settings: &OpenSettings,
    (is_free, is_new): (bool, bool),
    reading: &mut Reading,
) -> Result<(), NodeError> {
    let is_present = exists(client, prefix)?;
    if is_present
        && text_field(&query(client, &[b"PREFIX", b"OWNER", prefix])?, "kind") == Some("open")
    {
        return Ok(());
    }
    let order = |place: &str| {
        let conflicts = if settings.refuses_conflicts {
            "error"
        } else {
            "newest"
        };
        let options = format!(
            "OPEN {place} COPIES {} READ {} WRITE {} CONFLICTS {conflicts}",
            settings.copies, settings.read, settings.write
        );
        ShapeOrder::of_prefix(
            if is_present { "MOVE" } else { "CREATE" },
            prefix,
            words_of(&options),
        )
    };
    let nodes = || settings.nodes.iter().filter(|it| it.weight > 0);
    let exact = order(&if settings.spans_regions {
        let regions = BTreeSet::from_iter(nodes().map(|it| it.region.as_str()));
        format!("REGIONS {}", Vec::from_iter(regions).join(" "))
    } else {
        let weights = nodes().map(|it| format!("{}:{}", it.id, it.weight));
        format!("NODES {}", Vec::from_iter(weights).join(" "))
    });
    if !is_free {
        exact.leave_out(EXISTS, &mut reading.progress);
        return Ok(());
    }
    let fits = nodes().all(|node| {
        let is_in_region = |id: u64| shape.region_of(id) == Some(node.region.as_str());
        if settings.spans_regions {
            !shape.nodes(false).any(is_in_region)
        } else {
            is_in_region(node.id.0) && shape.nodes(true).any(|it| it == node.id.0)
        }
    });
    if is_new && !fits {
        exact.leave_out(LACKS_NODES, &mut reading.progress);
    }
    let within = image.root().authority.policies().within(prefix);
    let allowed = within.map(|it| format!("REGIONS {}", it.1.join(" ")));
    if is_new && fits && exact.offer(client, &mut reading.progress)?
        || order(&allowed.unwrap_or_default()).demand(client, reading)?
    {
        await_arrival(client, prefix, Some("open"), reading)?;
    }
    Ok(())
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
        for mut rule in policy.rules() {
            // Children would follow the requests of the restore.
            if rule[0] == b"EACH" && policy.each.is_some_and(|it| it.follow_seconds.is_some()) {
                let follow = Vec::from_iter(rule.drain(2..4));
                if time == RuleTime::AfterKeys {
                    rule = follow;
                }
            }
            // The regions of a new cluster may have other names.
            if RuleTime::of(&rule[0]) == time
                && (rule[0] != b"WITHIN" || !is_confined(client, prefix)?)
            {
                ShapeOrder::of_prefix("SET", prefix, rule).demand(client, reading)?;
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

fn exists(client: &mut NodeClient, prefix: &[u8]) -> Result<bool, NodeError> {
    Ok(
        field(&client.call(&[b"PREFIX", b"OWNER", prefix])?, "prefix").and_then(text)
            == Some(prefix),
    )
}

/// Waits until a prefix is in its group, and of this kind.
fn await_arrival(
    client: &mut NodeClient,
    prefix: &[u8],
    kind: Option<&str>,
    reading: &mut Reading,
) -> Result<(), NodeError> {
    await_none(
        &format!("move of {}", quoted(prefix)),
        &mut reading.progress,
        |_| {
            let info = client.call(&[b"PREFIX", b"INFO", prefix])?;
            let owner = client.call(&[b"PREFIX", b"OWNER", prefix])?;
            let has_arrived = field(&owner, "prefix").and_then(text) == Some(prefix)
                && text_field(&owner, "kind") == kind
                && text_field(&info, "state") != Some("opening")
                && field(&info, "handoff").is_none_or(|it| *it == Resp2Frame::Null);
            Ok(usize::from(!has_arrived))
        },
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

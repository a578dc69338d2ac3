//! Which rules go together, on one prefix and on nested ones.

use super::{FEED_DATABASE, Feed, FeedShape, Policies, Policy};

/// Maximum length of a prefix, as for those that groups own.
const PREFIX_BYTES_MAX: usize = 512;

/// Maximum size of all policies. Each change carries them to every node and group.
const TABLE_BYTES_MAX: usize = 256 * 1024;

/// Why a rule cannot be set, as a part of a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(pub(super) String);

/// Checks the rules that a change of this prefix may have put in conflict.
pub(super) fn check(policies: &Policies, changed: &[u8]) -> Result<(), PolicyError> {
    if changed.len() > PREFIX_BYTES_MAX {
        return Err(PolicyError(format!(
            "a prefix has at most {PREFIX_BYTES_MAX} bytes"
        )));
    }
    if policies.table.content.len() > TABLE_BYTES_MAX {
        return Err(PolicyError(format!(
            "the rules of all prefixes may take {} KiB; a rule holds for all that is below its \
             prefix, so set it on a shorter one",
            TABLE_BYTES_MAX / 1024
        )));
    }
    let mut concerned = policies.under(changed);
    match concerned.find_map(|(prefix, own)| conflict(policies, prefix, own)) {
        Some(reason) => Err(PolicyError(reason)),
        None => Feed::all(policies).try_for_each(|feed| check_feed(policies, feed)),
    }
}

fn check_feed(policies: &Policies, feed: Feed<'_>) -> Result<(), PolicyError> {
    if let Some(reason) = fault_of_name(policies, feed) {
        return Err(PolicyError(format!("{feed} {reason}")));
    }
    for (parent, each) in policies.each.iter() {
        feed.check_children(policies, parent, each.delimiter)?;
    }
    // These are prefixes with homes of their own, so no entry takes a key out of its regions.
    (policies.within.iter()).try_for_each(|(prefix, _)| feed.check_prefix(policies, prefix))
}

fn fault_of_name(policies: &Policies, feed: Feed<'_>) -> Option<&'static str> {
    let (name, head, shape) = (&feed.rule.stream, feed.rule.head(), feed.rule.shape());
    let is_well_formed = match shape {
        FeedShape::Single => name == head,
        FeedShape::PerRange => head
            .strip_suffix(b"{")
            .is_some_and(|it| !it.contains(&b'{')),
        FeedShape::PerChild { delimiter, suffix } => {
            head == feed.prefix
                && !suffix.is_empty()
                && !suffix.iter().any(|it| [delimiter, b'*'].contains(it))
        }
    };
    let is_shared = || {
        let owner = policies.stream_heads.get(head).map(|it| &it.0[..]);
        let has_other_owner =
            |it: &Vec<u8>| Feed::of_stream(policies, FEED_DATABASE, it) != Some(feed);
        owner != Some(feed.prefix) || feed.rule.streams().iter().any(has_other_owner)
    };
    let is_per_child = matches!(shape, FeedShape::PerChild { .. });
    Some(match () {
        () if name.len() > PREFIX_BYTES_MAX => "has a name of more than 512 bytes",
        () if !is_well_formed => {
            "has a misplaced star. It stands for a child, as in room:*:changes, or for the only \
             hash tag, as in changes:{*}"
        }
        () if is_per_child && policies.each.get(feed.prefix).is_none() => {
            "has a stream for each child, so the same prefix needs EACH"
        }
        () if is_per_child && policies.feeds.under(feed.prefix).nth(1).is_some() => {
            "has a stream for each child, so no longer prefix can have a feed"
        }
        () if is_shared() => "would share a stream with another feed",
        () => return None,
    })
}

fn conflict(policies: &Policies, prefix: &[u8], own: &Policy) -> Option<String> {
    let shown = prefix.escape_ascii();
    let outside = |regions: &[String], (at, allowed): (&[u8], &[String])| {
        let region = regions.iter().find(|it| !allowed.contains(it))?;
        let (at, allowed) = (at.escape_ascii(), allowed.join(" "));
        Some(format!(
            "region '{region}' is outside WITHIN {allowed} of '{at}'"
        ))
    };
    let above = policies.within.parent(prefix).map(|(at, it)| (at, &it[..]));
    if let Some(reason) = own
        .within
        .as_ref()
        .zip(above)
        .and_then(|(it, rule)| outside(it, rule))
    {
        return Some(format!(
            "WITHIN of '{shown}' can only narrow the rule above it, but {reason}"
        ));
    }
    if let Some((at, readers)) = policies.readers(prefix) {
        let at = at.escape_ascii();
        if let Some(reason) = policies
            .within(prefix)
            .and_then(|it| outside(&readers.regions, it))
        {
            return Some(format!(
                "READERS of '{at}' would copy the keys of '{shown}', but {reason}"
            ));
        }
        if let Some((each, _)) = policies.each(prefix) {
            let each = each.escape_ascii();
            return Some(format!(
                "READERS of '{at}' and EACH of '{each}' do not go together: readers copy from one \
                 home, and children have many"
            ));
        }
    }
    if let Some((parent, _)) = own.within.as_ref().and(policies.each.parent(prefix)) {
        return Some(format!(
            "WITHIN of '{shown}' is below EACH of '{}', but children come and go, and have the rules \
             of their parent; give such keys a parent of their own",
            parent.escape_ascii()
        ));
    }
    let (above, _) = own.each.and(policies.each.parent(prefix))?;
    Some(format!(
        "EACH of '{shown}' is below EACH of '{}', but a child has no children of its own",
        above.escape_ascii()
    ))
}

//! The subscriptions of a client of Sentinel, and its events: `+switch-master`, `+slave`, `+sdown`
//! and `-sdown`. They are the differences between what the client has seen and the present view.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::{CommandError, Outcome, glob_matches};

use crate::commands::SentinelView;

/// Maximum number of subscriptions; Sentinel has about fifty channels.
const SUBSCRIPTIONS_MAX: usize = 128;
/// Maximum length of a channel or pattern.
const NAME_MAX_BYTES: usize = 128;

/// What a client listens to.
#[derive(Default)]
pub(super) struct SentinelEvents {
    /// Whether each is a pattern, and its text.
    subscriptions: BTreeSet<(bool, Vec<u8>)>,
    /// The master that the client is taken to know.
    known: Option<(String, u16)>,
    /// True if it was told that this master is down.
    is_master_down: bool,
    /// The replicas that it is taken to know, and whether each is up.
    replicas: BTreeMap<(String, u16), bool>,
}

impl SentinelEvents {
    pub(super) fn is_subscribed(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Notes the master that a client has seen, so that it misses no change before it subscribes.
    pub(super) fn note_seen(&mut self, view: &SentinelView) {
        if !self.is_subscribed() && self.known.is_none() {
            self.known = view.master_address();
            self.replicas = view.replica_states().collect();
        }
    }

    /// Runs SUBSCRIBE or PSUBSCRIBE, whose name is in lower case.
    pub(super) fn subscribe(
        &mut self,
        command: &[u8],
        names: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        if self.subscriptions.len() + names.len() > SUBSCRIPTIONS_MAX
            || names.iter().any(|name| name.len() > NAME_MAX_BYTES)
        {
            return Err(CommandError::text("ERR too many or too long subscriptions"));
        }
        for name in names.iter() {
            self.subscriptions
                .insert((command.starts_with(b"p"), name.to_vec()));
            self.confirm(command, Some(name), out);
        }
        Ok(())
    }

    /// Runs UNSUBSCRIBE or PUNSUBSCRIBE, whose name is in lower case.
    pub(super) fn unsubscribe(&mut self, command: &[u8], names: Args<'_>, out: &mut Encoder<'_>) {
        let is_pattern = command.starts_with(b"p");
        let mut ended: Vec<_> = names
            .iter()
            .map(|name| (is_pattern, name.to_vec()))
            .collect();
        if names.is_empty() {
            ended.extend(
                self.subscriptions
                    .iter()
                    .filter(|it| it.0 == is_pattern)
                    .cloned(),
            );
        }
        if ended.is_empty() {
            self.confirm(command, None, out);
        }
        for subscription in ended {
            self.subscriptions.remove(&subscription);
            self.confirm(command, Some(&subscription.1), out);
        }
    }

    /// Writes the messages about what the client does not know yet.
    pub(super) fn report(&mut self, view: &SentinelView, out: &mut Encoder<'_>) {
        let Some(new) = view.master_address() else {
            if let Some((host, port)) = self.known.clone()
                && !std::mem::replace(&mut self.is_master_down, true)
            {
                self.publish(
                    "+sdown",
                    view,
                    |name| format!("master {name} {host} {port}"),
                    out,
                );
            }
            return;
        };
        let was_down = std::mem::take(&mut self.is_master_down);
        let old = self.known.replace(new.clone());
        let master = |name: &str| format!("{name} {} {}", new.0, new.1);
        if old.as_ref() != Some(&new) {
            let (host, port) = old.unwrap_or_else(|| new.clone());
            let text = |name: &str| format!("{name} {host} {port} {} {}", new.0, new.1);
            self.publish("+switch-master", view, text, out);
        } else if was_down {
            self.publish(
                "-sdown",
                view,
                |name| format!("master {}", master(name)),
                out,
            );
        }
        let before = std::mem::replace(&mut self.replicas, view.replica_states().collect());
        for (address @ (host, port), &is_up) in &self.replicas {
            let text = |name: &str| format!("slave {host}:{port} {host} {port} @ {}", master(name));
            let was_up = before.get(address);
            if was_up.is_none() {
                self.publish("+slave", view, text, out);
            }
            if *was_up.unwrap_or(&true) != is_up {
                self.publish(if is_up { "-sdown" } else { "+sdown" }, view, text, out);
            }
        }
    }

    /// Writes an event, with its text for each name of the master.
    fn publish(
        &self,
        channel: &str,
        view: &SentinelView,
        text: impl Fn(&str) -> String,
        out: &mut Encoder<'_>,
    ) {
        let channel = channel.as_bytes();
        for text in view.names.iter().map(|name| text(name)) {
            for (is_pattern, wanted) in &self.subscriptions {
                let words: &[&[u8]] = match is_pattern {
                    true if glob_matches(wanted, channel) => {
                        &[b"pmessage", wanted, channel, text.as_bytes()]
                    }
                    false if wanted == channel => &[b"message", channel, text.as_bytes()],
                    _ => continue,
                };
                out.push(words.len());
                words.iter().for_each(|word| out.bulk(word));
            }
        }
    }

    fn confirm(&self, command: &[u8], name: Option<&[u8]>, out: &mut Encoder<'_>) {
        out.push(3);
        out.bulk(command);
        match name {
            Some(name) => out.bulk(name),
            None => out.null(),
        }
        out.integer(self.subscriptions.len() as i64);
    }
}

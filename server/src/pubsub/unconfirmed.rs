//! Which pushes may overtake the confirmation of a subscription.

use std::collections::BTreeSet;

/// A connection's changes of subscriptions that wait for other nodes.
#[derive(Default)]
pub struct UnconfirmedSubscriptions {
    /// The offset of the first confirmation in the replies.
    pub reply_offset: usize,
    /// The new channels and patterns.
    pub names: BTreeSet<Box<[u8]>>,
    /// True if all messages have to wait. Once one does, later ones stay behind it.
    pub holds_messages: bool,
}

impl UnconfirmedSubscriptions {
    /// Whether the next push has to come after the confirmations.
    pub fn holds(&mut self, push: &[u8]) -> bool {
        subscription_of(push).is_some_and(|name| {
            self.holds_messages |= self.names.contains(name);
            self.holds_messages
        })
    }
}

/// The second element of an encoded push, if it is a string. That of an invalidation is not.
fn subscription_of(push: &[u8]) -> Option<&[u8]> {
    let mut lines = push.splitn(5, |it| *it == b'\n');
    let length = lines.nth(3)?.strip_prefix(b"$")?.trim_ascii_end();
    lines
        .next()?
        .get(..str::from_utf8(length).ok()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_wait_from_the_first_of_a_new_channel_and_invalidations_never() {
        let mut unconfirmed = UnconfirmedSubscriptions::default();
        unconfirmed.names.insert(b"n\nw"[..].into());
        let old = ">3|$7|message|$3|old|$1|x|";
        let pushes = [
            old,
            ">3|$7|message|$3|n\nw|$1|x|",
            old,
            ">2|$10|invalidate|*1|$1|k|",
        ];
        let held = pushes.map(|it| unconfirmed.holds(it.replace('|', "\r\n").as_bytes()));
        assert_eq!(held, [false, true, true, false]);
    }
}

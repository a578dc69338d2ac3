//! `acl-pubsub-default`: the channels of users and selectors whose rules name none.
//!
//! The setting is applied once, where rules come in: it adds `allchannels` to them. What is stored,
//! saved and sent to other nodes always names its channels, so nodes read a user alike whatever
//! their own setting is. Redis refuses `&pattern` after this default; here the pattern counts.

/// The channels that a new user or selector has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefaultChannels {
    #[default]
    None,
    All,
}

impl DefaultChannels {
    /// Returns rules that say what these mean, for a user that `is_new` or exists.
    #[must_use]
    pub fn complete<R: AsRef<[u8]>>(self, rules: &[R], is_new: bool) -> Vec<Vec<u8>> {
        let mut rules: Vec<_> = rules.iter().map(|rule| rule.as_ref().to_vec()).collect();
        if self == Self::None {
            return rules;
        }
        // While a selector is open: whether it has named channels.
        let (mut is_due, mut selector) = (is_new, None);
        for rule in &mut rules {
            if selector.is_none() && !rule.starts_with(b"(") {
                is_due = rule.eq_ignore_ascii_case(b"reset") || is_due && !names_channels(rule);
                continue;
            }
            let inner = &rule[usize::from(selector.is_none())..];
            let mut words = inner
                .strip_suffix(b")")
                .unwrap_or(inner)
                .split(|it| *it == b' ');
            let has_named = words.any(names_channels) || selector == Some(true);
            selector = (!rule.ends_with(b")")).then_some(has_named);
            if selector.is_none() && !has_named {
                rule.pop();
                rule.extend_from_slice(b" allchannels)");
            }
        }
        if is_due {
            rules.push(b"allchannels".to_vec());
        }
        rules
    }
}

fn names_channels(rule: &[u8]) -> bool {
    rule.starts_with(b"&")
        || rule.eq_ignore_ascii_case(b"allchannels")
        || rule.eq_ignore_ascii_case(b"resetchannels")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_new_and_names_no_channels_gets_all() {
        for (rules, is_new, completed) in [
            ("on ~*", true, "on ~* allchannels"),
            ("on ~*", false, "on ~*"),
            ("&a reset on", false, "&a reset on allchannels"),
            ("&a on", true, "&a on"),
            ("RESETCHANNELS", true, "RESETCHANNELS"),
            (
                "(&a +get) (+set)",
                true,
                "(&a +get) (+set allchannels) allchannels",
            ),
            (
                "(+get resetchannels) (~a +get)",
                false,
                "(+get resetchannels) (~a +get allchannels)",
            ),
        ] {
            let words: Vec<&str> = rules.split(' ').collect();
            let result = DefaultChannels::All.complete(&words, is_new).join(&b' ');
            assert_eq!(String::from_utf8(result).unwrap(), completed);
        }
    }
}

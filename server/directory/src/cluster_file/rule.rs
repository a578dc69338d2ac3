//! [`GroupRule`]: where the members and the leader of a group should be.
//!
//! Commands, the cluster's file and the root group's log all have it in one form:
//! `REGIONS eu:2 us:2 ap:1 LEADER eu us`.

use std::fmt;
use std::str::FromStr;

use super::{GROUP_MEMBERS_MAX, is_name};

/// Maximum number of characters of a word that an error repeats.
const SHOWN_MAX: usize = 80;

/// The rule of a group.
///
/// Invariants: regions are distinct names, each with at least one member, and with at most
/// [`GROUP_MEMBERS_MAX`] together; `leader` holds distinct ones of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRule {
    regions: Vec<(String, usize)>,
    leader: Vec<String>,
}

impl GroupRule {
    /// Makes a rule of regions such as `eu:2`, and the regions of the leader.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    pub fn new(regions: &[&str], leader: &[&str]) -> Result<Self, String> {
        let mut rule = Self {
            regions: Vec::new(),
            leader: Vec::new(),
        };
        for word in regions {
            let parts = word.split_once(':');
            let parts = parts.and_then(|(name, count)| Some((name, count.parse::<u8>().ok()?)));
            let Some((name, count)) = parts.filter(|(name, count)| is_name(name) && *count > 0)
            else {
                return Err(format!(
                    "'{}' is no region with a number of members, such as eu:3",
                    shown(word)
                ));
            };
            if rule.count_in(name) > 0 {
                return Err(format!("region '{name}' is named twice"));
            }
            rule.regions.push((name.to_owned(), count.into()));
            if rule.size() > GROUP_MEMBERS_MAX {
                break;
            }
        }
        if !(1..=GROUP_MEMBERS_MAX).contains(&rule.size()) {
            return Err(format!(
                "a group has 1 to {GROUP_MEMBERS_MAX} members in all, better 1, 3 or 5"
            ));
        }
        for name in leader {
            if rule.count_in(name) == 0 {
                return Err(format!(
                    "the leader cannot be in '{}', where the group has no member",
                    shown(name)
                ));
            }
            if rule.leader.iter().any(|known| known == name) {
                return Err(format!("region '{name}' is named twice for the leader"));
            }
            rule.leader.push((*name).to_owned());
        }
        Ok(rule)
    }

    /// Parses `REGIONS region:count... [LEADER region...]`.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    pub fn parse(words: &[&str]) -> Result<Self, String> {
        let expected = || "expected REGIONS region:count ... [LEADER region ...]".to_owned();
        let (keyword, rest) = words.split_first().ok_or_else(expected)?;
        let leader_at = rest.iter().position(|it| it.eq_ignore_ascii_case("LEADER"));
        match (keyword.eq_ignore_ascii_case("REGIONS"), leader_at) {
            (true, None) => Self::new(rest, &[]),
            (true, Some(at)) if at + 1 < rest.len() => Self::new(&rest[..at], &rest[at + 1..]),
            _ => Err(expected()),
        }
    }

    /// The regions with their numbers of members, as they were written.
    pub fn regions(&self) -> impl Iterator<Item = (&str, usize)> + Clone {
        self.regions.iter().map(|(name, count)| (&**name, *count))
    }

    /// The number of members in a region.
    #[must_use]
    pub fn count_in(&self, region: &str) -> usize {
        let found = self.regions().find(|(name, _)| *name == region);
        found.map_or(0, |(_, count)| count)
    }

    /// The number of all members.
    #[must_use]
    pub fn size(&self) -> usize {
        self.regions().map(|(_, count)| count).sum()
    }

    /// The regions of the leader, the best first; empty if none were named.
    #[must_use]
    pub fn leader(&self) -> &[String] {
        &self.leader
    }
}

impl FromStr for GroupRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(&Vec::from_iter(text.split_whitespace()))
    }
}

impl fmt::Display for GroupRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("REGIONS")?;
        for (name, count) in self.regions() {
            write!(f, " {name}:{count}")?;
        }
        if !self.leader.is_empty() {
            write!(f, " LEADER {}", self.leader.join(" "))?;
        }
        Ok(())
    }
}

fn shown(word: &str) -> String {
    word.escape_debug().take(SHOWN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_written_as_it_is_read() {
        let rule: GroupRule = "regions eu:2 us:2 ap:1 leader eu us".parse().unwrap();
        assert_eq!(rule.to_string(), "REGIONS eu:2 us:2 ap:1 LEADER eu us");
        assert_eq!((rule.size(), rule.count_in("ap")), (5, 1));
        let rule: GroupRule = "REGIONS leader:3 LEADER leader".parse().unwrap();
        assert_eq!(rule.to_string().parse(), Ok(rule));
    }

    #[test]
    fn a_wrong_rule_is_explained() {
        for (text, told) in [
            ("REGIONS", "1 to 7 members"),
            ("REGIONS eu", "such as eu:3"),
            ("REGIONS eu:0", "such as eu:3"),
            ("REGIONS eu:-1", "such as eu:3"),
            ("REGIONS eu:1 eu:2", "named twice"),
            ("REGIONS eu:4 us:4", "1 to 7 members"),
            ("REGIONS eu:3 LEADER", "expected REGIONS"),
            ("REGIONS eu:3 LEADER us", "has no member"),
            ("REGIONS eu:3 LEADER eu eu", "named twice"),
            ("LEADER eu", "expected REGIONS"),
        ] {
            let error = text.parse::<GroupRule>().unwrap_err();
            assert!(error.contains(told), "{text}: {error}");
        }
    }
}

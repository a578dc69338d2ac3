//! [`SpreadRule`]: the groups that share a spread prefix.
//!
//! Commands and the cluster's file name the groups; the root group's log has their numbers.

use std::fmt;
use std::str::FromStr;

use super::is_name;

/// Maximum number of groups in a rule, since each needs a range.
const GROUPS_MAX: usize = bailiwick_keyspace::slot_range::RANGES;

/// The rule of a spread prefix, with groups of type `G`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpreadRule<G> {
    /// These groups, at least one.
    Groups(Vec<G>),
    /// The groups that the planner keeps in this region, one for each node.
    Region(String),
}

impl<G: FromStr + PartialEq> SpreadRule<G> {
    /// Parses `GROUPS group...` or `REGION region`.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    pub fn parse(words: &[&str]) -> Result<Self, String> {
        let expected = || "expected SPREAD GROUPS group ..., SPREAD REGION region, or SPREAD NO";
        match words {
            [keyword, region] if keyword.eq_ignore_ascii_case("REGION") && is_name(region) => {
                Ok(Self::Region((*region).to_owned()))
            }
            [keyword, names @ ..] if keyword.eq_ignore_ascii_case("GROUPS") => {
                if !(1..=GROUPS_MAX).contains(&names.len()) {
                    return Err(format!("a prefix is spread over 1 to {GROUPS_MAX} groups"));
                }
                let mut groups = Vec::new();
                for name in names {
                    let group = name.parse().map_err(|_| expected())?;
                    if groups.contains(&group) {
                        return Err("a group is named twice".to_owned());
                    }
                    groups.push(group);
                }
                Ok(Self::Groups(groups))
            }
            _ => Err(expected().to_owned()),
        }
    }
}

impl<G> SpreadRule<G> {
    /// The same rule, with its groups in another form.
    pub fn map<H>(self, convert: impl FnMut(G) -> H) -> SpreadRule<H> {
        match self {
            Self::Groups(groups) => SpreadRule::Groups(groups.into_iter().map(convert).collect()),
            Self::Region(region) => SpreadRule::Region(region),
        }
    }
}

impl<G: FromStr + PartialEq> FromStr for SpreadRule<G> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(&Vec::from_iter(text.split_whitespace()))
    }
}

impl<G: fmt::Display> fmt::Display for SpreadRule<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Region(region) => write!(f, "REGION {region}"),
            Self::Groups(groups) => {
                f.write_str("GROUPS")?;
                groups.iter().try_for_each(|group| write!(f, " {group}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_read_in_any_case_and_written_in_one() {
        let read = |text: &str| text.parse::<SpreadRule<String>>().map(|it| it.to_string());
        assert_eq!(read("groups  a b").as_deref(), Ok("GROUPS a b"));
        assert_eq!(read("Region eu").as_deref(), Ok("REGION eu"));
        for nonsense in ["", "GROUPS", "GROUPS a a", "REGION", "REGION eu us", "eu"] {
            assert!(read(nonsense).is_err(), "{nonsense}");
        }
    }
}

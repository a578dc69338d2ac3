//! [`UserChange`]: an order that changes users, on one node or in a cluster.

use std::collections::BTreeMap;

use bailiwick_state_machine::acl::{DEFAULT_USER, DefaultChannels, Rules, RulesError};
use bailiwick_state_machine::commands::CommandError;

use super::definitions::{self, Definitions};

/// An order that changes users.
#[derive(Clone, Debug)]
pub enum UserChange {
    /// `ACL SETUSER`: a name, rules to add to those that the user has, and the channels of what is
    /// new.
    Set(String, Vec<Vec<u8>>, DefaultChannels),
    /// `ACL DELUSER`.
    Remove(Vec<String>),
    /// `ACL LOAD`: these users and no others. The default user stays if it is not among them.
    Replace(BTreeMap<String, Rules>),
}

impl UserChange {
    /// Returns the change that setting `requirepass` stands for.
    #[must_use]
    pub fn of_requirepass(password: &[u8]) -> Self {
        let rule = match password {
            b"" => b"nopass".to_vec(),
            password => [b">", password].concat(),
        };
        let rules = vec![b"resetpass".to_vec(), rule];
        Self::Set(DEFAULT_USER.to_owned(), rules, DefaultChannels::None)
    }

    /// Applies the change to a cluster's users, and returns the number that `ACL DELUSER` removed.
    /// `own_default` stands in for a default user that the cluster does not define.
    pub(super) fn apply_to(
        &self,
        users: &mut Definitions,
        own_default: &Rules,
    ) -> Result<usize, CommandError> {
        match self {
            Self::Set(name, rules, channels) => {
                let is_new = name != DEFAULT_USER && !users.contains_key(name);
                let rules = channels.complete(rules, is_new);
                let before = match users.get(name) {
                    // Rules of a later version give no rights here, and can be replaced.
                    Some(text) => definitions::parse(text).unwrap_or_default(),
                    None if name == DEFAULT_USER => own_default.clone(),
                    None => Rules::default(),
                };
                let after = before.changed(rules.iter()).map_err(invalid)?;
                users.insert(name.clone(), as_text(name, &after)?);
                Ok(0)
            }
            Self::Remove(names) => Ok(names.iter().filter_map(|name| users.remove(name)).count()),
            Self::Replace(wanted) => {
                users.retain(|name, _| name == DEFAULT_USER);
                for (name, rules) in wanted {
                    users.insert(name.clone(), as_text(name, rules)?);
                }
                Ok(0)
            }
        }
    }
}

/// Applies to `users` the edits that turned the file `before` into `after`.
pub(super) fn apply_edits(users: &mut Definitions, before: &Definitions, after: &Definitions) {
    let was_removed = |name: &String| before.contains_key(name) && !after.contains_key(name);
    users.retain(|name, _| name == DEFAULT_USER || !was_removed(name));
    for (name, rules) in after {
        if before.get(name) != Some(rules) {
            users.insert(name.clone(), rules.clone());
        }
    }
}

/// Unites the own users of nodes; later ones win. A user without rules was removed on a node, and
/// stays so. The default user only counts if all agree on it.
pub(super) fn first_table(own_users: &[Definitions]) -> Definitions {
    let mut users: Definitions = own_users.iter().flat_map(Definitions::clone).collect();
    users.retain(|name, rules| {
        let mut all = own_users.iter().map(|own| own.get(name));
        let is_removed = all.clone().flatten().any(String::is_empty);
        !is_removed && (name != DEFAULT_USER || all.all(|own| own == Some(rules)))
    });
    users
}

pub(super) fn invalid(error: RulesError) -> CommandError {
    CommandError::composed(format!("ERR {error}"))
}

/// Returns the text of rules, unless other nodes would read different rights from it.
fn as_text(name: &str, rules: &Rules) -> Result<String, CommandError> {
    let text = rules.to_string();
    if definitions::parse(&text).is_ok_and(|read| read.means_the_same_as(rules)) {
        return Ok(text);
    }
    Err(CommandError::composed(format!(
        "ERR The rules of user '{name}' cannot be stored as a line of text: avoid spaces within a \
         rule, patterns that end with ')' within a selector, and patterns after '%RW~*'"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(pairs: &[(&str, &str)]) -> Definitions {
        let owned = |(name, rules): &(&str, &str)| ((*name).to_owned(), (*rules).to_owned());
        pairs.iter().map(owned).collect()
    }

    fn set(name: &str, rules: &[&str]) -> Result<Rules, CommandError> {
        let rules = rules.iter().map(|rule| rule.as_bytes().to_vec());
        let (mut users, own) = (Definitions::new(), definitions::parse("on >own").unwrap());
        UserChange::Set(name.to_owned(), rules.collect(), DefaultChannels::None)
            .apply_to(&mut users, &own)?;
        let sent = definitions::decode(&definitions::encode(&users)).unwrap();
        Ok(definitions::parse(&sent[name]).unwrap())
    }

    #[test]
    fn the_first_table_revives_nobody_and_takes_a_default_that_all_agree_on() {
        let other = users(&[("default", "off"), ("a", "1"), ("b", "1"), ("gone", "")]);
        let own = users(&[("default", "off"), ("a", "2"), ("gone", "2")]);
        let all = [users(&[]), other, own];
        assert_eq!(first_table(&all), users(&[("a", "2"), ("b", "1")]));
        assert_eq!(first_table(&all[1..])["default"], "off");
    }

    #[test]
    fn only_edited_lines_of_a_file_count() {
        let before = users(&[
            ("default", "1"),
            ("same", "1"),
            ("edited", "1"),
            ("cut", "1"),
            ("deleted", "1"),
        ]);
        let after = users(&[
            ("same", "1"),
            ("edited", "3"),
            ("deleted", "1"),
            ("new", "3"),
        ]);
        let mut now = users(&[
            ("default", "2"),
            ("same", "2"),
            ("edited", "2"),
            ("cut", "2"),
            ("set", "2"),
        ]);
        apply_edits(&mut now, &before, &after);
        let expected = [
            ("default", "2"),
            ("same", "2"),
            ("edited", "3"),
            ("set", "2"),
            ("new", "3"),
        ];
        assert_eq!(now, users(&expected));
    }

    #[test]
    fn the_default_user_of_a_cluster_begins_as_that_of_the_node() {
        assert!(set("default", &["+get"]).unwrap().admits(b"own"));
        assert!(!set("other", &["on"]).unwrap().admits(b"own"));
    }

    #[test]
    fn rules_that_would_change_on_their_way_are_refused() {
        for rules in [
            &["+select|0 +flushall"][..],
            &["(~a) +get)"],
            &["%RW~*", "~a"],
        ] {
            let error = set("app", rules).unwrap_err().to_string();
            assert!(error.contains("cannot be stored"), "{rules:?}: {error}");
        }
        for rules in [
            &["%RW~*"][..],
            &["+select|0", "+select|1", "+select|0"],
            &["(+get ~a)", ">a b"],
        ] {
            assert!(set("", rules).is_ok(), "{rules:?}");
        }
    }
}

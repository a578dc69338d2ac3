//! The ACL categories of a command: those in its table row, and those that follow from its flags.

use crate::commands::{Category, Command, Flag};

/// Condition for a command to be in a category.
enum CategoryRule {
    Row(Category),
    Flag(Flag),
    /// Either a category in the row or a flag.
    Either(Category, Flag),
    /// The absence of a flag.
    Not(Flag),
    /// Being the command of the same name, or one of its subcommands. Redis has no such categories.
    Container,
}

/// All categories: those of Redis in its order, and then ours.
static CATEGORIES: &[(&str, CategoryRule)] = &[
    ("keyspace", CategoryRule::Row(Category::Keyspace)),
    ("read", CategoryRule::Flag(Flag::Readonly)),
    ("write", CategoryRule::Flag(Flag::Write)),
    ("set", CategoryRule::Row(Category::Set)),
    ("sortedset", CategoryRule::Row(Category::Sortedset)),
    ("list", CategoryRule::Row(Category::List)),
    ("hash", CategoryRule::Row(Category::Hash)),
    ("string", CategoryRule::Row(Category::String)),
    ("bitmap", CategoryRule::Row(Category::Bitmap)),
    ("hyperloglog", CategoryRule::Row(Category::Hyperloglog)),
    ("geo", CategoryRule::Row(Category::Geo)),
    ("stream", CategoryRule::Row(Category::Stream)),
    (
        "pubsub",
        CategoryRule::Either(Category::Pubsub, Flag::Pubsub),
    ),
    ("admin", CategoryRule::Either(Category::Admin, Flag::Admin)),
    ("fast", CategoryRule::Flag(Flag::Fast)),
    ("slow", CategoryRule::Not(Flag::Fast)),
    ("blocking", CategoryRule::Flag(Flag::Blocking)),
    (
        "dangerous",
        CategoryRule::Either(Category::Dangerous, Flag::Admin),
    ),
    ("connection", CategoryRule::Row(Category::Connection)),
    ("transaction", CategoryRule::Row(Category::Transaction)),
    ("scripting", CategoryRule::Row(Category::Scripting)),
    ("bloom", CategoryRule::Row(Category::Bloom)),
    ("cuckoo", CategoryRule::Row(Category::Cuckoo)),
    ("cms", CategoryRule::Row(Category::CountMin)),
    ("topk", CategoryRule::Row(Category::TopK)),
    ("tdigest", CategoryRule::Row(Category::TDigest)),
    ("json", CategoryRule::Row(Category::Json)),
    ("prefix", CategoryRule::Container),
    ("group", CategoryRule::Container),
    ("route", CategoryRule::Container),
];

/// Returns the names of all categories, without their `@`.
pub fn category_names() -> impl ExactSizeIterator<Item = &'static str> {
    CATEGORIES.iter().map(|(name, _)| *name)
}

/// Returns the names of a command's categories, without their `@`.
pub fn categories_of(command: &Command) -> impl Iterator<Item = &'static str> {
    CATEGORIES
        .iter()
        .filter(|(name, source)| holds(name, source, command))
        .map(|(name, _)| *name)
}

/// Whether Redis has a category only with a module.
pub(crate) fn is_module_category(name: &[u8]) -> bool {
    use Category::{Bloom, CountMin, Cuckoo, Json, TDigest, TopK};
    CATEGORIES.iter().any(|(held, source)| {
        matches!(
            source,
            CategoryRule::Row(Bloom | Cuckoo | CountMin | TopK | TDigest | Json)
        ) && name.eq_ignore_ascii_case(held.as_bytes())
    })
}

/// Whether a category consists of the command of the same name.
pub(crate) fn is_container_category(name: &str) -> bool {
    CATEGORIES
        .iter()
        .any(|(held, source)| *held == name && matches!(source, CategoryRule::Container))
}

fn holds(name: &str, source: &CategoryRule, command: &Command) -> bool {
    let in_row = |category: Category| command.categories & category as u32 != 0;
    match *source {
        // Scripts may do anything, so read-only scripting commands are not in the category of
        // reads.
        CategoryRule::Flag(Flag::Readonly) => {
            command.has(Flag::Readonly) && !in_row(Category::Scripting)
        }
        CategoryRule::Row(category) => in_row(category),
        CategoryRule::Flag(flag) => command.has(flag),
        CategoryRule::Either(category, flag) => in_row(category) || command.has(flag),
        CategoryRule::Not(flag) => !command.has(flag),
        CategoryRule::Container => match command.parent {
            "" => command.name == name,
            parent => parent == name,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::find;

    #[test]
    fn categories_follow_from_row_and_flags() {
        for (name, expected) in [
            ("keys", "keyspace read slow dangerous"),
            ("expire", "keyspace write fast"),
            ("save", "admin slow dangerous"),
            ("role", "admin fast dangerous"),
            ("exec", "slow transaction"),
            ("lolwut", "read fast"),
            ("prefix", "slow prefix"),
        ] {
            let command = find(name.as_bytes()).expect(name);
            assert_eq!(
                categories_of(&command).collect::<Vec<_>>().join(" "),
                expected,
                "{name}"
            );
        }
        assert_eq!(category_names().len(), 30);
    }
}

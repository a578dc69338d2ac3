//! The shapes, settings and homes that a seed draws from.

/// The regions of nodes 1, 2, ..., and the members of the groups `root`, `a` and `b`.
#[derive(Debug)]
pub(crate) struct Shape {
    pub name: &'static str,
    pub regions: &'static [&'static str],
    pub members: [&'static [u32]; 3],
}

/// The groups of every shape, each with a prefix that it always owns.
pub(crate) const FIXED_GROUPS: [(&str, &str); 3] = [("root", "root:"), ("a", "a:"), ("b", "b:")];

pub(crate) const SHAPES: [Shape; 5] = [
    Shape {
        name: "one-node",
        regions: &["eu"],
        members: [&[1]; 3],
    },
    Shape {
        name: "three-nodes",
        regions: &["eu"; 3],
        members: [&[1, 2, 3]; 3],
    },
    Shape {
        name: "five-nodes",
        regions: &["eu"; 5],
        members: [&[1, 2, 3, 4, 5], &[1, 2, 3], &[3, 4, 5]],
    },
    Shape {
        name: "stretched",
        regions: &["eu", "us", "ap"],
        members: [&[1, 2, 3]; 3],
    },
    Shape {
        name: "regions",
        regions: &["eu", "eu", "eu", "us", "us", "us", "ap"],
        members: [&[1, 4, 7], &[1, 2, 3], &[4, 5, 6]],
    },
];

impl Shape {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = u32> + Clone + use<> {
        1..=self.regions.len() as u32
    }

    pub(crate) fn region_of(&self, node: u32) -> &'static str {
        self.regions[node as usize - 1]
    }

    /// The rule of a group with three members, or one if there are no more nodes.
    pub(crate) fn rule(&self) -> &'static str {
        match self.regions.len() {
            1 => "eu:1",
            _ if self.has_regions() => "eu:1 us:1 ap:1",
            _ => "eu:3",
        }
    }

    pub(crate) fn has_regions(&self) -> bool {
        self.regions.iter().any(|it| *it != self.regions[0])
    }
}

/// Flags of all nodes. The stage knows those without any by their names.
#[derive(Debug)]
pub(crate) struct Setting {
    pub name: &'static str,
    pub flags: &'static str,
    /// True if only the runs without default timing draw it.
    pub is_timing: bool,
}

const fn setting(name: &'static str, flags: &'static str) -> Setting {
    Setting {
        name,
        flags,
        is_timing: false,
    }
}

const fn timing(name: &'static str, flags: &'static str) -> Setting {
    Setting {
        name,
        flags,
        is_timing: true,
    }
}

/// Some clocks are wrong until the groups exist, so that their steady times differ for ever.
pub(crate) const WRONG_FIRST_CLOCKS: &str = "wrong-first-clocks";

pub(crate) const NARROW: &str = "narrow";
pub(crate) const TLS: &str = "tls";
pub(crate) const JOINED: &str = "joined";
pub(crate) const S3: &str = "s3";
/// A node without other nodes spreads the empty prefix over its shards.
pub(crate) const SHARDS: &str = "shards";

pub(crate) const SETTINGS: &[Setting] = &[
    // Round trips of 80 or 200 ms between regions.
    setting("far", ""),
    // Lines of 8 to 50 Mbit/s between all nodes.
    setting(NARROW, ""),
    // Links with certificates of an authority.
    setting(TLS, ""),
    // Nodes join instead of reading a cluster file.
    setting(JOINED, ""),
    // The backup goes to an S3 server.
    setting(S3, ""),
    // Delays and failures between the steps of protocols.
    setting("rare-windows", ""),
    // Every fault that may do so outlasts `request-timeout`.
    setting("long-faults", ""),
    setting(WRONG_FIRST_CLOCKS, ""),
    setting(super::restricted_user::FEATURE, ""),
    // It is never reached, but entries get budgets.
    setting("memory-limit", "--maxmemory 1gb"),
    setting("small-log", "--checkpoint-log-size 1mb"),
    setting(
        "small-encodings",
        "--hash-max-listpack-entries 2 --list-max-listpack-size 2 --set-max-listpack-entries 2 --zset-max-listpack-entries 2 --stream-node-max-entries 2",
    ),
    setting("small-tracking-table", "--tracking-table-max-keys 2"),
    setting("cold", "--storage tiered --spill-above 1"),
    setting("no-leases", "--lease-reads no"),
    setting("two-threads", "--threads 2"),
    setting("partial-directory", "--directory partial"),
    setting("ring", "--mesh-nodes 0"),
    setting("standalone-view", "--client-view standalone"),
    setting("fsync-interval", "--fsync interval"),
    timing("impatient", "--request-timeout 250"),
    timing("hasty-planner", "--replace-after 5"),
    timing("slow-elections", "--election-period 500"),
];

/// Prefixes under a rule, over which workloads distribute their keys.
#[derive(Debug)]
pub(crate) struct Home {
    pub name: &'static str,
    /// The commands that set it up. `{rule}` stands for [`Shape::rule`].
    pub orders: &'static [&'static str],
    pub prefixes: &'static [&'static str],
}

pub(crate) const HOMES: &[Home] = &[
    Home {
        name: "nested",
        orders: &["PREFIX CREATE moving:inner: GROUP b"],
        prefixes: &["moving:inner:"],
    },
    Home {
        name: "spread",
        orders: &[
            "PREFIX CREATE spread: GROUP a",
            "PREFIX SET spread: SPREAD GROUPS a b",
        ],
        prefixes: &["spread:"],
    },
    Home {
        name: "children",
        orders: &["PREFIX CREATE each: GROUP a", "PREFIX SET each: EACH :"],
        prefixes: &["each:1:", "each:2:"],
    },
    Home {
        name: SHARDS,
        orders: &["PREFIX CREATE root: GROUP root"],
        prefixes: &["shard:1:", "shard:2:"],
    },
    Home {
        name: "planned",
        orders: &[
            "GROUP CREATE planned REGIONS {rule}",
            "PREFIX CREATE planned: GROUP planned",
        ],
        prefixes: &["planned:"],
    },
    Home {
        name: "fresh-readers",
        orders: &["PREFIX CREATE fresh: GROUP a READERS us ap FRESH"],
        prefixes: &["fresh:"],
    },
];

/// A prefix of every run, which begins in group `a`.
pub(crate) const MOVING: &str = "moving:";

/// The settings and homes that need several regions.
pub(crate) const NEED_REGIONS: [&str; 2] = ["far", "fresh-readers"];

/// Features, each with another that it brings along.
const PREREQUISITES: [(&str, &str); 4] = [
    ("renewed-certificates", TLS),
    (SHARDS, JOINED),
    ("new-addresses", JOINED),
    (S3, "backups"),
];

/// A feature, and its prerequisite if it has one.
pub(crate) fn with_prerequisite(name: &'static str) -> impl Iterator<Item = &'static str> {
    let needed = PREREQUISITES.iter().find(|it| it.0 == name);
    needed.map(|it| it.1).into_iter().chain([name])
}

/// Pairs of features that contradict each other.
pub(crate) const EXCLUSIONS: &[(&str, &str)] = &[
    // The released build lacks the setting.
    ("standalone-view", "upgrade"),
    // In the released build, the correction would change lifetimes.
    (WRONG_FIRST_CLOCKS, "upgrade"),
    // The timeout would be shorter than a request between regions.
    ("impatient", "far"),
    // The released build repeats transfers on such lines.
    (NARROW, "upgrade"),
    // Nodes that join learn each other's real addresses, and bypass the relay.
    (JOINED, "far"),
    (JOINED, NARROW),
    // The check of residency reads the backup's files.
    (S3, "residency"),
    // Redis 7.0 cannot load documents.
    ("redis-replica", "json"),
    // A cluster that follows Redis does not expire or evict keys, and has no children or residency.
    ("following", "children"),
    ("following", "churn"),
    ("following", "expiry"),
    ("following", "feeds"),
    ("following", "isolation"),
    ("following", "quotas"),
    ("following", "residency"),
];

/// Features that are drawn only on request.
pub(crate) const ON_REQUEST: &[&str] = &["churn", "long-faults"];

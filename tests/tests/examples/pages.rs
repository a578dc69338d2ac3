//! What the examples of each page need. A page that is not named here runs on a standalone node.

use super::plan::Plan;

const BUILDS: &str = "builds the program under test";
const MACHINES: &str = "needs several machines";
const FRAGMENT: &str = "is only a part of a cluster file";
const OUTPUT: &str = "is output without a command";
const LIBRARY: &str = "needs a client library";

/// The plan for a page, by its file name.
pub(super) fn plan(page: &str) -> Plan {
    match page {
        "README.md" => Plan::standalone().skip_block("cargo run --release &", BUILDS),
        "concepts.md" => Plan::own_nodes().skip_block("key ", "is a table"),
        "getting-started.md" => Plan::own_nodes()
            .skip_line("cargo install", BUILDS)
            .skip_block("# on 10.0.0.1", MACHINES)
            .varies("role=leader", "role=<role>")
            .varies("role=follower", "role=<role>")
            .awaits("GROUP INFO"),
        "design.md" | "libraries.md" | "transactions.md" => Plan::regions(),
        "chat.md" => Plan::regions()
            .varies("1798365365973-0", "<id>")
            // Epochs.
            .varies("=> (integer) 1\n", "=> (integer) <number>\n")
            .varies("=> (integer) 4\n", "=> (integer) <number>\n")
            .awaits("PREFIX OWNER"),
        "clients.md" => Plan::regions()
            .skip_block("bailiwick --cluster", "needs the reader's cluster file")
            .skip_block("[[node]]", FRAGMENT),
        "disk-tier.md" => Plan::own_nodes(),
        "expiring-fields.md" => Plan::standalone().varies("(integer) 60", "(integer) <number>"),
        "feeds.md" => Plan::standalone()
            .varies("1798416000001-1", "<time>-1")
            .varies("1798416002350-2", "<time>-2")
            .skip_block("(error) TRIMMED", OUTPUT),
        "homes.md" => Plan::regions()
            .before(
                "PREFIX ADVISE",
                "redis-cli -p $AP -r -1 -i 0.04 GET room:77:topic &>/dev/null &",
            )
            .varies("(integer) 25", "(integer) <number>")
            .varies("=> (integer) 2\n", "=> (integer) <number>\n")
            .awaits("PREFIX OWNER")
            .awaits("PREFIX ADVISE"),
        "http.md" => Plan::own_nodes().skip_block("import { Redis }", LIBRARY),
        "limits.md" => Plan::regions()
            // A smaller quota is used up sooner.
            .before("SET tenant7:report", "> SETRANGE tenant7:old 2000000 x")
            .before("SET tenant7:report", "> PREFIX SET tenant7: MAXMEMORY 1mb")
            .awaits("(error) OOM"),
        "locks.md" => Plan::own_nodes().skip_block("import redis", LIBRARY),
        "near-reads.md" => Plan::regions()
            .varies("v1.0-45.1-3e.2-33~8c1f07d2a9e4-0", "<token>")
            .varies("v1.0-45.1-3e.2-33.3-35~51be60c37d02-2f6a41c09b", "<token>")
            .varies("(integer) 8", "(integer) <number>")
            .varies("(integer) 138", "(integer) <number>")
            .awaits("\"kettle\"")
            .awaits("PREFIX INFO"),
        "open-prefixes.md" => Plan::regions().awaits("SMEMBERS"),
        "prefixes.md" => Plan::regions()
            .skip_block("  prefix ", OUTPUT)
            .skip_block("(error) CLUSTERDOWN", OUTPUT)
            .skip_block("[[group]]", FRAGMENT),
        "residency.md" => Plan::regions().awaits("PREFIX CHECK"),
        "spreading.md" => Plan::own_nodes()
            .before("CONFIG CLUSTER", FOUR_GROUPS)
            .before("PREFIX MOVE", "> PREFIX SET session: SPREAD GROUPS a b c"),
        "streams.md" => Plan::standalone().varies("1700000000000-0", "<id>"),
        _ => Plan::standalone(),
    }
}

/// The planner is paused, because its hundreds of moves change no reply.
const FOUR_GROUPS: &str = "\
$ bailiwick --found shop --region eu --data data-1
$ bailiwick --join 127.0.0.1:6379 --region eu --port 6380 --data data-2
$ bailiwick --join 127.0.0.1:6379 --region eu --port 6381 --data data-3
> CLUSTER PLAN PAUSE
> GROUP CREATE a NODES 1
> GROUP CREATE b NODES 2
> GROUP CREATE c NODES 3
> GROUP CREATE d NODES 1";

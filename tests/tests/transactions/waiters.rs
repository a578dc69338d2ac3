//! Pipelines across groups serve blocked clients between their requests, and stay in their batches.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::wait_until;
use fastrand::Rng;

use super::joint_scripts::{start, unsynced_shards};
use super::operating::reset_and_lock_for_ap;
use super::three_regions;

/// Cases write their keys as `<A>l`. Each place becomes a prefix.
const PLACES: [&str; 3] = ["<A>", "<B>", "<C>"];

/// Blocked requests, and a pipeline that may serve them.
#[derive(Debug)]
struct Case {
    /// Each with the index of its node.
    waits: Vec<(usize, String)>,
    pipeline: String,
}

/// A client that is blocked.
struct Blocked {
    client: Lines,
    id: String,
    /// Another client of its node.
    admin: Lines,
}

impl Blocked {
    fn begin(connect: impl Fn() -> Lines, request: &str) -> Self {
        let (mut client, mut admin) = (connect(), connect());
        let id = client.call("CLIENT ID")[1..].to_owned();
        client.send(request);
        let list = format!("CLIENT LIST ID {id}");
        wait_until(request, || admin.call(&list).contains("flags=b")).unwrap();
        Self { client, id, admin }
    }

    fn unblock(&mut self) {
        self.admin.call(&format!("CLIENT UNBLOCK {}", self.id));
    }
}

fn pick<T: Clone>(all: &[T], rng: &mut Rng) -> T {
    all[rng.usize(..all.len())].clone()
}

impl Case {
    fn of_seed(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let waits = (0..rng.usize(2..7)).map(|_| {
            let at = pick(&PLACES[..2], rng);
            let requests = [
                format!("BLPOP {at}l 0"),
                format!("BRPOP {at}m {at}l 0"),
                format!("BRPOPLPUSH {at}l {at}m 0"),
                format!("BLMOVE {at}m {at}taken LEFT LEFT 0"),
                format!("BZPOPMIN {at}z 0"),
                format!("XREAD BLOCK 0 STREAMS {at}x 0"),
                format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {at}x >"),
            ];
            (rng.usize(..3), pick(&requests, rng))
        });
        let waits = Vec::from_iter(waits);
        let has_scripts = rng.bool();
        let items = (1..rng.usize(4..14)).map(|number| Self::item(number, has_scripts, rng));
        let pipeline = Vec::from_iter(items).join("\n");
        Self { waits, pipeline }
    }

    fn item(number: usize, has_scripts: bool, rng: &mut Rng) -> String {
        let mut command = |id: usize| {
            let (at, list) = (pick(&PLACES[..2], rng), pick(&["l", "l", "m"], rng));
            let commands = [
                format!("RPUSH {at}{list} v{id}"),
                format!("LPUSH {at}{list} v{id} w{id}"),
                format!("ZADD {at}z 0 same"),
                format!("XADD {at}x {id}-1 f v"),
                format!("LLEN {at}{list}"),
                format!("LPOP {at}{list}"),
                format!("DEL {at}{list}"),
                format!("PEXPIREAT {at}{list} 9000000000000"),
            ];
            let rarest = pick(&[4, commands.len()], rng);
            pick(&commands[..rarest], rng)
        };
        let commands = [
            command(2 * number),
            command(2 * number + 1),
            "INCR <C>n".into(),
        ];
        match rng.u8(..3) {
            0 => format!("MULTI\n{}\nEXEC", commands.join("\n")),
            1 if has_scripts => {
                let call = |it: &String| format!("redis.call('{}')", it.replace(' ', "','"));
                let calls = commands.each_ref().map(call).join(",");
                let keys = commands.each_ref().map(|it| it.split(' ').nth(1).unwrap());
                format!("EVAL \"return {{{calls}}}\" 3 {}", keys.join(" "))
            }
            _ => commands.join("\n"),
        }
    }

    /// Returns all replies, the values at the end, and what feeds have to say about the keys.
    fn run(&self, connect: &dyn Fn(usize) -> Lines, homes: [&str; 3], name: &str) -> Vec<String> {
        let prefixes = [0, 1, 2].map(|at| format!("{}{name}{at}:", homes[at]));
        let places = || PLACES.iter().zip(&prefixes);
        let placed =
            |text: &str| places().fold(text.to_owned(), |text, it| text.replace(it.0, it.1));
        let client = &mut connect(0);
        for prefix in &prefixes {
            client.await_reply(&format!("XGROUP CREATE {prefix}x g $ MKSTREAM"), "+OK");
        }
        let waits = self.waits.iter();
        let blocked =
            Vec::from_iter(waits.map(|it| Blocked::begin(|| connect(it.0), &placed(&it.1))));
        client.send(&placed(&self.pipeline));
        let mut seen = Vec::from_iter(self.pipeline.lines().map(|_| client.read()));
        for (prefix, home) in prefixes.iter().zip(homes) {
            for list in ["l", "m", "taken"] {
                seen.push(client.call(&format!("LRANGE {prefix}{list} 0 -1")));
                seen.push(client.call(&format!("PEXPIRETIME {prefix}{list}")));
            }
            seen.push(client.call(&format!("ZCARD {prefix}z")));
            seen.push(client.call(&format!("XPENDING {prefix}x g")));
            seen.extend(changes(client, home, prefix));
        }
        for mut waiter in blocked {
            waiter.unblock();
            seen.push(waiter.client.read());
        }
        // The lengths of keys differ.
        let unplaced = |reply: &String| {
            let words = reply
                .split('|')
                .filter(|it| !it.starts_with('$') || *it == "$-1");
            let text = Vec::from_iter(words).join(" ");
            places().fold(text, |text, it| text.replace(it.1, it.0))
        };
        seen.iter().map(unplaced).collect()
    }
}

/// The transactions in a home's feed, each with its sorted changes of the keys with a prefix.
fn changes(client: &mut Lines, home: &str, prefix: &str) -> Vec<String> {
    let entries = client.call(&format!(
        "XRANGE {}changes - +",
        home.trim_end_matches("k:")
    ));
    let own = Vec::from_iter(entries.split("|event|").filter(|it| it.contains(prefix)));
    let field = |entry: &str, name| {
        let word = entry.split('|').skip_while(|it| *it != name).nth(2);
        word.unwrap_or_default().to_owned()
    };
    let transaction = |entries: &[&str]| {
        let mut changes = Vec::from_iter(entries.iter().map(|it| {
            let event = it.split('|').nth(1).unwrap();
            format!("{} {event} {}", field(it, "key"), field(it, "type"))
        }));
        changes.sort();
        changes.join(", ")
    };
    let transactions = own.chunk_by(|first, next| field(first, "tx") == field(next, "tx"));
    transactions.map(transaction).collect()
}

/// Runs cases in the first home and across all, without feeds and with them.
fn compare_with_one_group(connect: &dyn Fn(usize) -> Lines, groups: [&str; 3]) {
    let (admin, homes) = (&mut connect(0), groups.map(|it| format!("{it}k:")));
    let homes = homes.each_ref().map(String::as_str);
    let cases = seeds(24, 600);
    for seed in cases.clone() {
        if seed == cases.start.midpoint(cases.end) {
            for group in groups {
                admin.run_all(&[&format!("PREFIX SET {group}k: FEED {group}changes VALUES")]);
            }
        }
        let case = Case::of_seed(seed);
        let alone = case.run(connect, [homes[0]; 3], &format!("{seed}a"));
        let across = case.run(connect, homes, &format!("{seed}b"));
        assert_eq!(across, alone, "seed {seed}: {case:#?}");
    }
    // A stall of the machine looks like a silent group.
    let returns = admin.info("transactions", "transaction_batch_returns");
    assert!(
        returns.parse::<usize>().unwrap() < cases.count() / 8,
        "{returns}"
    );
}

#[test]
fn members_and_other_nodes_are_served_as_in_one_group() {
    let world = three_regions();
    compare_with_one_group(
        &|node| world.cluster.lines(node as u32 + 1),
        ["eu:", "us:", "ap:"],
    );
}

#[test]
fn shards_serve_as_one_group_does() {
    let (server, [a, b]) = start(&unsynced_shards());
    compare_with_one_group(&|_| server.lines(), [&a, &b, &format!("{b}:")]);
}

#[test]
fn a_client_that_stops_waiting_during_a_commit_loses_no_element() {
    #[derive(PartialEq)]
    enum Ending {
        Unblocked,
        Aborted,
        Shutdown,
    }
    for ending in [Ending::Unblocked, Ending::Aborted, Ending::Shutdown] {
        let mut world = three_regions();
        world.cluster.lines(1).await_reply("DEL us:queue", ":0");
        let begin = |node| Blocked::begin(|| world.cluster.lines(node), "BLPOP us:queue 0");
        let mut blocked = [2, 1].map(begin);
        let pushes = ["MULTI\nRPUSH us:queue job\nINCR ap:pushed\nEXEC"; 2].join("\n");
        let _producer = reset_and_lock_for_ap(&world, &[2], "DEL us:a ap:a", &pushes);
        blocked[0].unblock();
        if ending == Ending::Shutdown {
            blocked[1].admin.send("SHUTDOWN");
            blocked[1].admin.read_to_end();
        } else {
            blocked[1].unblock();
        }
        if ending == Ending::Aborted {
            world.cluster.kill(3).unwrap();
            world.cluster.restart(3).unwrap();
        }
        world.cluster.relay().heal();
        let [mut member, mut other] = blocked.map(|it| it.client);
        let replies = [
            member.read(),
            match ending {
                Ending::Shutdown => other.read_to_end().trim_end().replace("\r\n", "|"),
                _ => other.read(),
            },
        ];
        let served = replies
            .iter()
            .filter(|it| !["*-1", ""].contains(&it.as_str()));
        let served = served.inspect(|it| assert_eq!(*it, "*2|$8|us:queue|$3|job"));
        let unserved = "EVAL \"return (redis.call('GET', KEYS[1]) or 0) - redis.call('LLEN', KEYS[2])\" \
            2 ap:pushed us:queue";
        let taken = world
            .cluster
            .lines(2)
            .await_accepted(unserved, |it| it.starts_with(':'));
        assert_eq!(taken, format!(":{}", served.count()));
    }
}

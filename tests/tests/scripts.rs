//! Lua scripts and functions: the same replies as from Redis, in both protocols, and Bailiwick's
//! own guarantees in clusters: all replicas do the same, and no script is done by half.

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Launch, Server, wait_until};

/// Scripts that get the same replies from both servers, byte for byte.
const SCRIPTS: &str = include_str!("scripts.lua");

/// Libraries that get the same replies from both servers: each is loaded, and its functions `f1` to
/// `f3` are called.
const LIBRARIES: &[&str] = &[
    "foo",
    "#!lua name=a",
    "#!lua nam=b\nx",
    "#!lua\nx",
    "#!py name=b\nx",
    "#!lua name=b-\nx",
    "#!lua name=b name=c\nx",
    "#!lua name=a\nredis.register_function('f1', function(k, a) return {k, a} end)",
    "#!lua name=b\nredis.register_function('f1', function(k, a) return {k, a} end)",
    "#!lua name=b\nredis.register_function('f2', function() error('boo') end)
redis.register_function{function_name='f3', callback=function(keys, args)
  redis.setresp(3)
  return redis.call('set', keys[1], args[1])
end, description='sets'}",
    "#!lua name=c\nredis.register_function{function_name='f3', callback=function() x = 1 end}",
    "#!lua name=d\nredis.register_function('f4', function() return redis.register_function end)",
    "#!lua name=e\nredis.call('get','x')",
    "#!lua name=e\nerror('x')",
    "#!lua name=e\nlocal x = =",
    "#!lua name=e\nredis.register_function('f-', function() end)",
    "#!lua name=e\nredis.register_function('g1')",
    "#!lua name=e\nredis.register_function('g1', 'x')",
    "#!lua name=e\nredis.register_function{function_name='g1', callback=function() end, flags={'foo'}}",
    "#!lua name=e\nredis.register_function{function_name='g1'}",
    "#!lua name=e\nredis.register_function{callback=function() end}",
    "#!lua name=e\nredis.register_function{function_name='g1', callback=function() end, flags=1}",
    "#!lua name=e\nredis.register_function('g1', function() end) redis.register_function('g1', function() end)",
    "#!lua name=e\nx = 1",
    "#!lua name=e\n",
    "#!lua name=f\nredis.register_function{function_name='g1', callback=function() return redis.call('set', 'x', 1) end, flags={'no-writes'}}",
];

/// Requests that run or manage scripts, including invalid ones.
const REQUESTS: &[&[&str]] = &[
    &["EVAL", "return 1", "-1"],
    &["EVAL", "return 1", "1"],
    &["EVAL", "return 1", "a"],
    &["EVAL", "return 1"],
    &["EVALSHA", "abc", "0"],
    &["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"],
    &["SCRIPT", "LOAD", "return 1"],
    &["EVALSHA", "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "0"],
    &[
        "EVALSHA_RO",
        "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
        "0",
    ],
    &[
        "SCRIPT",
        "EXISTS",
        "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
        "x",
    ],
    &["SCRIPT", "LOAD", "return ="],
    &["SCRIPT", "FLUSH", "XX"],
    &["SCRIPT", "FLUSH", "ASYNC", "X"],
    &["SCRIPT", "FLUSH", "SYNC"],
    &[
        "SCRIPT",
        "EXISTS",
        "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
    ],
    &["SCRIPT", "KILL"],
    &["FUNCTION", "KILL"],
    &["SCRIPT", "NONE"],
    &["EVAL_RO", "return redis.call('set','a',1)", "0"],
    &[
        "EVAL",
        "#!lua flags=no-writes\nreturn redis.call('set','a',1)",
        "0",
    ],
    &["EVAL", "#!lua flags=foo\nreturn 1", "0"],
    &["EVAL", "#!lua name=foo\nreturn 1", "0"],
    &["EVAL", "#!python\nreturn 1", "0"],
    &["EVAL", "#!lua\nerror('x')", "0"],
    &["EVAL", "#!lua", "0"],
    &["FCALL", "nosuch", "0"],
    &["FUNCTION", "DELETE", "zz"],
    &["FUNCTION", "FLUSH", "ZZ"],
    &["FUNCTION", "RESTORE", "foo"],
    &["FUNCTION", "RESTORE", "foo", "BAR"],
    &["FUNCTION", "LIST", "WITHCODE", "LIBRARYNAME"],
    &["FUNCTION", "LIST", "x"],
    &["FUNCTION", "STATS"],
];

struct Pair {
    ours: Client,
    theirs: Client,
    _servers: [Server; 2],
}

impl Pair {
    fn start(protocol: Protocol) -> Self {
        let ours = Launch::bailiwick().unwrap();
        let ours = ours.args(["--fsync", "never", "--threads", "1"]);
        let servers = [
            ours.start().unwrap(),
            Launch::redis().unwrap().start().unwrap(),
        ];
        let [ours, theirs] = servers.each_ref().map(|server| {
            let mut client = server.connect().unwrap();
            client.hello(protocol).unwrap();
            client
        });
        Self {
            ours,
            theirs,
            _servers: servers,
        }
    }

    /// Compares the replies to a request, and adds any difference.
    fn compare(&mut self, words: &[&str], differences: &mut Vec<String>) {
        let raw = |client: &mut Client| {
            let bytes = bailiwick_harness::client::request(words);
            client.send(&bytes).unwrap();
            client.read_raw().unwrap().escape_ascii().to_string()
        };
        let (ours, theirs) = (raw(&mut self.ours), raw(&mut self.theirs));
        if ours != theirs {
            differences.push(format!(
                "{words:?}\n  Redis:     {theirs}\n  Bailiwick: {ours}"
            ));
        }
    }
}

fn compare_all(protocol: Protocol) {
    let mut pair = Pair::start(protocol);
    let mut differences = Vec::new();
    for script in SCRIPTS.split("\n\n").map(str::trim) {
        if script.is_empty() || script.starts_with("-- #") {
            continue;
        }
        pair.compare(&["FLUSHALL"], &mut differences);
        let words = ["EVAL", script, "2", "k1", "k2", "a1", "17"];
        pair.compare(&words, &mut differences);
        pair.compare(&["DEBUG", "DIGEST"], &mut Vec::new());
    }
    for request in REQUESTS {
        pair.compare(request, &mut differences);
    }
    for library in LIBRARIES {
        pair.compare(&["FUNCTION", "LOAD", library], &mut differences);
        for function in ["f1", "f2", "f3", "f4", "g1"] {
            pair.compare(&["FCALL", function, "1", "k", "x"], &mut differences);
            pair.compare(&["FCALL_RO", function, "1", "k", "x"], &mut differences);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn scripts_get_the_replies_that_redis_gives_in_resp2() {
    compare_all(Protocol::Resp2);
}

#[test]
fn scripts_get_the_replies_that_redis_gives_in_resp3() {
    compare_all(Protocol::Resp3);
}

#[test]
fn functions_move_from_redis_and_back() {
    let mut pair = Pair::start(Protocol::Resp2);
    let padding = "-- this is a long comment, so that Redis packs it\n".repeat(20);
    let library = format!(
        "#!lua name=moved\n{padding}redis.register_function('f', function(k, a) return a[1] .. 'x' end)"
    );
    pair.theirs.call(["FUNCTION", "LOAD", &library]).unwrap();
    let Value::Bytes(dump) = pair.theirs.run("FUNCTION DUMP").unwrap() else {
        panic!("a dump")
    };
    let words = [&b"FUNCTION"[..], b"RESTORE", &dump];
    assert_eq!(pair.ours.call(words).unwrap(), Value::ok());
    assert_eq!(pair.ours.run("FCALL f 0 1").unwrap(), Value::bytes("1x"));
    let Value::Bytes(dump) = pair.ours.run("FUNCTION DUMP").unwrap() else {
        panic!("a dump")
    };
    pair.theirs.run("FUNCTION FLUSH").unwrap();
    let words = [&b"FUNCTION"[..], b"RESTORE", &dump];
    assert_eq!(pair.theirs.call(words).unwrap(), Value::ok());
    assert_eq!(pair.theirs.run("FCALL f 0 2").unwrap(), Value::bytes("2x"));
}

#[test]
fn scripts_and_functions_survive_a_restart() {
    let directory = bailiwick_harness::server::directory().unwrap();
    let launch = Launch::bailiwick_in(&directory);
    let mut server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    let sha = client
        .call(["SCRIPT", "LOAD", "return 'kept'"])
        .unwrap()
        .text();
    client.call(["EVAL", "return 'used'", "0"]).unwrap();
    // Part of this data is in the checkpoint, and part behind it in the log.
    assert_eq!(client.run("SAVE").unwrap(), Value::ok());
    let library = "#!lua name=a\nredis.register_function('f', function() return 'called' end)";
    client.call(["FUNCTION", "LOAD", library]).unwrap();
    server.kill().unwrap();
    let server = launch.start().unwrap();
    let mut client = server.connect().unwrap();
    let kept = client.call(["EVALSHA", &sha, "0"]).unwrap();
    assert_eq!(kept, Value::bytes("kept"));
    assert_eq!(client.run("FCALL f 0").unwrap(), Value::bytes("called"));
}

/// Random numbers, iteration over tables, time: everything that could differ between replicas.
const VARIED: &str = "
local seed = tonumber(ARGV[1])
for i = 1, 20 do
  local key = 'k' .. math.random(40)
  local kind = math.random(5)
  if kind == 1 then redis.pcall('set', key, math.random()) end
  if kind == 2 then redis.pcall('sadd', key, math.random(100), tostring({}), seed) end
  if kind == 3 then redis.pcall('zadd', key, math.random(), 'm' .. math.random(30)) end
  if kind == 4 then redis.pcall('hset', key, cjson.encode({a=i, b={i, seed}, c=redis.call('time')}), i) end
  if kind == 5 then redis.pcall('del', redis.call('randomkey') or 'none') end
end
local drawn = redis.pcall('spop', 'k' .. math.random(40))
local all = {}
for key in pairs({a=1, b=2, [1]=3, [2.5]=4, [true]=5, c=drawn}) do all[#all + 1] = tostring(key) end
redis.call('rpush', 'order', table.concat(all), table.concat(redis.call('keys', '*'), ','))
if seed % 7 == 0 then error('ended') end
return redis.call('scan', 0, 'count', 5)";

#[test]
fn all_replicas_do_the_same_whatever_scripts_draw() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let nodes: Vec<u32> = cluster.nodes().collect();
    for round in 0..300 {
        let node = nodes[round % nodes.len()];
        let mut client = cluster.connect(node).unwrap();
        client
            .call(["EVAL", VARIED, "0", &round.to_string()])
            .unwrap();
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_group_survives_a_script_without_end() {
    let _core = bailiwick_harness::cores::take();
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let mut client = cluster.connect(leader).unwrap();
    assert_eq!(client.run("SET a 1").unwrap(), Value::ok());
    // Large replies count as steps, so the test does not take as long as an empty loop.
    let script = "redis.call('set', 'a', string.rep('x', 1000000))
        while true do redis.call('get', 'a') end";
    let reply = client.call(["EVAL", script, "1", "a"]).unwrap();
    let Value::Error(text) = reply else {
        panic!("{reply:?}")
    };
    let is_end = text.starts_with("ERR the script was ended") || text.starts_with("UNCERTAIN");
    assert!(is_end, "{text}");
    for node in cluster.nodes() {
        let (mut client, mut reply) = (cluster.lines(node), String::new());
        // Its client may have timed out before the script ends.
        wait_until("the end of the script", || {
            reply = client.call("GET a");
            !reply.starts_with("-BUSY")
        })
        .unwrap();
        assert_eq!(reply, "$1|1");
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn scripts_run_where_their_keys_are_or_not_at_all() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut client = world.connect("us").unwrap();
    let set = "return redis.call('set', KEYS[1], ARGV[1])";
    for prefix in ["eu:", "us:", "ap:", ""] {
        let key = format!("{prefix}a");
        let reply = client.call(["EVAL", set, "1", &key, prefix]).unwrap();
        assert_eq!(reply, Value::ok());
        assert_eq!(client.call(["GET", &key]).unwrap(), Value::bytes(prefix));
        // The key is not declared, and is found nevertheless.
        let script = format!("return redis.call('get', '{key}')");
        let reply = client.call(["EVAL", &script, "0"]).unwrap();
        assert_eq!(reply, Value::bytes(prefix));
    }
    assert_eq!(client.run("ROUTE ATOMIC OFF").unwrap(), Value::ok());
    let mixed = "redis.call('set', KEYS[1], 'x') return redis.call('get', 'eu:a')";
    let refused = client.call(["EVAL", mixed, "1", "us:a"]).unwrap();
    assert!(
        matches!(&refused, Value::Error(text) if text.starts_with("CROSSSLOT")),
        "{refused:?}"
    );
    assert_eq!(client.run("GET us:a").unwrap(), Value::bytes("us:"));

    // A script that was loaded on one node is known on all.
    let sha = client.call(["SCRIPT", "LOAD", set]).unwrap().text();
    for region in ["eu", "us", "ap"] {
        let mut client = world.connect(region).unwrap();
        let known = client.call(["SCRIPT", "EXISTS", &sha]).unwrap();
        assert_eq!(known, Value::List(vec![Value::Integer(1)]));
        for prefix in ["eu:", "us:", "ap:", ""] {
            let words = ["EVALSHA", &sha, "1", &format!("{prefix}b"), "1"];
            assert_eq!(client.call(words).unwrap(), Value::ok());
        }
    }
    let library = "#!lua name=a\nredis.register_function('f', function(keys) return redis.call('incr', keys[1]) end)";
    client.call(["FUNCTION", "LOAD", library]).unwrap();
    for prefix in ["eu:", "us:", "ap:", ""] {
        let mut client = world.connect("ap").unwrap();
        let words = ["FCALL", "f", "1", &format!("{prefix}b")];
        assert_eq!(client.call(words).unwrap(), Value::Integer(2));
    }
    assert_eq!(client.run("SCRIPT FLUSH").unwrap(), Value::ok());
    let known = client.call(["SCRIPT", "EXISTS", &sha]).unwrap();
    assert_eq!(known, Value::List(vec![Value::Integer(0)]));
}

/// Three nodes whose group knows that all of its members run the present version.
fn current_cluster() -> Cluster {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    for node in cluster.nodes() {
        let mut client = cluster.connect(node).unwrap();
        let words = [
            "EVAL",
            "return redis.call('info', 'cpu') and redis.call('incr', 'n')",
            "0",
        ];
        wait_until("a script may ask its client's node", || {
            client.call(words).unwrap().as_integer().is_some()
        })
        .unwrap();
    }
    cluster
}

#[test]
fn each_script_is_told_another_time_on_whichever_node() {
    let cluster = current_cluster();
    // Rate limiters name their hits like this.
    let hit = "local t = redis.call('time')
        return redis.call('zadd', KEYS[1], t[1], t[1] .. string.format('%06d', t[2]))";
    let request = bailiwick_harness::client::request(["EVAL", hit, "1", "hits"]);
    let mut clients: Vec<Client> = cluster
        .nodes()
        .map(|node| cluster.connect(node).unwrap())
        .collect();
    for client in &mut clients {
        client.send(&request.repeat(2000)).unwrap();
    }
    for client in &mut clients {
        for _ in 0..2000 {
            assert_eq!(client.read().unwrap(), Value::Integer(1));
        }
    }
    assert_eq!(clients[0].run("ZCARD hits").unwrap(), Value::Integer(6000));
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_script_asks_the_node_of_its_client() {
    let cluster = current_cluster();
    let run_id = "string.match(redis.call('INFO', 'server'), 'run_id:(%w+)')";
    let keep = format!("redis.call('rpush', 'seen', {run_id}) return {run_id}");
    let mut ids = Vec::new();
    for node in cluster.nodes() {
        let mut client = cluster.connect(node).unwrap();
        let info = client.run("INFO server").unwrap().text();
        let line = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        let id = Value::bytes(line.unwrap().trim());
        // Commands that follow the script are not done before it.
        let words = ["EVAL", &keep, "0"];
        let requests = [
            bailiwick_harness::client::request(words),
            b"LLEN seen\r\n".to_vec(),
        ];
        client.send(&requests.concat()).unwrap();
        ids.push(id.clone());
        assert_eq!(client.read().unwrap(), id);
        let count = Value::Integer(ids.len() as i64);
        assert_eq!(client.read().unwrap(), count);
        let idle = "return redis.call('object', 'idletime', 'seen')";
        let reply = client.call(["EVAL", idle, "0"]).unwrap();
        assert!(
            reply.as_integer().is_some_and(|idle| idle < 60),
            "{reply:?}"
        );
    }
    let mut client = cluster.connect(1).unwrap();
    assert_eq!(client.run("LRANGE seen 0 -1").unwrap(), Value::List(ids));
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_message_of_a_script_tells_how_many_of_its_node_hear_it() {
    let cluster = current_cluster();
    let publish = "return redis.call('publish', ARGV[1], redis.call('incr', 'sent'))";
    for node in cluster.nodes() {
        let mut listener = cluster.connect(node).unwrap();
        listener.run(&format!("SUBSCRIBE to:{node}")).unwrap();
        let mut client = cluster.connect(node).unwrap();
        for (channel, hear) in [(node, 1), (node + 1, 0)] {
            let channel = format!("to:{channel}");
            let heard = client.call(["EVAL", publish, "0", &channel]).unwrap();
            assert_eq!(heard, Value::Integer(hear), "{channel}");
        }
        client.run("MULTI").unwrap();
        let channel = format!("to:{node}");
        client.call(["EVAL", publish, "0", &channel]).unwrap();
        let heard = client.run("EXEC").unwrap();
        assert_eq!(heard, Value::List(vec![Value::Integer(1)]));
        let message = listener.read().unwrap();
        assert_eq!(message.list()[1], Value::bytes(&channel));
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_script_that_only_reads_is_run_as_a_read() {
    let server = Launch::bailiwick().unwrap().start().unwrap();
    let mut client = server.connect().unwrap();
    let get = "return redis.call('get', KEYS[1])";
    client.run("SET a 1").unwrap();
    let call = |client: &mut Client, script: &str| {
        let reply = client.call(["EVAL", script, "1", "a"]).unwrap();
        let info = client.run("INFO replication").unwrap().text();
        let entries = info
            .lines()
            .find_map(|line| line.strip_prefix("master_repl_offset:"));
        (reply, entries.unwrap().trim().to_owned())
    };
    let (reply, before) = call(&mut client, get);
    assert_eq!(reply, Value::bytes("1"));
    for _ in 0..100 {
        assert_eq!(call(&mut client, get), (Value::bytes("1"), before.clone()));
    }
    let incr = "redis.call('get', KEYS[1]) return redis.call('incr', KEYS[1])";
    for number in 2..40 {
        let (reply, after) = call(&mut client, incr);
        assert_eq!(reply, Value::Integer(number));
        assert_ne!(after, before);
    }
}

#[test]
fn what_a_script_is_denied_stands_in_the_log_of_such_things() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let mut admin = server.connect().unwrap();
    admin
        .run("ACL SETUSER ann on nopass +@all -incr ~a")
        .unwrap();
    let mut client = server.connect().unwrap();
    client.run("AUTH ann x").unwrap();
    for script in ["redis.call('incr', 'a')", "redis.pcall('get', 'b')"] {
        client.call(["EVAL", script, "0"]).unwrap();
    }
    let log = admin.run("ACL LOG").unwrap();
    for (entry, object) in log.list().iter().zip(["b", "incr"]) {
        let fields = entry.list();
        let field = |name: &str| {
            let at = fields.iter().position(|it| *it == Value::bytes(name));
            fields[at.unwrap() + 1].text()
        };
        assert_eq!(
            (field("context"), field("object")),
            ("lua".to_owned(), object.to_owned())
        );
        assert!(field("client-info").contains("cmd=eval"));
    }
    assert_eq!(log.list().len(), 2);
}

/// Writes, and then never ends, since a comparison of long strings is only one step. The
/// first loop makes enough steps for the node to notice that it is busy.
const ENDLESS: &str = "redis.call('set', 'a', 2) for _ = 1, 3e6 do end
    local s = ('x'):rep(1e7) while true do local _ = s < s end";
const WATCHFUL: [&str; 4] = ["--log-level", "debug", "--busy-reply-threshold", "1"];

/// Waits until a node's log has a line with these texts, and returns the entry that it names.
fn named_entry(output: impl Fn() -> String, texts: [&str; 2]) -> String {
    let mut name = None;
    wait_until("the log names the entry", || {
        let output = output();
        let mut lines = output.lines();
        let line = lines.find(|line| texts.iter().all(|text| line.contains(text)));
        name = line.and_then(|line| Some(line.split_once("entry=\"")?.1.split_once('"')?.0.into()));
        name.is_some()
    })
    .unwrap();
    name.unwrap()
}

/// Sets `a` to 1, and returns when the endless script runs.
fn get_stuck(mut client: Client, mut other: Client) {
    assert_eq!(client.run("SET a 1").unwrap(), Value::ok());
    let script = ENDLESS.replace('\n', " ");
    client
        .send(format!("EVAL \"{script}\" 1 a\r\n").as_bytes())
        .unwrap();
    wait_until(
        "the script runs",
        || matches!(other.run("GET a"), Ok(Value::Error(text)) if text.starts_with("BUSY")),
    )
    .unwrap();
}

#[test]
fn a_node_names_the_entry_that_stops_each_start_and_can_skip_it() {
    let launch = Launch::unsynced().unwrap().args(WATCHFUL);
    let mut server = launch.start().unwrap();
    get_stuck(server.connect().unwrap(), server.connect().unwrap());
    server.kill().unwrap();
    let mut server = launch.spawn().unwrap();
    let stuck = named_entry(|| server.output(), ["replaying", "\"eval\""]);
    server.kill().unwrap();
    let mut server = launch.spawn().unwrap();
    let name = named_entry(|| server.output(), ["--skip-entries", "\"eval\""]);
    assert_eq!(name, stuck);
    server.kill().unwrap();

    let mut server = launch
        .clone()
        .args(["--skip-entries", &name])
        .start()
        .unwrap();
    assert_eq!(server.lines().call("INCR a"), ":2");
    assert_eq!(server.lines().call("SAVE"), "+OK");
    server.kill().unwrap();
    let server = launch.start().unwrap();
    assert_eq!(server.lines().call("INCR a"), ":3");
    assert!(!server.output().contains("--skip-entries"));
}

fn watchful_cluster() -> Cluster {
    let mut options = Options::direct(3);
    options.arguments.extend(WATCHFUL.map(String::from));
    Cluster::start(&options).unwrap()
}

fn skipping(cluster: &Cluster, node: u32, name: &str) -> Server {
    let launch = cluster.launch(node).clone();
    launch.args(["--skip-entries", name]).spawn().unwrap()
}

#[test]
fn a_group_goes_on_when_all_members_skip_an_entry() {
    let mut cluster = watchful_cluster();
    let leader = cluster.wait_for_leader().unwrap();
    get_stuck(
        cluster.connect(leader).unwrap(),
        cluster.connect(leader).unwrap(),
    );
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());
    cluster
        .nodes()
        .for_each(|node| cluster.spawn(node).unwrap());
    let outputs = || cluster.nodes().map(|node| cluster.output(node)).collect();
    let name = named_entry(outputs, ["replaying", "\"eval\""]);
    cluster.nodes().for_each(|node| cluster.kill(node).unwrap());

    let servers = cluster.nodes().map(|node| skipping(&cluster, node, &name));
    let mut servers: Vec<_> = servers.collect();
    for server in &mut servers {
        server.wait_until_ready().unwrap();
        wait_until("the member has compared its data", || {
            server.output().contains("agrees with the leader's")
        })
        .unwrap();
        assert_eq!(
            server.connect().unwrap().run("GET a").unwrap(),
            Value::bytes("1")
        );
    }
}

#[test]
fn a_member_that_alone_skips_an_entry_stops_although_its_group_is_idle() {
    let mut cluster = watchful_cluster();
    let leader = cluster.wait_for_lasting_leader().unwrap();
    assert_eq!(cluster.lines(leader).call("SET a 1"), "+OK");
    assert_eq!(cluster.lines(leader).call("INCR a"), ":2");
    cluster.wait_for_agreement().unwrap();
    let follower = cluster
        .nodes()
        .filter(|node| *node != leader)
        .last()
        .unwrap();
    cluster.kill(follower).unwrap();
    cluster.spawn(follower).unwrap();
    let name = named_entry(|| cluster.output(follower), ["replaying", "\"incr\""]);
    cluster.kill(follower).unwrap();

    let mut server = skipping(&cluster, follower, &name);
    assert_ne!(server.wait_for_end().unwrap(), 0);
    assert!(server.output().contains("differs from the leader's"));
    cluster.restart(follower).unwrap();
    assert_eq!(cluster.lines(follower).call("INCR a"), ":3");
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn text_of_a_script_forges_no_line_of_the_log_or_of_info() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let mut client = server.connect().unwrap();
    let logs = "redis.log(redis.LOG_WARNING, 'one\\nforged\\27[2J')";
    client.call(["EVAL", logs, "0"]).unwrap();
    assert!(server.output().contains(r"one\nforged\u{1b}[2J"));
    let fails = "return redis.error_reply(ARGV[1] .. ' text')";
    let codes = ["\x1b[2J:#".to_owned(), "L".repeat(100_000)];
    for code in codes.into_iter().chain((0..300).map(|at| format!("E{at}"))) {
        client.call(["EVAL", fails, "0", &code]).unwrap();
    }
    let info = client.run("INFO errorstats").unwrap().text();
    assert!(info.contains("errorstat__[2J__:count=1"), "{info}");
    assert!(info.len() < 4096 && !info.contains('\x1b'), "{info}");
    assert_eq!(server.lines().info("stats", "total_error_replies"), "302");
}

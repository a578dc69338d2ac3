//! The resident memory of the process follows the size of its data.

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::cores;
use bailiwick_harness::server::{Launch, peak_bytes, wait_until};

const KEYS: usize = 30_000;

#[test]
fn memory_is_given_back_when_few_keys_remain_in_each_page() {
    let launch = Launch::unsynced().unwrap();
    let server = launch
        .args(["--enable-debug-command", "yes"])
        .start()
        .unwrap();
    let (mut client, mut lines) = (server.connect().unwrap(), server.lines());
    let mut figure = |section, name| lines.info(section, name).parse::<u64>().unwrap();
    let empty = figure("memory", "used_memory_rss");
    client.run("CONFIG SET activedefrag no").unwrap();
    let populate = format!("DEBUG POPULATE {KEYS} key 8000");
    assert_eq!(client.run(&populate).unwrap(), Value::ok());
    let removed = (0..KEYS).filter(|number| number % 6 != 0);
    let keys = removed.map(|number| format!("key:{number}"));
    client
        .send(&request(["DEL".to_owned()].into_iter().chain(keys)))
        .unwrap();
    assert_eq!(client.read().unwrap().as_integer(), Some(25_000));
    let digest = client.run("DEBUG DIGEST").unwrap();
    let used = figure("memory", "used_memory");
    assert!(figure("memory", "used_memory_rss") > empty + 4 * used);

    client.run("CONFIG SET activedefrag yes").unwrap();
    wait_until("the process has shrunk", || {
        figure("stats", "active_defrag_hits") > 0
            && figure("memory", "used_memory_rss") < empty + used * 13 / 10 + (48 << 20)
    })
    .unwrap();
    assert_eq!(client.run("DEBUG DIGEST").unwrap(), digest);
}

#[test]
fn many_threads_stay_within_the_memory_rule() {
    let _core = cores::take();
    let flags = "--threads 63 --maxmemory 64mb --maxmemory-policy allkeys-lru";
    let server = Launch::unsynced()
        .unwrap()
        .args(flags.split(' '))
        .start()
        .unwrap();
    let mut clients = Vec::from_iter((0..63).map(|_| server.connect().unwrap()));
    let script = "local t = {} for i = 1, 5000 do t[i] = ARGV[1] .. i end return #t";
    let bytes = "x".repeat(400_000);
    for (number, client) in clients.iter_mut().enumerate() {
        // The allocator has pages for each class of sizes.
        for size in (0..40).map(|step| (bytes.len() as f64 * 0.85f64.powi(step)) as usize) {
            let reply = client.call(["SET", &format!("{number}:{size}"), &bytes[..size]]);
            assert_eq!(reply.unwrap(), Value::ok());
        }
        let reply = client.call(["EVAL", script, "0", &bytes[..500]]);
        assert_eq!(reply.unwrap(), Value::Integer(5000));
    }
    let peak_mb = peak_bytes(server.pid()).unwrap() >> 20;
    assert!(peak_mb <= 64 * 3 / 2 + 256, "the peak is {peak_mb} MB");
}

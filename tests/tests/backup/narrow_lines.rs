//! A bucket behind a line with little bandwidth.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::{Relay, Rule};

use super::{await_moment, await_status, moment, s3, start_s3};

/// One object of this size takes longer than an upload may be silent.
const VALUE_BYTES: usize = 24_000_000;

#[test]
#[ignore = "takes a minute; see tests/run --long narrow_lines"]
fn a_slow_upload_is_not_repeated_by_another_member() {
    for mbits_per_second in [8, 16] {
        let s3 = start_s3();
        let relay = Relay::start(&BTreeMap::from([(1, s3.address), (2, s3.address)])).unwrap();
        let target = s3::target(relay.address(1, 2));
        let mut options = Options::direct(3).steady().with("--backup-to", &target);
        let environment = ["env"].into_iter().chain(s3::ENVIRONMENT);
        let environment = Vec::from_iter(environment.map(str::to_owned));
        options.through = (1..=3).map(|node| (node, environment.clone())).collect();
        let cluster = Cluster::start(&options).unwrap();
        await_status(&mut cluster.lines(1), "ok");
        relay.set(1, 2, Rule::slow(50, 0).narrow(mbits_per_second));

        let mut value = vec![0; VALUE_BYTES];
        fastrand::Rng::new().fill(&mut value);
        let mut client = cluster.connect(1).unwrap();
        assert_eq!(
            client.call([b"SET", b"key", &value[..]]).unwrap(),
            Value::ok()
        );
        let (begun, at) = (Instant::now(), moment(&mut cluster.lines(1)));
        await_moment(&[&s3::target(s3.address)], &at);

        let traffic = relay.carried_bytes(1, 2) as f64 / VALUE_BYTES as f64;
        let time_on_line = Duration::from_micros(8 * VALUE_BYTES as u64) / mbits_per_second;
        let share_of_line = time_on_line.div_duration_f64(begun.elapsed());
        println!("{mbits_per_second} Mbit/s: traffic {traffic:.2}, share {share_of_line:.2}");
        assert!(traffic <= 1.3, "{traffic}");
    }
}

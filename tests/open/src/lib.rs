//! The simulator of open prefixes. A seed determines everything that happens in a run.
//!
//! A run has three storms of requests and faults. After each, the faults end, the copies must come
//! to agree, and their content must fit what the clients were told. During the last storm the
//! prefix is sealed, and then moved out and in again.

#![forbid(unsafe_code)]

mod checks;
mod clients;
mod cluster;
mod faults;
mod node;
mod oracle;

use bailiwick_ids::Level;
pub use bailiwick_open::injected_bug::Bug;
use bailiwick_open::injected_bug::inject;
pub use cluster::{Cluster, config};
pub use node::START_MS;

use clients::Clients;
use faults::Faults;

const STORMS: usize = 3;
const STORM_STEPS: usize = 120;

/// Simulates one cluster. Returns the number of acknowledged requests, or the violation.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<u64, String> {
    inject(bug);
    let outcome = run_storms(seed);
    inject(None);
    outcome.map_err(|violation| format!("seed {seed}: {violation}"))
}

fn run_storms(seed: u64) -> Result<u64, String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let copies = [1, 2, 2, 3, 3, 3][rng.usize(..6)];
    let steps_clocks = seed.is_multiple_of(8);
    let config = config(
        if steps_clocks { 5 } else { rng.u64(3..=4) },
        copies,
        rng.usize(1..=copies),
        rng.usize(1..=copies),
    );
    let mut clients = Clients::new(config.read + config.write > copies);
    let mut cluster = Cluster::new(rng.u64(..), 5, config);
    let is_tight = cluster.happens(30);
    cluster.set_options(|options| {
        // So that the small keys and few requests of a run get there.
        options.large_key_bytes = 1500;
        if is_tight {
            (options.max_waiting, options.max_unpersisted_bytes) = (40, 2000);
        }
    });
    let mut faults = Faults::default();
    if steps_clocks {
        faults.allow_clock_steps(&mut cluster);
    } else if cluster.happens(15) {
        cluster.set_level(1, Level::V6);
    }
    let mut outcome = || {
        for storm in 1..=STORMS {
            faults.begin_storm(&mut cluster, storm == STORMS);
            clients.oracle.checks_reads &= !faults.has_unnoticed_loss;
            for step in 0..STORM_STEPS {
                if storm == STORMS && step == STORM_STEPS - 20 {
                    cluster.reconfigure(|config| config.sealed = true);
                }
                faults.step(&mut cluster);
                clients.step(&mut cluster, true)?;
                checks::after_step(&cluster)?;
            }
            faults.end_storm(&mut cluster);
            checks::after_storm(&mut cluster, &mut clients)?;
            if steps_clocks
                && !cluster.run_until(|all| all.engines().all(|it| it.clock_offset_ms() == 0))
            {
                return Err("an offset stays although all clocks are right".to_owned());
            }
        }
        Ok(clients.acknowledged)
    };
    outcome().map_err(|violation: String| {
        format!(
            "{violation}, at {} ms; {faults}; {:?}",
            cluster.now_ms, cluster.config
        )
    })
}

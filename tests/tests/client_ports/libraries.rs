//! Real libraries that cache, or that count subscribers. The scripts in `clients/` define the tests.

use std::path::Path;
use std::process::Command;

use bailiwick_workloads::libraries::{self, SCRIPTS, run};

use super::{Port, spread_cluster};

#[test]
fn glide_socket_io_and_the_cache_of_redis_py_work_through_each_node() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let python = libraries::python(installed).unwrap();
    let packages = libraries::node(installed).unwrap();
    let cluster = spread_cluster();
    for (mode, port) in [("plain", Port::Plain), ("cluster", Port::Cluster)] {
        let ports = [1, 2, 3].map(|node| port.of(&cluster, node).port().to_string());
        for (interpreter, script) in [
            (python.as_path(), "redis_cache_py.py"),
            (python.as_path(), "glide_py.py"),
            (Path::new("node"), "socket_io.mjs"),
        ] {
            let mut command = Command::new(interpreter);
            command.arg(format!("{SCRIPTS}/{script}")).arg(mode);
            run(command.args(&ports).current_dir(&packages)).unwrap();
        }
    }
}

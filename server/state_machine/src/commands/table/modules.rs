//! The modules of Redis 8. No module can be loaded, but those whose commands are built in are listed,
//! since libraries look for them.

use bailiwick_frame::Encoder;

use crate::commands::redis::sketch::is_sketch_command;
use crate::commands::{Command, Group};

const JSON: &str = "ReJSON";
const BLOOM: &str = "bf";

/// The names of the modules whose commands exist.
pub const MODULES: [&str; 2] = [JSON, BLOOM];
/// Their version, which is 8.4.0.
pub const MODULE_VERSION: i64 = 80400;

const VECTOR_COMMANDS: &str =
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// Writes the reply of `MODULE LIST`.
pub fn write_modules(out: &mut Encoder<'_>) {
    out.array(MODULES.len());
    for name in MODULES {
        out.map(4);
        ["name", name, "ver"]
            .iter()
            .for_each(|it| out.bulk(it.as_bytes()));
        out.integer(MODULE_VERSION);
        ["path", "", "args"]
            .iter()
            .for_each(|it| out.bulk(it.as_bytes()));
        out.array(0);
    }
}

/// The module in which Redis has a command.
pub(crate) fn module_of(command: &Command) -> Option<&'static str> {
    match command.group {
        Group::Json => Some(JSON),
        _ => is_sketch_command(command).then_some(BLOOM),
    }
}

/// What an unknown command belongs to, with its verb.
pub(crate) fn missing_feature(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    match name.split_once('.') {
        Some(("ft" | "_ft", _)) => Some("search is"),
        Some(("ts", _)) => Some("time series are"),
        _ => VECTOR_COMMANDS
            .split(' ')
            .any(|it| it == name)
            .then_some("vector sets are"),
    }
}

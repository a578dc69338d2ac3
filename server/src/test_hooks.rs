//! The environment variables by which tests change a node. Only builds with debug assertions read them.
//!
//! | variable | effect |
//! |---|---|
//! | `BAILIWICK_INJECTED_BUG` | injects the bug with this name |
//! | `BAILIWICK_RARE_SEED` | delays and fails the steps of protocols, and switches off optimizations, as this number selects |
//! | `BAILIWICK_WITHOUT` | switches off the optimizations of transactions with these names, separated by commas |
//! | `BAILIWICK_MARKS` | appends the rare states that the node reaches to this file |

use std::env::var_os;

use anyhow::Context;
use bailiwick::node::OPTIMIZATIONS;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::injected_io_bug::InjectedIoBug;
use bailiwick_runtime::rare;
use bailiwick_transaction::Optimizations;

/// Applies the variables. An invalid value is an error, or a test could pass without its hook.
pub(crate) fn enable() -> anyhow::Result<()> {
    if let Some(name) = var_os("BAILIWICK_INJECTED_BUG") {
        let name = name.to_string_lossy();
        match InjectedBug::named(&name) {
            Some(bug) => injected_bug::inject_into_process(bug),
            None => InjectedIoBug::named(&name)
                .with_context(|| format!("BAILIWICK_INJECTED_BUG: unknown bug '{name}'"))?
                .inject_into_process(),
        }
    }
    if let Some(names) = var_os("BAILIWICK_WITHOUT") {
        let rest = Optimizations::except(&names.to_string_lossy());
        let rest = rest.context("BAILIWICK_WITHOUT names an unknown optimization")?;
        OPTIMIZATIONS.get_or_init(|| rest);
    }
    if let Some(seed) = var_os("BAILIWICK_RARE_SEED") {
        let seed = seed.to_string_lossy().parse();
        let seed = seed.context("BAILIWICK_RARE_SEED is not a number")?;
        rare::enable_sites(seed);
        OPTIMIZATIONS.get_or_init(|| Optimizations::of_seed(seed));
    }
    if let Some(path) = var_os("BAILIWICK_MARKS") {
        rare::record_marks(path.as_ref())
            .with_context(|| format!("BAILIWICK_MARKS: cannot open {}", path.display()))?;
    }
    Ok(())
}

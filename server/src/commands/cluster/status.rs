//! CLUSTER STATUS: the whole cluster as JSON, for `bailiwick status`.

use crate::commands::{NodeContext, NodeOutcome};

pub(crate) fn status(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node.clone();
    context.blocking(move |out| {
        out.verbatim("txt", crate::status::fresh(&node).to_json().as_bytes());
        Ok(())
    })
}

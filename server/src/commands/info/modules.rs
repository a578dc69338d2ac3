//! The section of INFO about the modules of Redis whose commands are built in.

use bailiwick_state_machine::commands::{MODULE_VERSION, MODULES};

use super::Lines;
use crate::node::Node;

pub(super) fn section(_: &Node, lines: &mut Lines) {
    let constant = "api=1,filters=0,usedby=[],using=[],options=[]";
    for name in MODULES {
        lines.field(
            "module",
            format_args!("name={name},ver={MODULE_VERSION},{constant}"),
        );
    }
}

//! What the peer port asks of other nodes, as it follows from this node's users.
//!
//! A node of the cluster can do whatever an administrator can, so it has to prove as much. An
//! administrator is a user who may run `ACL SETUSER`, and can thus give itself every right.

use std::sync::Arc;

use bailiwick_frame::RequestBuf;
use bailiwick_replication::link::{Gate, GateRules, ProofDemand};
use bailiwick_services::acl::Users;
use bailiwick_state_machine::acl::User;
use bailiwick_state_machine::commands::lookup;

use crate::node::Node;

/// A gate that follows every change of the node's users and settings.
pub(super) fn gate_of(node: &Arc<Node>) -> Gate {
    let node = Arc::downgrade(node);
    Gate::new(move || match node.upgrade() {
        Some(node) => rules_of(&node.users, node.settings.load().protected_mode),
        None => GateRules {
            demand: ProofDemand::Everybody,
            passwords: Vec::new(),
        },
    })
}

fn rules_of(users: &Users, is_protected: bool) -> GateRules {
    let request = RequestBuf::of([&b"ACL"[..], b"SETUSER", b"name"]);
    let command = lookup(request.get(0)).expect("it is a command");
    let administers = |user: &User| user.denies(command, request.get(0)).is_none();
    let (default, mut all) = (users.default_user(), users.all());
    let demand = if !default.needs_no_password() || !administers(default) {
        ProofDemand::Everybody
    } else if all.len() > 1 && is_protected {
        ProofDemand::OtherMachines
    } else {
        ProofDemand::Nobody
    };
    // Only the first few are offered, and a new node most likely has that of `requirepass`.
    all.sort_by_key(|user| user.name != default.name);
    let mut passwords = Vec::new();
    for user in all.iter().filter(|user| administers(user)) {
        passwords.extend(user.rules().password_digests());
    }
    GateRules { demand, passwords }
}

#[cfg(test)]
mod tests {
    use bailiwick_state_machine::acl::Rules;

    use super::*;

    fn gate(lines: &[&str], is_protected: bool) -> (ProofDemand, usize) {
        let users = Users::new(Box::new(|_| {}));
        let user = |line: &&str| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let rules = Rules::default().changed(words[1..].iter()).unwrap();
            (String::from_utf8_lossy(words[0]).into_owned(), rules)
        };
        users.replace(&lines.iter().map(user).collect());
        let rules = rules_of(&users, is_protected);
        (rules.demand, rules.passwords.len())
    }

    #[test]
    fn the_peer_port_asks_what_an_administrator_is_asked() {
        use ProofDemand::{Everybody, Nobody, OtherMachines};
        assert_eq!(gate(&[], true), (Nobody, 0));
        assert_eq!(gate(&["ops on >a +@all"], true), (OtherMachines, 1));
        assert_eq!(gate(&["ops on >a +@all"], false), (Nobody, 1));
        assert_eq!(gate(&["default on >a >b +@all"], false), (Everybody, 2));
        assert_eq!(gate(&["default on nopass +get"], false), (Everybody, 0));
        let weak = [
            "default off",
            "app on >a ~* +@all -@admin",
            "old off >b +@all",
        ];
        assert_eq!(gate(&weak, true), (Everybody, 0));
    }
}

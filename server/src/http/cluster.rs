//! `/v1/cluster`: the status of the cluster, for the console.

use bailiwick_state_machine::acl::User;

use super::auth::check_permission;
use super::peer::HttpPeer;
use super::request::HttpRequest;
use super::response::{self, HttpResult, JSON, check_method};
use crate::status;

/// The commands that show the same, and that a user must therefore be allowed.
const COMMANDS: [&str; 4] = ["INFO", "CLUSTER MEMBERS", "GROUP INFO", "PREFIX LIST"];

/// Describes nodes, groups and prefixes.
pub(super) async fn respond(peer: &HttpPeer, user: &User, request: &HttpRequest) -> HttpResult {
    check_method(request.method(), "GET, HEAD")?;
    COMMANDS
        .iter()
        .try_for_each(|line| check_permission(user, line))?;
    let status = status::recent(peer.node()).await;
    Ok(response::ok(JSON, status.to_json()))
}

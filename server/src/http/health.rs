//! `/healthz` and `/readyz`. Anybody may ask, so they name nothing of the cluster.

use hyper::StatusCode;

use super::response::{self, HttpError, HttpResponse, HttpResult, TEXT};
use crate::node::Node;

/// Says that the process answers.
pub(super) fn alive() -> HttpResponse {
    response::ok(TEXT, "ok\n")
}

/// Says whether clients should be sent to this node.
pub(super) fn ready(node: &Node) -> HttpResult {
    let unavailable = |reason| HttpError::fixed(StatusCode::SERVICE_UNAVAILABLE, reason);
    node.readiness().map(|()| alive()).map_err(unavailable)
}

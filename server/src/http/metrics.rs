//! `/metrics`, for users who may run INFO.

use bailiwick_runtime::blocking;
use bailiwick_state_machine::acl::User;
use hyper::StatusCode;

use super::auth::check_permission;
use super::peer::HttpPeer;
use super::request::{HttpRequest, header};
use super::response::{self, HttpError, HttpResult, check_method};
use crate::metrics::{ExpositionFormat, render};

const NO_THREAD: HttpError = HttpError::fixed(
    StatusCode::SERVICE_UNAVAILABLE,
    "TRYAGAIN The system has no room for another thread",
);

pub(super) async fn respond(peer: &HttpPeer, user: &User, request: &HttpRequest) -> HttpResult {
    check_method(request.method(), "GET, HEAD")?;
    check_permission(user, "INFO")?;
    let format = ExpositionFormat::accepted(header(request, "accept").unwrap_or_default());
    let node = peer.node().clone();
    let page = blocking::run(move || render(&node, format)).await;
    Ok(response::ok(
        format.content_type(),
        page.map_err(|_| NO_THREAD)?,
    ))
}

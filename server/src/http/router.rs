//! From a request to its handler.

use hyper::{Method, StatusCode};

use super::peer::HttpPeer;
use super::request::HttpRequest;
use super::response::{self, HttpError, HttpResponse, HttpResult, set_header};
use super::{auth, cluster, console, documents, health, keys, metrics, origin, upstash};

/// Pages load nothing but this node's files, and no other page may show them in a frame.
const CONTENT_POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const NOT_FOUND: HttpError = HttpError::fixed(
    StatusCode::NOT_FOUND,
    "ERR there is no such path; keys are at /v1/keys/KEY, and documents at /v1/json/KEY",
);

const NO_ROOM: HttpError = HttpError::fixed(
    StatusCode::SERVICE_UNAVAILABLE,
    "ERR max number of clients reached",
);

/// Answers a request. A probe gets nothing but health checks.
pub(super) async fn respond(
    peer: &HttpPeer,
    mut request: HttpRequest,
    is_probe: bool,
) -> HttpResponse {
    let routed = match route_public(peer, &request) {
        _ if is_probe && !matches!(request.uri().path(), "/healthz" | "/readyz") => Err(NO_ROOM),
        Some(routed) => routed,
        None if is_probe => Err(NO_ROOM),
        None => route(peer, &mut request).await,
    };
    let mut response = routed.unwrap_or_else(HttpError::into_response);
    peer.memory.count(&mut response);
    peer.reads.end(peer.node(), &mut response);
    set_header(&mut response, "cache-control", "no-store");
    // Values are written by clients, and must never run as a page or a script of this origin.
    set_header(&mut response, "x-content-type-options", "nosniff");
    set_header(&mut response, "content-security-policy", CONTENT_POLICY);
    origin::allow_listed(peer.node(), &request, &mut response);
    response
}

/// Answers the requests that anybody may send.
fn route_public(peer: &HttpPeer, request: &HttpRequest) -> Option<HttpResult> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    match request.uri().path() {
        "/healthz" => Some(Ok(health::alive())),
        "/readyz" => Some(health::ready(peer.node())),
        path => console::file(path).map(Ok),
    }
}

/// Answers the requests that need a user.
async fn route(peer: &HttpPeer, request: &mut HttpRequest) -> HttpResult {
    origin::check(peer.node(), request)?;
    if request.method() == Method::OPTIONS {
        return Ok(response::empty(StatusCode::NO_CONTENT));
    }
    let login = auth::log_in(peer, request)?;
    peer.note_traceparent(request);
    peer.reads.begin(peer.node(), request)?;
    if login.user.needs_no_password() {
        origin::check_host(peer.node(), request)?;
    }
    match request.uri().path() {
        "/metrics" => metrics::respond(peer, &login.user, request).await,
        "/pipeline" => upstash::pipeline(peer, &login.user, request).await,
        "/multi-exec" => upstash::transaction(peer, &login.user, request).await,
        "/v1/cluster" => cluster::respond(peer, &login.user, request).await,
        path if path.starts_with(keys::PATH) => keys::respond(peer, &login.user, request).await,
        path if path.starts_with(documents::PATH) => {
            documents::respond(peer, &login.user, request).await
        }
        path if path.starts_with("/v1/") => Err(NOT_FOUND),
        _ => upstash::command(peer, &login, request).await,
    }
}

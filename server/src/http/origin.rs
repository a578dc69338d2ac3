//! Protection from web pages that use their visitor's browser to reach the node.
//!
//! A page has three ways, and there is a check for each:
//!
//! 1. Scripts and forms. Browsers send `Origin` with every method but GET and HEAD: [`check`].
//! 2. Links and images. Over plain HTTP nothing may say where such a GET comes from, and in
//!    Upstash's protocol it can be any command: [`may_be_link`].
//! 3. DNS rebinding. The page's own name is made to point to the node, so its requests have the
//!    same origin. But they carry that name, and no password: [`check_host`].

use std::net::IpAddr;

use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};

use super::request::{HttpRequest, header};
use super::response::{HttpError, HttpResponse, set_header};
use crate::node::Node;

const FOREIGN: HttpError = HttpError::fixed(
    StatusCode::FORBIDDEN,
    "DENIED the request comes from a page of another origin; if it is yours, add it to http-origins",
);

/// Refuses a request that a browser marks as coming from a foreign page.
pub(super) fn check(node: &Node, request: &HttpRequest) -> Result<(), HttpError> {
    let is_own = match (header(request, "sec-fetch-site"), header(request, "origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            // A proxy may add TLS to a plain port, but a plain page is foreign to a port with TLS.
            let is_plain = !node.settings.load().http_uses_tls();
            let plain = origin.strip_prefix("http://").filter(|_| is_plain);
            let host = origin.strip_prefix("https://").or(plain);
            host.is_some() && host == header(request, "host")
        }
        (None, None) => true,
    };
    match is_own || listed_origin(node, request).is_some() {
        true => Ok(()),
        false => Err(FOREIGN),
    }
}

/// Whether a browser may have sent this for a link or an image. A page cannot change `User-Agent`
/// in a request to another origin without asking that origin first.
pub(super) fn may_be_link(request: &HttpRequest) -> bool {
    let is_browser = header(request, "user-agent").is_some_and(|agent| agent.contains("Mozilla"))
        || header(request, "sec-fetch-site").is_some()
        || header(request, "referer").is_some();
    is_browser && matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Refuses a host name that a stranger may control.
pub(super) fn check_host(node: &Node, request: &HttpRequest) -> Result<(), HttpError> {
    let settings = node.settings.load();
    // With TLS, the browser has compared the name with the certificate.
    let Some(host) = header(request, "host").filter(|_| !settings.http_uses_tls()) else {
        return Ok(());
    };
    let authority = host.parse::<Authority>();
    let name = authority.as_ref().map_or(host, Authority::host);
    let own = node
        .settings
        .cluster()
        .and_then(|(cluster, id)| cluster.node(id).cloned());
    if name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || own.is_some_and(|own| name.eq_ignore_ascii_case(own.client.host()))
        || settings.http.lists_host(name)
    {
        return Ok(());
    }
    let text = format!(
        "DENIED without a password, this node does not answer to the name '{name:.255}'; use its \
         IP address, add the name to http-hosts, or set a password"
    );
    Err(HttpError::new(StatusCode::FORBIDDEN, text))
}

/// Adds the headers of CORS for an origin that the operator has listed.
pub(super) fn allow_listed(node: &Node, request: &HttpRequest, response: &mut HttpResponse) {
    let Some(origin) = listed_origin(node, request) else {
        return;
    };
    let mut set = |name, value| set_header(response, name, value);
    set("access-control-allow-origin", origin);
    set(
        "access-control-expose-headers",
        "etag, ttl, upstash-sync-token",
    );
    if request.method() == Method::OPTIONS {
        let wanted = header(request, "access-control-request-headers");
        set("access-control-allow-headers", wanted.unwrap_or_default());
        set(
            "access-control-allow-methods",
            "GET, POST, PUT, PATCH, DELETE",
        );
        set("access-control-max-age", "600");
    }
}

fn listed_origin<'r>(node: &Node, request: &'r HttpRequest) -> Option<&'r str> {
    header(request, "origin").filter(|origin| node.settings.load().http.lists_origin(origin))
}

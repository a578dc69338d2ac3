//! The parts of a request: headers and query.

use hyper::body::Incoming;
use percent_encoding::percent_decode_str;

pub(super) type HttpRequest = hyper::Request<Incoming>;

/// The query parameter that may hold the token.
pub(super) const TOKEN_PARAMETER: &[u8] = b"_token";

/// Returns a header. One that is not text counts as empty, not as absent.
pub(super) fn header<'r>(request: &'r HttpRequest, name: &str) -> Option<&'r str> {
    let value = request.headers().get(name)?;
    Some(value.to_str().unwrap_or_default())
}

/// Decodes a part of a path.
pub(super) fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// Returns the parameters of the query in their order, each with its value if it has one.
pub(super) fn query(request: &HttpRequest) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let query = request.uri().query().unwrap_or_default().replace('+', " ");
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let decoded = pairs.map(|pair| match pair.split_once('=') {
        Some((name, value)) => (decode(name), Some(decode(value))),
        None => (decode(pair), None),
    });
    decoded.collect()
}

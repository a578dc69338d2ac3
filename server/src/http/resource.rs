//! What strings and documents have in common as resources: entity tags, and conditions on them.
//!
//! The tag is a hash of the value, so it is the same on every node and survives restarts and moves.

use bailiwick_frame::ReplyRef;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::StatusCode;
use sha2::{Digest as _, Sha256};

use super::request::HttpRequest;
use super::response::{self, HttpError, HttpResult, check_reply, set_header};

/// Bytes of the hash that make up an entity tag.
const TAG_BYTES: usize = 18;

pub(super) const NO_KEY: HttpError = HttpError::fixed(StatusCode::NOT_FOUND, "ERR no such key");
pub(super) const CHANGED: HttpError = HttpError::fixed(
    StatusCode::PRECONDITION_FAILED,
    "ERR the key is not as If-Match or If-None-Match demands; read it again",
);

/// The headers `If-Match` and `If-None-Match`.
pub(super) struct TagConditions {
    if_match: Option<String>,
    if_none_match: Option<String>,
}

impl TagConditions {
    pub(super) fn of(request: &HttpRequest) -> Self {
        Self {
            if_match: tag_list(request, "if-match"),
            if_none_match: tag_list(request, "if-none-match"),
        }
    }

    pub(super) fn lists(&self) -> (Option<&str>, Option<&str>) {
        (self.if_match.as_deref(), self.if_none_match.as_deref())
    }

    /// Fails unless a write may replace this value.
    pub(super) fn check(&self, value: Option<&[u8]>) -> Result<(), HttpError> {
        let tag = value.map(entity_tag);
        let passes =
            self.passes_if_match(tag.as_deref()) && self.passes_if_none_match(tag.as_deref());
        passes.then_some(()).ok_or(CHANGED)
    }

    /// Answers a read. `ttl` is the reply of that command.
    pub(super) fn respond(
        &self,
        value: Bytes,
        content_type: Result<&'static str, HttpError>,
        ttl: &[u8],
    ) -> HttpResult {
        let tag = entity_tag(&value);
        if !self.passes_if_match(Some(&tag)) {
            return Err(CHANGED);
        }
        let mut response = match self.passes_if_none_match(Some(&tag)) {
            true => response::ok(content_type?, value),
            false => response::empty(StatusCode::NOT_MODIFIED),
        };
        set_header(&mut response, "etag", &tag);
        if let Some(seconds @ 0..) = ReplyRef::integer(ttl) {
            set_header(&mut response, "ttl", &seconds.to_string());
        }
        Ok(response)
    }

    fn passes_if_match(&self, tag: Option<&str>) -> bool {
        self.if_match.as_ref().is_none_or(|list| has_tag(list, tag))
    }

    /// Unlike `If-Match`, this header also compares weak tags.
    fn passes_if_none_match(&self, tag: Option<&str>) -> bool {
        let list = self.if_none_match.as_ref();
        list.is_none_or(|list| !has_tag(&list.replace("W/", ""), tag))
    }
}

pub(super) fn value_of(reply: &Bytes) -> Result<Option<Bytes>, HttpError> {
    check_reply(reply)?;
    Ok(ReplyRef::bulk(reply).map(|value| reply.slice_ref(value)))
}

pub(super) fn entity_tag(value: &[u8]) -> String {
    let hash = Sha256::digest(value);
    format!("\"{}\"", URL_SAFE_NO_PAD.encode(&hash[..TAG_BYTES]))
}

fn has_tag(list: &str, tag: Option<&str>) -> bool {
    tag.is_some_and(|tag| list == "*" || list.split(',').any(|listed| listed.trim() == tag))
}

/// Joins all headers of this name.
fn tag_list(request: &HttpRequest, name: &str) -> Option<String> {
    let lines = request.headers().get_all(name).iter();
    let lines: Vec<_> = lines.map(|line| line.to_str().unwrap_or("")).collect();
    (!lines.is_empty()).then(|| lines.join(","))
}

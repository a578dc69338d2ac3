//! `/v1/keys/KEY`: strings as resources, with compare-and-set.
//!
//! The entity tag is a hash of the value, so it is the same on every node and survives restarts and
//! moves. A conditional write reads the value, compares the tags, and then writes only if the key
//! still has that value (`SET IFEQ`, `DELIFEQ`).

use std::sync::Arc;

use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::acl::User;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::batch::CommandBatch;
use super::body::RequestBody;
use super::peer::HttpPeer;
use super::request::{HttpRequest, TOKEN_PARAMETER, decode, header, query};
use super::response::{
    self, BINARY, HttpError, HttpResult, JSON, check_method, check_reply, set_header,
};

/// The path before the key.
pub(super) const PATH: &str = "/v1/keys/";
/// Bytes of the hash that make up an entity tag.
const TAG_BYTES: usize = 18;

const NO_KEY: HttpError = HttpError::fixed(StatusCode::NOT_FOUND, "ERR no such key");
const CHANGED: HttpError = HttpError::fixed(
    StatusCode::PRECONDITION_FAILED,
    "ERR the key is not as If-Match or If-None-Match demands; read it again",
);
const NOT_JSON: HttpError = HttpError::fixed(
    StatusCode::NOT_ACCEPTABLE,
    "ERR the value is not JSON; accept application/octet-stream",
);

/// A key, with the conditions of the request for it.
struct KeyResource<'a> {
    peer: &'a HttpPeer,
    user: &'a Arc<User>,
    key: Vec<u8>,
    if_match: Option<String>,
    if_none_match: Option<String>,
}

/// State in which a write must find the key.
enum Precondition {
    None,
    Absent,
    Present,
    Equal(Bytes),
}

/// Answers a request for a path that begins with [`PATH`].
pub(super) async fn respond(
    peer: &HttpPeer,
    user: &Arc<User>,
    request: &mut HttpRequest,
) -> HttpResult {
    check_method(request.method(), "GET, HEAD, PUT, DELETE")?;
    let resource = KeyResource {
        peer,
        user,
        key: decode(&request.uri().path()[PATH.len()..]),
        if_match: tag_list(request, "if-match"),
        if_none_match: tag_list(request, "if-none-match"),
    };
    let ttl = ttl_parameter(request)?;
    match *request.method() {
        Method::PUT => {
            let body = RequestBody::read(peer, request).await?;
            if header(request, "content-type").is_some_and(is_json_type) {
                check_json(&body.bytes)?;
            }
            resource.put(&body.bytes, ttl.as_deref()).await
        }
        Method::DELETE => resource.delete().await,
        _ => resource.get(header(request, "accept").unwrap_or("")).await,
    }
}

impl KeyResource<'_> {
    async fn get(&self, accept: &str) -> HttpResult {
        let mut batch = CommandBatch::of(&[b"GET", &self.key]);
        batch.push(&[b"TTL", &self.key]);
        let replies = self.peer.run(self.user, &batch).await?;
        let value = value_of(&replies[0])?.ok_or(NO_KEY)?;
        let tag = entity_tag(&value);
        if !self.passes_if_match(Some(&tag)) {
            return Err(CHANGED);
        }
        let mut response = match self.passes_if_none_match(Some(&tag)) {
            true => response::ok(content_type(&value, accept)?, value),
            false => response::empty(StatusCode::NOT_MODIFIED),
        };
        set_header(&mut response, "etag", &tag);
        if let Some(seconds @ 0..) = ReplyRef::integer(&replies[1]) {
            set_header(&mut response, "ttl", &seconds.to_string());
        }
        Ok(response)
    }

    async fn put(&self, value: &[u8], ttl: Option<&[u8]>) -> HttpResult {
        let precondition = self.precondition().await?;
        let mut words: Vec<&[u8]> = vec![b"SET", &self.key, value];
        match &precondition {
            Precondition::None => {}
            Precondition::Absent => words.push(b"NX"),
            Precondition::Present => words.push(b"XX"),
            Precondition::Equal(old) => words.extend([b"IFEQ", &old[..]]),
        }
        match ttl {
            None => {}
            Some(b"keep") => words.push(b"KEEPTTL"),
            Some(seconds) => words.extend([b"EX", seconds]),
        }
        if ReplyRef::only(&self.run(&words).await?) == Some(ReplyRef::NullBulk) {
            return Err(CHANGED);
        }
        let mut response = response::empty(match precondition {
            Precondition::Absent => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        });
        set_header(&mut response, "etag", &entity_tag(value));
        Ok(response)
    }

    async fn delete(&self) -> HttpResult {
        let precondition = self.precondition().await?;
        let words: &[&[u8]] = match &precondition {
            Precondition::None | Precondition::Present => &[b"DEL", &self.key],
            Precondition::Equal(old) => &[b"DELIFEQ", &self.key, old],
            Precondition::Absent => &[b"EXISTS", &self.key],
        };
        let is_found = ReplyRef::integer(&self.run(words).await?) == Some(1);
        match (precondition, is_found) {
            (Precondition::None | Precondition::Absent, false) => Err(NO_KEY),
            (Precondition::Absent, true) | (_, false) => Err(CHANGED),
            (_, true) => Ok(response::empty(StatusCode::NO_CONTENT)),
        }
    }

    /// Turns the headers into a condition that a command can check atomically.
    async fn precondition(&self) -> Result<Precondition, HttpError> {
        match (self.if_match.as_deref(), self.if_none_match.as_deref()) {
            (None, None) => return Ok(Precondition::None),
            (Some("*"), None) => return Ok(Precondition::Present),
            (None, Some("*")) => return Ok(Precondition::Absent),
            _ => {}
        }
        let value = value_of(&self.run(&[b"GET", &self.key]).await?)?;
        let tag = value.as_deref().map(entity_tag);
        if !self.passes_if_match(tag.as_deref()) || !self.passes_if_none_match(tag.as_deref()) {
            return Err(CHANGED);
        }
        Ok(value.map_or(Precondition::Absent, Precondition::Equal))
    }

    fn passes_if_match(&self, tag: Option<&str>) -> bool {
        self.if_match.as_ref().is_none_or(|list| has_tag(list, tag))
    }

    /// Unlike `If-Match`, this header also compares weak tags.
    fn passes_if_none_match(&self, tag: Option<&str>) -> bool {
        let list = self.if_none_match.as_ref();
        list.is_none_or(|list| !has_tag(&list.replace("W/", ""), tag))
    }

    async fn run(&self, words: &[&[u8]]) -> Result<Bytes, HttpError> {
        let batch = CommandBatch::of(words);
        let reply = self.peer.run(self.user, &batch).await?.swap_remove(0);
        check_reply(&reply)?;
        Ok(reply)
    }
}

fn value_of(reply: &Bytes) -> Result<Option<Bytes>, HttpError> {
    check_reply(reply)?;
    Ok(ReplyRef::bulk(reply).map(|value| reply.slice_ref(value)))
}

fn entity_tag(value: &[u8]) -> String {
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

/// Returns the parameter `ttl`. Others are refused: a misspelt one would keep a key for ever.
fn ttl_parameter(request: &HttpRequest) -> Result<Option<Vec<u8>>, HttpError> {
    let mut ttl = None;
    for (name, value) in query(request) {
        match &*name {
            TOKEN_PARAMETER => {}
            b"ttl" if request.method() == Method::PUT => ttl = Some(value.unwrap_or_default()),
            _ => {
                let text = "ERR unknown parameter; PUT takes ttl=SECONDS or ttl=keep";
                return Err(HttpError::bad_request(text));
            }
        }
    }
    Ok(ttl)
}

fn content_type(value: &[u8], accept: &str) -> Result<&'static str, HttpError> {
    if accept.split(',').any(is_json_type) && check_json(value).is_ok() {
        Ok(JSON)
    } else if accept.split(',').all(is_json_type) {
        Err(NOT_JSON)
    } else {
        Ok(BINARY)
    }
}

fn is_json_type(media_type: &str) -> bool {
    let name = media_type.split(';').next().unwrap_or_default();
    name.trim().eq_ignore_ascii_case(JSON)
}

fn check_json(value: &[u8]) -> Result<(), HttpError> {
    let parsed = serde_json::from_slice::<&RawValue>(value).map(drop);
    parsed.map_err(|error| HttpError::bad_request(format!("ERR the body is not JSON: {error}")))
}

//! `/v1/keys/KEY`: strings as resources, with compare-and-set.
//!
//! A conditional write reads the value, compares the entity tags, and then writes only if the key
//! still has that value (`SET IFEQ`, `DELIFEQ`).

use std::sync::Arc;

use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::acl::User;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde_json::value::RawValue;

use super::batch::CommandBatch;
use super::body::RequestBody;
use super::peer::HttpPeer;
use super::request::{HttpRequest, TOKEN_PARAMETER, decode, header, query};
use super::resource::{CHANGED, NO_KEY, TagConditions, entity_tag, value_of};
use super::response::{
    self, BINARY, HttpError, HttpResult, JSON, check_method, check_reply, set_header,
};

/// The path before the key.
pub(super) const PATH: &str = "/v1/keys/";

const NOT_JSON: HttpError = HttpError::fixed(
    StatusCode::NOT_ACCEPTABLE,
    "ERR the value is not JSON; accept application/octet-stream",
);

/// A key, with the conditions of the request for it.
struct KeyResource<'a> {
    peer: &'a HttpPeer,
    user: &'a Arc<User>,
    key: Vec<u8>,
    conditions: TagConditions,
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
        conditions: TagConditions::of(request),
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
        let content_type = content_type(&value, accept);
        self.conditions.respond(value, content_type, &replies[1])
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
        match self.conditions.lists() {
            (None, None) => return Ok(Precondition::None),
            (Some("*"), None) => return Ok(Precondition::Present),
            (None, Some("*")) => return Ok(Precondition::Absent),
            _ => {}
        }
        let value = value_of(&self.run(&[b"GET", &self.key]).await?)?;
        self.conditions.check(value.as_deref())?;
        Ok(value.map_or(Precondition::Absent, Precondition::Equal))
    }

    async fn run(&self, words: &[&[u8]]) -> Result<Bytes, HttpError> {
        let batch = CommandBatch::of(words);
        let reply = self.peer.run(self.user, &batch).await?.swap_remove(0);
        check_reply(&reply)?;
        Ok(reply)
    }
}

/// Returns the parameter `ttl`. Others are refused: a misspelt one would keep a key for ever.
fn ttl_parameter(request: &HttpRequest) -> Result<Option<Vec<u8>>, HttpError> {
    let mut ttl = None;
    for (parameter, value) in query(request) {
        match &*parameter {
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

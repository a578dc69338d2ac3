//! `/v1/json/KEY`: JSON documents, or with `?path=` their parts, as resources.
//!
//! A conditional write watches the key, compares the entity tags, and writes in a transaction.

use std::sync::Arc;

use bailiwick_directory::text_file;
use bailiwick_frame::{KnownError, ReplyRef};
use bailiwick_json::Path;
use bailiwick_state_machine::acl::User;
use bytes::Bytes;
use hyper::{Method, StatusCode};

use super::batch::CommandBatch;
use super::body::RequestBody;
use super::peer::HttpPeer;
use super::request::{HttpRequest, TOKEN_PARAMETER, decode, header, query};
use super::resource::{CHANGED, TagConditions, value_of};
use super::response::{self, HttpError, HttpResult, JSON, check_method, check_reply};

/// The path before the key.
pub(super) const PATH: &str = "/v1/json/";

const NO_VALUE: HttpError = HttpError::fixed(
    StatusCode::NOT_FOUND,
    "ERR no such key, or nothing at this path",
);
const NO_MERGE_PATCH: HttpError = HttpError::fixed(
    StatusCode::UNSUPPORTED_MEDIA_TYPE,
    "ERR PATCH takes application/merge-patch+json, and no list of operations",
);

/// The values at a path, with the conditions of the request for them.
struct DocumentResource<'a> {
    peer: &'a HttpPeer,
    user: &'a Arc<User>,
    key: Vec<u8>,
    path: Vec<u8>,
    conditions: TagConditions,
}

/// Answers a request for a path that begins with [`PATH`].
pub(super) async fn respond(
    peer: &HttpPeer,
    user: &Arc<User>,
    request: &mut HttpRequest,
) -> HttpResult {
    check_method(request.method(), "GET, HEAD, PUT, PATCH, DELETE")?;
    let resource = DocumentResource {
        peer,
        user,
        key: decode(&request.uri().path()[PATH.len()..]),
        path: path_parameter(request)?,
        conditions: TagConditions::of(request),
    };
    let content_type = header(request, "content-type")
        .unwrap_or("")
        .to_ascii_lowercase();
    let command: &[u8] = match *request.method() {
        Method::PUT => b"JSON.SET",
        // As a merge patch, such a list would replace the document.
        Method::PATCH if content_type.contains("json-patch") => return Err(NO_MERGE_PATCH),
        Method::PATCH => b"JSON.MERGE",
        Method::DELETE => return resource.write(b"JSON.DEL", None).await,
        _ => return resource.get().await,
    };
    let mut body = RequestBody::read(peer, request).await?;
    // A body is often a file, which an editor may have saved with a byte order mark or in UTF-16.
    let json = text_file::decode(std::mem::take(&mut body.bytes))
        .map_err(|error| HttpError::bad_request(format!("ERR the body: {error}")))?;
    resource.write(command, Some(&json)).await
}

impl DocumentResource<'_> {
    async fn get(&self) -> HttpResult {
        let mut batch = CommandBatch::of(&[b"JSON.GET", &self.key, &self.path]);
        batch.push(&[b"TTL", &self.key]);
        let replies = self.peer.run(self.user, &batch).await?;
        let value = self.found(&replies[0])?.ok_or(NO_VALUE)?;
        self.conditions.respond(value, Ok(JSON), &replies[1])
    }

    async fn write(&self, command: &[u8], body: Option<&[u8]>) -> HttpResult {
        let words = [command, &self.key, &self.path].into_iter().chain(body);
        let batch = CommandBatch::of(&Vec::from_iter(words));
        let reply = match self.conditions.lists() {
            (None, None) => self.peer.run(self.user, &batch).await?.swap_remove(0),
            _ => self.run_if_unchanged(batch).await?,
        };
        check_reply(&reply)?;
        match (ReplyRef::only(&reply), self.conditions.lists()) {
            (Some(ReplyRef::NullBulk | ReplyRef::Integer(0)), _) => Err(NO_VALUE),
            (_, (_, Some("*"))) => Ok(response::empty(StatusCode::CREATED)),
            _ => Ok(response::empty(StatusCode::NO_CONTENT)),
        }
    }

    async fn run_if_unchanged(&self, mut write: CommandBatch) -> Result<Bytes, HttpError> {
        let mut bridge = self.peer.take_bridge(self.user)?;
        let mut read = CommandBatch::of(&[b"WATCH", &self.key]);
        read.push(&[b"JSON.GET", &self.key, &self.path]);
        let replies = bridge
            .exchange(&read, self.peer.max_response_bytes())
            .await?;
        check_reply(&replies[0])?;
        self.conditions.check(self.found(&replies[1])?.as_deref())?;
        write.push(&[b"EXEC"]);
        let executed = self.peer.run_after_multi_on(bridge, &write).await?;
        match ReplyRef::split(&executed) {
            Some((ReplyRef::Array(_), reply)) => Ok(executed.slice_ref(reply)),
            _ => Err(CHANGED),
        }
    }

    /// The text in the reply of JSON.GET, if the path has a match.
    fn found(&self, reply: &Bytes) -> Result<Option<Bytes>, HttpError> {
        let error = ReplyRef::error(reply).map(String::from_utf8_lossy);
        if error.is_some_and(|it| KnownError::NoJsonMatch.matches(&it)) {
            return Ok(None);
        }
        Ok(value_of(reply)?.filter(|it| Path::is_legacy(&self.path) || it != "[]"))
    }
}

/// Returns the parameter `path`. Others are refused: with a misspelt one, the whole document would be
/// replaced.
fn path_parameter(request: &HttpRequest) -> Result<Vec<u8>, HttpError> {
    let mut path = b".".to_vec();
    for (name, value) in query(request) {
        match (&*name, value) {
            (TOKEN_PARAMETER, _) => {}
            (b"path", Some(value)) if matches!(value[..], [b'$' | b'.', ..]) => path = value,
            _ => {
                let text = "ERR the only parameter is path, which begins with $ or a dot";
                return Err(HttpError::bad_request(text));
            }
        }
    }
    Ok(path)
}

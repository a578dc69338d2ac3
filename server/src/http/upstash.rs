//! Upstash's REST protocol: a command in the path or the body, pipelines and transactions.

use std::mem::take;
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef, RequestBuf};
use bailiwick_state_machine::acl::User;
use bailiwick_state_machine::commands::NodeCommand::{Echo, Info, Ping, Time};
use bailiwick_state_machine::commands::{Flag, Handler, lookup};
use hyper::{Method, StatusCode};

use super::auth::Login;
use super::batch::{CommandBatch, Company, is_stream};
use super::body::RequestBody;
use super::json::{self, Elements, Strings};
use super::peer::HttpPeer;
use super::request::{HttpRequest, TOKEN_PARAMETER, decode, header, query};
use super::response::{
    self, BINARY, HttpError, HttpResponse, HttpResult, JSON, check_method, check_reply,
};
use super::{events, origin};

/// Maximum number of commands in a request.
const COMMANDS_MAX: usize = 100_000;

const LINK: HttpError = HttpError::fixed(
    StatusCode::FORBIDDEN,
    "DENIED a GET from a browser may only read, since any page can cause one; use POST, or send \
     the header Authorization: Bearer TOKEN",
);

/// Form of a response.
#[derive(Clone, Copy)]
enum ResponseFormat {
    Json(Strings),
    Resp2,
}

/// Runs one command.
pub(super) async fn command(
    peer: &HttpPeer,
    login: &Login,
    request: &mut HttpRequest,
) -> HttpResult {
    check_method(request.method(), "GET, HEAD, POST, PUT")?;
    let format = ResponseFormat::of(request)?;
    let mut batch = CommandBatch::default();
    let (head, _body) = if request.uri().path() == "/" {
        let mut body = RequestBody::read_commands(peer, request).await?;
        let json = take(&mut body.bytes);
        (
            batch
                .push_json(&json, argument_form(request)?, Company::Alone)
                .await?,
            body,
        )
    } else {
        let mut body = RequestBody::read(peer, request).await?;
        let words = from_url(request, take(&mut body.bytes));
        (batch.push_words(&words, Company::Alone)?, body)
    };
    let args = head.get(0);
    if is_stream(args.arg(0)) {
        return events::respond(peer, &login.user, &batch).await;
    }
    if origin::may_be_link(request) && !login.is_deliberate && !only_reads(args) {
        return Err(LINK);
    }
    let reply = peer.run(&login.user, &batch).await?.swap_remove(0);
    format.check_room(peer, &reply)?;
    Ok(format.one(&reply))
}

/// Runs several commands. One that is refused does not stop the others, since libraries combine
/// the commands of unrelated callers.
pub(super) async fn pipeline(
    peer: &HttpPeer,
    user: &Arc<User>,
    request: &mut HttpRequest,
) -> HttpResult {
    check_method(request.method(), "POST, PUT")?;
    let format = ResponseFormat::of(request)?;
    let mut body = RequestBody::read_commands(peer, request).await?;
    let mut batch = CommandBatch::default();
    let added = add_all(&mut batch, take(&mut body.bytes), argument_form(request)?).await?;
    let mut replies = peer.run(user, &batch).await?.into_iter();
    let mut all = Vec::new();
    for outcome in added {
        match outcome {
            Ok(()) => all.extend_from_slice(&replies.next().unwrap_or_default()),
            Err(error) => Encoder::new(&mut all, Protocol::Resp2).error(&error.text),
        }
    }
    format.check_room(peer, &all)?;
    Ok(format.several(&all))
}

/// Runs several commands atomically.
pub(super) async fn transaction(
    peer: &HttpPeer,
    user: &Arc<User>,
    request: &mut HttpRequest,
) -> HttpResult {
    check_method(request.method(), "POST, PUT")?;
    let format = ResponseFormat::of(request)?;
    let mut body = RequestBody::read_commands(peer, request).await?;
    let mut batch = CommandBatch::default();
    let added = add_all(&mut batch, take(&mut body.bytes), argument_form(request)?).await?;
    added.into_iter().collect::<Result<(), _>>()?;
    batch.push(&[b"EXEC"]);
    let executed = peer.run_after_multi(user, &batch).await?;
    format.check_room(peer, &executed)?;
    match ReplyRef::split(&executed) {
        Some((ReplyRef::Array(_), replies)) => Ok(format.several(replies)),
        _ => Err(HttpError::bad_request(
            "EXECABORT the transaction was discarded",
        )),
    }
}

/// Returns the form of the strings in a body of JSON, which cannot carry other bytes than text.
fn argument_form(request: &HttpRequest) -> Result<Strings, HttpError> {
    match header(request, "bailiwick-argument-encoding") {
        None => Ok(Strings::Text),
        Some(name) if name.eq_ignore_ascii_case("base64") => Ok(Strings::Base64),
        Some(_) => Err(HttpError::bad_request(
            "ERR Bailiwick-Argument-Encoding can only be base64",
        )),
    }
}

/// Adds the commands of a JSON array, and returns for each whether it was taken.
async fn add_all(
    batch: &mut CommandBatch,
    json: Vec<u8>,
    strings: Strings,
) -> Result<Vec<Result<(), HttpError>>, HttpError> {
    let wrong_count =
        || HttpError::bad_request(format!("ERR a request has 1 to {COMMANDS_MAX} commands"));
    let (mut commands, mut added) = (Elements::of(&json)?, Vec::new());
    while let Some(command) = commands.take()? {
        if added.len() == COMMANDS_MAX {
            return Err(wrong_count());
        }
        let pushed = batch
            .push_json(command.as_bytes(), strings, Company::Others)
            .await;
        added.push(pushed.map(drop));
    }
    match added.is_empty() {
        true => Err(wrong_count()),
        false => Ok(added),
    }
}

/// Returns the command that consists of the path, the body and the query, in this order.
fn from_url(request: &HttpRequest, body: Vec<u8>) -> Vec<Vec<u8>> {
    let mut words: Vec<_> = request
        .uri()
        .path()
        .split('/')
        .skip(1)
        .map(decode)
        .collect();
    let in_path = words.len();
    for (name, value) in query(request) {
        if name != TOKEN_PARAMETER {
            words.push(name);
            words.extend(value.filter(|value| !value.is_empty()));
        }
    }
    let has_body = match body.is_empty() {
        true => is_upload(request) && lacks_value(&words, in_path),
        false => true,
    };
    // Libraries send a meaningless body when they subscribe.
    if has_body && words.first().is_some_and(|name| !is_stream(name)) {
        words.insert(in_path, body);
    }
    words
}

fn is_upload(request: &HttpRequest) -> bool {
    matches!(*request.method(), Method::POST | Method::PUT)
}

/// Whether an empty body is an argument. Clients also send one when they mean none, so it counts
/// if the path has a key and lacks exactly one word, as in `/set/key?EX=60`.
fn lacks_value(words: &[Vec<u8>], in_path: usize) -> bool {
    let (path, query) = words.split_at(in_path);
    let fits = |parts: &[&[Vec<u8>]]| {
        let words = parts.iter().copied().flatten().map(Vec::as_slice);
        lookup(RequestBuf::of(words).get(0)).is_ok()
    };
    let empty = &[Vec::new()];
    in_path >= 2 && !fits(&[path]) && fits(&[path, empty]) && fits(&[path, empty, query])
}

/// Whether a command changes nothing. Even a read-only script can publish, or keep a group busy.
fn only_reads(args: Args<'_>) -> bool {
    lookup(args).ok().is_none_or(|command| {
        let reads_keys = command.has(Flag::Readonly) && !command.runs_script();
        reads_keys || matches!(command.handler, Handler::Node(Ping | Echo | Info | Time))
    })
}

impl ResponseFormat {
    fn of(request: &HttpRequest) -> Result<Self, HttpError> {
        let option = |name| header(request, name).unwrap_or("").to_ascii_lowercase();
        match (
            &*option("upstash-response-format"),
            &*option("upstash-encoding"),
        ) {
            ("" | "json", "") => Ok(Self::Json(Strings::Text)),
            ("" | "json", "base64") => Ok(Self::Json(Strings::Base64)),
            ("resp2", "") => Ok(Self::Resp2),
            _ => Err(HttpError::bad_request(
                "ERR Upstash-Response-Format is json or resp2; with json, Upstash-Encoding may be base64",
            )),
        }
    }

    fn check_room(self, peer: &HttpPeer, replies: &[u8]) -> Result<(), HttpError> {
        match self {
            Self::Json(Strings::Text) => peer.memory.check_json(replies),
            Self::Json(Strings::Base64) | Self::Resp2 => Ok(()),
        }
    }

    fn one(self, reply: &[u8]) -> HttpResponse {
        let mut response = match self {
            Self::Resp2 => response::ok(BINARY, reply.to_vec()),
            Self::Json(strings) => {
                let mut body = Vec::new();
                json::write_outcome(reply, strings, &mut body);
                response::ok(JSON, body)
            }
        };
        if let Err(error) = check_reply(reply) {
            *response.status_mut() = error.status();
        }
        response
    }

    fn several(self, replies: &[u8]) -> HttpResponse {
        let Self::Json(strings) = self else {
            return response::ok(BINARY, replies.to_vec());
        };
        let mut body = Vec::new();
        json::write_outcomes(replies, strings, &mut body);
        response::ok(JSON, body)
    }
}

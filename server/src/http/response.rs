//! Responses, and errors as responses.

use std::borrow::Cow;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bailiwick_frame::{ErrorCode, ReplyRef};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};

pub(super) const JSON: &str = "application/json";
pub(super) const BINARY: &str = "application/octet-stream";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";

pub(super) type HttpResponse = hyper::Response<ResponseBody>;
pub(super) type HttpResult = Result<HttpResponse, HttpError>;

/// A function that waits for the next part of a body; `None` is the end.
type NextChunk = Box<dyn FnMut(&mut Context<'_>) -> Poll<Option<Bytes>>>;

pub(super) enum ResponseBody {
    Whole(Bytes),
    Streamed(NextChunk),
}

/// Reason why a request fails.
#[derive(Debug)]
pub(super) struct HttpError {
    status: StatusCode,
    /// A code and a sentence, as in Redis's errors.
    pub(super) text: Cow<'static, str>,
    /// The methods that would have worked, if the method is at fault.
    allowed: Option<&'static str>,
}

/// Returns a response with the status 200.
pub(super) fn ok(content_type: &str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = HttpResponse::new(ResponseBody::Whole(body.into()));
    set_header(&mut response, "content-type", content_type);
    response
}

/// Returns a response without a body.
pub(super) fn empty(status: StatusCode) -> HttpResponse {
    let mut response = HttpResponse::new(ResponseBody::Whole(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// Sets a header, unless the value has control characters.
pub(super) fn set_header(response: &mut HttpResponse, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}

/// Refuses a method that is not in a list such as `GET, HEAD`.
pub(super) fn check_method(method: &Method, allowed: &'static str) -> Result<(), HttpError> {
    if allowed.split(", ").any(|name| name == method) {
        return Ok(());
    }
    let text = format!("ERR this path only takes {allowed}");
    Err(HttpError {
        allowed: Some(allowed),
        ..HttpError::new(StatusCode::METHOD_NOT_ALLOWED, text)
    })
}

/// Fails if the reply to a command is an error.
pub(super) fn check_reply(reply: &[u8]) -> Result<(), HttpError> {
    let Some(text) = ReplyRef::error(reply) else {
        return Ok(());
    };
    let text = String::from_utf8_lossy(text).into_owned();
    let status = match ErrorCode::of(&text) {
        ErrorCode::NoPerm => StatusCode::FORBIDDEN,
        ErrorCode::Loading
        | ErrorCode::ClusterDown
        | ErrorCode::TryAgain
        | ErrorCode::Busy
        | ErrorCode::Io => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::Throttled => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::OutOfMemory | ErrorCode::OutOfMemoryPartway | ErrorCode::Misconf => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        // Not 502 to 504, after which proxies repeat a request.
        ErrorCode::Uncertain | ErrorCode::ReplyDropped => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    };
    Err(HttpError::new(status, text))
}

impl HttpError {
    pub(super) const fn fixed(status: StatusCode, text: &'static str) -> Self {
        Self {
            status,
            text: Cow::Borrowed(text),
            allowed: None,
        }
    }

    pub(super) fn new(status: StatusCode, text: String) -> Self {
        Self {
            status,
            text: text.into(),
            allowed: None,
        }
    }

    pub(super) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text.into())
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn into_response(self) -> HttpResponse {
        let mut response = ok(JSON, serde_json::json!({ "error": self.text }).to_string());
        *response.status_mut() = self.status;
        if let Some(allowed) = self.allowed {
            set_header(&mut response, "allow", allowed);
        }
        if self.status == StatusCode::UNAUTHORIZED {
            // Never Basic: a browser would keep the password, and send it for other pages, too.
            set_header(&mut response, "www-authenticate", "Bearer");
        }
        response
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match self.get_mut() {
            Self::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Whole(bytes) => Poll::Ready(Some(std::mem::take(bytes))),
            Self::Streamed(next) => next(context),
        };
        chunk.map(|chunk| chunk.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Streamed(_) => SizeHint::default(),
        }
    }
}

//! The headers for reads from copies: `upstash-sync-token` and `bailiwick-max-age`.

use std::cell::RefCell;

use super::request::{HttpRequest, header};
use super::response::{HttpError, HttpResponse, set_header};
use crate::clients::{Client, ReadSession};
use crate::node::Node;

const TOKEN: &str = "upstash-sync-token";

/// The read session of the present request, while no connection has it.
#[derive(Default)]
pub(super) struct RequestReads(RefCell<Option<ReadSession>>);

impl RequestReads {
    /// Takes the headers of a new request.
    pub(super) fn begin(&self, node: &Node, request: &HttpRequest) -> Result<(), HttpError> {
        let refusal = |error| HttpError::bad_request(format!("{error}"));
        let mut reads = ReadSession::default();
        // Upstash's library sends an empty one until it has got one.
        let token = header(request, TOKEN).filter(|it| !it.is_empty());
        if let Some(token) = token {
            reads.adopt(&node.core, token.as_bytes()).map_err(refusal)?;
        }
        if let Some(age) = header(request, "bailiwick-max-age") {
            reads.max_age_ms = Some(ReadSession::parse_max_age(age.as_bytes()).map_err(refusal)?);
        }
        let is_of_use = token.is_some() || node.core.policies().has_readers();
        self.0.replace(is_of_use.then_some(reads));
        Ok(())
    }

    /// Gives the session to the connection that is about to run commands.
    pub(super) fn lend(&self, client: &Client) {
        *client.reads.lock() = self.0.borrow().clone().unwrap_or_default();
    }

    /// Takes the session back from it.
    pub(super) fn take_back(&self, client: &Client) {
        if let Some(reads) = &mut *self.0.borrow_mut() {
            *reads = std::mem::take(&mut client.reads.lock());
        }
    }

    /// Ends the request, and puts its token into the response.
    pub(super) fn end(&self, node: &Node, response: &mut HttpResponse) {
        if let Some(mut reads) = self.0.take() {
            set_header(response, TOKEN, &reads.token(&node.core));
        }
    }
}

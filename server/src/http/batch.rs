//! The commands of one request, and which commands HTTP can carry.

use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf, put_request};
use bailiwick_state_machine::commands::{Flag, Group, Handler, NodeCommand, lookup};

use super::json::{self, Elements, Strings};
use super::response::HttpError;

/// Number of words, and bytes of each, that are enough to find a command and check its arity.
const HEAD_WORDS: usize = 32;
const HEAD_WORD_BYTES: usize = 64;
/// Bytes by which a short word is longer in Redis's protocol than in JSON.
const FRAMING_BYTES: usize = 6;
/// Number of words after which other connections of the thread get a turn.
const TURN_WORDS: usize = 8192;

/// Whether a command has its request to itself, and so may reply without end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Company {
    Alone,
    Others,
}

/// The first words of a command that was added, shortened; or the reason why it was not.
pub(super) type HeadOfCommand = Result<RequestBuf, HttpError>;

/// Commands in Redis's protocol. Invariant: each of them is answered by a reply in RESP2.
#[derive(Default)]
pub(super) struct CommandBatch {
    bytes: Vec<u8>,
    count: usize,
    words: usize,
    changes_session: bool,
    may_block: bool,
    has_write: bool,
}

impl CommandBatch {
    /// Returns a batch of one command that this program has chosen.
    pub(super) fn of(words: &[&[u8]]) -> Self {
        let mut batch = Self::default();
        batch.push(words);
        batch
    }

    /// Adds a command that this program has chosen.
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        put_request(&mut self.bytes, words.iter().copied());
        self.count += 1;
    }

    /// Adds a client's command, unless HTTP cannot carry it.
    pub(super) fn push_words(&mut self, words: &[Vec<u8>], company: Company) -> HeadOfCommand {
        let head = words.iter().take(HEAD_WORDS).map(|word| shortened(word));
        let head = RequestBuf::of(head);
        self.admit(head.get(0), company)?;
        put_request(&mut self.bytes, words.iter().map(Vec::as_slice));
        Ok(head)
    }

    /// Adds a client's command from a JSON array, unless it is malformed or HTTP cannot carry it.
    pub(super) async fn push_json(
        &mut self,
        json: &[u8],
        strings: Strings,
        company: Company,
    ) -> HeadOfCommand {
        let start = self.bytes.len();
        let pushed = self.put_json(json, strings, company).await;
        pushed.inspect_err(|_| self.bytes.truncate(start))
    }

    async fn put_json(&mut self, json: &[u8], strings: Strings, company: Company) -> HeadOfCommand {
        let (mut elements, start) = (Elements::of(json)?, self.bytes.len());
        // Growing step by step would leave as much again in the allocator.
        let commas = json.iter().filter(|byte| **byte == b',').count();
        self.bytes
            .reserve(json.len() + FRAMING_BYTES * (commas + 4));
        let (mut head, mut count) = (Vec::new(), 0);
        while let Some(element) = elements.take()? {
            let word = json::argument(element, strings)?;
            if count < HEAD_WORDS {
                head.push(shortened(&word).to_vec());
            }
            Encoder::new(&mut self.bytes, Protocol::Resp2).bulk(&word);
            (count, self.words) = (count + 1, self.words + 1);
            if self.words.is_multiple_of(TURN_WORDS) {
                tokio::task::yield_now().await;
            }
        }
        let head = RequestBuf::of(head.iter().map(Vec::as_slice));
        self.admit(head.get(0), company)?;
        let length = format!("*{count}\r\n");
        self.bytes.splice(start..start, length.bytes());
        Ok(head)
    }

    /// Counts a command, unless it needs a connection of its own.
    fn admit(&mut self, head: Args<'_>, company: Company) -> Result<(), HttpError> {
        use NodeCommand as C;
        let Some(name) = head.get(0) else {
            return Err(HttpError::bad_request("ERR a command begins with its name"));
        };
        // Unknown commands get their error from the connection.
        if let Ok(command) = lookup(head) {
            if let Handler::Node(which) = command.handler {
                let is_allowed = company == Company::Alone && is_stream(name);
                if let Some(advice) = alternative(which).filter(|_| !is_allowed) {
                    let name = command.full_name();
                    let text = format!("ERR '{name}' cannot be used like this over HTTP; {advice}");
                    return Err(HttpError::bad_request(text));
                }
                self.changes_session |= match which {
                    C::Readonly | C::RouteMode | C::RouteAtomic | C::Debug => true,
                    C::Ping | C::Echo => false,
                    _ => command.group == Group::Connection,
                };
                self.may_block |= matches!(which, C::Wait | C::Waitaof);
            }
            self.has_write |= command.is_write();
            self.may_block |= command.has(Flag::Blocking);
        }
        self.count += 1;
        Ok(())
    }

    /// Whether a client's command may change data.
    pub(super) fn has_write(&self) -> bool {
        self.has_write
    }

    /// Whether a command may wait for something that need never happen.
    pub(super) fn may_block(&self) -> bool {
        self.may_block
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Whether a command may affect later ones on the same connection.
    pub(super) fn changes_session(&self) -> bool {
        self.changes_session
    }
}

/// Whether the command of this name replies without end.
pub(super) fn is_stream(name: &[u8]) -> bool {
    let streams = ["subscribe", "psubscribe", "ssubscribe", "monitor"];
    streams
        .iter()
        .any(|stream| name.eq_ignore_ascii_case(stream.as_bytes()))
}

fn shortened(word: &[u8]) -> &[u8] {
    &word[..word.len().min(HEAD_WORD_BYTES)]
}

/// Returns what to do instead of a command that changes the user, the protocol or the number of
/// replies.
fn alternative(command: NodeCommand) -> Option<&'static str> {
    use NodeCommand as C;
    Some(match command {
        C::Auth | C::Hello => "send the header Authorization: Bearer USER:PASSWORD",
        C::Multi | C::Exec | C::Discard => "post the commands to /multi-exec",
        C::Watch | C::Unwatch => "use a script, or If-Match on /v1/keys",
        C::Subscribe | C::Psubscribe | C::Ssubscribe | C::Monitor => {
            "send it in a request of its own"
        }
        C::Unsubscribe | C::Punsubscribe | C::Sunsubscribe | C::Quit | C::Reset => {
            "close the connection"
        }
        C::ClientReply | C::ClientTracking | C::Sync | C::Psync | C::Replconf => {
            "use a Redis client"
        }
        _ => return None,
    })
}

//! Sends the commands that give a cluster its shape, and waits for their effect.

use std::fmt::Display;
use std::time::{Duration, Instant};

use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::GroupId;
use bailiwick_runtime::wait;
use bailiwick_services::node_client::{NodeClient, NodeError};

use super::staging::patiently;
use crate::progress::Progress;
use crate::reading::Reading;

/// Time without progress after which a wait is given up.
const STANDSTILL: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

/// A command, and how the user sees it.
pub(super) struct ShapeOrder {
    words: Vec<Vec<u8>>,
    shown: String,
}

impl ShapeOrder {
    pub(super) fn of_line(line: &str) -> Self {
        Self {
            words: words_of(line),
            shown: line.to_owned(),
        }
    }

    pub(super) fn of_prefix(verb: &str, prefix: &[u8], options: Vec<Vec<u8>>) -> Self {
        let shown = options.join(&b' ').escape_ascii().to_string();
        let shown = format!("PREFIX {verb} {} {shown}", quoted(prefix));
        let is_literal = verb == "CREATE" || verb == "SET" && !prefix.is_empty();
        let mut words = vec![b"PREFIX".to_vec(), verb.into(), prefix.to_vec()];
        words.extend(options);
        words.extend(is_literal.then(|| b"LITERAL".to_vec()));
        Self { words, shown }
    }

    /// Appends a word that may be empty or have spaces.
    pub(super) fn with_value(mut self, value: &str) -> Self {
        self.words.push(value.into());
        self.shown = format!("{} {value:?}", self.shown);
        self
    }

    /// Sends it silently, and returns the reply if it is refused.
    pub(super) fn send(&self, client: &mut NodeClient) -> Result<Option<String>, NodeError> {
        let words = Vec::from_iter(self.words.iter().map(Vec::as_slice));
        match patiently(|| client.expect_ok(&self.shown, &words)) {
            Err(NodeError::Refused { reply, .. }) => Ok(Some(reply)),
            outcome => outcome.map(|()| None),
        }
    }

    /// Returns whether the node has accepted it. A refusal is a warning.
    pub(super) fn demand(
        &self,
        client: &mut NodeClient,
        reading: &mut Reading,
    ) -> Result<bool, NodeError> {
        let refusal = self.send(client)?;
        match &refusal {
            Some(reply) => reading.warn(format_args!("left out {}: {reply}", self.shown)),
            None => reading.progress.say(&self.shown),
        }
        Ok(refusal.is_none())
    }

    /// Like [`ShapeOrder::demand`], for what a cluster of another shape does without: a refusal is a note.
    pub(super) fn offer(
        &self,
        client: &mut NodeClient,
        progress: &mut Progress,
    ) -> Result<bool, NodeError> {
        let refusal = self.send(client)?;
        match &refusal {
            Some(reply) => self.leave_out(reply, progress),
            None => progress.say(&self.shown),
        }
        Ok(refusal.is_none())
    }

    pub(super) fn leave_out(&self, reason: impl Display, progress: &mut Progress) {
        progress.say(&format!("note: left out {}: {reason}", self.shown));
    }
}

/// Waits until `remaining` counts none of `what`, for as long as the count falls.
pub(super) fn await_none(
    what: &str,
    progress: &mut Progress,
    mut remaining: impl FnMut(&mut Progress) -> Result<usize, NodeError>,
) -> Result<(), NodeError> {
    let (mut least, mut since) = (usize::MAX, Instant::now());
    while let count @ 1.. = remaining(progress)? {
        if count < least {
            (least, since) = (count, Instant::now());
        } else if since.elapsed() > STANDSTILL {
            progress.say(&format!(
                "note: no longer waiting for {count} {what}; see bailiwick status"
            ));
            break;
        }
        progress.show_text(&format!("waiting for {count} {what}"));
        wait::pause(POLL);
    }
    Ok(())
}

/// Returns the reply to a query, or null if it is refused.
pub(super) fn query(client: &mut NodeClient, words: &[&[u8]]) -> Result<Resp2Frame, NodeError> {
    let reply = patiently(|| match client.call(words)? {
        Resp2Frame::Error(reply) => Err(client.refused(&String::from_utf8_lossy(words[0]), reply)),
        reply => Ok(reply),
    });
    match reply {
        Err(NodeError::Refused { .. }) => Ok(Resp2Frame::Null),
        reply => reply,
    }
}

pub(super) fn group_name(image: &Image, id: GroupId) -> Option<String> {
    let (_, record) = image.root().authority.groups().find(|it| it.0 == id)?;
    Some(String::from_utf8_lossy(&record.name).into_owned())
}

pub(super) fn words_of(line: &str) -> Vec<Vec<u8>> {
    line.split_whitespace().map(Vec::from).collect()
}

pub(super) fn items(reply: &Resp2Frame) -> &[Resp2Frame] {
    match reply {
        Resp2Frame::Array(items) => items,
        _ => &[],
    }
}

pub(super) fn field<'a>(reply: &'a Resp2Frame, name: &str) -> Option<&'a Resp2Frame> {
    items(reply)
        .chunks(2)
        .find(|it| text(&it[0]) == Some(name.as_bytes()))?
        .get(1)
}

pub(super) fn text_field<'a>(reply: &'a Resp2Frame, name: &str) -> Option<&'a str> {
    str::from_utf8(text(field(reply, name)?)?).ok()
}

pub(super) fn text(frame: &Resp2Frame) -> Option<&[u8]> {
    match frame {
        Resp2Frame::BulkString(text) | Resp2Frame::SimpleString(text) => Some(text),
        _ => None,
    }
}

//! Node-local information for scripts, which the client's node supplies in advance.
//!
//! INFO, the number of subscribers and the access time of a key differ between nodes, so they must
//! not be read while the log is applied. The client's node is asked first, and its [`Answers`] are
//! logged with the script, so that all replicas see the same:
//!
//! | command | what it does |
//! |---|---|
//! | `_GIVEN answers request..` | runs a script that may use these answers |
//!
//! **Subscriber counts** accompany every script while there are subscribers, since many scripts
//! publish. Everything else is fetched on demand: a script that reaches an unanswered question is
//! aborted and undone, as if it had used a key of another group. The client's node receives the
//! [`Question`] (`NotServed::Asks`), adds the answer, and submits the script again. Within a
//! script, a question therefore always has the same answer.
//!
//! **Ordering.** Later requests must not overtake a retried script, so a script that may ask is
//! submitted alone, without the rest of its pipeline. The node recognizes it by the quoted name of
//! such a command in its text, or by its arguments (`mentions.rs`). Other scripts, and those
//! in transactions, get an error instead of an answer.
//!
//! **Not here**: the answers themselves (`connection/questions.rs`).

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::ScriptInput;
use super::limited::run_wrapped;
use crate::commands::flags::{INTERNAL, LEVEL_6, UNSYNCED, WRITE};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Group, Keys, Outcome, Pages, Returns, WriteContext,
    glob_matches,
};

/// Index of the first argument of the wrapped request.
const REQUEST_AT: u8 = 2;
/// Maximum number of answers for one run of a script.
const MAX_REPLIES: usize = 100;

const MALFORMED: CommandError = CommandError::text("ERR malformed internal command");

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "_given",
    arity: -(REQUEST_AT as i16 + 1),
    flags: WRITE | INTERNAL | LEVEL_6 | UNSYNCED,
    keys: Keys::Inner { at: REQUEST_AT },
    group: Group::Scripting,
    since: "0.1.0",
    summary: "Runs a script that may use what its client's node has said.",
    syntax: "answers command [arg ...]",
    ..DEFAULT.write(Change::Any, Returns::Script, Pages::Inner, run_given)
}];

/// Lowercase names of the commands that scripts may call and only a node can answer.
const ASKED: &[&str] = &[
    "cluster",
    "command",
    "debug",
    "info",
    "lastsave",
    "latency",
    "lolwut",
    "memory",
    "object",
    "pfselftest",
    "pubsub",
    "slowlog",
    "wait",
];

/// Whether a word is such a command.
pub fn is_question(word: &[u8]) -> bool {
    let is = |name: &&str| name.as_bytes().eq_ignore_ascii_case(word);
    (4..=10).contains(&word.len()) && ASKED.iter().any(is)
}

/// A command that a script has called and its client's node has to answer: the version of the
/// protocol, the database, and the words, each after its length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question(Vec<u8>);

impl Question {
    pub(super) fn new<'a>(
        (protocol, database): (Protocol, usize),
        words: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        let mut bytes = vec![match protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }];
        put_varint(&mut bytes, database as u64);
        words.for_each(|word| put_bytes(&mut bytes, word));
        Self(bytes)
    }

    /// Restores a question from the result of [`Question::bytes`], possibly on another node.
    #[must_use]
    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// The encoded question.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Decodes the protocol version, the database and the arguments.
    ///
    /// # Errors
    /// It is none that a script has asked.
    pub fn read(&self) -> Result<(Session, Vec<&[u8]>), DecodeError> {
        let mut reader = Reader::new(&self.0);
        let protocol = match reader.array()? {
            [2] => Protocol::Resp2,
            [3] => Protocol::Resp3,
            _ => return Err(DecodeError::Malformed(0)),
        };
        let database = reader.varint()? as usize;
        let mut words = Vec::new();
        while !reader.is_done() {
            words.push(reader.string()?);
        }
        match words.is_empty() {
            true => Err(DecodeError::Malformed(1)),
            false => Ok(((protocol, database), words)),
        }
    }
}

/// The version of the protocol, and the database.
pub type Session = (Protocol, usize);

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening {
    /// A channel.
    Channel,
    /// Channels that match a pattern.
    Pattern,
    /// A channel of SPUBLISH.
    Shard,
}

/// The answers of a client's node for its scripts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// The node's subscriptions, with their numbers of subscribers.
    listeners: Vec<(Listening, Box<[u8]>, u64)>,
    /// `listeners` omits some subscriptions that match no argument of the request.
    is_part: bool,
    replies: Vec<(Question, Vec<u8>)>,
}

impl Answers {
    /// Creates answers from subscriber counts. The flag says whether subscriptions that match no
    /// argument of the request were omitted.
    #[must_use]
    pub fn of_listeners(listeners: Vec<(Listening, Box<[u8]>, u64)>, is_part: bool) -> Self {
        Self {
            listeners,
            is_part,
            replies: Vec::new(),
        }
    }

    /// Returns a copy with one more answer.
    #[must_use]
    pub fn with_reply(&self, question: Question, reply: Vec<u8>) -> Self {
        let mut answers = self.clone();
        answers.replies.push((question, reply));
        answers
    }

    /// Encodes the answers for the log.
    pub fn put(&self, may_ask: bool, out: &mut Vec<u8>) {
        out.extend([u8::from(may_ask), u8::from(self.is_part)]);
        put_varint(out, self.listeners.len() as u64);
        for (listening, name, count) in &self.listeners {
            out.push(match listening {
                Listening::Channel => 0,
                Listening::Pattern => 1,
                Listening::Shard => 2,
            });
            put_bytes(out, name);
            put_varint(out, *count);
        }
        for (question, reply) in &self.replies {
            put_bytes(out, &question.0);
            put_bytes(out, reply);
        }
    }

    fn take(bytes: &[u8]) -> Result<(Self, bool), DecodeError> {
        let mut reader = Reader::new(bytes);
        let [may_ask, is_part] = reader.array()?;
        let mut answers = Self {
            is_part: is_part == 1,
            ..Self::default()
        };
        for _ in 0..reader.length()? {
            let listening = match reader.array()? {
                [0] => Listening::Channel,
                [1] => Listening::Pattern,
                [2] => Listening::Shard,
                _ => return Err(DecodeError::Malformed(reader.at())),
            };
            let name = reader.string()?.into();
            answers.listeners.push((listening, name, reader.varint()?));
        }
        while !reader.is_done() {
            let question = Question(reader.string()?.to_vec());
            answers.replies.push((question, reader.string()?.to_vec()));
        }
        Ok((answers, may_ask == 1))
    }

    fn reply(&self, question: &Question) -> Option<&[u8]> {
        let mut replies = self.replies.iter();
        let found = replies.find(|(asked, _)| asked == question);
        found.map(|(_, reply)| &reply[..])
    }

    /// Number of clients that receive a message on this channel; `None` if unknown.
    fn received(&self, is_sharded: bool, channel: &[u8], request: Args<'_>) -> Option<u64> {
        let hears = |listening: Listening, name: &[u8]| match listening {
            Listening::Channel => !is_sharded && name == channel,
            Listening::Pattern => !is_sharded && glob_matches(name, channel),
            Listening::Shard => is_sharded && name == channel,
        };
        let listeners = self.listeners.iter();
        let heard = listeners.filter(|(listening, name, _)| hears(*listening, name));
        let is_said = !self.is_part || request.iter().any(|word| word == channel);
        is_said.then(|| heard.map(|(.., count)| count).sum())
    }
}

/// Answers that a script runs with.
#[derive(Clone, Copy, Debug)]
pub struct GivenAnswers<'a> {
    pub answers: &'a Answers,
    /// The script can be retried with more answers.
    pub may_ask: bool,
}

impl<'a> GivenAnswers<'a> {
    /// Whether another question may be asked.
    pub(super) fn may_ask(&self) -> bool {
        self.may_ask && self.answers.replies.len() < MAX_REPLIES
    }

    pub(super) fn reply(&self, question: &Question) -> Option<&'a [u8]> {
        self.answers.reply(question)
    }

    pub(super) fn received(
        &self,
        is_sharded: bool,
        channel: &[u8],
        request: Args<'_>,
    ) -> Option<u64> {
        self.answers.received(is_sharded, channel, request)
    }
}

fn run_given(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (answers, may_ask) = Answers::take(args.arg(1)).map_err(|_| MALFORMED)?;
    let script = ScriptInput {
        answers: Some(GivenAnswers {
            answers: &answers,
            may_ask,
        }),
        ..*ctx.script
    };
    run_wrapped(ctx, &script, args.from(REQUEST_AT.into()), out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::redis::script::mentions::names_question;
    use bailiwick_frame::RequestBuf;

    fn some() -> Answers {
        let listeners = vec![
            (Listening::Channel, b"news".as_slice().into(), 2),
            (Listening::Pattern, b"n*".as_slice().into(), 1),
            (Listening::Shard, b"news".as_slice().into(), 5),
        ];
        let question = Question::new((Protocol::Resp3, 0), [&b"info"[..], b""].into_iter());
        let answers = Answers::of_listeners(listeners, false);
        answers.with_reply(question, b"$1\r\nx\r\n".to_vec())
    }

    #[test]
    fn scripts_that_ask_are_known_by_their_text() {
        for text in ["redis.call('info')", "local c = \"MEMORY\"", "''..'Info'"] {
            assert!(names_question(text.as_bytes()), "{text}");
        }
        for text in ["-- info", "'info: '", "'info\"", "'get'", "'", ""] {
            assert!(!names_question(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn all_that_scripts_may_ask_a_node_is_known() {
        use crate::commands::NodeCommand as C;
        // Of the last ones, scripts may call nothing but HELP.
        let others = [
            "ping",
            "echo",
            "time",
            "select",
            "readonly",
            "readwrite",
            "asking",
            "publish",
            "spublish",
            "group",
            "prefix",
            "route",
        ];
        for command in crate::commands::all() {
            let rows = std::iter::once(command).chain(command.subcommands);
            let is_asked = |row: &&Command| {
                matches!(row.handler, crate::commands::Handler::Node(which) if which != C::Help)
                    && !row.has(crate::commands::Flag::Noscript)
            };
            if rows.clone().any(|row| is_asked(&row)) && !others.contains(&command.name) {
                assert!(is_question(command.name.as_bytes()), "{}", command.name);
            }
        }
    }

    #[test]
    fn answers_survive_the_log() {
        let (answers, mut bytes) = (some(), Vec::new());
        answers.put(true, &mut bytes);
        assert_eq!(Answers::take(&bytes), Ok((answers, true)));
        let mut none = Vec::new();
        Answers::default().put(false, &mut none);
        assert_eq!(none, [0, 0, 0], "the form that most have is short");
        assert!(Answers::take(&[1]).is_err());
        assert!(Answers::take(&[1, 0, 1, 9]).is_err());
    }

    #[test]
    fn a_question_says_what_was_called() {
        let words = vec![&b"memory"[..], b"stats"];
        let question = Question::new((Protocol::Resp2, 3), words.iter().copied());
        let read = Question::of_bytes(question.bytes());
        let expected = ((Protocol::Resp2, 3), words);
        assert_eq!(read.read().expect("a question"), expected);
        for bytes in [&b""[..], b"\x02", b"\x02\0", b"\x07\0\x01a", b"\x02\0\x05a"] {
            assert!(Question::of_bytes(bytes).read().is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn receivers_are_those_of_channels_and_of_patterns() {
        let mut answers = some();
        let request = RequestBuf::of([&b"EVAL"[..], b"", b"0", b"nobody"]);
        let received = |answers: &Answers, is_sharded, channel: &str| {
            answers.received(is_sharded, channel.as_bytes(), request.get(0))
        };
        assert_eq!(received(&answers, false, "news"), Some(3));
        assert_eq!(received(&answers, true, "news"), Some(5));
        assert_eq!(received(&answers, false, "other"), Some(0));
        answers.is_part = true;
        assert_eq!(received(&answers, false, "other"), None);
        assert_eq!(received(&answers, false, "nobody"), Some(1));
    }
}

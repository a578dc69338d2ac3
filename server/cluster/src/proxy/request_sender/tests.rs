//! Tests the request sender against members that are up, down, slow, or not responsible.

use std::sync::Arc;

use bailiwick_frame::{ArgRange, Args};
use bailiwick_group::proposal::{Item, Mailbox};
use bailiwick_state_machine::commands;
use bailiwick_state_machine::state::{PROXIED, ProxiedReply};

use super::*;

const GROUP: GroupId = GroupId(4);
const MS: u64 = 1_000_000;

/// A group of three members: the one that claims to lead, and since when that is known.
#[derive(Default)]
struct Three {
    claim: Option<(NodeId, u64)>,
}

impl Groups for Three {
    fn members(&self, group: GroupId) -> Vec<NodeId> {
        assert_eq!(group, GROUP);
        vec![NodeId(1), NodeId(2), NodeId(3)]
    }

    fn leader(&self, _: GroupId) -> Option<(NodeId, u64)> {
        self.claim
    }

    fn describe(&self, _: GroupId, key: Option<&[u8]>) -> String {
        format!("Group 'eu' of '{}'", key.unwrap_or_default().escape_ascii())
    }
}

fn request_sender() -> RequestSender {
    request_sender_of(1)
}

fn request_sender_of(incarnation: u64) -> RequestSender {
    let origin = Origin {
        node: 9 | PROXIED,
        incarnation,
    };
    let timeouts = Timeouts {
        request_ns: 5_000 * MS,
        resend_ns: 400 * MS,
    };
    RequestSender::new(origin, timeouts)
}

fn proposal(words: &[&str]) -> Box<Proposal> {
    let mut bytes = Vec::new();
    let ranges: Vec<ArgRange> = words
        .iter()
        .map(|word| {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(word.as_bytes());
            let end = bytes.len() as u32;
            ArgRange { start, end }
        })
        .collect();
    let args = Args::new(&bytes, &ranges);
    let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
    proposal.request.target = GROUP.into();
    proposal.request.set_request(args);
    proposal.request.items.push(Item::Command {
        request: 0,
        database: 0,
        command: commands::lookup(args).unwrap(),
    });
    proposal
}

fn step(request_sender: &mut RequestSender, now: u64) -> Vec<(NodeId, ProxyMessage)> {
    step_among(request_sender, &Three::default(), now)
}

fn step_among(
    request_sender: &mut RequestSender,
    three: &impl Groups,
    now: u64,
) -> Vec<(NodeId, ProxyMessage)> {
    request_sender.advance(three, now);
    request_sender.take_messages()
}

fn request_batch_of(message: &ProxyMessage) -> RequestBatch {
    match message {
        ProxyMessage::Read { group, id, .. } => RequestBatch {
            group: *group,
            reads: true,
            id: *id,
        },
        ProxyMessage::Write { group, body } => RequestBatch {
            group: *group,
            reads: false,
            id: bailiwick_state_machine::state::decode_proposal_head(body)
                .unwrap()
                .sequence,
        },
        _ => panic!("{message:?} asks for nothing"),
    }
}

fn done(request_batch: RequestBatch, leader: u64, replies: &[&[u8]]) -> ProxyMessage {
    let mut body = Vec::new();
    for reply in replies {
        ProxiedReply::of_reply(reply).put(&mut body);
    }
    ProxyMessage::Done {
        request_batch,
        leader: Some(NodeId(leader)),
        applied: None,
        body: body.into(),
    }
}

#[test]
fn requests_of_a_kind_travel_together_and_get_their_own_replies() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(2));
    request_sender.submit(
        [
            proposal(&["GET", "a"]),
            proposal(&["SET", "b", "1"]),
            proposal(&["GET", "c"]),
        ],
        0,
    );
    let sent = step(&mut request_sender, 0);
    assert_eq!(sent.len(), 2, "one of reads, one of writes");
    for (to, message) in &sent {
        assert_eq!(*to, NodeId(2), "the only one that can be reached");
        let request_batch = request_batch_of(message);
        let replies: &[&[u8]] = if request_batch.reads {
            &[b"$1\r\nA\r\n", b"-WRONGTYPE no\r\n"]
        } else {
            &[b"+OK\r\n"]
        };
        request_sender.receive(NodeId(2), done(request_batch, 2, replies), 1);
    }
    let answered = request_sender.take_answered();
    let replies: Vec<&[u8]> = answered
        .iter()
        .map(|one| &one.outcome.replies[..])
        .collect();
    assert_eq!(
        replies,
        [&b"$1\r\nA\r\n"[..], b"-WRONGTYPE no\r\n", b"+OK\r\n"]
    );
    assert_eq!(answered[1].outcome.failures.len(), 1);
    assert!(request_sender.is_idle());
}

#[test]
fn who_answers_names_the_leader_and_the_leader_is_asked_next() {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    request_sender.submit([proposal(&["GET", "a"])], 0);
    let sent = step(&mut request_sender, 0);
    request_sender.receive(
        sent[0].0,
        done(request_batch_of(&sent[0].1), 3, &[b"$-1\r\n"]),
        1,
    );
    request_sender.submit([proposal(&["SET", "a", "1"])], 2);
    assert_eq!(step(&mut request_sender, 2)[0].0, NodeId(3));
    assert_eq!(
        request_sender.leader(GROUP, &Three::default()),
        Some(NodeId(3))
    );
}

#[test]
fn who_says_that_it_leads_is_asked_first_until_a_member_says_otherwise() {
    let mut request_sender = request_sender();
    let three = |node, at| Three {
        claim: Some((NodeId(node), at)),
    };
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    let mut now = 100;
    let mut ask = |request_sender: &mut RequestSender, three: &Three| {
        now += MS;
        request_sender.submit([proposal(&["GET", "a"])], now);
        let sent = step_among(request_sender, three, now).remove(0);
        (now, sent.0.0, request_batch_of(&sent.1))
    };
    // No member has been asked yet.
    let gossip = three(2, 50);
    assert_eq!(request_sender.leader(GROUP, &gossip), Some(NodeId(2)));
    let (at, to, request_batch) = ask(&mut request_sender, &gossip);
    assert_eq!(to, 2);
    // It no longer leads, and gossip has not heard of that.
    let leader = Some(NodeId(3));
    request_sender.receive(
        NodeId(2),
        ProxyMessage::Elsewhere {
            request_batch,
            leader,
        },
        at,
    );
    assert_eq!(request_sender.leader(GROUP, &gossip), Some(NodeId(3)));
    let sent = step_among(&mut request_sender, &gossip, at).remove(0);
    assert_eq!(sent.0, NodeId(3));
    request_sender.receive(
        NodeId(3),
        done(request_batch_of(&sent.1), 3, &[b"$-1\r\n"]),
        at,
    );
    // Later news wins, but not a claim of a node that cannot be asked.
    let (at, to, request_batch) = ask(&mut request_sender, &three(1, at + 1));
    assert_eq!(to, 1);
    request_sender.receive(NodeId(1), done(request_batch, 1, &[b"$-1\r\n"]), at);
    request_sender.link_down(NodeId(2));
    let gone = three(2, at + 1);
    assert_eq!(request_sender.leader(GROUP, &gone), Some(NodeId(1)));
    assert_eq!(ask(&mut request_sender, &gone).1, 1);
}

#[test]
fn a_claim_that_turned_out_wrong_is_not_asked_over_and_over() {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    let gossip = Three {
        claim: Some((NodeId(2), 50)),
    };
    request_sender.submit([proposal(&["GET", "a"])], 100);
    let (to, message) = step_among(&mut request_sender, &gossip, 100).remove(0);
    assert_eq!(to, NodeId(2));
    let (request_batch, leader) = (request_batch_of(&message), Some(NodeId(2)));
    request_sender.receive(
        to,
        ProxyMessage::Elsewhere {
            request_batch,
            leader,
        },
        100,
    );
    assert_eq!(request_sender.leader(GROUP, &gossip), None);
    let again = step_among(&mut request_sender, &gossip, 100 + 10 * MS).remove(0);
    assert_eq!(again.0, NodeId(2), "the next in turn");
    let (request_batch, leader) = (request_batch_of(&again.1), None);
    request_sender.receive(
        again.0,
        ProxyMessage::Elsewhere {
            request_batch,
            leader,
        },
        100 + 10 * MS,
    );
    let third = step_among(&mut request_sender, &gossip, 100 + 20 * MS).remove(0);
    assert_ne!(third.0, NodeId(2));
}

#[test]
fn a_write_is_repeated_as_it_was_when_its_member_is_lost_and_answered_once() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    request_sender.submit([proposal(&["INCR", "a"])], 0);
    let first = step(&mut request_sender, 0).remove(0);
    request_sender.link_down(NodeId(1));
    request_sender.link_up(NodeId(3));
    let second = step(&mut request_sender, MS).remove(0);
    assert_eq!((first.0, second.0), (NodeId(1), NodeId(3)));
    assert_eq!(first.1, second.1, "the same sequence, the same bytes");
    let answer = done(request_batch_of(&second.1), 3, &[b":1\r\n"]);
    request_sender.receive(NodeId(3), answer.clone(), 2 * MS);
    request_sender.receive(NodeId(1), answer, 3 * MS);
    assert_eq!(request_sender.take_answered().len(), 1);
}

#[test]
fn silence_makes_the_request_sender_ask_others() {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    request_sender.submit([proposal(&["GET", "a"])], 0);
    let mut asked = BTreeSet::new();
    for ms in 0..4_900 {
        asked.extend(
            step(&mut request_sender, ms * MS)
                .into_iter()
                .map(|(to, _)| to),
        );
    }
    assert!(asked.len() > 1, "only {asked:?} were asked");
}

#[test]
fn however_often_members_send_it_elsewhere_an_answer_is_not_waited_for_any_longer() {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    request_sender.submit([proposal(&["SET", "a", "x"])], 0);
    let mut now = 0;
    // An election: there is no leader.
    for _ in 0..40 {
        let sent = step(&mut request_sender, now);
        for (to, message) in sent {
            let request_batch = request_batch_of(&message);
            let leader = None;
            request_sender.receive(
                to,
                ProxyMessage::Elsewhere {
                    request_batch,
                    leader,
                },
                now,
            );
        }
        now += 10 * MS;
    }
    assert_eq!(step(&mut request_sender, now).len(), 1);
    // That one gets lost, and is sent again as if it were the first.
    assert!(step(&mut request_sender, now + 399 * MS).is_empty());
    assert_eq!(step(&mut request_sender, now + 401 * MS).len(), 1);
}

#[test]
fn a_group_that_cannot_be_reached_is_named_and_nothing_is_in_doubt() {
    let mut request_sender = request_sender();
    request_sender.submit(
        [proposal(&["SET", "eu:1", "x"]), proposal(&["GET", "eu:2"])],
        0,
    );
    assert!(step(&mut request_sender, 0).is_empty());
    step(&mut request_sender, 4_900 * MS);
    assert!(
        request_sender.take_answered().is_empty(),
        "a link may be about to come up"
    );
    step(&mut request_sender, 5_100 * MS);
    let answered = request_sender.take_answered();
    assert_eq!(answered.len(), 2);
    for proposal in answered.iter() {
        let reply = String::from_utf8_lossy(&proposal.outcome.replies);
        assert!(
            reply.starts_with("-CLUSTERDOWN Group 'eu' of 'eu:"),
            "{reply}"
        );
    }
}

#[test]
fn a_write_that_every_member_sent_elsewhere_was_not_done() {
    for is_one_lost in [false, true] {
        let mut request_sender = request_sender();
        request_sender.link_up(NodeId(1));
        request_sender.submit([proposal(&["SET", "a", "x"])], 0);
        for ms in 0..=5_000 {
            for (to, message) in step(&mut request_sender, ms * MS) {
                let request_batch = request_batch_of(&message);
                let leader = None;
                if !is_one_lost || ms > 0 {
                    request_sender.receive(
                        to,
                        ProxyMessage::Elsewhere {
                            request_batch,
                            leader,
                        },
                        ms * MS,
                    );
                }
            }
        }
        let reply = request_sender.take_answered().remove(0).outcome.replies;
        let code: &[u8] = if is_one_lost {
            b"-UNCERTAIN "
        } else {
            b"-CLUSTERDOWN "
        };
        assert!(reply.starts_with(code), "{}", reply.escape_ascii());
    }
}

#[test]
fn a_group_that_can_be_reached_again_is_asked_again() {
    let mut request_sender = request_sender();
    let write = || proposal(&["SET", "a", "1"]);
    request_sender.link_up(NodeId(1));
    request_sender.submit([write()], 0);
    let sent = step(&mut request_sender, 0).remove(0);
    request_sender.receive(
        NodeId(1),
        done(request_batch_of(&sent.1), 1, &[b"+OK\r\n"]),
        0,
    );
    request_sender.link_down(NodeId(1));
    assert_eq!(request_sender.take_answered().drain(..).len(), 1);
    for now in [10 * MS, 4_000 * MS] {
        request_sender.submit([write()], now);
        assert!(step(&mut request_sender, now).is_empty());
    }
    assert!(request_sender.take_answered().is_empty());
    request_sender.link_up(NodeId(1));
    assert_eq!(step(&mut request_sender, 4_001 * MS).len(), 2);
    assert!(request_sender.take_answered().is_empty());
}

#[test]
fn a_write_that_may_have_been_done_is_in_doubt_when_time_is_up() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    request_sender.submit([proposal(&["SET", "a", "x"])], 0);
    assert_eq!(step(&mut request_sender, 0).len(), 1);
    request_sender.link_down(NodeId(1));
    step(&mut request_sender, 2_000 * MS);
    assert!(request_sender.take_answered().is_empty());
    step(&mut request_sender, 5_000 * MS);
    let reply = request_sender.take_answered().remove(0).outcome.replies;
    assert!(
        reply.starts_with(b"-UNCERTAIN "),
        "{}",
        reply.escape_ascii()
    );
}

#[test]
fn an_answer_that_makes_no_sense_gives_no_wrong_reply() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    let one: &[u8] = b"$1\r\nA\r\n";
    for (word, replies) in [("GET", 0), ("GET", 3), ("INCR", 1), ("INCR", 3)] {
        request_sender.submit([proposal(&[word, "a"]), proposal(&[word, "b"])], 0);
        let sent = step(&mut request_sender, 0);
        let answer = done(request_batch_of(&sent[0].1), 1, &vec![one; replies]);
        request_sender.receive(NodeId(1), answer, 1);
        let answered = std::mem::take(request_sender.take_answered());
        assert_eq!(answered.len(), 2, "{replies} answers to two of {word}");
        for proposal in answered {
            assert!(proposal.outcome.replies.starts_with(b"-UNCERTAIN "));
        }
    }
}

/// Several requests of one client.
fn pipeline(requests: &[&[&str]]) -> Box<Proposal> {
    let mut all = proposal(requests[0]);
    for words in &requests[1..] {
        let one = proposal(words);
        let args = one.request.args(0);
        all.request
            .requests
            .push(&mut all.request.buffer, args.iter());
        let Item::Command { command, .. } = one.request.items[0] else {
            unreachable!("it was made of a command");
        };
        all.request.items.push(Item::Command {
            request: all.request.items.len(),
            database: 0,
            command,
        });
    }
    all
}

fn words_of(message: &ProxyMessage) -> String {
    let ProxyMessage::Read { body, .. } = message else {
        panic!("{message:?} reads nothing");
    };
    let sections = bailiwick_group::group::proxy_message::Section::all(body).unwrap();
    let words = sections
        .iter()
        .flat_map(|section| section.resp.split(|byte| *byte == b'\n'));
    let keys = words.filter(|word| word.len() == 2 && word[0].is_ascii_lowercase());
    keys.map(|key| key[0] as char).collect()
}

#[test]
fn what_a_long_answer_leaves_out_is_asked_for_again_and_each_request_is_answered_once() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    let first = pipeline(&[&["GET", "a"], &["GET", "b"], &["GET", "c"]]);
    request_sender.submit([first, proposal(&["GET", "d"])], 0);
    let mut asked = Vec::new();
    for replies in [1, 2, 1] {
        // Later requests wait behind.
        let (to, message) = step(&mut request_sender, 0).remove(0);
        asked.push(words_of(&message));
        let texts: Vec<String> = words_of(&message)
            .chars()
            .map(|key| format!("$1\r\n{key}\r\n"))
            .collect();
        let texts: Vec<&[u8]> = texts[..replies].iter().map(String::as_bytes).collect();
        request_sender.receive(to, done(request_batch_of(&message), 1, &texts), 1);
    }
    assert_eq!(asked, ["abcd", "bcd", "d"]);
    let answered = request_sender.take_answered();
    let replies: Vec<_> = answered
        .iter()
        .map(|one| one.outcome.replies.escape_ascii().to_string())
        .collect();
    assert_eq!(
        replies,
        [r"$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n", r"$1\r\nd\r\n"]
    );
    assert!(request_sender.is_idle());
}

#[test]
fn what_a_long_answer_leaves_out_fails_alone_and_in_its_own_time() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    request_sender.submit([pipeline(&[&["GET", "a"], &["GET", "b"]])], 0);
    let (to, message) = step(&mut request_sender, 0).remove(0);
    let answer = done(request_batch_of(&message), 1, &[b"$1\r\nA\r\n"]);
    request_sender.receive(to, answer, 4_000 * MS);
    request_sender.link_down(NodeId(1));
    step(&mut request_sender, 5_000 * MS);
    let reply = request_sender.take_answered().remove(0).outcome.replies;
    let reply = String::from_utf8(reply).unwrap();
    assert!(reply.starts_with("$1\r\nA\r\n-CLUSTERDOWN "), "{reply}");
    assert_eq!(reply.lines().count(), 3, "{reply}");
}

#[test]
fn the_floor_follows_what_is_open() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    let mut floors = Vec::new();
    // The numbers of its first incarnation begin after this.
    let first = 1 << 20;
    for _ in 0..3 {
        request_sender.submit([proposal(&["INCR", "a"])], 0);
        let (_, message) = step(&mut request_sender, 0).remove(0);
        let ProxyMessage::Write { body, .. } = &message else {
            panic!("{message:?} is no write");
        };
        floors.push(
            bailiwick_state_machine::state::decode_proposal_head(body)
                .unwrap()
                .floor,
        );
        if floors.len() == 2 {
            let mut request_batch = request_batch_of(&message);
            request_batch.id = first + 1;
            request_sender.receive(NodeId(1), done(request_batch, 1, &[b":1\r\n"]), 1);
        }
    }
    assert_eq!(floors, [first, first, first + 1]);
}

/// A group that is asked only for reads, and is then idle for a moment.
#[test]
fn a_late_answer_is_not_taken_for_another_request_batches_answer() {
    let mut request_sender = request_sender();
    (1..=2).for_each(|node| request_sender.link_up(NodeId(node)));
    request_sender.submit([proposal(&["GET", "a"])], 0);
    let first = step(&mut request_sender, 0).remove(0);
    let second = step(&mut request_sender, 500 * MS).remove(0);
    assert_eq!(
        request_batch_of(&first.1),
        request_batch_of(&second.1),
        "it was asked twice"
    );
    let answer = done(request_batch_of(&first.1), 1, &[b"$1\r\nA\r\n"]);
    request_sender.receive(second.0, answer.clone(), 501 * MS);
    request_sender.take_answered().clear();
    assert!(step(&mut request_sender, 502 * MS).is_empty() && request_sender.is_idle());
    request_sender.submit([proposal(&["GET", "b"])], 503 * MS);
    let other = step(&mut request_sender, 503 * MS).remove(0);
    request_sender.receive(first.0, answer, 504 * MS);
    assert!(request_sender.take_answered().is_empty());
    assert_ne!(request_batch_of(&other.1), request_batch_of(&first.1));
}

#[test]
fn an_answer_to_an_earlier_incarnation_is_not_taken_for_one_to_this() {
    for words in [&["GET", "a"][..], &["SET", "a", "1"]] {
        let request_batches = [1, 2].map(|incarnation| {
            let mut request_sender = request_sender_of(incarnation);
            request_sender.link_up(NodeId(1));
            request_sender.submit([proposal(words)], 0);
            request_batch_of(&step(&mut request_sender, 0)[0].1)
        });
        assert_ne!(request_batches[0], request_batches[1]);
    }
}

#[test]
fn a_refusal_of_what_was_sent_twice_leaves_the_write_in_doubt() {
    for (wait_ms, error) in [(0, &b"-MISCONF"[..]), (500, &b"-UNCERTAIN"[..])] {
        let mut request_sender = request_sender();
        (1..=2).for_each(|node| request_sender.link_up(NodeId(node)));
        request_sender.submit([proposal(&["SET", "a", "1"])], 0);
        let (to, message) = step(&mut request_sender, 0).remove(0);
        step(&mut request_sender, wait_ms * MS);
        let refused = ProxyMessage::Refused {
            request_batch: request_batch_of(&message),
            reason: "MISCONF full".to_owned(),
        };
        request_sender.receive(to, refused, wait_ms * MS);
        assert!(
            request_sender.take_answered()[0]
                .outcome
                .replies
                .starts_with(error)
        );
    }
}

#[test]
fn a_busy_group_is_believed_when_it_has_refused_every_copy() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(1));
    request_sender.submit([proposal(&["SET", "a", "1"])], 0);
    let first = step(&mut request_sender, 0).remove(0);
    let second = step(&mut request_sender, 500 * MS).remove(0);
    assert_eq!(request_batch_of(&first.1), request_batch_of(&second.1));
    for (to, message, is_known) in [(first.0, &first.1, false), (second.0, &second.1, true)] {
        let refused = ProxyMessage::Refused {
            request_batch: request_batch_of(message),
            reason: "BUSY for the moment".to_owned(),
        };
        request_sender.receive(to, refused, 501 * MS);
        let answered = std::mem::take(request_sender.take_answered());
        assert_eq!(answered.len(), usize::from(is_known));
        assert!(
            answered
                .iter()
                .all(|it| it.outcome.replies.starts_with(b"-BUSY for"))
        );
    }
    assert!(request_sender.is_idle());
}

#[test]
fn a_leader_that_the_directory_does_not_know_as_a_member_yet_is_asked() {
    let mut request_sender = request_sender();
    let newcomer = NodeId(4);
    request_sender.link_up(newcomer);
    request_sender.submit([proposal(&["GET", "k"])], 0);
    assert!(step(&mut request_sender, 0).is_empty());
    let three = Three {
        claim: Some((newcomer, MS)),
    };
    let sent = step_among(&mut request_sender, &three, MS);
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].0, newcomer);
    // It may refuse while it takes over, and is still the only node to ask.
    let refusal = ProxyMessage::Elsewhere {
        request_batch: request_batch_of(&sent[0].1),
        leader: None,
    };
    request_sender.receive(newcomer, refusal, 2 * MS);
    let again = step_among(&mut request_sender, &three, 100 * MS);
    assert_eq!(again[0].0, newcomer);
}

/// A sender whose links to these members were lost at time 0.
fn request_sender_without(lost: &[u64]) -> RequestSender {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    for node in lost {
        request_sender.link_down(NodeId(*node));
    }
    step(&mut request_sender, 0);
    request_sender
}

/// Submits a write, and returns the messages that it causes and the number of failed requests.
fn write_at(request_sender: &mut RequestSender, now: u64) -> (Vec<(NodeId, ProxyMessage)>, usize) {
    request_sender.submit([proposal(&["SET", "a", "1"])], now);
    let sent = step(request_sender, now);
    (sent, take_failed(request_sender))
}

fn take_failed(request_sender: &mut RequestSender) -> usize {
    let answered = std::mem::take(request_sender.take_answered());
    assert!(
        answered
            .iter()
            .all(|it| it.outcome.replies.starts_with(b"-CLUSTERDOWN"))
    );
    answered.len()
}

#[test]
fn requests_fail_at_once_from_a_whole_timeout_without_links_until_one_is_back() {
    let mut request_sender = request_sender_without(&[1, 2, 3]);
    assert_eq!(write_at(&mut request_sender, 4_999 * MS).1, 0);
    assert_eq!(write_at(&mut request_sender, 5_000 * MS).1, 2);
    (1..=2).for_each(|node| request_sender.link_up(NodeId(node)));
    let (sent, failed) = write_at(&mut request_sender, 5_001 * MS);
    assert_eq!((sent.len(), failed), (1, 0));
}

#[test]
fn the_last_member_of_a_lost_group_is_asked_once() {
    let mut request_sender = request_sender_without(&[1, 2]);
    let (sent, failed) = write_at(&mut request_sender, 5_000 * MS);
    assert_eq!((sent.len(), failed), (1, 0));
    let elsewhere = ProxyMessage::Elsewhere {
        request_batch: request_batch_of(&sent[0].1),
        leader: None,
    };
    request_sender.receive(NodeId(3), elsewhere, 5_001 * MS);
    step(&mut request_sender, 5_001 * MS);
    assert_eq!(take_failed(&mut request_sender), 1);
}

#[test]
fn links_that_rest_are_no_outage_until_they_have_been_needed_for_a_timeout() {
    let mut request_sender = request_sender_without(&[1, 2, 3]);
    request_sender.set_link_idle(Some(10_000 * MS));
    assert_eq!(write_at(&mut request_sender, 60_000 * MS).1, 0);
    assert_eq!(write_at(&mut request_sender, 65_000 * MS).1, 2);
    assert_eq!(write_at(&mut request_sender, 80_000 * MS).1, 0);
}

#[test]
fn a_command_that_earlier_builds_lack_travels_alone() {
    let mut request_sender = request_sender_without(&[]);
    let mut recent = proposal(&["GET", "b"]);
    let words = bailiwick_frame::RequestBuf::of([&b"_ISMEMBER"[..], b"1"]);
    recent.request.items[0] = Item::Command {
        request: 0,
        database: 0,
        command: commands::lookup_logged(words.get(0)).unwrap(),
    };
    request_sender.submit(
        [proposal(&["GET", "a"]), recent, proposal(&["GET", "c"])],
        0,
    );
    assert_eq!(step(&mut request_sender, 0).len(), 3);
}

#[test]
fn a_group_that_is_served_here_gets_back_only_what_was_never_sent() {
    let mut request_sender = request_sender();
    request_sender.submit([proposal(&["GET", "a"]), proposal(&["SET", "a", "1"])], 0);
    assert!(step(&mut request_sender, 0).is_empty());
    assert!(request_sender.take_back(|_| false).is_empty());
    assert_eq!(request_sender.take_back(|_| true).len(), 2);
    assert!(request_sender.is_idle());

    request_sender.link_up(NodeId(1));
    request_sender.submit([proposal(&["SET", "a", "2"])], 0);
    assert_eq!(step(&mut request_sender, 0).len(), 1);
    assert!(request_sender.take_back(|_| true).is_empty());
}

#[test]
fn a_new_leader_ends_the_backoff_of_a_write() {
    let mut request_sender = request_sender();
    (1..=3).for_each(|node| request_sender.link_up(NodeId(node)));
    request_sender.submit([proposal(&["SET", "k", "v"])], 0);
    let mut recipients = |leader, now_ms| {
        let claim = Some((NodeId(leader), 1));
        let sent = step_among(&mut request_sender, &Three { claim }, now_ms * MS);
        Vec::from_iter(sent.iter().map(|(to, _)| to.0))
    };
    // The leader hangs, so what a follower relays to it is lost as well.
    // Each wait includes a fraction of a millisecond for replicating the request's bytes.
    for (now_ms, to) in [(0, 1), (401, 1), (1202, 2), (2803, 1)] {
        assert_eq!(recipients(1, now_ms), [to]);
    }
    assert!(recipients(1, 3203).is_empty());
    assert_eq!(recipients(3, 3204), [3]);
    assert!(recipients(3, 4000).is_empty());
}

#[test]
fn requests_for_keys_of_a_dropped_group_are_routed_again() {
    struct DroppedGroup;

    impl Groups for DroppedGroup {
        fn members(&self, _: GroupId) -> Vec<NodeId> {
            Vec::new()
        }

        fn leader(&self, _: GroupId) -> Option<(NodeId, u64)> {
            None
        }

        fn describe(&self, _: GroupId, _: Option<&[u8]>) -> String {
            String::new()
        }

        fn is_dropped(&self, _: GroupId) -> bool {
            true
        }
    }

    let mut request_sender = request_sender();
    request_sender.submit(
        [proposal(&["SET", "eu:1", "x"]), proposal(&["GET", "eu:2"])],
        0,
    );
    assert!(step_among(&mut request_sender, &DroppedGroup, 0).is_empty());
    let answered = request_sender.take_answered();
    assert_eq!(answered.len(), 2);
    assert!(answered.iter().all(|it| it.outcome.unserved.len() == 1));
}

#[test]
fn only_writes_that_a_follower_answers_are_counted() {
    let mut request_sender = request_sender();
    request_sender.link_up(NodeId(2));
    let (write, read) = (&["SET", "a", "1"][..], &["GET", "a"][..]);
    for (words, leader, count) in [(write, 2, 0), (read, 1, 0), (write, 1, 1), (write, 2, 1)] {
        request_sender.submit([proposal(words)], 0);
        let request_batch = request_batch_of(&step(&mut request_sender, 0)[0].1);
        request_sender.receive(NodeId(2), done(request_batch, leader, &[b"+OK\r\n"]), 0);
        let counted = request_sender.follower_answers.get(&GROUP);
        assert_eq!(counted.copied().unwrap_or(0), count, "{words:?}");
    }
}

//! Tests the proxy handler with more replies than fit into an answer.

use bailiwick_frame::{Protocol, put_request};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::decode_replies;

use super::*;

const REQUEST_BATCH: RequestBatch = RequestBatch {
    group: GroupId(3),
    reads: true,
    id: 7,
};

/// A section with `count` copies of the same request.
fn section(count: usize, words: &[&[u8]]) -> Vec<u8> {
    let mut resp = Vec::new();
    (0..count).for_each(|_| put_request(&mut resp, words.iter().copied()));
    let section = Section {
        protocol: Protocol::Resp2,
        is_tracked: false,
        database: 0,
        count,
        resp: resp.into(),
    };
    let mut body = Vec::new();
    section.put(&mut body);
    body
}

/// Answers each request of a proposal with a string of this many bytes.
fn answer(proposal: &mut Proposal, bytes: usize) {
    for _ in 0..proposal.request.items.len() {
        Encoder::new(&mut proposal.outcome.replies, Protocol::Resp2).bulk(&vec![b'v'; bytes]);
        proposal.outcome.ends.push(proposal.outcome.replies.len());
    }
}

#[test]
fn an_answer_that_is_long_enough_leaves_the_later_requests_out() {
    let third = ANSWER_TARGET_BYTES / 3 + 1;
    for (bytes, expected) in [(3, 8), (third, 2)] {
        let get: [&[u8]; 2] = [b"GET", b"k"];
        let body = [section(2, &get), section(6, &get)].concat();
        let mut proposals = unpack(&body.into()).unwrap();
        let mut proxy_handler = ProxyHandler::default();
        proxy_handler.defer(
            (NodeId(2), REQUEST_BATCH),
            &mut proposals,
            &Arc::default(),
            ReplyLimits::default(),
        );
        let mut served = None;
        for proposal in proposals.iter_mut().rev() {
            assert_eq!(served, None, "one section is not answered");
            answer(proposal, bytes);
            served = proxy_handler.note_answered(proposal);
        }
        let served = served.unwrap();
        let outcomes = decode_replies(&served.outcomes).unwrap();
        assert_eq!(outcomes.len(), expected, "replies of {bytes} bytes");
    }
}

#[test]
fn an_answer_ends_with_a_section_that_was_handed_back() {
    let get: [&[u8]; 2] = [b"GET", b"k"];
    let mut proposals = unpack(&[section(3, &get), section(2, &get)].concat().into()).unwrap();
    let (mut proxy_handler, limits) = (ProxyHandler::default(), ReplyLimits::default());
    proxy_handler.defer(
        (NodeId(2), REQUEST_BATCH),
        &mut proposals,
        &Arc::default(),
        limits,
    );
    proposals[0].hand_back(1);
    proposals.iter_mut().for_each(|it| answer(it, 1));
    assert_eq!(proxy_handler.note_answered(&mut proposals[0]), None);
    let served = proxy_handler.note_answered(&mut proposals[1]).unwrap();
    assert_eq!(decode_replies(&served.outcomes).unwrap().len(), 1);
}

#[test]
fn a_request_of_more_words_than_a_client_may_send_by_default_is_understood() {
    let mut words: Vec<&[u8]> = vec![b"k"; Limits::default().max_args + 1];
    words[0] = b"MGET";
    let proposals = unpack(&section(1, &words).into()).unwrap();
    assert_eq!(proposals[0].request.items.len(), 1);
}

#[test]
fn a_request_batch_that_waits_is_known_until_it_is_answered() {
    let mut proposals = unpack(&section(1, &[b"GET", b"k"]).into()).unwrap();
    let mut proxy_handler = ProxyHandler::default();
    proxy_handler.defer(
        (NodeId(2), REQUEST_BATCH),
        &mut proposals,
        &Arc::default(),
        ReplyLimits::default(),
    );
    assert!(proxy_handler.serves(NodeId(2), REQUEST_BATCH));
    assert!(!proxy_handler.serves(NodeId(1), REQUEST_BATCH));
    answer(&mut proposals[0], 1);
    assert!(proxy_handler.note_answered(&mut proposals[0]).is_some());
    assert!(!proxy_handler.serves(NodeId(2), REQUEST_BATCH));
}

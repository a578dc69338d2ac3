//! What was divided is whole again.

use bailiwick_frame::Protocol;
use proptest::prelude::*;

use super::*;

fn piece(keys: &[usize], reply: &[u8]) -> PartReply {
    PartReply {
        keys: keys.to_vec(),
        reply: reply.to_vec(),
    }
}

fn merged(how: FanOut, keys: usize, pieces: &[PartReply]) -> Result<String, String> {
    let mut out = Vec::new();
    let done = merge(
        how,
        keys,
        pieces,
        &mut Encoder::new(&mut out, Protocol::Resp2),
    );
    done.map_err(|error| error.to_string())?;
    Ok(out.escape_ascii().to_string())
}

#[test]
fn keys_go_to_their_groups_in_the_order_of_the_request() {
    let groups = [7, 2, 7, 2, 9].map(GroupId);
    let parts = divide(1..6, |key| groups[key - 1].into());
    let shown: Vec<_> = parts
        .iter()
        .map(|part| (part.target.group().unwrap().0, &part.keys[..]))
        .collect();
    assert_eq!(shown, [(2, &[2, 4][..]), (7, &[1, 3]), (9, &[5])]);
}

#[test]
fn sums_are_added_up_and_lists_take_their_places() {
    let sums = [piece(&[1, 3], b":2\r\n"), piece(&[2], b":-1\r\n")];
    assert_eq!(merged(FanOut::Sum, 3, &sums), Ok(":1\\r\\n".to_owned()));
    let lists = [
        piece(&[1, 4], b"*2\r\n$1\r\na\r\n$-1\r\n"),
        piece(&[3, 2], b"*2\r\n$2\r\n\r\n\r\n_\r\n"),
    ];
    let expected = "*4\\r\\n$1\\r\\na\\r\\n_\\r\\n$2\\r\\n\\r\\n\\r\\n$-1\\r\\n";
    assert_eq!(merged(FanOut::Each, 4, &lists), Ok(expected.to_owned()));
}

#[test]
fn the_error_of_the_first_key_is_the_reply() {
    let pieces = [
        piece(&[2], b"-CLUSTERDOWN us\r\n"),
        piece(&[3], b":1\r\n"),
        piece(&[1], b"-OOM eu\r\n"),
    ];
    assert_eq!(merged(FanOut::Sum, 3, &pieces), Err("OOM eu".to_owned()));
}

#[test]
fn a_list_that_lacks_something_is_no_reply() {
    let unexpected = Err(UNEXPECTED_REPLY.to_string());
    for reply in [
        &b"*1\r\n$1\r\na\r\n"[..],
        b"*3\r\n$1\r\na\r\n_\r\n_\r\n",
        b"*2\r\n$1\r\na\r\n",
        b"*2\r\n$9\r\na\r\n_\r\n",
        b"*2\r\n_\r\n_\r\nx",
        b":2\r\n",
        b"",
    ] {
        assert_eq!(
            merged(FanOut::Each, 2, &[piece(&[1, 2], reply)]),
            unexpected
        );
    }
    let twice = [piece(&[1], b"*1\r\n_\r\n"), piece(&[1], b"*1\r\n_\r\n")];
    assert_eq!(merged(FanOut::Each, 2, &twice), unexpected);
    assert_eq!(
        merged(FanOut::Sum, 1, &[piece(&[1], b"+OK\r\n")]),
        unexpected
    );
}

proptest! {
    #[test]
    fn what_was_divided_is_whole_again(
        groups in prop::collection::vec(0_u32..4, 1..20),
        values in prop::collection::vec(prop::option::of(prop::collection::vec(any::<u8>(), 0..6)), 20),
    ) {
        let write = |out: &mut Vec<u8>, keys: &[usize]| {
            let mut out = Encoder::new(out, Protocol::Resp3);
            out.array(keys.len());
            for key in keys {
                match &values[key - 1] {
                    Some(value) => out.bulk(value),
                    None => out.null(),
                }
            }
        };
        let parts = divide(1..=groups.len(), |key| GroupId(groups[key - 1]).into());
        let pieces: Vec<PartReply> = parts.iter().map(|part| {
            let mut reply = Vec::new();
            write(&mut reply, &part.keys);
            piece(&part.keys, &reply)
        }).collect();
        let (mut whole, mut expected) = (Vec::new(), Vec::new());
        let mut out = Encoder::new(&mut whole, Protocol::Resp3);
        prop_assert!(merge(FanOut::Each, groups.len(), &pieces, &mut out).is_ok());
        write(&mut expected, &(1..=groups.len()).collect::<Vec<_>>());
        prop_assert_eq!(whole, expected);
    }
}

//! Frames that the sending thread writes itself.

use super::*;

fn numbered(session: u64, number: u64, bytes: usize) -> (u64, NodeId, Frame) {
    let mut payload = [session.to_le_bytes(), number.to_le_bytes()].concat();
    payload.resize(bytes, 0);
    (session, NodeId(2), frame(Class::Ordered, payload))
}

fn session_and_number(payload: &[u8]) -> (u64, u64) {
    let number = |at: usize| u64::from_le_bytes(payload[at..at + 8].try_into().unwrap());
    (number(0), number(8))
}

#[test]
fn frames_keep_their_order_whichever_thread_writes_them_and_however_full_the_socket_is() {
    const FRAMES: u64 = 3000;
    for (a, b) in [(node(1), node(2)), (plain(1), plain(2))] {
        introduce(&[&a, &b]);
        let session = a.recorder.until_up(2);
        b.recorder.until_up(1);
        let mut random = fastrand::Rng::with_seed(1);
        for number in 0..FRAMES {
            let bytes = [16, 16, 1000, 50_000, 100_000][random.usize(..5)];
            let (_, to, frame) = numbered(session, number, bytes);
            match random.u8(..8) {
                0 => assert!(a.links.send_in(session, to, frame)),
                _ => a.links.send_directly([(session, to, frame)]),
            }
        }
        for number in 0..FRAMES {
            let Event::Received(_, _, payload) = b.recorder.next() else {
                panic!("the session has ended");
            };
            assert_eq!(session_and_number(&payload), (session, number));
        }
        let status = || a.links.status().remove(0);
        wait_for("frames stay queued", || status().queued_frames == 0);
        assert_eq!(status().sent[Class::Ordered as usize].frames, FRAMES);
    }
}

#[test]
fn no_frame_that_is_written_directly_is_lost_in_a_session_or_crosses_a_cut() {
    let (a, b) = (impatient(1), impatient(2));
    introduce(&[&a, &b]);
    for cut in 0..30 {
        let session = a.recorder.until_up(2);
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // It goes on into the next session, as a thread does that has not heard of the cut.
                for number in (0..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                    a.links.send_directly([numbered(session, number, 16)]);
                    std::thread::yield_now();
                }
            });
            let outcome = scope.spawn(|| receive_across_a_cut([&a, &b], cut, session));
            let outcome = outcome.join();
            is_over.store(true, Ordering::SeqCst);
            outcome.unwrap();
        });
    }
}

/// Checks the frames of a session, has one of the nodes cut it, and returns when the next is up.
fn receive_across_a_cut(nodes: [&Node; 2], cut: usize, session: u64) {
    let mut next = 0;
    loop {
        match nodes[1].recorder.next() {
            Event::Received(_, _, payload) => {
                assert_eq!(session_and_number(&payload), (session, next));
                next += 1;
                if next == 200 {
                    let cutter = nodes[cut % 2];
                    cutter.links.cut(NodeId(3 - cutter.id));
                }
            }
            Event::Up(..) if next > 0 => return,
            Event::Up(..) | Event::Down(..) | Event::Refused(..) => {}
        }
    }
}

#[test]
fn a_flush_before_closing_delivers_every_frame() {
    let (a, b) = pair();
    for _ in 0..2000 {
        assert!(
            a.links
                .send(NodeId(2), frame(Class::Ordered, vec![0; 1000]))
        );
    }
    assert!(a.links.flush(PATIENCE));
    assert_eq!(
        b.links.status()[0].received[Class::Ordered as usize].frames,
        2000
    );
    a.links.close();
    assert!(b.links.flush(PATIENCE));
}

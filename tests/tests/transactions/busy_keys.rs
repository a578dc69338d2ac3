//! Transactions on the same keys through all nodes of a region.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::regions::World;
use bailiwick_harness::server::wait_until;

use super::{exec, layout};

/// Ends the clients, also if the test fails.
struct EndsClients<'a>(&'a AtomicBool);

impl Drop for EndsClients<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn nodes_take_turns_and_go_on_without_their_meeting_node() {
    let mut layout = layout();
    layout.regions.truncate(1);
    (layout.nodes_each, layout.root) = (3, vec![1, 2, 3]);
    let mut world = World::start(&layout).unwrap();
    let observer = &mut world.cluster.lines(2);
    observer.await_reply("MSET n 0 eu:n 0", "+OK");
    let is_over = &AtomicBool::new(false);
    let committed: usize = thread::scope(|scope| {
        let ends_clients = EndsClients(is_over);
        let clients = [2, 2, 3, 3].map(|node| {
            let mut client = world.cluster.lines(node);
            scope.spawn(move || {
                let replies =
                    std::iter::repeat_with(|| exec(&mut client, &["INCR n", "INCR eu:n"]));
                let replies = replies.take_while(|_| !is_over.load(Ordering::Relaxed));
                let commits = replies.filter(|it| !it.starts_with('-'));
                commits
                    .inspect(|it| assert_eq!(it.split('|').nth(1), it.split('|').nth(2)))
                    .count()
            })
        });
        let mut await_turns = || {
            let mut turns = || -> u64 {
                observer
                    .info("transactions", "transaction_shared_turns")
                    .parse()
                    .unwrap()
            };
            let before = turns();
            wait_until("turns", || turns() > before + 50).unwrap();
        };
        await_turns();
        world.cluster.kill(1).unwrap();
        await_turns();
        drop(ends_clients);
        clients.into_iter().map(|it| it.join().unwrap()).sum()
    });
    let counts = observer.await_text("MGET n eu:n", "*2|");
    let counts = Vec::from_iter(counts.split('|').filter_map(|it| it.parse::<usize>().ok()));
    assert!(
        counts[0] == counts[1] && counts[0] >= committed,
        "{counts:?} after {committed}"
    );
}

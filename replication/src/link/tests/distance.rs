//! Links over long and narrow paths.

use super::*;

#[test]
fn a_distant_link_comes_up_and_returns_after_a_cut() {
    // Without a secret, the handshake has the most steps.
    let [a, b] = [1, 2].map(|id| {
        let mut config = config(id, 1);
        config.security.secret = None;
        node_with(config)
    });
    let addresses = [(1, a.links.local_address()), (2, b.links.local_address())];
    let relay = Relay::start(&BTreeMap::from(addresses)).unwrap();
    relay.set_both(1, 2, Rule::slow(250, 50));
    a.links.set_peers(vec![peer(2, relay.address(1, 2))]);
    b.links.set_peers(vec![peer(1, relay.address(2, 1))]);
    for _ in 0..2 {
        a.recorder.until_up(2);
        b.recorder.until_up(1);
        a.links.cut(NodeId(2));
    }
}

#[test]
fn a_handshake_ends_with_its_epoch() {
    let (a, _b) = pair();
    let link = a.links.inner.hub.peer(NodeId(2)).unwrap();
    let handshake = link.during_epoch(link.epoch(), async {
        a.links.cut(NodeId(2));
        tokio::time::sleep(PATIENCE).await;
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    assert_eq!(runtime.unwrap().block_on(handshake), None);
}

#[test]
fn the_windows_of_many_groups_neither_cut_the_link_nor_count_as_backlog() {
    let (a, _b, relay) = relayed();
    let window = Bytes::from(vec![0; 16 << 20]);
    relay.set(1, 2, Rule::slow(100, 0));
    for _ in 0..32 {
        assert!(a.links.send(NodeId(2), frame(Class::Bulk, window.clone())));
    }
    assert_eq!(a.links.backlog_bytes(NodeId(2)), 0);
}

/// Passes one connection on to `target`, at 100 KB/s in that direction.
fn narrow_path(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let (near, far) = (
            listener.accept().unwrap().0,
            TcpStream::connect(target).unwrap(),
        );
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &far, &mut &near));
            let mut chunk = [0; 10_000];
            while let Ok(bytes @ 1..) = (&near).read(&mut chunk)
                && (&far).write_all(&chunk[..bytes]).is_ok()
            {
                std::thread::sleep(Duration::from_micros(10 * bytes as u64));
            }
        });
    });
    address
}

#[test]
fn probes_that_wait_behind_data_do_not_cut_the_link() {
    let patient = |id| {
        let mut config = config(id, 1);
        config.limits.dead_after = Duration::from_secs(2);
        config
    };
    let a = node_with(patient(1));
    let b = node_with(LinkConfig {
        peers: vec![peer(1, a.links.local_address())],
        ..patient(2)
    });
    a.links
        .set_peers(vec![peer(2, narrow_path(b.links.local_address()))]);
    a.recorder.until_up(2);
    b.recorder.until_up(1);
    assert!(
        a.links
            .send(NodeId(2), frame(Class::Ordered, vec![0; 500_000]))
    );
    assert!(matches!(b.recorder.next(), Event::Received(..)));
    assert_eq!(a.links.status()[0].cuts.timeout, 0);
}

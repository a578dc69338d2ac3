//! A network between nodes, in which faults can be injected at run time.
//!
//! Owns one listening port for each ordered pair of nodes: connections that node *a* opens to node
//! *b* go through the port (*a*, *b*) to *b*'s real peer port, so each connection of a pair can be
//! disturbed separately. A link's outgoing connection carries data in one direction and only
//! probes' answers in the other, so holding the port (*a*, *b*) keeps *a*'s messages from *b* while
//! *b*'s still reach *a*.
//!
//! A [`Rule`] can *cut*, *hold*, *delay* and *narrow*. Cut connections are reset and new ones refused, as by
//! a host whose process is gone. Held bytes wait while the sockets stay open, like packets that a
//! network loses and TCP repeats until the network is back. A delay makes each byte late, in order.
//! The bandwidth of a narrow line is shared by all connections between two nodes, in each direction.
//! A *lost* packet delays the bytes behind it until TCP would have repeated it.
//! A connection that is opened while something is held reaches the other side only if its opener
//! still exists when nothing is held any more, since a real one would not have been established.
//! Apart from rules, the relay can damage bytes, as a faulty network card does, or repeat them.
//!
//! A single thread does all of it. Failures: a target that does not listen resets the connection.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::bandwidth::Line;
use crate::tap::Tap;

/// Maximum number of chunks on their way in one direction; more make the sender wait.
const QUEUE_CHUNKS: usize = 256;

/// Size of one chunk in bytes.
const CHUNK_BYTES: usize = 32 * 1024;

/// The same on a narrow line, where the chunks of other connections wait for it.
const NARROW_CHUNK_BYTES: usize = 8 * 1024;

/// Time for which a connection may occupy a narrow line in advance, like the queue of a router.
const LINE_QUEUE: Duration = Duration::from_millis(20);

/// The bytes in a packet, and the time after a round trip at which Linux repeats a lost one.
const PACKET_BYTES: usize = 1448;
const RETRANSMISSION_MS: u64 = 200;

/// The priority of the relay's thread: about nine times the share of another.
const NICENESS: i32 = -10;

/// The treatment of bytes in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// True if no bytes get through, without any error.
    pub held: bool,
    /// Delay of each byte.
    pub delay_ms: u64,
    /// Maximum random addition to the delay; the order is kept.
    pub jitter_ms: u64,
    /// The bandwidth, if it is limited; never 0.
    pub mbits_per_second: Option<u32>,
    /// How many of a thousand packets are lost; less than all.
    pub lost_per_mille: u16,
}

/// The treatment of connections that one node opens to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// True if connections are reset, including new ones.
    pub cut: bool,
    /// Flow from the opener to the other node.
    pub there: Flow,
    /// Flow from the other node to the opener.
    pub back: Flow,
}

impl Rule {
    /// Resets and refuses connections.
    pub const CUT: Self = Self {
        cut: true,
        ..Self::OPEN
    };
    /// Holds all bytes in both directions.
    pub const HELD: Self = Self {
        cut: false,
        there: Flow::HELD,
        back: Flow::HELD,
    };
    /// Passes all bytes at once.
    pub const OPEN: Self = Self {
        cut: false,
        there: Flow::OPEN,
        back: Flow::OPEN,
    };

    /// Passes all bytes with a delay.
    #[must_use]
    pub const fn slow(delay_ms: u64, jitter_ms: u64) -> Self {
        let flow = Flow {
            delay_ms,
            jitter_ms,
            ..Flow::OPEN
        };
        Self {
            cut: false,
            there: flow,
            back: flow,
        }
    }

    /// Also limits the bandwidth in both directions.
    #[must_use]
    pub const fn narrow(mut self, mbits_per_second: u32) -> Self {
        self.there.mbits_per_second = Some(mbits_per_second);
        self.back.mbits_per_second = Some(mbits_per_second);
        self
    }

    /// Also loses packets in both directions.
    #[must_use]
    pub const fn lossy(mut self, lost_per_mille: u16) -> Self {
        self.there.lost_per_mille = lost_per_mille;
        self.back.lost_per_mille = lost_per_mille;
        self
    }

    fn is_held(&self) -> bool {
        self.there.held || self.back.held
    }
}

impl Flow {
    const OPEN: Self = Self {
        held: false,
        delay_ms: 0,
        jitter_ms: 0,
        mbits_per_second: None,
        lost_per_mille: 0,
    };
    const HELD: Self = Self {
        held: true,
        ..Self::OPEN
    };

    /// Draws the time that these bytes take.
    fn draw_delay_ms(&self, bytes: usize) -> u64 {
        let is_lost = || fastrand::u16(..1000) < self.lost_per_mille;
        let mut repeats = u32::from((0..bytes.div_ceil(PACKET_BYTES)).any(|_| is_lost()));
        while repeats > 0 && is_lost() {
            repeats += 1;
        }
        // The timeout doubles with each repetition.
        let waited_ms = (RETRANSMISSION_MS + 2 * self.delay_ms) * (2_u64.pow(repeats) - 1);
        self.delay_ms + fastrand::u64(..=self.jitter_ms) + waited_ms
    }
}

/// A running relay; dropping it resets all its connections.
pub struct Relay {
    links: BTreeMap<(u32, u32), Link>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Link {
    target: SocketAddr,
    address: SocketAddr,
    rule: watch::Sender<Rule>,
    /// Added to the delay of each rule.
    distance_ms: AtomicU64,
    /// The bandwidth under a rule that has none.
    mbits_per_second: OnceLock<u32>,
    tap: Arc<Tap>,
    /// Carries all bytes from the opener to the other node, whoever has opened their connection.
    line: Arc<Line>,
}

impl Relay {
    /// Listens for every ordered pair of these nodes. The nodes need not listen at their addresses
    /// yet.
    ///
    /// # Errors
    /// There is no free port, or no thread can be started.
    pub fn start(nodes: &BTreeMap<u32, SocketAddr>) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut links = BTreeMap::new();
        let mut all_lines = BTreeMap::<(u32, u32), Arc<Line>>::new();
        for from in nodes.keys() {
            for (to, target) in nodes.iter().filter(|(to, _)| *to != from) {
                let (rule, rules) = watch::channel(Rule::OPEN);
                let any_port = (Ipv4Addr::LOCALHOST, 0);
                let listener = runtime.block_on(TcpListener::bind(any_port))?;
                let address = listener.local_addr()?;
                let tap = Arc::<Tap>::default();
                let lines = [(*from, *to), (*to, *from)]
                    .map(|way| all_lines.entry(way).or_default().clone());
                let line = lines[0].clone();
                runtime.spawn(accept(listener, *target, rules, tap.clone(), lines));
                let link = Link {
                    address,
                    rule,
                    tap,
                    line,
                    target: *target,
                    distance_ms: AtomicU64::new(0),
                    mbits_per_second: OnceLock::new(),
                };
                links.insert((*from, *to), link);
            }
        }
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name("relay".to_owned())
            .spawn(move || {
                take_precedence();
                // The relay ends in either case, and so do its tasks.
                let _ = runtime.block_on(stopped);
            })
            .context("cannot start the relay's thread")?;
        Ok(Self {
            links,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// The address at which node `from` reaches node `to`.
    ///
    /// # Panics
    /// If there is no such pair.
    #[must_use]
    pub fn address(&self, from: u32, to: u32) -> SocketAddr {
        self.link(from, to).address
    }

    /// Sets the rule for connections that node `from` opens to node `to`.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn set(&self, from: u32, to: u32, mut rule: Rule) {
        let link = self.link(from, to);
        let distance_ms = link.distance_ms.load(Ordering::Relaxed);
        for flow in [&mut rule.there, &mut rule.back] {
            flow.delay_ms += distance_ms;
            flow.mbits_per_second =
                (flow.mbits_per_second).or(link.mbits_per_second.get().copied());
        }
        link.rule.send_replace(rule);
    }

    /// Opens the way between two nodes, with a round trip that stays under all later rules.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn set_distance(&self, a: u32, b: u32, round_trip_ms: u64) {
        for link in [self.link(a, b), self.link(b, a)] {
            link.distance_ms.store(round_trip_ms / 2, Ordering::Relaxed);
        }
        self.set_both(a, b, Rule::OPEN);
    }

    /// Opens the way between two nodes, with a bandwidth that stays under all later rules.
    ///
    /// # Panics
    /// If there is no such pair, or it has a bandwidth already.
    pub fn set_bandwidth(&self, a: u32, b: u32, mbits_per_second: u32) {
        for link in [self.link(a, b), self.link(b, a)] {
            let set = link.mbits_per_second.set(mbits_per_second);
            set.expect("the bandwidth is set once");
        }
        self.set_both(a, b, Rule::OPEN);
    }

    /// Sets the rule for connections between two nodes, whichever opens them.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn set_both(&self, a: u32, b: u32, rule: Rule) {
        self.set(a, b, rule);
        self.set(b, a, rule);
    }

    /// Sets the rule for all connections of one node.
    pub fn set_all_of(&self, node: u32, rule: Rule) {
        for (from, to) in self.links.keys() {
            if *from == node || *to == node {
                self.set(*from, *to, rule);
            }
        }
    }

    /// Holds all bytes from node `from` to node `to`, on the connections of both; those in the
    /// other direction get through.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn hold_one_way(&self, from: u32, to: u32) {
        self.link(from, to)
            .rule
            .send_modify(|rule| rule.there.held = true);
        self.link(to, from)
            .rule
            .send_modify(|rule| rule.back.held = true);
    }

    /// Flips a bit in the next bytes from node `from` to node `to`, on a connection that `from` has
    /// opened.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn damage(&self, from: u32, to: u32) {
        self.link(from, to).tap.damage();
    }

    /// Delivers the next bytes from node `from` to node `to` twice.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn repeat(&self, from: u32, to: u32) {
        self.link(from, to).tap.repeat();
    }

    /// Sends node `to` the first bytes of a recent connection of node `from` again, on a new
    /// connection, and waits for its end.
    ///
    /// # Errors
    /// The node does not listen, or keeps the connection.
    ///
    /// # Panics
    /// If there is no such pair.
    pub fn replay(&self, from: u32, to: u32) -> io::Result<()> {
        let link = self.link(from, to);
        link.tap.replay(link.target)
    }

    /// The number of bytes that have gone from node `from` to node `to`, on the connections of both.
    ///
    /// # Panics
    /// If there is no such pair.
    #[must_use]
    pub fn carried_bytes(&self, from: u32, to: u32) -> u64 {
        self.link(from, to).line.carried_bytes()
    }

    /// Removes all rules.
    pub fn heal(&self) {
        for (from, to) in self.links.keys() {
            self.set(*from, *to, Rule::OPEN);
        }
    }

    fn link(&self, from: u32, to: u32) -> &Link {
        self.links
            .get(&(from, to))
            .unwrap_or_else(|| panic!("there is no link from node {from} to node {to}"))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Lets this thread run before those of the nodes, if the user may ask for that. It does the work
/// of a whole network, and with the share of one thread on a busy machine it would fall so far
/// behind that links break.
fn take_precedence() {
    // SAFETY: the call takes no pointer. On Linux, 0 stands for the calling thread alone.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
}

async fn accept(
    listener: TcpListener,
    target: SocketAddr,
    rules: watch::Receiver<Rule>,
    tap: Arc<Tap>,
    lines: [Arc<Line>; 2],
) {
    loop {
        match listener.accept().await {
            Ok((opener, _)) => {
                let connection =
                    connection(opener, target, rules.clone(), tap.clone(), lines.clone());
                drop(tokio::spawn(connection));
            }
            // Most likely there are no descriptors left; some connection will end.
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

async fn connection(
    mut opener: TcpStream,
    target: SocketAddr,
    mut rules: watch::Receiver<Rule>,
    tap: Arc<Tap>,
    [line_there, line_back]: [Arc<Line>; 2],
) {
    let Some(early) = wait_for_way(&mut opener, &mut rules).await else {
        return reset(&opener);
    };
    let Ok(mut other) = TcpStream::connect(target).await else {
        return reset(&opener);
    };
    let both = [opener.set_nodelay(true), other.set_nodelay(true)];
    if both.iter().any(Result::is_err) || other.write_all(&early).await.is_err() {
        return reset(&opener);
    }
    let mut cut = rules.clone();
    let done = {
        let (opener_read, opener_write) = opener.split();
        let (other_read, other_write) = other.split();
        let there = (opener_read, other_write, tap);
        let there = pump(there, &line_there, rules.clone(), |rule| rule.there);
        let back = (other_read, opener_write, Arc::default());
        let back = pump(back, &line_back, rules.clone(), |rule| rule.back);
        tokio::select! {
            done = async { tokio::try_join!(there, back) } => done.is_ok(),
            _ = cut.wait_for(|rule| rule.cut) => false,
        }
    };
    if !done {
        // The end of one side does not get through while something is held.
        let _ = rules.wait_for(|rule| rule.cut || !rule.is_held()).await;
        reset(&opener);
        reset(&other);
    }
}

/// Waits until nothing is held, and returns the bytes that have arrived until then; `None` if the
/// opener is gone by then or the link is cut.
async fn wait_for_way(
    opener: &mut TcpStream,
    rules: &mut watch::Receiver<Rule>,
) -> Option<Vec<u8>> {
    let mut early = Vec::new();
    loop {
        let rule = *rules.borrow_and_update();
        if rule.cut {
            return None;
        }
        if !rule.is_held() {
            return Some(early);
        }
        let has_room = early.len() < CHUNK_BYTES;
        tokio::select! {
            changed = rules.changed() => changed.ok()?,
            read = opener.read_buf(&mut early), if has_room => {
                if read.ok()? == 0 {
                    return None;
                }
            }
        }
    }
}

/// Forwards bytes in one direction until their end.
async fn pump(
    (mut from, mut to, tap): (ReadHalf<'_>, WriteHalf<'_>, Arc<Tap>),
    line: &Line,
    rules: watch::Receiver<Rule>,
    flow: fn(&Rule) -> Flow,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(QUEUE_CHUNKS);
    let (mut reader_rules, mut writer_rules) = (rules.clone(), rules);
    let take = async move {
        let (mut due, mut opening) = (Instant::now(), Vec::new());
        loop {
            until_open(&mut reader_rules, flow).await?;
            let rate = flow(&reader_rules.borrow()).mbits_per_second;
            let mut chunk = Vec::with_capacity(rate.map_or(CHUNK_BYTES, |_| NARROW_CHUNK_BYTES));
            let read = tokio::select! {
                read = from.read_buf(&mut chunk) => read?,
                _ = reader_rules.wait_for(|rule| flow(rule).held) => continue,
            };
            tap.pass(&mut chunk, &mut opening);
            let flow = flow(&reader_rules.borrow());
            let late_ms = flow.draw_delay_ms(chunk.len());
            let left_at = line.carry(chunk.len(), flow.mbits_per_second);
            due = due.max(left_at + Duration::from_millis(late_ms));
            if sender.send((due, chunk)).await.is_err() || read == 0 {
                return io::Result::Ok(());
            }
            if left_at > Instant::now() + LINE_QUEUE {
                tokio::time::sleep_until(left_at - LINE_QUEUE).await;
            }
        }
    };
    let give = async move {
        while let Some((due, chunk)) = receiver.recv().await {
            tokio::time::sleep_until(due).await;
            until_open(&mut writer_rules, flow).await?;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(take, give).map(|_| ())
}

async fn until_open(rules: &mut watch::Receiver<Rule>, flow: fn(&Rule) -> Flow) -> io::Result<()> {
    let open = rules.wait_for(|rule| !flow(rule).held).await;
    open.map(|_| ()).map_err(io::Error::other)
}

/// Makes the following close a reset.
fn reset(stream: &TcpStream) {
    // If this fails, the connection is gone already.
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::server::DEADLINE;

    /// A relay on which node 2 echoes all bytes, and node 1 does not listen.
    fn echo() -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                std::thread::spawn(move || {
                    let mut copy = stream.try_clone().unwrap();
                    let _ = std::io::copy(&mut stream, &mut copy);
                });
            }
        });
        let nowhere = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        Relay::start(&BTreeMap::from([(1, nowhere), (2, address)])).unwrap()
    }

    fn connect(relay: &Relay) -> TcpStream {
        let stream = TcpStream::connect(relay.address(1, 2)).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream
    }

    fn ask(stream: &mut TcpStream, bytes: &[u8]) {
        stream.write_all(bytes).unwrap();
        answered(stream, bytes);
    }

    fn answered(stream: &mut TcpStream, bytes: &[u8]) {
        let mut answer = vec![0; bytes.len()];
        stream.read_exact(&mut answer).unwrap();
        assert_eq!(answer, bytes);
    }

    fn is_silent(stream: &mut TcpStream) -> bool {
        stream
            .set_read_timeout(Some(Duration::from_millis(50)))
            .unwrap();
        let silent = matches!(crate::client::uninterrupted(|| stream.read(&mut [0])), Err(error)
            if error.kind() == io::ErrorKind::WouldBlock);
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        silent
    }

    fn is_closed(stream: &mut TcpStream) -> bool {
        match crate::client::uninterrupted(|| stream.read(&mut [0])) {
            Ok(count) => count == 0,
            Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
        }
    }

    #[test]
    fn bytes_pass_in_order_and_an_end_passes_too() {
        let relay = echo();
        let mut stream = connect(&relay);
        let bytes: Vec<u8> = (0..3_000_000_u32).map(|n| (n / 7) as u8).collect();
        let mut writer = stream.try_clone().unwrap();
        let sent = bytes.clone();
        let thread = std::thread::spawn(move || writer.write_all(&sent).unwrap());
        answered(&mut stream, &bytes);
        thread.join().unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(
            crate::client::uninterrupted(|| stream.read(&mut [0])).unwrap(),
            0
        );
    }

    #[test]
    fn held_bytes_arrive_when_the_link_is_healed() {
        let relay = echo();
        let mut stream = connect(&relay);
        ask(&mut stream, b"before");
        for way in [
            |relay: &Relay| relay.hold_one_way(1, 2),
            |relay: &Relay| {
                relay.hold_one_way(2, 1);
            },
        ] {
            way(&relay);
            stream.write_all(b"during").unwrap();
            // The direction to the other node is open, so it receives the bytes; its echo is held.
            let back = Rule {
                back: Flow::HELD,
                ..Rule::OPEN
            };
            relay.set(1, 2, back);
            assert!(is_silent(&mut stream));
            relay.heal();
            answered(&mut stream, b"during");
        }
    }

    #[test]
    fn a_cut_resets_and_refuses_until_it_is_healed() {
        let relay = echo();
        let mut stream = connect(&relay);
        ask(&mut stream, b"before");
        relay.set_both(1, 2, Rule::CUT);
        assert!(is_closed(&mut stream));
        assert!(is_closed(&mut connect(&relay)));
        relay.heal();
        ask(&mut connect(&relay), b"after");
    }

    #[test]
    fn a_connection_opened_into_a_hole_arrives_only_if_its_opener_stays() {
        let relay = echo();
        relay.set_all_of(2, Rule::HELD);
        let mut stays = connect(&relay);
        stays.write_all(b"still here").unwrap();
        assert!(is_silent(&mut stays));
        drop(connect(&relay));
        relay.heal();
        answered(&mut stays, b"still here");
    }

    #[test]
    fn delayed_bytes_are_late_and_in_order() {
        let relay = echo();
        let mut stream = connect(&relay);
        relay.set(1, 2, Rule::slow(20, 20));
        let start = std::time::Instant::now();
        for n in 0..5_u8 {
            ask(&mut stream, &[n; 100]);
        }
        // At least the delay in both directions.
        assert!(start.elapsed() >= Duration::from_millis(5 * 40));
    }

    #[test]
    fn connections_share_a_narrow_line() {
        let relay = echo();
        relay.set_bandwidth(1, 2, 8);
        relay.heal();
        let (mut streams, bytes) = ([connect(&relay), connect(&relay)], [7; 50_000]);
        let start = std::time::Instant::now();
        for stream in &mut streams {
            stream.write_all(&bytes).unwrap();
        }
        for stream in &mut streams {
            answered(stream, &bytes);
        }
        assert!(start.elapsed() >= Duration::from_millis(100));
        assert_eq!(relay.carried_bytes(1, 2), 100_000);
        assert_eq!(relay.carried_bytes(2, 1), 100_000);
    }

    #[test]
    fn lost_packets_wait_for_doubling_timeouts() {
        fastrand::seed(1);
        let flow = Rule::slow(50, 0).lossy(100).there;
        let delays = Vec::from_iter((0..1000).map(|_| flow.draw_delay_ms(PACKET_BYTES)));
        let count = |ms| delays.iter().filter(|it| **it == ms).count();
        assert!((850..950).contains(&count(50)), "{delays:?}");
        assert!(count(350) > count(950) && count(950) > 0, "{delays:?}");
        assert_eq!(Rule::slow(50, 0).there.draw_delay_ms(CHUNK_BYTES), 50);
    }

    #[test]
    fn damage_is_a_single_bit_on_the_way_there() {
        let relay = echo();
        let mut stream = connect(&relay);
        ask(&mut stream, b"before");
        relay.damage(1, 2);
        stream.write_all(b"a").unwrap();
        answered(&mut stream, b"e");
        ask(&mut stream, b"after");
    }

    #[test]
    fn a_target_that_does_not_listen_closes_the_connection() {
        let relay = echo();
        let mut stream = TcpStream::connect(relay.address(2, 1)).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        assert!(is_closed(&mut stream));
    }
}

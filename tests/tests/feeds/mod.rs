//! Feeds: `alone` on a single node, `places` with prefixes of every kind, `batches` with pipelines across
//! groups, and `mirror` through faults.

mod alone;
mod batches;
mod mirror;
pub(crate) mod places;

use bailiwick_harness::lines::Lines;

/// The values of a field in all entries of a stream.
fn column(client: &mut Lines, stream: &str, field: &str) -> String {
    let reply = client.call(&format!("XRANGE {stream} - +"));
    let words = Vec::from_iter(reply.split('|'));
    Vec::from_iter(words.windows(3).filter(|it| it[0] == field).map(|it| it[2])).join(" ")
}

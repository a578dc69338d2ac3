//! Counters of reads from read replicas.

use bailiwick_cluster::near::NearReadCounts;

use super::Counter;

pub(crate) static ALL: &[Counter<NearReadCounts>] = &[
Counter::new("near_reads", |it: &NearReadCounts| it.answered).metric("bailiwick_near_reads_total", "Requests of this node's clients that a reader, or a member on another node of the region, has answered."),
Counter::new("near_reads_sent_home", |it: &NearReadCounts| it.sent_home).metric("bailiwick_near_reads_sent_home_total", "Requests that such a copy has left to their group."),
];

//! Which transaction must precede which, and the search for a cycle that is short enough to read.
//!
//! Real time would need an edge for most pairs of transactions. Instead, the moments at which
//! transactions returned are nodes, too, and form a chain. A transaction leads to its moment, and is
//! reached from the last moment before it began.

use std::collections::{HashMap, VecDeque};
use std::fmt;

use super::{Fate, ListTransaction};

/// Number of transactions of some cycle from which a shorter one is looked for.
const SEARCHES: usize = 64;

/// Why a transaction precedes the next one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reason<'a> {
    WriteWrite(&'a str, u64, u64),
    WriteRead(&'a str, u64),
    ReadWrite(&'a str, u64),
    RealTime,
}

/// Transactions, each with the reason why it precedes the next; the last precedes the first.
type Cycle<'a> = Vec<(usize, Reason<'a>)>;

pub(super) struct Graph<'a> {
    /// Number of the nodes that are transactions; the moments follow them.
    transactions: usize,
    successors: Vec<Vec<(usize, Reason<'a>)>>,
}

impl<'a> Graph<'a> {
    pub(super) fn with_real_time(history: &[ListTransaction]) -> Self {
        let returned = history.iter().enumerate();
        let returned = returned.filter_map(|(at, it)| match it.fate {
            Fate::Committed(returned) => Some((returned, at)),
            Fate::Aborted | Fate::Unknown => None,
        });
        let mut moments: Vec<_> = returned.collect();
        moments.sort_unstable();
        let first = history.len();
        let mut graph = Self {
            transactions: first,
            successors: vec![Vec::new(); first + moments.len()],
        };
        for (at, (_, transaction)) in moments.iter().enumerate() {
            graph.link(*transaction, first + at, Reason::RealTime);
            if at > 0 {
                graph.link(first + at - 1, first + at, Reason::RealTime);
            }
        }
        for (at, transaction) in history.iter().enumerate() {
            let earlier = moments.partition_point(|it| it.0 < transaction.invoked);
            if earlier > 0 {
                graph.link(first + earlier - 1, at, Reason::RealTime);
            }
        }
        graph
    }

    /// Adds an edge, unless it leads from a transaction to itself.
    pub(super) fn link(&mut self, from: usize, to: usize, reason: Reason<'a>) {
        if from != to {
            self.successors[from].push((to, reason));
        }
    }

    /// A cycle, if there is any.
    pub(super) fn short_cycle(&self) -> Option<Cycle<'a>> {
        let nodes = self.any_cycle()?.into_iter().rev();
        let starts = nodes.filter(|it| *it < self.transactions).take(SEARCHES);
        let cycles = starts.filter_map(|start| self.shortest_cycle_through(start));
        cycles.min_by_key(Vec::len)
    }

    /// Searches in depth. The path is a vector, since it may be as long as the history.
    fn any_cycle(&self) -> Option<Vec<usize>> {
        let count = self.successors.len();
        let (mut edges_taken, mut is_on_path) = (vec![0; count], vec![false; count]);
        for root in 0..count {
            let mut path = vec![root];
            while let Some(&node) = path.last() {
                is_on_path[node] = true;
                let Some(&(next, _)) = self.successors[node].get(edges_taken[node]) else {
                    is_on_path[node] = false;
                    path.pop();
                    continue;
                };
                edges_taken[node] += 1;
                if is_on_path[next] {
                    return Some(path.into_iter().skip_while(|it| *it != next).collect());
                }
                path.push(next);
            }
        }
        None
    }

    /// Searches in breadth; moments do not count for the length.
    fn shortest_cycle_through(&self, start: usize) -> Option<Cycle<'a>> {
        let mut reached_from = HashMap::new();
        let mut queue = VecDeque::from([start]);
        while !reached_from.contains_key(&start) {
            let node = queue.pop_front()?;
            for &(next, reason) in &self.successors[node] {
                if reached_from.contains_key(&next) {
                    continue;
                }
                reached_from.insert(next, (node, reason));
                match next < self.transactions {
                    true => queue.push_back(next),
                    false => queue.push_front(next),
                }
            }
        }
        let before = |edge: &(usize, Reason<'a>)| (edge.0 != start).then(|| reached_from[&edge.0]);
        let edges = std::iter::successors(Some(reached_from[&start]), before);
        let mut cycle: Cycle<'a> = edges.filter(|it| it.0 < self.transactions).collect();
        cycle.reverse();
        Some(cycle)
    }
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteWrite(key, own, next) => {
                write!(
                    out,
                    "ww: in {key}, its {own} is before the next one's {next}"
                )
            }
            Self::WriteRead(key, own) => write!(out, "wr: the next one reads its {own} in {key}"),
            Self::ReadWrite(key, next) => {
                write!(out, "rw: it reads {key} without the next one's {next}")
            }
            Self::RealTime => write!(out, "real time: it returned before the next one began"),
        }
    }
}

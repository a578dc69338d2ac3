//! Finds out from the reads which transaction must precede which.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::graph::{Graph, Reason};
use super::{Access, Anomaly, AnomalyKind, Fate, ListTransaction};

/// Where an element comes from.
struct Origin<'a> {
    writer: usize,
    key: &'a str,
    /// The element that the same transaction has appended to the key before it.
    previous: Option<u64>,
    /// True if the transaction appends nothing to the key after it.
    is_last: bool,
}

/// A read of a committed transaction.
struct ListRead<'a> {
    reader: usize,
    elements: &'a [u64],
    /// Number of elements that were there before its own transaction.
    found: usize,
}

struct Evidence<'a> {
    history: &'a [ListTransaction],
    origins: HashMap<u64, Origin<'a>>,
    reads: BTreeMap<&'a str, Vec<ListRead<'a>>>,
}

/// The dependencies of a history, unless it has an anomaly that is no cycle.
pub(super) fn of(history: &[ListTransaction]) -> Result<Graph<'_>, Anomaly> {
    let mut evidence = Evidence {
        history,
        origins: HashMap::new(),
        reads: BTreeMap::new(),
    };
    for transaction in 0..history.len() {
        evidence.note_appends(transaction);
    }
    for (at, transaction) in history.iter().enumerate() {
        if let Fate::Committed(_) = transaction.fate {
            evidence.note_reads(at)?;
        }
    }
    let mut orders = BTreeMap::new();
    for (key, reads) in &evidence.reads {
        orders.insert(*key, evidence.version_order(key, reads)?);
    }
    let mut graph = Graph::with_real_time(history);
    for (key, order) in &orders {
        evidence.link_read_elements(key, order, &mut graph)?;
    }
    evidence.link_unread_elements(&orders, &mut graph)?;
    Ok(graph)
}

impl<'a> Evidence<'a> {
    fn anomaly(&self, kind: AnomalyKind, mut text: String, involved: &[usize]) -> Anomaly {
        for transaction in involved {
            text += &format!("\n  {}", self.history[*transaction]);
        }
        Anomaly { kind, text }
    }

    fn note_appends(&mut self, writer: usize) {
        let mut last = BTreeMap::new();
        for access in &self.history[writer].accesses {
            let Access::Append(key, element) = access else {
                continue;
            };
            let previous = last.insert(key, *element);
            if let Some(origin) = previous.and_then(|it| self.origins.get_mut(&it)) {
                origin.is_last = false;
            }
            let origin = Origin {
                writer,
                key,
                previous,
                is_last: true,
            };
            let other = self.origins.insert(*element, origin);
            assert!(other.is_none(), "clients append {element} twice");
        }
    }

    fn note_reads(&mut self, reader: usize) -> Result<(), Anomaly> {
        let mut appended = BTreeMap::<&str, Vec<u64>>::new();
        let mut first_found = BTreeMap::new();
        for access in &self.history[reader].accesses {
            let (key, own) = (access.key(), appended.entry(access.key()).or_default());
            let elements = match access {
                Access::Append(_, element) => {
                    own.push(*element);
                    continue;
                }
                Access::Read(_, elements) => elements,
            };
            let is_own = |it: &u64| self.origins.get(it).is_some_and(|it| it.writer == reader);
            let found = elements.strip_suffix(&own[..]).filter(|found| {
                *first_found.entry(key).or_insert(*found) == *found && !found.iter().any(is_own)
            });
            let Some(found) = found.map(<[u64]>::len) else {
                let text = format!("{access} does not fit the rest of its transaction");
                return Err(self.anomaly(AnomalyKind::Internal, text, &[reader]));
            };
            self.reads.entry(key).or_default().push(ListRead {
                reader,
                elements,
                found,
            });
        }
        Ok(())
    }

    /// The order of a key's appends, which is its longest read.
    fn version_order(&self, key: &str, reads: &[ListRead<'a>]) -> Result<&'a [u64], Anomaly> {
        let longest = reads.iter().max_by_key(|it| it.elements.len());
        let longest = longest.expect("a key is noted with its first read");
        let (order, reader) = (longest.elements, longest.reader);
        if let Some(other) = reads.iter().find(|it| !order.starts_with(it.elements)) {
            let text = format!("{key} is {:?} and {order:?}", other.elements);
            let involved = [other.reader, reader];
            return Err(self.anomaly(AnomalyKind::IncompatibleOrders, text, &involved));
        }
        let mut seen = BTreeSet::new();
        for (at, element) in order.iter().enumerate() {
            let text = || format!("element {element} of {key}, which is {order:?}");
            let Some(origin) = self.origins.get(element).filter(|it| it.key == key) else {
                return Err(self.anomaly(AnomalyKind::Garbage, text(), &[reader]));
            };
            let kind = if !seen.insert(element) {
                AnomalyKind::Duplicate
            } else if self.history[origin.writer].fate == Fate::Aborted {
                AnomalyKind::AbortedRead
            } else if origin.previous.is_some() && origin.previous.as_ref() != order[..at].last() {
                AnomalyKind::IntermediateRead
            } else {
                continue;
            };
            return Err(self.anomaly(kind, text(), &[origin.writer, reader]));
        }
        Ok(order)
    }

    fn link_read_elements(
        &self,
        key: &'a str,
        order: &[u64],
        graph: &mut Graph<'a>,
    ) -> Result<(), Anomaly> {
        let writer = |element: &u64| self.origins[element].writer;
        for pair in order.windows(2) {
            let reason = Reason::WriteWrite(key, pair[0], pair[1]);
            graph.link(writer(&pair[0]), writer(&pair[1]), reason);
        }
        for read in &self.reads[key] {
            if let Some(last) = order[..read.found].last() {
                if !self.origins[last].is_last {
                    let text = format!("a read of {key} ends with {last}");
                    let involved = [writer(last), read.reader];
                    return Err(self.anomaly(AnomalyKind::IntermediateRead, text, &involved));
                }
                graph.link(writer(last), read.reader, Reason::WriteRead(key, *last));
            }
            if let Some(next) = order.get(read.found) {
                graph.link(read.reader, writer(next), Reason::ReadWrite(key, *next));
            }
        }
        Ok(())
    }

    /// A committed append that no read shows comes after all reads of its key, and all that they show.
    fn link_unread_elements(
        &self,
        orders: &BTreeMap<&'a str, &'a [u64]>,
        graph: &mut Graph<'a>,
    ) -> Result<(), Anomaly> {
        let read: BTreeSet<u64> = orders.values().flat_map(|it| it.iter().copied()).collect();
        let shown: BTreeSet<usize> = read.iter().map(|it| self.origins[it].writer).collect();
        for (writer, transaction) in self.history.iter().enumerate() {
            let returned = match transaction.fate {
                Fate::Committed(returned) => returned,
                Fate::Unknown if shown.contains(&writer) => u64::MAX,
                Fate::Unknown | Fate::Aborted => continue,
            };
            for access in &transaction.accesses {
                let (Access::Append(key, element), Some(order)) =
                    (access, orders.get(access.key()))
                else {
                    continue;
                };
                if read.contains(element) {
                    continue;
                }
                if let Some(last) = order.last() {
                    let reason = Reason::WriteWrite(key, *last, *element);
                    graph.link(self.origins[last].writer, writer, reason);
                }
                for &ListRead { reader, .. } in &self.reads[key.as_str()] {
                    if returned < self.history[reader].invoked {
                        let text = format!("{key} lacks {element}");
                        return Err(self.anomaly(AnomalyKind::LostAppend, text, &[writer, reader]));
                    }
                    graph.link(reader, writer, Reason::ReadWrite(key, *element));
                }
            }
        }
        Ok(())
    }
}

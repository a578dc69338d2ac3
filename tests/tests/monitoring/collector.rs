//! A receiver of OTLP, and the spans that it got.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::server::wait_until;

use super::python;

/// The id of the client's span in all traces.
const CLIENT_SPAN: &str = "00000000000000c1";

/// Fields and attributes of a span, as `otlp_receiver.py` names them.
pub type Span = BTreeMap<String, String>;

/// Returns the `traceparent` of the sampled trace with this number.
pub fn traceparent(trace: u32) -> String {
    format!("00-{trace:032x}-{CLIENT_SPAN}-01")
}

pub struct Collector {
    pub url: String,
    process: Child,
    spans: Arc<Mutex<Vec<Span>>>,
}

impl Collector {
    pub fn start() -> Self {
        let mut command = python("otlp_receiver.py");
        die_with_this_thread(&mut command);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let url = format!("http://127.0.0.1:{}", lines.next().unwrap().unwrap());
        let spans = Arc::<Mutex<Vec<Span>>>::default();
        let received = spans.clone();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let fields = line.split('\t').filter_map(|field| field.split_once('='));
                let span = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
                received.lock().unwrap().push(span.collect());
            }
        });
        Self {
            url,
            process,
            spans,
        }
    }

    /// Returns the spans so far that have this name.
    pub fn named(&self, name: &str) -> Vec<Span> {
        let spans = self.spans.lock().unwrap();
        spans
            .iter()
            .filter(|it| it["name"] == name)
            .cloned()
            .collect()
    }

    /// Shows a trace as `parent(child child)`, with siblings in alphabetical order and repetitions
    /// left out. A span on another node than its parent has `@node` behind its name.
    pub fn tree(&self, trace: u32) -> String {
        let mut spans = self.spans.lock().unwrap().clone();
        spans.retain(|span| span["trace"] == format!("{trace:032x}"));
        children(&spans, CLIENT_SPAN, None)
    }

    /// Waits until a trace has this shape.
    #[track_caller]
    pub fn expect(&self, trace: u32, tree: &str) {
        if wait_until(tree, || self.tree(trace) == tree).is_err() {
            assert_eq!(self.tree(trace), tree);
        }
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn children(spans: &[Span], parent: &str, parent_node: Option<&str>) -> String {
    let show = |span: &Span| {
        let (mut text, node) = (span["name"].clone(), &span["service.instance.id"]);
        if parent_node.is_some_and(|parent_node| parent_node != node) {
            text += &format!("@{node}");
        }
        match children(spans, &span["id"], Some(node)) {
            below if below.is_empty() => text,
            below => format!("{text}({below})"),
        }
    };
    let mut shown: Vec<_> = spans
        .iter()
        .filter(|it| it["parent"] == parent)
        .map(show)
        .collect();
    shown.sort();
    shown.dedup();
    shown.join(" ")
}

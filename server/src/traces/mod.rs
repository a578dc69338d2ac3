//! The exporter: a thread that sends the node's spans to a collector, as OTLP over HTTP.
//!
//! Spans are recorded by connections and groups, see [`bailiwick_group::trace`]. A batch that the
//! collector cannot take at the moment is sent again for some seconds. Then it is dropped and
//! counted, so a collector that is down or slow costs neither memory nor the time of clients.
//! Only the beginning and the end of an outage are logged.
//!
//! Not here: TLS, compression and authentication. A collector next to the node has them.

mod otlp;
mod post;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::DEFAULT_REGION;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::trace::Tracer;
use bailiwick_runtime::{Backoff, Task, Wait, threads};
use bailiwick_settings::clock;
use bailiwick_settings::config::TraceEndpoint;

use crate::node::Node;
use post::PostError;

/// Maximum time that a span waits for others to be sent with.
const EXPORT_EVERY: Duration = Duration::from_millis(500);

/// First pause before a batch is sent again; each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// Time after which a batch is given up.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// Interval at which a pause checks whether the node is ending.
const END_POLL: Duration = Duration::from_millis(50);

/// Starts the exporter, if the node has a `trace-endpoint`. It ends when the tracer is switched
/// off, after it has sent what is left.
pub fn start(node: &Arc<Node>) {
    let Some(endpoint) = node.settings.load().trace_endpoint.clone() else {
        return;
    };
    let (tracer, mut attributes) = (node.core.tracer().clone(), resource(node));
    let weak_node = Arc::downgrade(node);
    // A node can enter a cluster while it runs, and its last spans are sent after it has ended.
    let describe = move || {
        if let Some(node) = weak_node.upgrade() {
            attributes = resource(&node);
        }
        attributes.clone()
    };
    tracer.set_on(true);
    let thread = threads::spawn_early("traces", move || export(&tracer, &endpoint, describe));
    node.core.group_replicas.keep(vec![thread]);
}

/// Returns the attributes that describe the node.
fn resource(node: &Node) -> Vec<(&'static str, String)> {
    let mut attributes = vec![
        ("service.name", "bailiwick".to_owned()),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    match node.settings.cluster() {
        Some((cluster, id)) => {
            attributes.push(("service.namespace", cluster.name.clone()));
            attributes.push(("service.instance.id", id.to_string()));
            attributes.extend(
                cluster
                    .node(id)
                    .map(|own| ("cloud.region", own.region.clone())),
            );
        }
        None => {
            let settings = node.settings.load();
            let region = Some(&*settings.joining.region).filter(|it| !it.is_empty());
            attributes.push(("service.namespace", "standalone".to_owned()));
            attributes.push(("service.instance.id", node.run_id.clone()));
            attributes.push(("cloud.region", region.unwrap_or(DEFAULT_REGION).to_owned()));
        }
    }
    attributes
}

fn export(
    tracer: &Tracer,
    endpoint: &TraceEndpoint,
    mut describe: impl FnMut() -> Vec<(&'static str, String)>,
) {
    let mut is_failing = false;
    while let Some(spans) = tracer.take(EXPORT_EVERY) {
        if spans.is_empty() {
            continue;
        }
        let booted_ns = (clock::now_ns() as u64).saturating_sub(boot_ns());
        let posted = deliver(
            tracer,
            endpoint,
            &otlp::encode(&describe(), &spans, booted_ns),
        );
        match &posted {
            Ok(()) if is_failing => tracing::info!(%endpoint, "spans are delivered again"),
            Err(error) if !is_failing => tracing::warn!(
                %endpoint,
                %error,
                "spans are dropped; check that a collector takes OTLP over HTTP at trace-endpoint"
            ),
            _ => {}
        }
        is_failing = posted.is_err();
        let counter = if is_failing {
            &tracer.dropped
        } else {
            &tracer.exported
        };
        counter.fetch_add(spans.len() as u64, Ordering::Relaxed);
    }
}

/// Posts a batch until it is taken or refused for good, time is up, or the node ends.
fn deliver(tracer: &Tracer, endpoint: &TraceEndpoint, body: &[u8]) -> std::io::Result<()> {
    let task = Task::shared("traces");
    let (deadline, mut backoff) = (
        Instant::now() + RETRY_FOR,
        Backoff::new(FIRST_PAUSE, RETRY_FOR),
    );
    loop {
        let Err(PostError { error, retry_after }) = post::post(endpoint, body) else {
            task.succeed();
            return Ok(());
        };
        task.fail(&format_args!("trace-endpoint {endpoint}: {error}"));
        let due = retry_after
            .map(|asked| Instant::now() + backoff.next_delay().max(asked.min(RETRY_FOR)));
        let Some(due) = due.filter(|due| *due < deadline && tracer.is_on()) else {
            return Err(error);
        };
        let wait = Wait::until(due).every(END_POLL).despite_shutdown();
        while tracer.is_on() && wait.again() {}
    }
}

//! CLUSTER ACTIVITY and TRENDS: what keeps the nodes busy now, and their load in the last hour.
//!
//! Fields of the replies may be added, but not changed or removed: users' scripts read them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_keyspace::parse_canonical_int;
use bailiwick_runtime::wait;
use bailiwick_settings::system;
use bailiwick_state_machine::commands::{self, CommandError};
use serde::{Deserialize, Serialize};

use crate::commands::{NodeContext, NodeOutcome};
use crate::hotkeys::BusiestKeys;
use crate::node::Node;
use crate::node::all_nodes::{Answers, Question};
use crate::node::stats::CommandTotals;
use crate::node::trends::{TrendPoint, is_load, load_of};
use crate::status::text::printable;

/// Short enough for the command to end within two seconds when a region has just been lost.
const DEFAULT_MS: u64 = 400;
/// Keys are counted only for this part of the time, since that slows down every request.
const KEYS_PART: u32 = 4;
/// Number of rows in each ranking.
const ROWS: usize = 20;

/// The commands that show the same, and that a user must therefore be allowed.
const SHOWS: &[&str] = &["info", "client list", "hotkeys get"];

/// Asks a node to measure for this long.
#[derive(Serialize, Deserialize)]
pub(crate) struct MeasureActivity(Duration);

/// What a node has measured.
#[derive(Serialize, Deserialize)]
pub(crate) struct Measurement {
    node: NodeActivity,
    seconds: f64,
    commands: BTreeMap<String, CommandTotals>,
    clients: Vec<ClientActivity>,
    keys: BusiestKeys,
}

/// The reply of `CLUSTER ACTIVITY`. Each ranking has the busiest first.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    pub(crate) nodes: Vec<NodeActivity>,
    pub(crate) commands: Vec<CommandActivity>,
    pub(crate) clients: Vec<ClientActivity>,
    pub(crate) keys: Vec<KeyActivity>,
    pub(crate) prefixes: Vec<KeyActivity>,
    pub(crate) missing: Option<String>,
}

/// The clients of one node. Latencies are upper bounds, and powers of two.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeActivity {
    pub(crate) node: u64,
    pub(crate) region: String,
    pub(crate) commands_per_s: u64,
    pub(crate) errors_per_s: u64,
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    /// Of one core.
    pub(crate) cpu_percent: u64,
    pub(crate) clients: usize,
    pub(crate) memory_bytes: u64,
}

/// One command, on all nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct CommandActivity {
    pub(crate) command: String,
    pub(crate) per_s: u64,
    pub(crate) mean_us: u64,
    pub(crate) p99_us: u64,
}

/// One connection.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClientActivity {
    pub(crate) node: u64,
    pub(crate) address: String,
    pub(crate) name: String,
    pub(crate) user: String,
    pub(crate) per_s: u64,
}

/// A key or a prefix, with escapes for what cannot be shown.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyActivity {
    pub(crate) name: String,
    pub(crate) per_s: u64,
}

/// Asks for a node's last hour.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReportTrends;

#[derive(Serialize)]
struct TrendsReply {
    nodes: BTreeMap<u64, Vec<TrendPoint>>,
    missing: Option<String>,
}

impl Question for MeasureActivity {
    const NAME: &str = "activity";
    type Answer = Measurement;

    fn answer(&self, node: &Arc<Node>) -> Result<Measurement, CommandError> {
        let (began, cpu_us) = (Instant::now(), system::cpu_time().total_us());
        let (before, counts) = (CommandTotals::of_all(&node.workers()), client_counts(node));
        let keys = node.hotkeys.sample(|| {
            wait::pause(self.0 / KEYS_PART);
        });
        wait::pause(self.0.saturating_sub(began.elapsed()));
        let after = CommandTotals::of_all(&node.workers()).into_iter();
        let calls = Vec::from_iter(
            after
                .zip(&before)
                .map(|(after, before)| after.since(before)),
        );
        let (load, seconds) = (load_of(&calls), began.elapsed().as_secs_f64());
        let called = calls.into_iter().enumerate();
        let called = called.filter(|(id, totals)| totals.calls > 0 && is_load(*id));
        Ok(Measurement {
            node: NodeActivity {
                node: node.id().0,
                region: (node.core.host())
                    .map_or("local", |_| node.core.region())
                    .to_owned(),
                commands_per_s: rate(load.calls, seconds),
                errors_per_s: rate(load.failed + load.rejected, seconds),
                p50_us: load.percentile_us(50.0),
                p99_us: load.percentile_us(99.0),
                cpu_percent: rate(
                    system::cpu_time().total_us().saturating_sub(cpu_us),
                    seconds,
                ) / 10_000,
                clients: node.clients.len(),
                memory_bytes: node.used_memory_bytes(),
            },
            seconds,
            commands: called
                .map(|(id, it)| (commands::by_id(id).full_name(), it))
                .collect(),
            clients: busiest_clients(node, &counts, seconds),
            keys,
        })
    }

    fn duration(&self) -> Duration {
        self.0
    }
}

impl Question for ReportTrends {
    const NAME: &str = "trends";
    type Answer = Vec<TrendPoint>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        Ok(node.trends.lock().points.iter().cloned().collect())
    }
}

/// `CLUSTER ACTIVITY [milliseconds]`.
pub(crate) fn activity(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(SHOWS)?;
    let duration_ms = match context.args.len() {
        2 => DEFAULT_MS,
        3 => match parse_canonical_int(context.args.arg(2)) {
            Some(ms @ 100..=5000) => ms.unsigned_abs(),
            _ => {
                return Err(CommandError::text(
                    "ERR milliseconds must be between 100 and 5000",
                ));
            }
        },
        _ => return Err(context.subcommand_error()),
    };
    context.report_on_nodes(
        MeasureActivity(Duration::from_millis(duration_ms)),
        summarize,
    )
}

/// `CLUSTER TRENDS`.
pub(crate) fn trends(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(&["info"])?;
    context.report_on_nodes(ReportTrends, |answers, missing| TrendsReply {
        nodes: answers
            .given
            .into_iter()
            .map(|(id, points)| (id.0, points))
            .collect(),
        missing,
    })
}

fn summarize(answers: Answers<Measurement>, missing: Option<String>) -> Activity {
    let mut activity = Activity {
        missing,
        ..Activity::default()
    };
    let (mut keys, mut commands) = (
        BusiestKeys::default(),
        BTreeMap::<_, (u64, CommandTotals)>::new(),
    );
    for measured in answers.given.into_values() {
        activity.nodes.push(measured.node);
        activity.clients.extend(measured.clients);
        keys = keys.plus(measured.keys);
        for (name, totals) in measured.commands {
            let (per_s, sum) = commands.entry(name).or_default();
            *per_s += rate(totals.calls, measured.seconds);
            *sum = totals.plus(sum);
        }
    }
    let commands = commands
        .into_iter()
        .map(|(command, (per_s, sum))| CommandActivity {
            command,
            per_s,
            mean_us: sum.nanos / 1000 / sum.calls.max(1),
            p99_us: sum.percentile_us(99.0),
        });
    // By the time that clients have waited, so that a rare but slow command shows.
    activity.commands = busiest(commands.collect(), |it| {
        it.per_s.saturating_mul(it.mean_us.max(1))
    });
    activity.clients = busiest(activity.clients, |it| it.per_s);
    [activity.keys, activity.prefixes] = [keys.keys, keys.prefixes].map(|ranking| {
        let rows = ranking
            .into_iter()
            .take(ROWS)
            .map(|(name, per_s)| KeyActivity {
                name: printable(&name),
                per_s,
            });
        rows.collect()
    });
    activity
}

/// The number of commands of each client so far, by its ID.
fn client_counts(node: &Node) -> BTreeMap<u64, u64> {
    let clients = node.clients.all().into_iter();
    clients
        .map(|it| (it.id, it.commands.load(Ordering::Relaxed)))
        .collect()
}

fn busiest_clients(node: &Node, before: &BTreeMap<u64, u64>, seconds: f64) -> Vec<ClientActivity> {
    let counted = node.clients.all().into_iter().map(|client| {
        let earlier = before.get(&client.id).copied().unwrap_or(0);
        (
            client
                .commands
                .load(Ordering::Relaxed)
                .saturating_sub(earlier),
            client,
        )
    });
    let active = busiest(counted.filter(|it| it.0 > 0).collect(), |it| it.0).into_iter();
    Vec::from_iter(active.map(|(commands, client)| ClientActivity {
        node: node.id().0,
        address: client.address.clone(),
        name: client.own_name(),
        user: client.user_name(),
        per_s: rate(commands, seconds),
    }))
}

fn busiest<T>(mut rows: Vec<T>, load: impl Fn(&T) -> u64) -> Vec<T> {
    rows.sort_by_key(|it| Reverse(load(it)));
    rows.truncate(ROWS);
    rows
}

fn rate(count: u64, seconds: f64) -> u64 {
    (count as f64 / seconds).ceil() as u64
}

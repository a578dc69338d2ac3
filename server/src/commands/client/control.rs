//! CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE, for the clients of one node or of all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::attention::Condition;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_replication::NodeId;
use bailiwick_runtime::Wait;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};
use serde::{Deserialize, Serialize};

use super::filter::ClientFilter;
use super::line::line;
use super::with_request;
use crate::clients::Client;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::all_nodes::{self, Gap, Question};
use crate::node::topology::cluster_wide_id;
use crate::node::{Node, PauseMode};

/// Maximum time for which CLIENT UNBLOCK waits until the client is free, and the interval between
/// looks.
const UNBLOCKED_WITHIN: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The client that asks about others.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Viewer {
    node: u64,
    client: u64,
    /// True if it sees the clients of all nodes, and so knows them by cluster-wide IDs.
    covers_cluster: bool,
}

/// The clients that a command is about.
#[derive(Serialize, Deserialize)]
struct Selection {
    viewer: Viewer,
    /// The arguments behind the subcommand.
    words: Vec<Vec<u8>>,
    /// The IDs of which each selected client has one, if the filters name any.
    ids: Option<Vec<u64>>,
}

/// Asks for the lines of `CLIENT LIST`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListClients {
    selection: Selection,
    /// True if only IDs are given. As in Redis, these are looked up in their order, and need not be valid.
    is_by_ids: bool,
}

/// Disconnects clients, and asks for their number.
#[derive(Serialize, Deserialize)]
pub(crate) struct KillClients(Selection);

/// Ends the wait of a client for keys, and asks whether there was one.
#[derive(Serialize, Deserialize)]
pub(crate) struct UnblockClient {
    viewer: Viewer,
    id: u64,
    with_error: bool,
}

/// Begins or ends a pause.
#[derive(Serialize, Deserialize)]
pub(crate) enum PauseClients {
    Begin { only_writes: bool, timeout_ms: i64 },
    End,
}

impl Viewer {
    fn of(context: &NodeContext<'_>) -> Self {
        Self {
            node: context.node.id().0,
            client: context.session.client.id,
            covers_cluster: context.covers_cluster(),
        }
    }

    /// Whether it is this client of the node `here`.
    pub(super) fn is(self, here: NodeId, client: &Client) -> bool {
        (self.node, self.client) == (here.0, client.id)
    }

    /// The ID by which it knows a client of the node `here`.
    pub(super) fn id_of(self, here: NodeId, client: &Client) -> u64 {
        match self.covers_cluster {
            true => cluster_wide_id(here, client.id),
            false => client.id,
        }
    }

    /// Finds the client of this node that it knows by an ID.
    fn find(self, node: &Node, id: u64) -> Option<Arc<Client>> {
        // A client that has connected under the view `member` has an ID like those of the first node.
        let found = [id, cluster_wide_id(NodeId(1), id)].map(|it| node.clients.get(it));
        let mut found = found.into_iter().flatten();
        found.find(|client| self.id_of(node.id(), client) == id)
    }

    /// Refuses an ID that such a client was told, since it means another client in the whole cluster.
    fn check_id(self, node: &Node, id: u64) -> Outcome {
        let shown = node.clients.get(id).map(|it| self.id_of(node.id(), &it));
        match shown.filter(|shown| *shown != id) {
            Some(shown) => Err(CommandError::composed(format!(
                "ERR Client ID {id} is ambiguous: among the clients of all nodes, that of this node has \
                 the ID {shown}. Use that, or ADDR"
            ))),
            None => Ok(()),
        }
    }
}

impl Selection {
    fn of(context: &NodeContext<'_>, ids: Option<Vec<u64>>) -> Result<Self, CommandError> {
        let viewer = Viewer::of(context);
        for id in ids.iter().flatten() {
            viewer.check_id(context.node, *id)?;
        }
        let words = context.args.from(2).iter().map(<[u8]>::to_vec).collect();
        Ok(Self { viewer, words, ids })
    }

    fn of_filters(context: &NodeContext<'_>) -> Result<Self, CommandError> {
        let filter = ClientFilter::parse(context.args.from(2), false, context.node)?;
        Self::of(context, filter.ids().map(|it| it.iter().copied().collect()))
    }

    fn concerns(&self, node: NodeId) -> bool {
        let is_there = |id: &u64| cluster_wide_id(node, *id) == *id;
        self.ids.as_ref().is_none_or(|ids| ids.iter().any(is_there))
    }

    fn filtered(&self, node: &Node, skips_own: bool) -> Result<Vec<Arc<Client>>, CommandError> {
        let words = RequestBuf::of(self.words.iter().map(Vec::as_slice));
        let filter = match &self.words[..] {
            [address] => ClientFilter::of_address(address),
            _ => ClientFilter::parse(words.get(0), skips_own, node)?,
        };
        Ok(filter.select(node, self.viewer))
    }
}

impl Question for ListClients {
    const NAME: &str = "list-clients";
    type Answer = String;

    fn answer(&self, node: &Arc<Node>) -> Result<String, CommandError> {
        let (selection, viewer) = (&self.selection, self.selection.viewer);
        let clients = match selection.ids.as_ref().filter(|_| self.is_by_ids) {
            Some(ids) => ids.iter().filter_map(|id| viewer.find(node, *id)).collect(),
            None => selection.filtered(node, false)?,
        };
        let (here, now_ms) = (node.id(), clock::monotonic_ms());
        let describe = |client: &Arc<Client>| {
            let command = viewer.is(here, client).then_some("client|list");
            let line = line(client, now_ms, command);
            match line.split_once(' ').filter(|_| viewer.covers_cluster) {
                Some((_, rest)) => {
                    format!("id={} {rest} node={here}\n", viewer.id_of(here, client))
                }
                None => line + "\n",
            }
        };
        Ok(clients.iter().map(describe).collect())
    }

    fn concerns(&self, node: NodeId) -> bool {
        self.selection.concerns(node)
    }
}

impl Question for KillClients {
    const NAME: &str = "kill-clients";
    type Answer = usize;

    fn answer(&self, node: &Arc<Node>) -> Result<usize, CommandError> {
        let clients = self.0.filtered(node, true)?;
        for client in &clients {
            match self.0.viewer.is(node.id(), client) {
                // It gets its reply first.
                true => client.closing.store(true, Ordering::Release),
                false => client.kill(),
            }
        }
        Ok(clients.len())
    }

    fn concerns(&self, node: NodeId) -> bool {
        self.0.concerns(node)
    }
}

impl UnblockClient {
    /// Tells the client to stop waiting, and returns it if it did wait.
    fn order(&self, node: &Node) -> Option<Arc<Client>> {
        let client = self.viewer.find(node, self.id);
        client.filter(|client| client.unblock(self.with_error))
    }
}

impl Question for UnblockClient {
    const NAME: &str = "unblock-client";
    type Answer = bool;

    fn answer(&self, node: &Arc<Node>) -> Result<bool, CommandError> {
        Ok(self.order(node).inspect(|it| await_unblocked(it)).is_some())
    }

    fn concerns(&self, node: NodeId) -> bool {
        self.viewer.covers_cluster && cluster_wide_id(node, self.id) == self.id
    }
}

impl Question for PauseClients {
    const NAME: &str = "pause-clients";
    type Answer = ();

    fn answer(&self, node: &Arc<Node>) -> Outcome {
        match *self {
            Self::Begin {
                only_writes,
                timeout_ms,
            } => {
                let mode = match only_writes {
                    true => PauseMode::Writes,
                    false => PauseMode::All,
                };
                let now_ms = clock::monotonic_ms();
                let until_ms = now_ms.saturating_add(timeout_ms);
                node.pause.start(mode, until_ms, now_ms);
                node.attention.set(Condition::Paused, true);
            }
            Self::End => {
                node.attention.set(Condition::Paused, false);
                node.pause.stop();
            }
        }
        Ok(())
    }
}

pub(crate) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, client, args) = (
        context.node.clone(),
        context.session.client.clone(),
        context.args,
    );
    let ids = only_ids(args)?;
    let question = ListClients {
        is_by_ids: ids.is_some(),
        selection: match ids {
            Some(_) => Selection::of(context, ids)?,
            None => Selection::of_filters(context)?,
        },
    };
    with_request(&client, args, || {
        context.ask_nodes(question, move |answers, out| {
            let missing = answers.missing.0.iter();
            let missing = missing.map(|(id, gap)| line_of_missing(&node, *id, gap));
            let text = String::from_iter(answers.given.into_values().chain(missing));
            out.verbatim("txt", text.as_bytes());
            Ok(())
        })
    })
}

/// Returns the IDs of `CLIENT LIST ID id ...`, if nothing else follows them.
fn only_ids(args: Args<'_>) -> Result<Option<Vec<u64>>, CommandError> {
    if args.len() < 4 || !is_option(args, 2, "id") {
        return Ok(None);
    }
    let id = |arg| parse_canonical_int(arg).and_then(|id| u64::try_from(id).ok());
    match args.from(3).iter().map(id).collect() {
        None if args.len() == 4 => Err(CommandError::text("ERR Invalid client ID")),
        ids => Ok(ids),
    }
}

/// Returns a line that stands for the clients of a node, and that every parser of such lines takes.
fn line_of_missing(node: &Node, id: NodeId, gap: &Gap) -> String {
    let cluster = node.settings.cluster().map(|it| it.0);
    let entry = cluster.as_ref().and_then(|it| it.node(id));
    let address = entry.map_or_else(String::new, |it| it.client.to_string());
    let client = Client::new(0, address.clone(), address, -1, 0);
    let reason = gap
        .to_string()
        .replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    let region = entry.map_or("", |it| &it.region);
    *client.name.lock() = format!("(missing:node-{id}:{region}:{reason})");
    format!("{} node={id}\n", line(&client, 0, None))
}

pub(crate) fn kill(context: &mut NodeContext<'_>) -> NodeOutcome {
    let is_by_address = context.args.len() == 3;
    let selection = match is_by_address {
        true => Selection::of(context, None)?,
        false => Selection::of_filters(context)?,
    };
    context.change_nodes(KillClients(selection), move |counts, out| {
        match (is_by_address, counts.iter().sum::<usize>()) {
            (true, 0) => return Err(CommandError::text("ERR No such client")),
            (true, _) => out.ok(),
            (false, killed) => out.integer(killed as i64),
        }
        Ok(())
    })
}

pub(crate) fn pause(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let only_writes = match args.len() {
        3 => false,
        4 if is_option(args, 3, "write") => true,
        4 if is_option(args, 3, "all") => false,
        4 => {
            return Err(CommandError::text(
                "ERR CLIENT PAUSE mode must be WRITE or ALL",
            ));
        }
        _ => return Err(context.subcommand_error()),
    };
    let timeout_ms = parse_canonical_int(args.arg(2)).ok_or(CommandError::text(
        "ERR timeout is not an integer or out of range",
    ))?;
    if timeout_ms < 0 {
        return Err(CommandError::text("ERR timeout is negative"));
    }
    // Redis refuses an end that is no Unix time.
    if clock::now_ms().checked_add(timeout_ms).is_none() {
        return Err(CommandError::text("ERR timeout is out of range"));
    }
    let pause = PauseClients::Begin {
        only_writes,
        timeout_ms,
    };
    context.change_nodes(pause, |_, out| {
        out.ok();
        Ok(())
    })
}

pub(crate) fn unpause(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.change_nodes(PauseClients::End, |_, out| {
        out.ok();
        Ok(())
    })
}

/// Answers 1 if the client waited for keys; if it is served at that very moment, it gets that
/// reply. The answer comes once the client no longer waits, so that an element written after it
/// does not go to that client.
pub(crate) fn unblock(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, args) = (context.node.clone(), context.args);
    match args.len() {
        3 => {}
        4 if is_option(args, 3, "timeout") || is_option(args, 3, "error") => {}
        4 => {
            return Err(CommandError::text(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => return Err(context.subcommand_error()),
    }
    let id = parse_canonical_int(args.arg(2)).ok_or(CommandError::NotInteger)?;
    let question = UnblockClient {
        viewer: Viewer::of(context),
        id: u64::try_from(id).unwrap_or(0),
        with_error: args.len() == 4 && is_option(args, 3, "error"),
    };
    question.viewer.check_id(&node, question.id)?;
    if let Some(client) = question.order(&node) {
        return context.blocking(move |out| {
            await_unblocked(&client);
            out.integer(1);
            Ok(())
        });
    }
    if !node.other_nodes().iter().any(|it| question.concerns(*it)) {
        context.encoder().integer(0);
        return Ok(Flow::Continue);
    }
    context.blocking(move |out| {
        let answers = all_nodes::ask_others(&node, &question);
        if let Some(missing) = answers.missing.describe(&node) {
            return Err(CommandError::composed(format!(
                "ERR Not confirmed by {missing}"
            )));
        }
        out.integer(answers.given.values().any(|it| *it).into());
        Ok(())
    })
}

fn await_unblocked(client: &Client) {
    let wait = Wait::at_most(UNBLOCKED_WITHIN).every(LOOK_AGAIN);
    while client.is_being_unblocked() && wait.again() {}
}

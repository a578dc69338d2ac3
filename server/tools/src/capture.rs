//! Fetches a snapshot of one instant from a running node or cluster. `backup::capture` is the other side.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bailiwick_backup::layout::{Head, StreamId};
use bailiwick_backup::moment::Moment;
use bailiwick_backup::writer::{GenerationWriter, SnapshotSource};
use bailiwick_backup::{Error as BackupError, Repository};
use bailiwick_replication::log_tap::EntryRun;
use bailiwick_services::backup::capture::{CapturePlan, CaptureStep, OpenedCapture, SealedCapture};
use bailiwick_services::node_client::{NodeClient, NodeError};
use serde::de::DeserializeOwned;

use super::progress::Progress;

/// Interval for telling nodes that the captures which wait are still wanted.
const KEEP_EVERY: Duration = Duration::from_secs(10);

/// Chooses the target of a stream by the regions to which its keys are confined.
pub(super) type ChooseTarget<'a> = dyn Fn(&[Vec<String>]) -> Result<Repository, BackupError> + 'a;

/// A snapshot that was written.
pub(super) struct Captured {
    pub(super) at: Moment,
    pub(super) wall: Moment,
    /// The streams that it lacks, each with the reason.
    pub(super) missing: Vec<String>,
}

struct CaptureClient<'a> {
    client: &'a mut NodeClient,
    progress: &'a mut Progress,
    /// The nodes of the open captures, by number.
    nodes: BTreeMap<u64, u64>,
    kept: Instant,
    bytes: u64,
}

struct RemoteContent<'a, 'b> {
    captures: &'a mut CaptureClient<'b>,
    number: u64,
    position: (u64, u32),
    at: Moment,
}

/// Asks a node what a snapshot consists of.
pub(super) fn plan_of(client: &mut NodeClient) -> Result<CapturePlan, NodeError> {
    let reply = client.expect_bulk("SNAPSHOT PLAN", &[b"SNAPSHOT", b"PLAN"])?;
    parse(client, &reply)
}

/// Writes a generation for each stream that can be reached, all of the same moment.
pub(super) fn capture(
    client: &mut NodeClient,
    plan: &CapturePlan,
    choose: &ChooseTarget<'_>,
    progress: &mut Progress,
) -> Result<Captured> {
    let mut captures = CaptureClient {
        client,
        progress,
        nodes: BTreeMap::new(),
        kept: Instant::now(),
        bytes: 0,
    };
    let (mut opened, mut missing) = (Vec::new(), Vec::new());
    for (id, title, nodes) in &plan.streams {
        match captures.open(*id, nodes)? {
            Ok((number, capture)) => opened.push((*id, title, number, capture)),
            Err(reason) => missing.push(format!("{title}: {reason}")),
        }
    }
    let at = opened
        .iter()
        .map(|it| it.3.moment)
        .max()
        .unwrap_or_default();
    let mut sealed = Vec::new();
    for (id, title, number, capture) in opened {
        let reply = captures.ask(number, &CaptureStep::Seal(number, at))?;
        let SealedCapture {
            mut head,
            confinement,
        } = parse(captures.client, &reply)?;
        let repository = choose(&confinement).map_err(|why| anyhow!("{title}: {why}"))?;
        // An open prefix has no instant: each key is taken as it is at its turn.
        if matches!(id, StreamId::Open { .. }) {
            head.index = capture.position.0;
        }
        sealed.push((
            id,
            number,
            capture.position,
            Head {
                sealed: at,
                is_single: true,
                ..head
            },
            repository,
        ));
    }
    let wall = sealed.first().map_or(at, |it| it.3.clocks.wall(at));
    // The logs come first, because nodes do not keep them for long.
    let mut begun = Vec::new();
    for (id, number, position, head, repository) in sealed {
        let (writer, mut next) = (
            GenerationWriter::begin(&repository, id, &head)?,
            position.0 + 1,
        );
        while next <= head.index {
            let reply = captures.ask_whole(number, &CaptureStep::Log(number, next))?;
            let (first, entries) = reply
                .split_first_chunk()
                .ok_or_else(|| unexpected(captures.client))?;
            next = writer.put_log(&EntryRun::new(u64::from_le_bytes(*first), entries.to_vec()))?;
        }
        if let Some(users) = plan.users.as_ref().filter(|_| id == StreamId::ROOT) {
            writer.put_users(at, Moment(0), users)?;
        }
        begun.push((writer, number, position, head));
    }
    for (writer, number, position, head) in begun {
        writer.put_snapshot(
            &mut RemoteContent {
                captures: &mut captures,
                number,
                position,
                at,
            },
            &|| Ok(()),
        )?;
        writer.put_head(&Head {
            has_snapshot: true,
            ..head
        })?;
    }
    Ok(Captured { at, wall, missing })
}

impl CaptureClient<'_> {
    /// Opens a capture on the first node that can; otherwise returns the reason of the last.
    fn open(
        &mut self,
        id: StreamId,
        nodes: &[u64],
    ) -> Result<Result<(u64, OpenedCapture), String>, NodeError> {
        let (number, mut reason) = (fastrand::u64(..), "no node of it is known".to_owned());
        for &node in nodes {
            self.keep_all()?;
            match self.call(node, &CaptureStep::Open(number, id)) {
                Err(NodeError::Refused { reply, .. }) => reason = reply,
                reply => {
                    self.nodes.insert(number, node);
                    return Ok(Ok((number, parse(self.client, &reply?)?)));
                }
            }
        }
        Ok(Err(reason))
    }

    fn ask(&mut self, number: u64, step: &CaptureStep) -> Result<Vec<u8>, NodeError> {
        self.keep_all()?;
        self.call(self.nodes[&number], step)
    }

    /// Joins the pieces of a reply.
    fn ask_whole(&mut self, number: u64, step: &CaptureStep) -> Result<Vec<u8>, NodeError> {
        let (mut whole, mut piece) = (Vec::new(), self.ask(number, step)?);
        while !piece.is_empty() {
            self.bytes += piece.len() as u64;
            self.progress.show(0, self.bytes, None);
            whole.append(&mut piece);
            piece = self.ask(number, &CaptureStep::More(number))?;
        }
        Ok(whole)
    }

    fn keep_all(&mut self) -> Result<(), NodeError> {
        if self.kept.elapsed() >= KEEP_EVERY {
            for (number, node) in self.nodes.clone() {
                self.call(node, &CaptureStep::Keep(number))?;
            }
            self.kept = Instant::now();
        }
        Ok(())
    }

    fn call(&mut self, node: u64, step: &CaptureStep) -> Result<Vec<u8>, NodeError> {
        let (node, step) = (
            node.to_string(),
            serde_json::to_vec(step).unwrap_or_default(),
        );
        self.client.expect_bulk(
            "SNAPSHOT CALL",
            &[b"SNAPSHOT", b"CALL", node.as_bytes(), &step],
        )
    }
}

impl Drop for CaptureClient<'_> {
    fn drop(&mut self) {
        for (number, node) in std::mem::take(&mut self.nodes) {
            // Those that are not closed end by themselves.
            if let Err(NodeError::Connection { .. }) = self.call(node, &CaptureStep::Close(number))
            {
                return;
            }
        }
    }
}

impl SnapshotSource for RemoteContent<'_, '_> {
    fn position(&self) -> (u64, u32) {
        self.position
    }

    fn read(&mut self, out: &mut Vec<u8>) -> Result<Option<Moment>, BackupError> {
        let failed = |error: NodeError| BackupError::Refused(error.to_string());
        let reply = self
            .captures
            .ask_whole(self.number, &CaptureStep::Content(self.number))
            .map_err(failed)?;
        let (is_last, content) = reply
            .split_first()
            .ok_or_else(|| failed(unexpected(self.captures.client)))?;
        out.extend_from_slice(content);
        Ok((*is_last == 1).then_some(self.at))
    }
}

fn parse<T: DeserializeOwned>(client: &NodeClient, reply: &[u8]) -> Result<T, NodeError> {
    serde_json::from_slice(reply).map_err(|_| unexpected(client))
}

fn unexpected(client: &NodeClient) -> NodeError {
    client.refused(
        "SNAPSHOT",
        "something unexpected; use the node's version of this program",
    )
}

//! Collecting R copies before a command is executed, and read repair.
//!
//! Writes do this too, so that they replace what a read would have shown. The copies are merged
//! into the coordinator's own. A copy that has the same digest sends nothing.

use std::collections::{BTreeMap, VecDeque};

use bailiwick_frame::{Args, RequestBuf};
use smallvec::SmallVec;

use super::differences::Marks;
use super::losses::Standing;
use super::requests::{Origin, Request};
use super::{Engine, TOO_FEW};
use crate::codec::Input;
use crate::commands::Role;
use crate::config::NodeId;
use crate::context::Dot;
use crate::key::Key;
use crate::trace::TracedStep;
use crate::wire::Message;

const DAMAGED: &str = "ERR the value is damaged, and no node with an intact copy can be reached";

type Nodes = SmallVec<NodeId, 4>;

#[derive(Default)]
pub(super) struct Reads {
    by_id: BTreeMap<u64, Read>,
    /// In the order of execution.
    by_key: BTreeMap<Key, VecDeque<u64>>,
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.by_key.keys()
    }
}

struct Read {
    request: Request,
    args: RequestBuf,
    answers: Answers,
    /// A stray can move from a node that has yet to answer to one that has answered. So if all
    /// members must be asked, they are asked twice, and count only if they answer both times.
    /// In the second pass, these are the nodes that answered in the first.
    first_pass: Option<Nodes>,
    /// Versions that were damaged here.
    lost: Vec<Dot>,
}

#[derive(Default)]
struct Answers {
    asked: Nodes,
    from: Nodes,
    /// How many came from owners that have taken over the range.
    complete: usize,
    /// Those who may have lost what they had of the range.
    emptied: Nodes,
    retry_at_ms: u64,
}

#[derive(PartialEq, Eq)]
enum Verdict {
    Ready,
    AskOwners,
    AskAll,
    AskAgain,
    Impossible,
}

impl Engine {
    pub(super) fn coordinate(&mut self, request: Request, args: Args<'_>) {
        let is_forwarded = matches!(request.origin, Origin::Peer(..));
        self.trace_request(request.origin, TracedStep::Coordinate { is_forwarded });
        let is_enough = self.config.read == 1
            && self.is_complete(&request.key)
            && !self.needs_all(&request)
            && !self.awaits_write_quorum(&request)
            && !self.awaits_clocks();
        let mut lost = Vec::new();
        if is_enough && !self.reads.has(&request.key) {
            match self.execute(&request, args) {
                Ok(()) => return,
                Err(damaged) => lost = damaged,
            }
        }
        let (id, key, args) = (
            self.new_id(),
            request.key.clone(),
            RequestBuf::of(args.iter()),
        );
        self.reads.by_key.entry(key).or_default().push_back(id);
        self.reads.by_id.insert(
            id,
            Read {
                request,
                args,
                answers: Answers::default(),
                first_pass: None,
                lost,
            },
        );
        self.advance_read(id);
    }

    pub(super) fn retry_reads(&mut self) {
        let now_ms = self.timeout_clock_ms();
        for read in self
            .reads
            .by_id
            .values_mut()
            .filter(|it| it.answers.retry_at_ms <= now_ms)
        {
            read.answers.asked.clone_from(&read.answers.from);
        }
        for id in self.reads.by_id.keys().copied().collect::<Vec<_>>() {
            self.advance_read(id);
        }
    }

    pub(super) fn restart_reads(&mut self) {
        // A new placement makes strays move again, so a pass in the old one counts for nothing.
        for read in self.reads.by_id.values_mut() {
            (read.first_pass, read.answers) = (None, Answers::default());
        }
        self.retry_reads();
    }

    /// Asks a peer for its summary of a key, and for what this node lacks.
    pub(super) fn send_read(&mut self, to: NodeId, id: u64, key: &Key, is_second_pass: bool) {
        let (mut body, mut marks) = (vec![is_second_pass.into()], Vec::new());
        self.put_summary(key, &mut body);
        self.put_question_marks(key, to, &mut marks);
        self.send_marked(to, Message::Read, id, &marks, &body);
    }

    pub(super) fn on_read(
        &mut self,
        from: NodeId,
        id: u64,
        mut body: Input<'_>,
        marks: &Marks,
    ) -> Option<()> {
        let (mut answer, mut own_marks) = (vec![body.byte()?], Vec::new());
        let (key, summary) = self.read_summary(&mut body, marks)?;
        let Some(standing) = self.standing_for(from, self.store.range_of(&key)) else {
            return Some(());
        };
        self.trace_read();
        answer.push(standing as u8);
        if self.store.digest_of(&key) != summary.digest {
            self.put_summary(&key, &mut answer);
            self.put_difference(&key, &summary, &mut answer);
        }
        self.put_answer_marks(&key, from, marks, &mut own_marks);
        self.send_marked(from, Message::Copy, id, &own_marks, &answer);
        Some(())
    }

    pub(super) fn on_copy(
        &mut self,
        from: NodeId,
        id: u64,
        mut body: Input<'_>,
        marks: &Marks,
    ) -> Option<()> {
        let (is_second_pass, standing) = (body.flag()?, Standing::decode(&mut body)?);
        let is_complete = standing == Standing::Complete;
        let mut is_intact = true;
        if !body.is_done() {
            let (key, summary) = self.read_summary(&mut body, marks)?;
            if self.handoff.is_transfer(id) {
                self.handoff.allowance -= body.0.len() as i64;
                self.merge_all(body, self.refusal.is_some())?;
                self.handoff.add_summary(id, key, summary);
                return Some(());
            }
            let (changed, is_whole) = self.merge_all(body, false)?;
            is_intact = is_whole;
            let (mut repair, mut own_marks) = (Vec::new(), Vec::new());
            if is_complete {
                self.put_difference(&key, &summary, &mut repair);
            }
            self.counters.read_repairs += changed;
            if !repair.is_empty() {
                self.counters.read_repairs += 1;
                self.put_answer_marks(&key, from, marks, &mut own_marks);
                self.send_marked(from, Message::Merge, 0, &own_marks, &repair);
            }
        }
        if is_intact {
            self.note_merged(from, marks);
        }
        if let Some(read) = self.reads.by_id.get_mut(&id)
            && is_intact
            && read.first_pass.is_some() == is_second_pass
            && !read.answers.from.contains(&from)
        {
            read.answers.from.push(from);
            read.answers.complete += usize::from(is_complete);
            read.answers
                .emptied
                .extend((standing == Standing::Lost).then_some(from));
            self.advance_read(id);
        }
        Some(())
    }

    /// Whether so few members are missing that the others include `wanted` copies of every key,
    /// wherever these are at the moment.
    pub(super) fn covers_quorum(&self, answered: usize, wanted: usize) -> bool {
        answered + self.config.copies >= self.config.members.len() + wanted
    }

    fn is_complete(&self, key: &Key) -> bool {
        self.store.ranges[self.store.range_of(key)].is_complete
    }

    fn needs_all(&self, request: &Request) -> bool {
        request.command.role == Role::Import
            || self.config.sealed && request.command.role == Role::Export
    }

    /// Asks whom a read has yet to ask, and executes what is ready at the head of its key's queue.
    fn advance_read(&mut self, id: u64) {
        let Some(key) = self.reads.by_id.get(&id).map(|it| it.request.key.clone()) else {
            return;
        };
        self.ask(id);
        while let Some(first) = self
            .reads
            .by_key
            .get(&key)
            .and_then(|it| it.front().copied())
        {
            let Some(is_ready) = self.ask(first) else {
                return;
            };
            let mut read = self.reads.by_id.remove(&first).expect("queued reads exist");
            if !is_ready {
                self.refuse(
                    read.request.origin,
                    if read.lost.is_empty() {
                        TOO_FEW
                    } else {
                        DAMAGED
                    },
                );
            } else if let Err(lost) = self.execute(&read.request, read.args.get(0)) {
                (read.lost, read.answers) = (lost, Answers::default());
                self.reads.by_id.insert(first, read);
                continue;
            }
            self.reads
                .by_key
                .get_mut(&key)
                .and_then(VecDeque::pop_front);
        }
        self.reads.by_key.remove(&key);
    }

    /// Returns whether the read has succeeded, or `None` if it waits for answers.
    fn ask(&mut self, id: u64) -> Option<bool> {
        let read = self
            .reads
            .by_id
            .get(&id)
            .filter(|_| !self.awaits_clocks())?;
        let mut nodes: Nodes = match self.judge(read) {
            Verdict::Ready => return (!self.awaits_write_quorum(&read.request)).then_some(true),
            _ if self.is_overdue(read.request.deadline_ms) => return Some(false),
            Verdict::Impossible => return (!self.expects_link()).then_some(false),
            Verdict::AskOwners => self.owners_of(&read.request.key).into(),
            Verdict::AskAll => self.members().collect(),
            Verdict::AskAgain => {
                let read = self.reads.by_id.get_mut(&id)?;
                read.first_pass = Some(std::mem::take(&mut read.answers).from);
                return self.ask(id);
            }
        };
        nodes.retain(|it| {
            *it != self.me() && self.is_reachable(*it) && !read.answers.asked.contains(it)
        });
        if !nodes.is_empty() {
            let (key, is_second_pass) = (read.request.key.clone(), read.first_pass.is_some());
            self.outbox.trace = self.traces.span_of(read.request.origin);
            for node in &nodes {
                self.send_read(*node, id, &key, is_second_pass);
            }
            self.outbox.trace = None;
            let retry_at_ms = self.retry_at_ms(2);
            let answers = &mut self.reads.by_id.get_mut(&id)?.answers;
            answers.asked.extend(nodes);
            answers.retry_at_ms = retry_at_ms;
        }
        None
    }

    fn judge(&self, read: &Read) -> Verdict {
        let (key, answers) = (&read.request.key, &read.answers);
        let has_answered = |node: &NodeId| *node == self.me() || answers.from.contains(node);
        let is_awaited = |node: &NodeId| !has_answered(node) && self.is_reachable(*node);
        let (owners, entry) = (self.owners_of(key), self.store.get(key));
        let needs_all = self.needs_all(&read.request);
        let wanted = if needs_all {
            self.config.copies
        } else {
            self.config.read
        };
        let is_intact = read
            .lost
            .iter()
            .all(|dot| entry.is_some_and(|it| it.state.context.contains(*dot)));
        let ready_if = |is_ready| {
            if is_ready && is_intact {
                Verdict::Ready
            } else {
                Verdict::Impossible
            }
        };
        if is_intact && answers.complete + usize::from(self.is_complete(key)) >= wanted {
            Verdict::Ready
        } else if owners.iter().any(is_awaited) {
            Verdict::AskOwners
        } else if self.members().any(|it| is_awaited(&it)) {
            Verdict::AskAll
        } else if !needs_all && !self.config.is_strict() {
            // Stand-ins cannot tell that a key does not exist.
            let counted = self.counted(read);
            let is_known = entry.is_some() || owners.iter().any(|it| counted.contains(it));
            let is_enough = counted.len() >= wanted || wanted == 1;
            ready_if(read.request.command.is_write || is_known && is_enough)
        } else if self.expects_link() && !self.covers_quorum(self.counted(read).len(), wanted) {
            // The first pass stays open, or the member that is expected would not count.
            Verdict::Impossible
        } else if read.first_pass.is_none() && self.config.members.len() > self.config.copies {
            Verdict::AskAgain
        } else {
            ready_if(self.covers_quorum(self.counted(read).len(), wanted))
        }
    }

    /// The members that have answered in every pass, and whose answers count.
    fn counted(&self, read: &Read) -> Nodes {
        let mut nodes = read.answers.from.clone();
        nodes.retain(|it| {
            read.first_pass
                .as_ref()
                .is_none_or(|first| first.contains(it))
        });
        nodes.push(self.me());
        if nodes.len() < self.config.members.len() {
            let is_emptied =
                self.standing(self.store.range_of(&read.request.key)) == Standing::Lost;
            nodes.retain(|it| {
                !(read.answers.emptied.contains(it) || is_emptied && *it == self.me())
            });
        }
        nodes
    }
}

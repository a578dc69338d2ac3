//! The requests of a rehearsal to the groups that it cannot read, and their answers.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::transactions::{
    CallReply, Key, KeyCall, LoanClock, TryAnswer, TryRequest, WriteSet,
};
use bailiwick_frame::{ReplyRef, RequestBuf};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::{Keyspace, Thresholds};

use super::guesses::TriedCalls;
use super::keys::{KeyMeasure, KnownKey};
use super::source::RunRecord;
use super::try_command::{ANY_SIZE, keys_of};
use super::view::{GroupBasis, KeyEntries};
use super::{FIRST_GUESSES, LocalGroups, Progress, Rehearsal};
use crate::commands::internal::cross_group::calls::is_listing_call;
use crate::commands::internal::cross_group::listings::listed_keys;

/// Number of answers that contradict earlier ones at which the keys have to be held.
const MAX_CONTRADICTIONS: usize = 3;
/// Further guesses for each listed key, so that one run can meet them all.
const GUESSES_PER_LISTED_KEY: usize = 4;
/// Number of rounds after which the keys are taken to depend on each other.
const CHAIN_ROUNDS: usize = 16;

/// A request that awaits its answer.
pub(super) enum Inquiry {
    Try(GroupId, TryRequest),
    ScriptText,
    Libraries,
    Answered,
}

/// What a group has answered to calls.
#[derive(Default)]
pub(super) struct RemoteCalls {
    pub(super) tried: TriedCalls,
    /// By database and words. A listing does not depend on earlier calls, so it is asked only once.
    pub(super) listings: BTreeMap<(usize, Vec<Vec<u8>>), CallReply>,
    /// The size of the other calls and their replies, in all rounds.
    spent_bytes: usize,
    /// The most first calls that two successive rounds have had in common.
    settled_calls: usize,
}

impl Rehearsal {
    /// Asks for all that a run has lacked, and sends the decider these requests for scripts.
    pub(super) fn ask(&mut self, record: &RunRecord, scripts: BTreeSet<Vec<&[u8]>>) -> Progress {
        let (mut requests, mut asked) = (Vec::new(), Vec::new());
        for words in scripts {
            asked.push(match words[0] {
                b"_LIBRARIES" => Inquiry::Libraries,
                _ => Inquiry::ScriptText,
            });
            requests.push((self.setup.decider, RequestBuf::of(words)));
        }
        for &group in self.groups.keys() {
            if let Some(request) = self.request_for(group, record) {
                requests.push((group, try_words(&request)));
                asked.push(Inquiry::Try(group, request));
            }
        }
        self.asked = asked;
        self.rounds += 1;
        if self.waits_for_keys() {
            // No step budget ends a loop of wrong guesses there, so only right ones may allow more.
            let settled: usize = self.groups.values().map(|it| it.remote.settled_calls).sum();
            self.max_guesses = self.max_guesses.min(FIRST_GUESSES + 2 * settled);
        }
        match requests.is_empty() || self.contradictions >= MAX_CONTRADICTIONS {
            true => Progress::GiveUp,
            false => Progress::Ask(requests),
        }
    }

    fn request_for(&self, group: GroupId, record: &RunRecord) -> Option<TryRequest> {
        let (known, setup) = (self.groups.get(&group)?, &self.setup);
        let has_diverged = record.cursors.get(&group).is_some_and(|it| it.has_diverged);
        // Each round repeats all calls, so a chain of dependent ones is cheaper with the values.
        let remote_bytes: Option<usize> = self.remote_keys(group).map(|it| it.bytes).sum();
        let fetches = has_diverged && remote_bytes.is_some_and(|it| it < known.remote.spent_bytes);
        let lacking = self
            .keys
            .iter()
            .filter(|it| it.1.group == group && it.1.entries.is_none());
        let mut wanted = Vec::from_iter(lacking.filter_map(|(key, it)| {
            let is_needed = if self.whole.contains(key) {
                record.lacks_whole
            } else {
                fetches
            };
            match it.bytes {
                None => Some((key.clone(), self.small_bytes(key))),
                Some(_) => is_needed.then(|| (key.clone(), ANY_SIZE)),
            }
        }));
        wanted.sort_unstable();
        let is_open = |call: &&KeyCall| match is_listing_call(call) {
            true => !known
                .remote
                .listings
                .contains_key(&(call.database, call.words.clone())),
            false => has_diverged,
        };
        let calls = record
            .calls
            .iter()
            .filter(|it| it.0 == group)
            .map(|it| &it.1);
        let calls = Vec::from_iter(calls.filter(is_open).cloned());
        let needs_basis =
            known.basis.is_none() && (group == setup.decider || setup.census.contains(&group));
        (needs_basis || !wanted.is_empty() || !calls.is_empty()).then(|| TryRequest {
            wanted,
            calls,
            ..self.empty_request(group)
        })
    }

    fn empty_request(&self, group: GroupId) -> TryRequest {
        let (setup, known) = (&self.setup, self.groups.get(&group));
        TryRequest {
            priority: setup.priority,
            policies: setup.policies.as_ref().map_or(0, |it| it.version()),
            pin: setup.pins.get(&group).copied(),
            wanted: Vec::new(),
            calls: Vec::new(),
            verdicts: known.map_or_else(Vec::new, |it| it.overlay.verdicts.clone()),
        }
    }

    /// Whether runs wait for each key that they lack, which takes a thread of their own.
    #[must_use]
    pub fn waits_for_keys(&self) -> bool {
        self.rounds >= CHAIN_ROUNDS && self.may_be_slow()
    }

    /// Waits for the size of a key, or else for its whole value. Returns `None` unless that is news.
    pub(super) fn fetch(&mut self, key: &[u8], local: &dyn LocalGroups) -> Option<()> {
        let known = self.keys.get(key).filter(|it| it.entries.is_none())?;
        let (group, is_measured) = (known.group, known.bytes.is_some());
        let max_bytes = if is_measured {
            ANY_SIZE
        } else {
            self.small_bytes(key)
        };
        let request = TryRequest {
            wanted: vec![(key.into(), max_bytes)],
            ..self.empty_request(group)
        };
        let reply = local.ask(group, &try_words(&request))?;
        self.take_answer(group, request, TryAnswer::decode(ReplyRef::bulk(&reply)?)?)?;
        (!is_measured || self.keys.get(key)?.entries.is_some()).then_some(())
    }

    /// Waits for the reply to the last of these calls, which depend on no others.
    pub(super) fn fetch_reply(
        &self,
        group: GroupId,
        calls: Vec<KeyCall>,
        local: &dyn LocalGroups,
    ) -> Option<CallReply> {
        let request = TryRequest {
            calls,
            ..self.empty_request(group)
        };
        let reply = local.ask(group, &try_words(&request))?;
        let mut replies = TryAnswer::decode(ReplyRef::bulk(&reply)?)?.replies;
        replies
            .pop()
            .filter(|_| replies.len() + 1 == request.calls.len())
    }

    /// Takes the reply to the request with this index in [`Progress::Ask`].
    pub fn answered(&mut self, index: usize, reply: &[u8]) {
        let bulk = ReplyRef::bulk(reply);
        let load = match std::mem::replace(&mut self.asked[index], Inquiry::Answered) {
            Inquiry::Try(group, request) => {
                let answer = bulk.and_then(TryAnswer::decode);
                let taken = answer.and_then(|it| self.take_answer(group, request, it));
                self.has_failed |= taken.is_none();
                let is_remote = self.remote_keys(group).next().is_some();
                self.groups.entry(group).or_default().is_remote = is_remote;
                return;
            }
            Inquiry::ScriptText => bulk.map(|text| RequestBuf::of([&b"SCRIPT"[..], b"LOAD", text])),
            Inquiry::Libraries => {
                bulk.map(|dump| RequestBuf::of([&b"FUNCTION"[..], b"RESTORE", dump, b"FLUSH"]))
            }
            Inquiry::Answered => return,
        };
        self.has_failed |= ReplyRef::error(reply).is_some();
        self.script_loads.extend(load);
    }

    /// Returns `None` if the answer is malformed, or lacks replies.
    fn take_answer(
        &mut self,
        group: GroupId,
        request: TryRequest,
        answer: TryAnswer,
    ) -> Option<()> {
        let values = WriteSet::decode(&answer.values, answer.seed, Keyspace::MAX_DATABASES)?;
        let mut entries = BTreeMap::<Key, KeyEntries>::new();
        for write in values.writes {
            entries
                .entry(write.key)
                .or_default()
                .push((write.database, write.entry?));
        }
        let (large, confined) = (
            BTreeMap::from_iter(answer.large),
            BTreeSet::from_iter(answer.confined),
        );
        for (key, _) in &request.wanted {
            let is_confined = confined.contains(key)
                && (self.setup.policies.as_ref())
                    .is_none_or(|it| !self.setup.has_planned_rule(it, group, key));
            let measure = match large.get(key) {
                Some(&bytes) => KeyMeasure {
                    entries: None,
                    bytes,
                    is_large: true,
                    is_confined,
                },
                None => KeyMeasure::of(
                    entries.remove(key).unwrap_or_default(),
                    self.small_bytes(key),
                    is_confined,
                ),
            };
            self.learn(group, key, measure);
        }
        let listed = listed_keys(&request.calls, &answer.replies).count();
        self.max_guesses += GUESSES_PER_LISTED_KEY * listed;
        // A run may wait for each of its keys, so an answer must not cost a look at all of them.
        let is_remote = request.wanted.iter().any(|(key, _)| {
            let is_called = |it: &KnownKey| it.is_called && it.entries.is_none();
            self.keys.get(key).is_some_and(is_called) && !self.whole.contains(key)
        });
        let known = self.groups.get_mut(&group)?;
        known.is_remote |= is_remote;
        // The first time and counts stay, or calls that depend on them would never settle.
        let basis = known.basis.get_or_insert(GroupBasis {
            seed: answer.seed,
            thresholds: Thresholds::DEFAULT,
            clock: LoanClock::of_loan(&answer.values)?,
            key_counts: answer.key_counts,
            fence: values.fence,
            full: BTreeMap::new(),
        });
        basis.full.extend(values.full);
        (answer.replies.len() == request.calls.len()).then(|| {
            let contradicts = known.remote.take_replies(request.calls, answer.replies);
            self.contradictions += usize::from(contradicts);
        })
    }
}

impl RemoteCalls {
    /// Returns whether the replies contradict earlier ones, and no further call has settled. Replies
    /// that a script ignores, such as the ids of `XADD *`, may differ in every round.
    fn take_replies(&mut self, calls: Vec<KeyCall>, replies: Vec<CallReply>) -> bool {
        let mut answered = Vec::new();
        for (call, reply) in calls.into_iter().zip(replies) {
            if is_listing_call(&call) {
                self.listings.insert((call.database, call.words), reply);
            } else {
                self.spent_bytes +=
                    reply.reply.len() + call.words.iter().map(Vec::len).sum::<usize>();
                answered.push((call, reply));
            }
        }
        if answered.is_empty() {
            return false;
        }
        let earlier = std::mem::replace(&mut self.tried, TriedCalls::new(answered));
        let (common, contradicts) = self.tried.compare(&earlier);
        let is_stalled = common <= self.settled_calls;
        self.settled_calls = self.settled_calls.max(common);
        contradicts && is_stalled
    }
}

fn try_words(request: &TryRequest) -> RequestBuf {
    let wanted = request.wanted.iter().map(|it| &*it.0);
    let keys = BTreeSet::from_iter(wanted.chain(request.calls.iter().flat_map(keys_of)));
    let (encoded, count) = (request.encode(), keys.len().to_string());
    let head: [&[u8]; 3] = [b"_TRY", &encoded, count.as_bytes()];
    RequestBuf::of(head.into_iter().chain(keys.iter().copied()))
}

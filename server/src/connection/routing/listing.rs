//! Listings over several groups: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB and FLUSHALL.
//!
//! All groups that can have matching keys are asked at the same time, by internal commands;
//! [`listing`] decides whether the answers fit together. If prefixes change hands during a round,
//! it is repeated until it is complete or time is up. So a client gets everything, or an error that
//! names a prefix, and never a part.
//!
//! Each group is asked until the transactions across groups that had locked matching keys at the
//! first time have ended. The flushes here are the ones that are not atomic; the others are in
//! [`census`](super::census).
//!
//! On the cluster port a listing covers only this node's [share](super::share), because cluster
//! clients ask every master and combine the answers. As in Redis Cluster, they have to deal with keys
//! that move between nodes meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Head, NotServed};
use bailiwick_cluster::routing::fan_out;
use bailiwick_cluster::routing::listing::{self, ListingAnswer, ListingVerdict};
use bailiwick_frame::{Args, Encoder, ErrorCode, Protocol, ReplyRef, RequestBuf, error_reason};
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::GroupId;
use bailiwick_runtime::Backoff;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Flag, Outcome, Page, check_flush_options, lookup_logged, scan_request,
};

use super::fan_out::{FanOutRequest, targets};
use super::join::all;
use super::reroute;
use super::resolve::bypass_silent;
use super::share::MARK_BITS;
use crate::session::Weights;
use xxhash_rust::xxh3::xxh3_64;

/// Shortest and longest wait before a listing is tried again.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_millis(20);
/// Number of keys that KEYS requests at a time.
const KEYS_COUNT: usize = 16_384;
/// Number of bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 128;

const UNEXPECTED_REPLY: CommandError = CommandError::text("ERR unexpected reply from a group");

impl FanOutRequest {
    pub(super) async fn scan(
        &self,
        args: Args<'_>,
        weights: &mut Weights,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let request = scan_request(args)?;
        let options: Vec<&[u8]> = args.from(2).iter().collect();
        let position_bits = self.cursor_mark.map_or(u64::MAX, |_| !MARK_BITS);
        let (from, count) = (request.cursor & position_bits, request.count);
        let mut page = Page {
            next: from,
            keys: Vec::new(),
        };
        // A mark rounds the position down, which must not undo the whole step.
        loop {
            let more = self
                .page(page.next, count, request.head, &options, weights)
                .await?;
            page.keys.extend(more.keys);
            page.next = more.next;
            if page.next == 0 || page.next & position_bits != from {
                break;
            }
        }
        if let Some(mark) = self.cursor_mark.filter(|_| page.next != 0) {
            let end = page.next & position_bits;
            page.keys.retain(|(position, _)| *position < end);
            page.next = end | mark;
        }
        out.array(2);
        out.bulk_display(page.next);
        out.array(page.keys.len());
        page.keys.iter().for_each(|(_, key)| out.bulk(key));
        Ok(())
    }

    pub(crate) async fn keys(
        &self,
        args: Args<'_>,
        weights: &mut Weights,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let pattern = args.arg(1);
        let words = RequestBuf::of([&b"SCAN"[..], b"0", b"MATCH", pattern]);
        let head = scan_request(words.get(0))?.head;
        let (mut next, mut found) = (0, 0);
        let list = out.deferred_array();
        loop {
            let options = [&b"MATCH"[..], pattern];
            let page = self.page(next, KEYS_COUNT, head, &options, weights).await?;
            found += page.keys.len();
            page.keys.iter().for_each(|(_, key)| out.bulk(key));
            next = page.next;
            if next == 0 {
                break;
            }
        }
        out.finish_array(list, found);
        Ok(())
    }

    /// Returns the next keys of all groups, with the options that the client gave.
    async fn page(
        &self,
        from: u64,
        count: usize,
        head: &[u8],
        options: &[&[u8]],
        weights: &mut Weights,
    ) -> Result<Page, CommandError> {
        let known = std::mem::take(weights);
        let from = from.to_string();
        let answers = self
            .listing(head, |asked, group| {
                let count = listing::divide(count, asked, &known)[&group].to_string();
                let words = [&b"_SCAN"[..], from.as_bytes()];
                let words = words.into_iter().chain(options.iter().copied());
                // If an option is repeated, the last one counts.
                RequestBuf::of(words.chain([&b"COUNT"[..], count.as_bytes()]))
            })
            .await?;
        let mut pages = Vec::new();
        for (group, answer) in answers {
            let (keys, page) = answer.page().ok_or(UNEXPECTED_REPLY)?;
            weights.insert(group, keys);
            pages.push(page);
        }
        Ok(listing::merge(pages))
    }

    /// Returns the number of keys in each group.
    async fn counts(&self) -> Result<Weights, CommandError> {
        let answers = self.listing(b"", |_, _| RequestBuf::of([&b"_COUNT"[..]]));
        let mut counts = Weights::new();
        for (group, answer) in answers.await? {
            counts.insert(group, answer.count().ok_or(UNEXPECTED_REPLY)?);
        }
        Ok(counts)
    }

    pub(crate) async fn count(&self, out: &mut Encoder<'_>) -> Outcome {
        let counts = self.counts().await?;
        let sum: u64 = counts.values().sum();
        out.integer(i64::try_from(sum).unwrap_or(i64::MAX));
        Ok(())
    }

    pub(crate) async fn random(&self, out: &mut Encoder<'_>) -> Outcome {
        match self.random_of_all().await? {
            Some(key) => out.bulk(&key),
            None => out.null(),
        }
        Ok(())
    }

    async fn random_of_all(&self) -> Result<Option<Vec<u8>>, CommandError> {
        let mut counts = self.counts().await?;
        if counts.values().all(|keys| *keys == 0) {
            return Ok(None);
        }
        while let Some(group) = listing::choose(draw(), &counts) {
            if let Some(key) = self.random_key(group).await? {
                return Ok(Some(key));
            }
            counts.remove(&group);
        }
        // The keys that were counted have expired, or have moved since. A draw comes without a
        // share, so only a listing can tell which.
        let (mut next, mut weights) = (0, Weights::new());
        loop {
            let mut page = self.page(next, KEYS_COUNT, b"", &[], &mut weights).await?;
            if let Some(at) = (draw() as usize).checked_rem(page.keys.len()) {
                return Ok(Some(page.keys.swap_remove(at).1));
            }
            next = page.next;
            if next == 0 {
                return Ok(None);
            }
        }
    }

    /// Draws one of the keys that a group or an open prefix serves at this moment.
    async fn random_key(&self, target: Target) -> Result<Option<Vec<u8>>, CommandError> {
        let group = match target {
            Target::Group(group) => group,
            Target::Open(id) => {
                return match self.random_open_key(id, draw()).await {
                    Err(error) if error.code() == ErrorCode::TryAgain => Ok(None),
                    drawn => drawn,
                };
            }
        };
        let words = RequestBuf::of([&b"_RANDOMKEY"[..]]);
        let reply = self.ask(group, &words).await;
        let reply = reply.map_err(|error| self.explain(&error, group, b""))?;
        Ok(ReplyRef::bulk(&reply).map(<[u8]>::to_vec))
    }

    pub(crate) async fn flush(
        &self,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        check_flush_options(args)?;
        let words = |_: &_, _| flush_words(command);
        self.listing(b"", words).await?;
        out.ok();
        Ok(())
    }

    /// Asks all groups that have keys with this head, until their answers fit together.
    pub(super) async fn listing(
        &self,
        head: &[u8],
        words: impl Fn(&BTreeSet<Target>, Target) -> RequestBuf,
    ) -> Result<BTreeMap<Target, ListingAnswer>, CommandError> {
        if self.only.is_none()
            && let Some(answers) = Box::pin(self.list_child(head, &words)).await?
        {
            return Ok(answers);
        }
        let (mut backoff, mut earlier, mut named) = (
            Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            None,
            BTreeSet::new(),
        );
        loop {
            let mut parts = self.parts_with(head);
            parts.append(&mut named);
            let (answers, verdict) = match &self.only {
                Some(_) => {
                    let answers = self.ask_all(&parts, head, &words).await?;
                    let verdict = own_verdict(&answers);
                    (answers, verdict)
                }
                None => match self.ask_round(parts.clone(), head, &words).await {
                    Err(_) if self.has_dropped(&parts) && Instant::now() < self.deadline => {
                        tokio::time::sleep(backoff.next_delay()).await;
                        continue;
                    }
                    round => round?,
                },
            };
            let shares = answers.iter().map(|(of, it)| (*of, &it.share));
            let (prefix, group) = match verdict {
                ListingVerdict::Moving { prefix, group } => (prefix, group),
                _ if self.only.is_some() || listing::has_all_children(shares, &mut earlier) => {
                    return Ok(answers);
                }
                _ => (None, None),
            };
            // The directory does not know the homes of children.
            let homes = answers.iter().filter(|it| it.1.share.child_moves.is_some());
            named.extend(homes.map(|it| *it.0).filter(|_| self.only.is_none()));
            if Instant::now() >= self.deadline {
                let prefix = prefix.unwrap_or_else(|| self.prefix_of(group, head));
                return Err(self.moving(&prefix));
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Whether one of these groups was dropped. The directory soon names the new owners of its keys.
    fn has_dropped(&self, parts: &BTreeSet<Target>) -> bool {
        let mut groups = parts.iter().filter_map(|it| it.group());
        groups.any(|it| self.worker.node.core.is_dropped(it))
    }

    /// Returns the client's error if a prefix has not stopped moving in time.
    pub(super) fn moving(&self, prefix: &[u8]) -> CommandError {
        CommandError::composed(format!(
            "TRYAGAIN Prefix {} is being moved, so {}; try again",
            quoted(prefix),
            self.shortfall
        ))
    }

    /// Returns all groups that own prefixes, as the groups themselves report.
    pub(super) async fn owners(&self) -> Result<BTreeSet<GroupId>, CommandError> {
        let words = |_: &_, _| RequestBuf::of([&b"_COUNT"[..]]);
        // It does not matter if a prefix is changing hands: both groups are named.
        let (answers, _) = self
            .ask_round(targets(self.groups_with(b"")), b"", &words)
            .await?;
        Ok(answers.into_keys().filter_map(Target::group).collect())
    }

    /// Asks the groups that are known to be concerned, and those that they name.
    async fn ask_round(
        &self,
        mut ask: BTreeSet<Target>,
        head: &[u8],
        words: &impl Fn(&BTreeSet<Target>, Target) -> RequestBuf,
    ) -> Result<(BTreeMap<Target, ListingAnswer>, ListingVerdict), CommandError> {
        let mut answers = BTreeMap::new();
        loop {
            answers.append(&mut self.ask_all(&ask, head, words).await?);
            let shares = answers
                .iter()
                .map(|(group, answer): (_, &ListingAnswer)| (*group, &answer.share));
            match listing::judge(shares) {
                ListingVerdict::Ask(more)
                    if answers.values().all(|it| it.share.head != Head::Here) =>
                {
                    ask.clear();
                    for hinted in more {
                        let group =
                            Box::pin(bypass_silent(&self.worker.node.core, head, hinted)).await;
                        ask.insert(group.into());
                    }
                }
                ListingVerdict::Ask(more) => ask = targets(more),
                verdict => return Ok((answers, verdict)),
            }
        }
    }

    pub(super) async fn ask_all(
        &self,
        parts: &BTreeSet<Target>,
        head: &[u8],
        words: &impl Fn(&BTreeSet<Target>, Target) -> RequestBuf,
    ) -> Result<BTreeMap<Target, ListingAnswer>, CommandError> {
        let asked = parts.iter().map(|&part| {
            let words = words(parts, part);
            async move {
                let group = match part {
                    Target::Group(group) => group,
                    Target::Open(id) => {
                        return Ok((part, self.ask_open(id, head, words.get(0)).await?));
                    }
                };
                let answer = self.ask_settled(group, &words).await;
                Ok((
                    part,
                    answer.map_err(|error| self.explain(&error, group, head))?,
                ))
            }
        });
        all(asked).await.into_iter().collect()
    }

    /// Asks a group until the locks that it had at first do not concern its answer any more. Later
    /// ones belong to transactions that had not been acknowledged, so they are not waited for.
    async fn ask_settled(
        &self,
        group: GroupId,
        words: &RequestBuf,
    ) -> Result<ListingAnswer, CommandError> {
        let (command, deadline) = (
            lookup_logged(words.get(0))?,
            reroute::deadline(&self.worker),
        );
        let (mut backoff, mut awaited_ms) = (Backoff::new(FIRST_PAUSE, LONGEST_PAUSE), None);
        loop {
            let (ticket, proposal) = self.proposal(group, command, words, Protocol::Resp2);
            let mut outcome = ticket.submit(proposal).await.outcome;
            let key = match outcome.unserved.pop().map(|it| it.not_served) {
                Some(NotServed::Locked { key }) => key,
                _ => {
                    fan_out::error_of(&outcome.replies).map_or(Ok(()), Err)?;
                    let answer = ReplyRef::bulk(&outcome.replies).and_then(ListingAnswer::read);
                    let answer = answer.ok_or(UNEXPECTED_REPLY)?;
                    match answer.locks() {
                        Some(it) if it.oldest_ms <= *awaited_ms.get_or_insert(it.newest_ms) => {
                            it.key
                        }
                        _ => return Ok(answer),
                    }
                }
            };
            if Instant::now() >= deadline {
                return Err(self.locked(&key));
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the client's error if a lock has not ended in time. The empty key stands for a group.
    fn locked(&self, key: &[u8]) -> CommandError {
        let what = match &key[..key.len().min(SHOWN_KEY_BYTES)] {
            [] => "A group".to_owned(),
            shown => format!("Key '{}'", shown.escape_ascii()),
        };
        CommandError::composed(format!(
            "TRYAGAIN {what} is locked by a transaction across groups that has not ended in time, \
             so {}; see CLUSTER TRANSACTIONS",
            self.shortfall
        ))
    }

    /// Executes an internal command in a group; the reply is in RESP2.
    pub(crate) async fn ask(
        &self,
        target: impl Into<Target>,
        words: &RequestBuf,
    ) -> Result<Vec<u8>, CommandError> {
        let command = lookup_logged(words.get(0))?;
        let (ticket, proposal) = self.proposal(target, command, words, Protocol::Resp2);
        let mut proposal = ticket.submit(proposal).await;
        match fan_out::error_of(&proposal.outcome.replies) {
            Some(error) => Err(error),
            None => Ok(std::mem::take(&mut proposal.outcome.replies)),
        }
    }

    /// Returns the client's error if a group cannot answer.
    pub(super) fn explain(
        &self,
        error: &CommandError,
        group: GroupId,
        head: &[u8],
    ) -> CommandError {
        if error.code() != ErrorCode::ClusterDown {
            return error.clone();
        }
        let text = error.to_string();
        let reason = error_reason(&text);
        let prefix = self.prefix_of(Some(group), head);
        let cluster_node = self.worker.node.core.cluster_node();
        let name =
            cluster_node.map_or_else(String::new, |cluster_node| cluster_node.group_name(group));
        CommandError::composed(format!(
            "CLUSTERDOWN Prefix {} of group {name} cannot be reached, so {}: {reason}",
            quoted(&prefix),
            self.shortfall
        ))
    }

    /// Returns a prefix of a group that is concerned, as far as the directory knows.
    fn prefix_of(&self, group: Option<GroupId>, head: &[u8]) -> Vec<u8> {
        let routes = self.worker.node.core.routes();
        let found = routes.and_then(|routes| routes.prefix_with(head, group));
        found.unwrap_or_default()
    }
}

/// Returns a group's part of FLUSHALL or FLUSHDB.
pub(super) fn flush_words(command: CommandRef) -> RequestBuf {
    let what: &[u8] = match command.has(Flag::CrossesDatabases) {
        true => b"ALL",
        false => b"DB",
    };
    RequestBuf::of([&b"_FLUSH"[..], what])
}

/// Checks that no prefix of this node's share is being moved.
fn own_verdict(answers: &BTreeMap<Target, ListingAnswer>) -> ListingVerdict {
    let mut answers = answers.iter();
    let frozen = answers.find_map(|(group, answer)| Some((*group, answer.share.frozen.clone()?)));
    match frozen {
        Some((part, prefix)) => ListingVerdict::Moving {
            prefix: Some(prefix),
            group: part.group(),
        },
        None => ListingVerdict::Complete,
    }
}

/// Returns an unpredictable number, for a choice on which nothing depends.
fn draw() -> u64 {
    xxh3_64(&clock::now_ns().to_le_bytes())
}

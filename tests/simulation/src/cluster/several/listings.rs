//! Listings of all keys with some prefix, step by step, as a connection makes them; and the other
//! requests to all groups at once, DBSIZE and FLUSHALL.
//!
//! All groups that can have such keys are asked; [`listing::judge`] decides whether the answers
//! fit. The checker requires that keys that existed before the listing began, and are never
//! removed, are returned once each. A listing that ends with an error guarantees nothing. In the
//! history, FLUSHALL is a removal of each key, at some moment of the round that was complete.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_cluster::routing::fan_out;
use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::listing::{self, ListingAnswer, ListingVerdict};
use bailiwick_frame::ReplyRef;
use bailiwick_replication::GroupId;
use bailiwick_workloads::history::{Begun, Operation, Outcome, Reply};

use super::clients::LEAST_STAYS;
use super::places::{self, HOMES};
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;

/// First and longest pause before a step is repeated.
const FIRST_PAUSE_NS: u64 = MS;
const LONGEST_PAUSE_NS: u64 = 20 * MS;

/// Maximum number of rounds of FLUSHALL: the effect of each incomplete one stays unknown.
const MOST_FLUSHES: u32 = 3;

/// Tickets of listings consist of a number for each, with the client in the low bits.
const CLIENTS: usize = 64;

/// A request to all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    /// SCAN.
    Keys,
    /// DBSIZE.
    Count,
    /// FLUSHALL.
    Flush,
}

/// A listing under way.
pub(super) struct Listing {
    node: u64,
    question: Question,
    /// The history's record of the removal of each key, in this round.
    removals: Vec<Begun>,
    /// Number of rounds so far.
    rounds: u32,
    /// Number that distinguishes it from earlier listings.
    number: u64,
    head: String,
    /// Keys that it must return.
    promised: BTreeSet<Vec<u8>>,
    found: BTreeMap<Vec<u8>, u32>,
    position: u64,
    count: usize,
    /// Groups that have not answered yet.
    open: BTreeSet<GroupId>,
    answers: BTreeMap<GroupId, ListingAnswer>,
    deadline: u64,
    pause_ns: u64,
    earlier: Option<listing::ChildMoves>,
}

impl World {
    /// Begins a listing of a client.
    pub(super) fn list(&mut self, client: usize) {
        let node = self.clients[client].node;
        let question = match self.rng.u32(..16) {
            0 | 1 => Question::Count,
            2 | 3 if self.plan.flushes => Question::Flush,
            _ => Question::Keys,
        };
        let home = HOMES[self.rng.usize(..HOMES.len())];
        let head = match question {
            Question::Keys if self.rng.bool() => home,
            Question::Keys => &home[..home.find('{').unwrap_or(0)],
            _ => "",
        };
        let head = head.to_owned();
        let begins = |key: &&Vec<u8>| key.starts_with(head.as_bytes());
        let promised = self.case.stays.iter().filter(begins).cloned().collect();
        self.counts.listings += 1;
        self.clients[client].listing = Some(Listing {
            node,
            question,
            removals: Vec::new(),
            rounds: 0,
            number: self.counts.listings,
            head,
            promised,
            found: BTreeMap::new(),
            position: 0,
            count: [8, 50, 1000][self.rng.usize(..3)],
            open: BTreeSet::new(),
            answers: BTreeMap::new(),
            deadline: self.now + REQUEST_TIMEOUT_NS,
            pause_ns: FIRST_PAUSE_NS,
            earlier: None,
        });
        self.begin_round(client);
    }

    /// Continues a listing after a pause.
    pub(super) fn resume_listing(&mut self, client: usize, number: u64) {
        let listing = self.clients[client].listing.as_ref();
        if listing.is_some_and(|listing| listing.number == number) {
            self.begin_round(client);
        }
    }

    fn begin_round(&mut self, client: usize) {
        let Some(listing) = &mut self.clients[client].listing else {
            return;
        };
        listing.answers.clear();
        listing.rounds += 1;
        if listing.question == Question::Flush {
            // The effect of an incomplete round is unknown.
            let names = places::all(&self.plan).chain(places::all_of_pairs());
            let (history, now) = (&mut self.history, self.now);
            let removals =
                names.map(|name| history.begin(client as u32, &name, Operation::Delete, now));
            listing.removals = removals.collect();
            self.case.book.first_flush.get_or_insert(now);
            if self.is_told {
                println!("a round of FLUSHALL begins at {now} ns");
            }
        }
        let Some(process) = &self.nodes[&listing.node].running else {
            self.clients[client].listing = None;
            return;
        };
        let groups = match process.routes() {
            Some(routes) => routes.groups_with(listing.head.as_bytes()),
            None => [GroupId(0)].into(),
        };
        self.ask_for_shares(client, groups);
    }

    fn ask_for_shares(&mut self, client: usize, groups: BTreeSet<GroupId>) {
        let Some(listing) = &mut self.clients[client].listing else {
            return;
        };
        listing.open = groups.clone();
        let (position, count) = (listing.position.to_string(), listing.count.to_string());
        let pattern = format!("{}*", listing.head);
        let question = listing.question;
        let (node, ticket) = (listing.node, listing.number as usize * CLIENTS + client);
        for group in groups {
            let words = match question {
                Question::Keys => vec!["_SCAN", &position, "MATCH", &pattern, "COUNT", &count],
                Question::Count => vec!["_COUNT"],
                Question::Flush => vec!["_FLUSH", "ALL"],
            };
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            let Some(process) = &self.nodes[&node].running else {
                return;
            };
            let mail = process.services.mail.listings.clone();
            let proposal = internal_request::proposal(group, &words, mail, ticket);
            self.submit(node, proposal.expect("the command exists"));
        }
    }

    /// Takes a group's answer.
    pub(super) fn take_share(&mut self, ticket: usize, group: GroupId, reply: &[u8]) {
        let (number, client) = ((ticket / CLIENTS) as u64, ticket % CLIENTS);
        let listing = self.clients[client].listing.as_mut();
        let Some(listing) = listing.filter(|listing| listing.number == number) else {
            return;
        };
        if !listing.open.remove(&group) {
            return;
        }
        if fan_out::error_of(reply).is_some() {
            // The listing is incomplete, and reports that.
            self.clients[client].listing = None;
            return;
        }
        let answer = ReplyRef::bulk(reply).and_then(ListingAnswer::read);
        let Some(answer) = answer else {
            let reply = reply.escape_ascii();
            return self.fail(format!("group {group} answers a listing with {reply}"));
        };
        listing.answers.insert(group, answer);
        if !listing.open.is_empty() {
            return;
        }
        let shares = listing.answers.iter();
        let shares = shares.map(|(group, answer)| (*group, &answer.share));
        let targets = shares.clone().map(|(group, share)| (group.into(), share));
        match listing::judge(shares) {
            ListingVerdict::Ask(more) => self.ask_for_shares(client, more),
            ListingVerdict::Moving { .. } => self.try_listing_again(client),
            ListingVerdict::Complete
                if listing::has_all_children(targets, &mut listing.earlier) =>
            {
                self.end_round(client)
            }
            ListingVerdict::Complete => self.try_listing_again(client),
        }
    }

    fn try_listing_again(&mut self, client: usize) {
        let now = self.now;
        let Some(listing) = &mut self.clients[client].listing else {
            return;
        };
        let has_flushed = listing.question == Question::Flush && listing.rounds >= MOST_FLUSHES;
        if now >= listing.deadline || has_flushed {
            self.clients[client].listing = None;
            return;
        }
        let at = now + listing.pause_ns;
        listing.pause_ns = (2 * listing.pause_ns).min(LONGEST_PAUSE_NS);
        let number = listing.number;
        self.agenda
            .own_at(at, ClusterEvent::Relist { client, number });
    }

    /// Ends a round whose answers fit together.
    fn end_round(&mut self, client: usize) {
        let question = self.clients[client]
            .listing
            .as_ref()
            .map(|listing| listing.question);
        match question {
            Some(Question::Keys) => self.end_step(client),
            Some(Question::Count) => self.end_count(client),
            Some(Question::Flush) => self.end_flush(client),
            None => {}
        }
    }

    /// Checks a count: no key is counted twice, and none is missing that existed throughout.
    fn end_count(&mut self, client: usize) {
        let Some(listing) = self.clients[client].listing.take() else {
            return;
        };
        self.counts.complete_listings += 1;
        let counts = listing.answers.values().map(ListingAnswer::count);
        let Some(count) = counts.sum::<Option<u64>>() else {
            return self.fail("a count makes no sense".to_owned());
        };
        let least = listing.promised.len() as u64;
        let most = places::most_keys(u64::from(self.plan.ballast) + u64::from(LEAST_STAYS));
        if count < least || count > most {
            self.fail(format!(
                "DBSIZE by node {} is {count}, there are at least {least} and at most {most}",
                listing.node
            ));
        }
    }

    /// Records a flush: keys that existed when this round began are gone, those written after its
    /// end are there.
    fn end_flush(&mut self, client: usize) {
        let Some(listing) = self.clients[client].listing.take() else {
            return;
        };
        self.counts.flushes += 1;
        for removal in listing.removals {
            let outcome = Outcome::Answered(Reply::Done);
            self.history.finish(removal, outcome, self.now);
        }
    }

    /// Ends a step of SCAN.
    fn end_step(&mut self, client: usize) {
        let deadline = self.now + REQUEST_TIMEOUT_NS;
        let Some(listing) = &mut self.clients[client].listing else {
            return;
        };
        let pages = listing.answers.values().map(|answer| answer.page());
        let Some(pages) = pages.collect::<Option<Vec<_>>>() else {
            return self.fail("a page of a listing makes no sense".to_owned());
        };
        let page = listing::merge(pages.into_iter().map(|(_, page)| page));
        for (_, key) in page.keys {
            *listing.found.entry(key).or_insert(0) += 1;
        }
        listing.position = page.next;
        (listing.deadline, listing.earlier) = (deadline, None);
        listing.pause_ns = FIRST_PAUSE_NS;
        let number = listing.number;
        if page.next > 0 {
            let at = self.now + self.rng.u64(..5 * MS);
            return self
                .agenda
                .own_at(at, ClusterEvent::Relist { client, number });
        }
        let listing = self.clients[client].listing.take();
        if let Some(listing) = listing {
            self.judge_listing(&listing);
        }
    }

    fn judge_listing(&mut self, listing: &Listing) {
        self.counts.complete_listings += 1;
        let wrong = listing.promised.iter().find_map(|key| {
            let times = listing.found.get(key).copied().unwrap_or(0);
            (times != 1).then(|| (key.escape_ascii().to_string(), times))
        });
        if let Some((key, times)) = wrong {
            let (head, node) = (&listing.head, listing.node);
            self.fail(format!(
                "a listing of '{head}' by node {node} has {key} {times} times, which was there \
                 throughout"
            ));
        }
    }
}

//! A client's connection: it sends a request to the group of its keys, follows them, waits for their
//! locks, and runs the real coordinator if they belong to several groups.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::Route;
use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::Encoder;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_harness::client::{Value, decode};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::Watched;
use bailiwick_transaction::{
    GroupAccess, Terms, locks_whole_groups, named_keys, reservation, submit, withdrawal,
};
use bailiwick_workloads::transacting::{Job, Request, Workload};

use super::gateway::Gateway;
use crate::cluster::requests::{self, Words};

/// A request reserves its keys the second time that it finds one locked, and then at every so many.
const TRIES_PER_RESERVATION: u32 = 4;

pub(super) struct Connection<'a> {
    gateway: &'a Gateway,
    /// Each key with the group that has reported its state.
    watched: Vec<(GroupId, Watched)>,
}

/// Does jobs one after the other.
pub(super) async fn work(
    gateway: Gateway,
    workload: Rc<RefCell<Workload>>,
    jobs: Vec<Job>,
) -> Result<(), String> {
    let mut connection = Connection::new(&gateway);
    for job in jobs {
        connection.run_job(job, &workload).await?;
    }
    Ok(())
}

pub(super) fn words(line: &[String]) -> Words {
    line.iter().map(|it| it.clone().into_bytes()).collect()
}

fn reply(answered: &Proposal) -> Value {
    let decoded = decode(&answered.outcome.replies, answered.request.protocol);
    decoded.unwrap_or_else(|error| Value::Error(error.to_string()))
}

impl<'a> Connection<'a> {
    pub(super) fn new(gateway: &'a Gateway) -> Self {
        Self {
            gateway,
            watched: Vec::new(),
        }
    }

    /// Makes all requests of a job, and returns the last reply.
    pub(super) async fn run_job(
        &mut self,
        mut job: Job,
        workload: &RefCell<Workload>,
    ) -> Result<Value, String> {
        loop {
            let reply = self.request(&job.request).await;
            let now = self.gateway.node.now.get();
            match workload.borrow_mut().conclude(job, &reply, now)? {
                Some(next) => job = next,
                None => return Ok(reply),
            }
        }
    }

    async fn request(&mut self, request: &Request) -> Value {
        match request {
            Request::Command(line) => reply(&*self.command(line).await),
            Request::Watch(keys, reads) => self.watch(keys, reads).await,
            Request::Exec(lines) => self.exec(lines).await,
        }
    }

    async fn command(&mut self, line: &[String]) -> Box<Proposal> {
        let proposal = requests::pipeline(&[words(line)], 0);
        let route = self.route(&proposal);
        self.execute(proposal, route).await
    }

    async fn watch(&mut self, keys: &[String], reads: &[Vec<String>]) -> Value {
        let (mut watched, mut replies) = (Vec::new(), Vec::new());
        for key in keys {
            let answered = self.command(&["_WATCH".to_owned(), key.clone()]).await;
            let state = match reply(&answered) {
                Value::Bytes(state) => state.try_into().expect("a state has eight bytes"),
                error => return error,
            };
            let key = Watched {
                database: 0,
                key: key.clone().into_bytes(),
                state: WatchState(u64::from_le_bytes(state)),
            };
            if !watched
                .iter()
                .any(|(_, it): &(_, Watched)| it.key == key.key)
            {
                watched.push((answered.request.group(), key));
            }
        }
        for line in reads {
            match reply(&*self.command(line).await) {
                error @ Value::Error(_) => return error,
                read => replies.push(read),
            }
        }
        self.watched = watched;
        Value::List(replies)
    }

    async fn exec(&mut self, lines: &[Vec<String>]) -> Value {
        let (watched_in, watched): (Vec<_>, _) = self.watched.drain(..).unzip();
        let lines: Vec<Words> = lines.iter().map(|line| words(line)).collect();
        let mut proposal = requests::transaction(&lines, watched, 0);
        let route = self.route(&proposal);
        if let Route::To(target) = route
            && watched_in.iter().any(|it| target.group() != Some(*it))
        {
            return Value::Null;
        }
        if let (Item::Transaction(it), Route::Several) = (&mut proposal.request.items[0], route) {
            it.across = Some(watched_in);
        }
        reply(&*self.execute(proposal, route).await)
    }

    fn route(&self, proposal: &Proposal) -> Route {
        let routes = self.gateway.known_routes();
        let concerns_all_keys = match &proposal.request.items[0] {
            Item::Command { command, .. } => command.concerns_all_keys(),
            Item::Transaction(it) => {
                locks_whole_groups(it.commands().map(|it| it.0), self.gateway.level())
            }
            Item::Expire(_) => false,
        };
        match routes.of_keys(named_keys(&proposal.request)) {
            _ if concerns_all_keys => Route::Several,
            Route::Keyless => Route::To(ROOT_GROUP.into()),
            route => route,
        }
    }

    async fn execute(&mut self, mut proposal: Box<Proposal>, route: Route) -> Box<Proposal> {
        (proposal.request.is_atomic, proposal.request.keeps_order) = (true, true);
        proposal.request.protocol = self.gateway.node.protocol;
        let (mut proposal, met) = match route {
            Route::To(target) => {
                proposal.request.target = target;
                match self.pursue(proposal).await {
                    Ok(answered) => return answered,
                    Err(scattered) => scattered,
                }
            }
            _ => (proposal, None),
        };
        let terms = Terms {
            met,
            ..Terms::default()
        };
        proposal.outcome.answered = 0;
        let report = submit(self.gateway, &mut proposal, terms).await;
        self.gateway
            .node
            .gathered
            .borrow_mut()
            .efforts
            .push(report.effort);
        proposal
    }

    /// Asks until one group has answered. A request that needs several is returned as an error, with the
    /// key that its script has met.
    async fn pursue(
        &self,
        mut proposal: Box<Proposal>,
    ) -> Result<Box<Proposal>, (Box<Proposal>, Option<Vec<u8>>)> {
        let gateway = self.gateway;
        gateway.start_clock();
        let (mut retry_policy, priority) = (RetryPolicy::new(&proposal), gateway.priority());
        let (mut locked, mut reserved_in) = (0, BTreeSet::new());
        let pursued = loop {
            proposal = gateway.ask(proposal).await;
            let Some(not_served) = proposal.outcome.unserved.pop().map(|it| it.not_served) else {
                break Ok(proposal);
            };
            let met = match &not_served {
                NotServed::Scattered { key } => Some(key.clone()),
                _ if gateway.is_late() => break Ok(proposal),
                _ => None,
            };
            let next = retry_policy.next(gateway.routes().as_ref(), &proposal, &not_served);
            let next = match next {
                Next::Locate { mut locator, pause } => {
                    gateway.pause(pause).await;
                    while let Some((group, command)) =
                        locator.request(gateway.known_routes().view())
                    {
                        let words = Vec::from_iter(command.iter().map(Vec::as_slice));
                        let answered = gateway.order(group, &words).await;
                        let answer = internal_request::answer(&answered);
                        locator.answered(gateway.known_routes().view(), answer);
                    }
                    retry_policy.located(&gateway.known_routes(), &proposal, &locator)
                }
                next => next,
            };
            proposal.outcome.ask_again();
            let (target, pause) = match next {
                Next::Ask { target, pause } => (target, pause),
                Next::FanOut => break Err((proposal, met)),
                Next::Locate { .. } => unreachable!("the search is over"),
                Next::Changed => {
                    proposal.outcome.replies.clear();
                    Encoder::new(&mut proposal.outcome.replies, gateway.node.protocol).null_array();
                    break Ok(proposal);
                }
                Next::Refused(error) => {
                    proposal.fail(&error);
                    break Ok(proposal);
                }
            };
            if let NotServed::Locked { key } = &not_served {
                locked += 1;
                if locked % TRIES_PER_RESERVATION == 2 {
                    let keys = named_keys(&proposal.request).into_iter().chain([&key[..]]);
                    let group = proposal.request.group();
                    drop(gateway.send(group, &reservation(priority, keys)));
                    reserved_in.insert(group);
                }
            }
            gateway.pause(pause).await;
            proposal.request.target = target;
        };
        for group in reserved_in {
            drop(gateway.send(group, &withdrawal(priority)));
        }
        pursued
    }
}

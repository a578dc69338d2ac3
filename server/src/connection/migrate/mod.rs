//! MIGRATE: moving keys to another server while other clients go on.
//!
//! Invariant: a key is removed here only if the target has confirmed exactly the value that is
//! removed. A key that changed on the way is sent again. After an error a key may be on both
//! servers, as with Redis, but never on neither.

mod ambiguous;
mod target;

use std::collections::BTreeSet;
use std::rc::Rc;

use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_frame::{Args, Protocol, ReplyRef, RequestBuf};
use bailiwick_keyspace::rdb::portable;
use bailiwick_replication::Feature;
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{CommandError, CommandRef, MigrateOptions};

use super::caller::Caller;
use super::routing::ask::{ask_for, prepared};
use super::routing::join;
use crate::worker::Worker;
use target::MigrateTarget;

/// Maximum number of keys that are under way together.
const BATCH_KEYS: usize = 32;
/// Maximum number of times that a key is sent.
const MAX_ATTEMPTS: usize = 16;

const KEEPS_CHANGING: CommandError = CommandError::text(
    "TRYAGAIN A key changed each time it was sent. It stays here, and the target has an older \
     value: stop its writers, and repeat with REPLACE",
);
const OLD_NODES: CommandError =
    CommandError::text("ERR MIGRATE is not supported until all nodes have been upgraded");

/// Runs MIGRATE, and returns its reply.
pub(super) async fn run(caller: &Caller, command: CommandRef, args: Args<'_>) -> Vec<u8> {
    let status = migrate(caller, args).await;
    caller.reply_of(command, status.map(|it| format!("+{it}\r\n").into_bytes()))
}

async fn migrate(caller: &Caller, args: Args<'_>) -> Result<&'static str, CommandError> {
    let worker = &caller.worker;
    let options = MigrateOptions::parse(args)?;
    MigrateOptions::timeout(args)?;
    let host = worker.node.core.host();
    if host.is_some_and(|host| host.lowest_level().lacks(Feature::MIGRATE)) {
        return Err(OLD_NODES);
    }
    let keys: BTreeSet<&[u8]> = options.keys.clone().map(|at| args.arg(at)).collect();
    let mut migration = Migration {
        worker,
        args,
        database: caller.session.database,
        users: caller.user_names(),
        options,
        target: None,
        refusal: None,
    };
    for batch in Vec::from_iter(keys).chunks(BATCH_KEYS) {
        let (mut left, mut attempts) = (batch.to_vec(), 0);
        while !left.is_empty() && attempts < MAX_ATTEMPTS {
            left = migration.attempt(&left, attempts > 0).await?;
            attempts += 1;
        }
        if !left.is_empty() {
            migration.refusal.get_or_insert(KEEPS_CHANGING);
        }
    }
    let status = migration.target.map_or("NOKEY", |_| "OK");
    migration.refusal.map_or(Ok(status), Err)
}

struct Migration<'a> {
    worker: &'a Rc<Worker>,
    args: Args<'a>,
    database: usize,
    users: UserNames,
    options: MigrateOptions,
    /// Connected when the first key is found.
    target: Option<MigrateTarget>,
    /// The first error that concerns a single key; the other keys still move.
    refusal: Option<CommandError>,
}

impl<'a> Migration<'a> {
    /// Sends keys and removes them. Returns those that have changed in between.
    async fn attempt(
        &mut self,
        keys: &[&'a [u8]],
        is_repeated: bool,
    ) -> Result<Vec<&'a [u8]>, CommandError> {
        let dumps = self
            .ask_all(keys.iter().map(|key| vec![&b"_DUMPED"[..], key]).collect())
            .await?;
        let (mut requests, mut sent) = (Vec::new(), Vec::new());
        let mut outcomes = Vec::new();
        for (&key, dumped) in keys.iter().zip(&dumps) {
            let parts = ReplyRef::elements(dumped).unwrap_or_default();
            let parts: Vec<_> = parts.into_iter().filter_map(ReplyRef::bulk).collect();
            if let [fingerprint, ttl, dump] = parts[..] {
                let mut words = vec![&b"RESTORE"[..], key, ttl, dump];
                words.extend((self.options.replace || is_repeated).then_some(&b"REPLACE"[..]));
                let removal = (!self.options.copy).then_some((key, fingerprint));
                if portable::form_in(dump).is_some() {
                    outcomes.push((removal, self.restore_portably(&words).await?));
                } else {
                    requests.push(words);
                    sent.push(removal);
                }
            } else if is_repeated {
                // A deletion is a write like any other.
                requests.push(vec![b"DEL", key]);
                sent.push(None);
            }
        }
        let mut arrived = Vec::new();
        outcomes.extend(sent.into_iter().zip(self.send(&requests).await?));
        for (sent, outcome) in outcomes {
            match outcome {
                Ok(()) => arrived.extend(sent),
                Err(error) => self.refusal = self.refusal.take().or(Some(error)),
            }
        }
        let removals = arrived
            .iter()
            .map(|&(key, fingerprint)| vec![&b"_DELDUMPED"[..], key, fingerprint]);
        let replies = self.ask_all(removals.collect()).await?;
        let is_kept = |reply: &[u8]| internal_request::parse(reply) != Ok(Reply::Integer(1));
        let changed = arrived
            .iter()
            .zip(replies)
            .filter(|(_, reply)| is_kept(reply));
        Ok(changed.map(|(&(key, _), _)| key).collect())
    }

    async fn send(
        &mut self,
        requests: &[Vec<&[u8]>],
    ) -> Result<Vec<Result<(), CommandError>>, CommandError> {
        if self.target.is_none() && !requests.is_empty() {
            let own = (&*self.worker.node, self.database);
            self.target = Some(MigrateTarget::connect(self.args, &self.options, own).await?);
        }
        match &mut self.target {
            Some(target) => target.exchange(requests).await,
            None => Ok(Vec::new()),
        }
    }

    /// Executes each request in the group of its key, and returns the replies.
    async fn ask_all(&self, requests: Vec<Vec<&[u8]>>) -> Result<Vec<Vec<u8>>, CommandError> {
        let asked = requests.into_iter().map(async |words| {
            let request = RequestBuf::of(words);
            let mut asking = prepared(self.worker, request.get(0), self.database, Protocol::Resp2);
            asking.1.request.users.clone_from(&self.users);
            let answered = ask_for(self.worker, asking).await;
            match ReplyRef::error(&answered.outcome.replies).map(String::from_utf8_lossy) {
                Some(error) => Err(CommandError::composed(error.into_owned())),
                None => Ok(answered.outcome.replies),
            }
        });
        join::all(asked).await.into_iter().collect()
    }
}

//! The features: how each is switched on and off on running nodes, and what proves that it was in
//! force while the workloads ran.

use anyhow::{Result, ensure};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Directory, Server, directory, wait_until};

use super::ROUNDS;
use super::application::{Application, Habits};
use super::site::{FAR, Site};
use super::workloads::{COUNTERS, bulk, profiles};
use crate::backup::{await_moment, await_status, moment, path_in};
use crate::way_out::replica_of;

/// Switches a feature on, and returns when it is in force.
type Start = fn(&mut Site) -> Box<dyn Feature>;

/// All features. A row is started once for itself and once for each row below it, so those that
/// start slowly come last. A Redis replica is below expiring fields, because Redis 7 cannot load a
/// snapshot that has any.
pub(super) const FEATURES: [(&str, Start); 11] = [
    ("TLS", |_| Box::new(Tls)),
    ("a restricted user", RestrictedUser::start),
    ("tracking", Tracking::start),
    ("keyspace subscribers", Subscriber::start),
    ("MONITOR with HOTKEYS", Monitor::start),
    ("a quota", Quota::start),
    ("a feed", Feed::start),
    ("expiring fields", ExpiringFields::start),
    ("a Redis replica", RedisReplica::start),
    ("a backup", Backup::start),
    ("a read replica", ReadReplica::start),
];

/// The row of the read replica, which needs a cluster.
pub(super) const READ_REPLICA: usize = FEATURES.len() - 1;

/// A feature that is in force.
pub(super) trait Feature {
    /// Changes the application, before it connects.
    fn shape(&self, _habits: &mut Habits) {}

    /// Checks that the feature has applied to the application, which has finished its workloads.
    fn prove(&mut self, site: &mut Site, application: &mut Application) -> Result<()>;

    /// Undoes what the start has done to the nodes.
    fn stop(self: Box<Self>, _site: &mut Site) {}
}

struct Tls;

impl Feature for Tls {
    fn shape(&self, habits: &mut Habits) {
        habits.uses_tls = true;
    }

    fn prove(&mut self, site: &mut Site, application: &mut Application) -> Result<()> {
        let setting = site.admin.call("CONFIG GET tls-port");
        let port = setting.rsplit('|').next().unwrap();
        let info = application.call("CLIENT INFO");
        let local = info.split(' ').find(|it| it.starts_with("laddr="));
        ensure!(local.unwrap().ends_with(&format!(":{port}")), "{info}");
        Ok(())
    }
}

struct RestrictedUser;

impl RestrictedUser {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let user = "ACL SETUSER app reset on >secret ~app:* &app:* +@all -@dangerous";
        site.admin.run_all(&[user]);
        Box::new(Self)
    }
}

impl Feature for RestrictedUser {
    fn shape(&self, habits: &mut Habits) {
        habits.greeting.push("AUTH app secret");
    }

    fn prove(&mut self, _: &mut Site, application: &mut Application) -> Result<()> {
        for line in [
            "GET other",
            "EVAL return(redis.call('incr','other')) 1 app:k",
        ] {
            let reply = application.call(line);
            ensure!(reply.starts_with("-NOPERM"), "{reply}");
        }
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        assert_eq!(site.admin.call("ACL DELUSER app"), ":1");
    }
}

/// The application tracks the keys that it reads, and another client all keys of the prefix.
struct Tracking(Lines);

impl Tracking {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let mut other = site.lines().resp3();
        other.run_all(&["CLIENT TRACKING ON BCAST PREFIX app:"]);
        Box::new(Self(other))
    }
}

impl Feature for Tracking {
    fn shape(&self, habits: &mut Habits) {
        habits.greeting.push("CLIENT TRACKING ON");
    }

    fn prove(&mut self, _: &mut Site, application: &mut Application) -> Result<()> {
        // The workloads read and write these: by commands, in transactions and by scripts.
        for key in ["app:0:session", "app:0:hits", "app:0:calls"] {
            application.await_push_of(key)?;
        }
        let pushes = read_to_end_of(&mut self.0, application).concat();
        for key in COUNTERS {
            ensure!(pushes.contains(key), "{key} is not in {pushes}");
        }
        Ok(())
    }
}

/// A client that gets all keyspace events, and the messages of the scripts.
struct Subscriber(Lines);

impl Subscriber {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        site.admin
            .run_all(&["CONFIG SET notify-keyspace-events KEA"]);
        let mut subscriber = site.lines();
        subscriber.run_all(&["SUBSCRIBE app:news"]);
        subscriber.run_all(&["PSUBSCRIBE __keyspace@0__:app:*"]);
        Box::new(Self(subscriber))
    }
}

impl Feature for Subscriber {
    fn prove(&mut self, _: &mut Site, application: &mut Application) -> Result<()> {
        let messages = read_to_end_of(&mut self.0, application);
        for key in COUNTERS {
            let event = format!("__keyspace@0__:{key}|$6|incrby");
            let count = messages.iter().filter(|it| it.ends_with(&event)).count();
            // A new subscriber may also get events from before its subscription.
            ensure!(count as u64 >= ROUNDS, "{count} events of {key}");
        }
        let news = format!("app:news|{}", bulk(application.round));
        ensure!(messages.iter().any(|it| it.ends_with(&news)), "no {news}");
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        site.admin
            .run_all(&["CONFIG SET notify-keyspace-events ''"]);
    }
}

struct Monitor(Lines);

impl Monitor {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        site.admin.run_all(&["HOTKEYS START METRICS 1 CPU"]);
        let mut monitor = site.lines();
        monitor.run_all(&["MONITOR"]);
        Box::new(Self(monitor))
    }
}

impl Feature for Monitor {
    fn prove(&mut self, site: &mut Site, application: &mut Application) -> Result<()> {
        let hot = site.admin.call("HOTKEYS GET");
        let is_counted = hot.contains("|tracking-active|:1|") && hot.contains("|app:");
        ensure!(is_counted, "{hot}");
        let mut lines = read_to_end_of(&mut self.0, application).into_iter();
        for step in &application.sent {
            let shown = format!("] \"{}\"", step.words.join("\" \""));
            ensure!(
                lines.any(|it| it.ends_with(&shown)),
                "the monitor lacks [...{shown}"
            );
        }
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        drop(self);
        site.admin.run_all(&["HOTKEYS STOP"]);
        let is_gone = || !site.admin.call("CLIENT LIST").contains("cmd=monitor");
        wait_until("the monitor is gone", is_gone).unwrap();
    }
}

/// Limits of memory and requests that the workloads do not reach.
struct Quota;

impl Quota {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let rule = "PREFIX SET app: MAXMEMORY 4mb MAXOPS 10000000";
        site.admin.run_all(&[rule]);
        let is_counted = || {
            let info = site.admin.call("PREFIX INFO app:");
            info.contains("|used-memory|:") && !info.contains("|used-memory|:0|")
        };
        wait_until("the keys are counted", is_counted).unwrap();
        Box::new(Self)
    }
}

impl Feature for Quota {
    fn prove(&mut self, _: &mut Site, application: &mut Application) -> Result<()> {
        let reply = application.call("SETRANGE app:large 16000000 x");
        ensure!(reply.contains("MAXMEMORY of prefix 'app:'"), "{reply}");
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        site.admin
            .run_all(&["PREFIX SET app: MAXMEMORY NO MAXOPS NO"]);
    }
}

struct Feed;

impl Feed {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let stream = if site.is_spread {
            "changes:{*}"
        } else {
            "changes"
        };
        let rule = format!("PREFIX SET app: FEED {stream} VALUES");
        site.admin.run_all(&[&rule]);
        Box::new(Self)
    }

    /// Reads and removes all streams. The next change creates its stream again.
    fn take_entries(site: &mut Site) -> String {
        let listed = site.admin.call("KEYS changes*");
        let streams = Vec::from_iter(listed.split('|').skip(2).step_by(2));
        if streams.is_empty() {
            return String::new();
        }
        let (names, positions) = (streams.join(" "), " 0".repeat(streams.len()));
        let entries = site
            .admin
            .call(&format!("XREAD STREAMS {names}{positions}"));
        site.admin.run_all(&[&format!("DEL {names}")]);
        entries
    }
}

impl Feature for Feed {
    fn prove(&mut self, site: &mut Site, _: &mut Application) -> Result<()> {
        let entries = Self::take_entries(site);
        for key in COUNTERS {
            let change = format!("|incrby|$3|key|{}|", bulk(key));
            let count = entries.matches(&change).count() as u64;
            ensure!(count == ROUNDS, "{count} changes of {key}");
        }
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        site.admin.run_all(&["PREFIX SET app: FEED NO"]);
        Self::take_entries(site);
    }
}

/// Each hash that the workloads use has a field that expires late, and one that keeps expiring.
struct ExpiringFields {
    /// Number of fields that had been removed at the last proof.
    removed: u64,
}

impl ExpiringFields {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        for key in profiles() {
            let line = format!("HEXPIRE {key} 3600 FIELDS 1 name");
            assert_eq!(site.admin.call(&line), "*1|:1");
        }
        Self::set_background_removal(site, false);
        let removed = Self::removed(site);
        Box::new(Self { removed })
    }

    /// A removal takes an entry and a sync in each group, whenever it is due. A sum has an allowance
    /// for that, but the median pipeline would count it six times. So with several groups, the fields
    /// stay until the proof.
    fn set_background_removal(site: &mut Site, is_on: bool) {
        if site.is_spread {
            let line = format!("DEBUG SET-ACTIVE-EXPIRE {}", u8::from(is_on));
            site.admin.run_all(&[&line]);
        }
    }

    fn removed(site: &mut Site) -> u64 {
        site.admin.info("stats", "expired_subkeys").parse().unwrap()
    }
}

impl Feature for ExpiringFields {
    fn shape(&self, habits: &mut Habits) {
        habits.lets_fields_expire = true;
    }

    fn prove(&mut self, site: &mut Site, _: &mut Application) -> Result<()> {
        Self::set_background_removal(site, true);
        wait_until("fields expire", || Self::removed(site) > self.removed)?;
        Self::set_background_removal(site, false);
        self.removed = Self::removed(site);
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        Self::set_background_removal(site, true);
        for key in profiles() {
            let line = format!("HPERSIST {key} FIELDS 1 name");
            assert_eq!(site.admin.call(&line), "*1|:1");
            site.admin.run_all(&[&format!("HDEL {key} code")]);
        }
    }
}

struct RedisReplica {
    redis: Server,
    /// Number of snapshots that the node had sent when the replica was up.
    snapshots: String,
}

impl RedisReplica {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let redis = replica_of(site.address().port());
        // Redis 7 does not know the commands for expiring fields.
        let tolerance = "CONFIG SET propagation-error-behavior ignore";
        redis.lines().run_all(&[tolerance]);
        let snapshots = site.admin.info("stats", "sync_full");
        Box::new(Self { redis, snapshots })
    }
}

impl Feature for RedisReplica {
    fn prove(&mut self, site: &mut Site, application: &mut Application) -> Result<()> {
        let (mut replica, count) = (self.redis.lines(), bulk(application.round));
        for key in COUNTERS {
            let has_count = || replica.call(&format!("GET {key}")) == count;
            wait_until(&format!("the replica has {key}"), has_count)?;
        }
        let snapshots = site.admin.info("stats", "sync_full");
        ensure!(snapshots == self.snapshots, "the stream has broken");
        Ok(())
    }
}

struct Backup(Directory);

impl Backup {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let backup = Self(directory().unwrap());
        let order = format!(
            "CONFIG SET backup-interval 100ms backup-to {}",
            backup.target()
        );
        for node in &mut site.lines_to_all() {
            node.run_all(&[&order]);
        }
        await_status(&mut site.admin, "ok");
        Box::new(backup)
    }

    fn target(&self) -> String {
        path_in(&self.0, "backup")
    }
}

impl Feature for Backup {
    fn prove(&mut self, site: &mut Site, _: &mut Application) -> Result<()> {
        await_moment(&[&self.target()], &moment(&mut site.admin));
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        for node in &mut site.lines_to_all() {
            node.run_all(&["CONFIG SET backup-to ''"]);
            let has_ended = || node.info("backup", "backup_enabled") == "0";
            wait_until("the backup has ended", has_ended).unwrap();
        }
    }
}

/// A replica with `FRESH`, which gets the changes like any other, and also has to confirm writes.
struct ReadReplica(Lines);

impl ReadReplica {
    fn start(site: &mut Site) -> Box<dyn Feature> {
        let rule = format!("PREFIX SET app: READERS {FAR} FRESH");
        site.admin.run_all(&[&rule]);
        let mut replica = Self(site.lines_to_all().pop().unwrap());
        replica.await_answer("app:0:name", &bulk("ada"));
        Box::new(replica)
    }

    /// Reads a key until the replica answers instead of the group.
    fn await_answer(&mut self, key: &str, value: &str) {
        let answers = || {
            let before = self.0.info("readers", "near_reads");
            assert_eq!(self.0.call(&format!("GET {key}")), value, "{key}");
            self.0.info("readers", "near_reads") != before
        };
        wait_until("the read replica answers", answers).unwrap();
    }
}

impl Feature for ReadReplica {
    fn prove(&mut self, _: &mut Site, application: &mut Application) -> Result<()> {
        for key in COUNTERS {
            self.await_answer(key, &bulk(application.round));
        }
        Ok(())
    }

    fn stop(self: Box<Self>, site: &mut Site) {
        site.admin.run_all(&["PREFIX SET app: READERS NO"]);
    }
}

/// Returns what an observer gets, up to and with the news that the application has finished.
fn read_to_end_of(observer: &mut Lines, application: &Application) -> Vec<String> {
    let (key, mut received) = (application.end_key(), Vec::<String>::new());
    while received.last().is_none_or(|it| !it.contains(&key)) {
        received.push(observer.read());
    }
    received
}

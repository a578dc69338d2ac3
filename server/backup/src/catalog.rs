//! [`Catalog`]: the generations in some targets, and the moments that they cover together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::clocks::{ClockHistory, TranslatedTime};
use crate::error::Error;
use crate::fork::Fork;
use crate::generation::Generation;
use crate::layout::{Head, StreamId, USERS, Users, UsersName};
use crate::moment::Moment;
use crate::parallel;
use crate::repository::{NodeHeads, Repository};

/// The stream of an open prefix that ends this long before the groups has lost its node, or is closed.
const OPEN_LAG: Duration = Duration::from_secs(4);
/// Groups record the same step of their clocks within this time.
const STEP_LAG: Duration = Duration::from_secs(3);
/// Number of streams that are read at once.
const LANES: usize = 12;

/// Ranges of moments, in order and apart from each other.
pub type Spans = Vec<RangeInclusive<Moment>>;

/// What a backup has.
pub struct Catalog {
    /// The moments after which a stream has another history.
    pub forks: Vec<Fork>,
    pub(crate) repositories: Vec<Repository>,
    /// Those of each repository, which were read before its generations.
    pub(crate) node_heads: Vec<Arc<NodeHeads>>,
    /// The generations of each stream, the oldest first.
    pub(crate) streams: BTreeMap<StreamId, Vec<Generation>>,
}

impl Catalog {
    /// Reads the heads, and the names of the snapshots.
    ///
    /// # Errors
    /// A target fails, has no backup or one of another database, or needs another key.
    pub fn read(repositories: &[Repository]) -> Result<Self, Error> {
        let mut streams = BTreeMap::<_, Vec<_>>::new();
        let (mut forks, mut node_heads) = (Vec::new(), Vec::new());
        for repository in repositories {
            forks.extend(Fork::read_all(repository)?);
            node_heads.push(repository.node_heads()?);
            let names = repository.list("")?;
            let ids = Vec::from_iter(names.iter().filter_map(|it| StreamId::parse(it)));
            let found = parallel::map(&ids, LANES, |stream| {
                let folders = Generation::folders(repository, *stream)?.into_iter();
                let read = folders.map(|it| Ok((*stream, Generation::read(repository, it)?)));
                read.collect::<Result<Vec<_>, Error>>()
            })?;
            for (stream, generation) in found.into_iter().flatten() {
                streams.entry(stream).or_default().push(generation);
            }
        }
        for (repository, heads) in repositories.iter().zip(&node_heads) {
            let all = streams.values_mut().flatten();
            all.filter(|it| it.repository.is_same(repository))
                .try_for_each(|it| it.find_end(heads))?;
        }
        (streams.values_mut()).for_each(|all| all.sort_by(|a, b| a.folder.cmp(&b.folder)));
        keep_histories_apart(&mut streams, &forks);
        let databases = streams.values().flatten().map(|it| it.head.database);
        let places = Vec::from_iter(repositories.iter().map(Repository::place)).join(" and ");
        if BTreeSet::from_iter(databases.filter(|it| *it != 0)).len() > 1 {
            return Err(Error::Refused(format!(
                "there are backups of different databases in {places}"
            )));
        }
        if streams.is_empty() {
            return Err(Error::Refused(format!(
                "there is no backup in {places}; name the target as the setting backup-to does"
            )));
        }
        let repositories = repositories.to_vec();
        Ok(Self {
            forks,
            repositories,
            node_heads,
            streams,
        })
    }

    /// The moments that each stream covers, unless it is damaged. Groups that are missing have none.
    #[must_use]
    pub fn spans(&self) -> BTreeMap<StreamId, Spans> {
        let of = |id| {
            (
                id,
                union(self.generations(id).iter().filter_map(Generation::span)),
            )
        };
        self.streams
            .keys()
            .copied()
            .chain(self.live_groups())
            .map(of)
            .collect()
    }

    /// The moments that all streams cover, if each has these spans.
    #[must_use]
    pub fn common(&self, spans: &BTreeMap<StreamId, Spans>) -> Spans {
        let live = self.live_groups();
        let mut common = vec![Moment(0)..=Moment::END];
        for (id, own) in spans.iter().filter(|it| matches!(it.0, StreamId::Group(_))) {
            // A group that was dropped is not needed after its end.
            let after = self.head(*id).filter(|_| !live.contains(id));
            let after = after.map(|head| head.sealed..=Moment::END);
            common = intersection(&common, &union(own.iter().cloned().chain(after)));
        }
        if let Some(last) = common.last_mut() {
            let open = spans
                .iter()
                .filter(|it| matches!(it.0, StreamId::Open { .. }));
            let ends = open.filter_map(|it| Some(*it.1.last()?.end()));
            let lag = OPEN_LAG + self.idle_lag();
            let near = ends.filter(|it| last.contains(it) && last.end().since(*it) < lag);
            *last = *last.start()..=near.min().unwrap_or(*last.end());
        }
        common
    }

    /// The last upload of any damaged generation. Without its head, a stream ends at its last write.
    #[must_use]
    pub fn damaged_end(&self) -> Option<Moment> {
        let damaged = self
            .streams
            .values()
            .flatten()
            .filter(|it| it.damage.is_some());
        damaged.filter_map(|it| Some(*it.span()?.end())).max()
    }

    /// The longest pause that the last head of a group announces.
    #[must_use]
    pub fn rest(&self) -> Duration {
        self.rests().max().unwrap_or_default()
    }

    /// How far apart the streams may end although none lacks a write. Zero unless all groups rest.
    #[must_use]
    pub fn idle_lag(&self) -> Duration {
        match self.rests().any(|it| it.is_zero()) {
            true => Duration::ZERO,
            false => self.rest(),
        }
    }

    fn rests(&self) -> impl Iterator<Item = Duration> {
        self.live_groups()
            .into_iter()
            .filter_map(move |id| self.head(id))
            .map(Head::rest)
    }

    /// Whether a part of a node head may be the end of its generation.
    pub(crate) fn needs(&self, folder: &str, head: &Head) -> bool {
        let mut all = self.streams.values().flatten();
        all.any(|it| it.folder == folder && (it.head.sealed <= head.sealed || it.damage.is_some()))
    }

    /// The clocks of a stream, and its last moment. `None` if it has no intact head.
    pub(crate) fn stream_clocks(&self, id: StreamId) -> Option<(ClockHistory, Moment)> {
        let mut heads = Vec::from_iter(self.generations(id).iter().map(|it| &it.head));
        heads.retain(|it| it.database != 0 && it.sealed > Moment(0));
        heads.sort_by_key(|it| it.sealed);
        let (first, rest) = heads.split_first()?;
        let (mut clocks, mut last) = (first.clocks.clone(), first.sealed);
        for head in rest {
            let sample = head.clocks.last_sample();
            if !head.is_single && !head.clocks.is_empty() {
                clocks.overlay(&head.clocks);
            } else if sample != clocks.last_sample() {
                clocks.add_sample(last, head.sealed, sample, None);
            }
            last = head.sealed;
        }
        Some((clocks, last))
    }

    pub(crate) fn all_clocks(&self) -> impl Iterator<Item = ClockHistory> {
        self.streams
            .keys()
            .filter_map(|id| Some(self.stream_clocks(*id)?.0))
    }

    /// The wall time of the whole backup. That is the root group's, unless its clocks were stepped
    /// while those of another group were not.
    #[must_use]
    pub fn clocks(&self) -> ClockHistory {
        let root = self.stream_clocks(StreamId::ROOT).unwrap_or_default().0;
        let steps = root.lasting_steps();
        let witness = |id: StreamId| {
            let (first, last) = (*steps.first()?, *steps.last()?);
            let (clocks, end) = self.stream_clocks(id)?;
            let has_watched =
                self.generations(id).first()?.began() < first && end.since(last) > STEP_LAG;
            (has_watched && clocks.lasting_steps().is_empty()).then_some(clocks)
        };
        self.live_groups()
            .into_iter()
            .find_map(witness)
            .unwrap_or(root)
    }

    /// The moment of a wall time.
    #[must_use]
    pub fn translate(&self, wall: Moment) -> TranslatedTime {
        let last = self.head(StreamId::ROOT).map_or(Moment::END, |it| {
            Moment(it.sealed.0 + it.rest().as_millis() as i64)
        });
        self.clocks()
            .translate(wall, self.earliest().unwrap_or_default(), last)
    }

    /// A group that existed at a moment with a wall time far from the backup's, and that time.
    #[must_use]
    pub fn dissenter(&self, at: Moment) -> Option<(StreamId, Moment)> {
        let wall = self.clocks().wall(at);
        self.live_groups().into_iter().find_map(|id| {
            self.generations(id).first().filter(|it| it.began() <= at)?;
            let own = self.stream_clocks(id)?.0.wall(at);
            (own.since(wall).max(wall.since(own)) > STEP_LAG).then_some((id, own))
        })
    }

    /// The latest moment that is older than `age` by the clocks of all streams.
    #[must_use]
    pub fn older_than(&self, age: Duration, now: Moment) -> Moment {
        self.all_clocks()
            .map(|it| it.older_than(age, now))
            .fold(now.before(age), Moment::min)
    }

    /// The regions of the nodes when the root group was last backed up.
    #[must_use]
    pub fn node_regions(&self) -> BTreeMap<u64, String> {
        let head = self.head(StreamId::ROOT);
        head.map(|it| it.regions.clone()).unwrap_or_default()
    }

    /// A stream's name for people.
    #[must_use]
    pub fn title(&self, id: StreamId) -> String {
        let listed = || match id {
            StreamId::Group(id) => self.head(StreamId::ROOT)?.groups.get(&id),
            StreamId::Open { .. } => None,
        };
        match (self.head(id).filter(|it| !it.title.is_empty()), listed()) {
            (Some(head), _) => head.title.clone(),
            (None, Some(name)) => format!("group {name}"),
            (None, None) if id == StreamId::ROOT => "the root group".to_owned(),
            (None, None) => id.to_string(),
        }
    }

    /// The damage that shows without reading snapshots and logs.
    pub fn damage(&self) -> impl Iterator<Item = &Error> {
        let node_heads = self.node_heads.iter().flat_map(|it| it.values());
        self.streams
            .values()
            .flatten()
            .filter_map(|it| it.damage.as_ref())
            .chain(node_heads.filter_map(|it| it.as_ref().err()))
    }

    /// A warning if the streams of a moment are from both a cluster and its copy.
    #[must_use]
    pub fn mixture(&self, at: Moment) -> Option<String> {
        let covers = |it: &&Generation| it.span().is_some_and(|it| it.contains(&at));
        let all = Vec::from_iter(self.streams.iter().filter_map(|(id, generations)| {
            let mark = generations.iter().rfind(covers)?.head.mark.as_ref()?;
            Some((*id, mark.tenures.at(at)?))
        }));
        all.iter().find_map(|(id, tenure)| {
            let other = all.iter().find(|it| it.1.contradicts(tenure))?.0;
            Some(format!(
                "at {}, {} and {} were uploaded by two copies of the cluster, so their data may not \
                 fit together; use --at with a time before the copy started",
                self.clocks().wall(at),
                self.title(*id),
                self.title(other)
            ))
        })
    }

    /// The users that a node had at a moment, or else the first that were recorded.
    ///
    /// # Errors
    /// The target fails, or the object is damaged, or may be one that is missing.
    pub fn users(&self, at: Moment) -> Result<Users, Error> {
        let all = self.user_objects()?;
        let before = all.range(..=at).next_back();
        let since = before.map_or(Moment(0), |it| *it.0);
        // Several in a row may be lost, so one that is named after this moment counts, too.
        let next = all.range(since..).find(|it| *it.0 > at);
        let until = next.map_or(Moment::END, |it| *it.0);
        let heads = self.generations(StreamId::ROOT).iter();
        let mut named = (heads.map(|it| (&it.repository, it.head.users)))
            .chain(all.values().map(|it| (it.0, it.1.previous)));
        if let Some((repository, lost)) = named.find(|it| since < it.1 && it.1 < until) {
            return Err(repository.damage(&format!("{USERS}/{:020}", lost.0), "is missing"));
        }
        match before.or(next) {
            Some((_, (repository, name))) => repository.get_json(&name.to_string()),
            None => Err(self.repositories[0].damage(USERS, "is missing")),
        }
    }

    pub(crate) fn user_objects(&self) -> Result<BTreeMap<Moment, (&Repository, UsersName)>, Error> {
        let mut all = BTreeMap::new();
        for repository in &self.repositories {
            for name in repository.list(USERS)? {
                all.extend(UsersName::parse(&name).map(|it| (it.moment, (repository, it))));
            }
        }
        Ok(all)
    }

    /// The first moment of the root group.
    pub(crate) fn earliest(&self) -> Option<Moment> {
        let generations = self.generations(StreamId::ROOT).iter();
        generations.filter_map(|it| Some(*it.span()?.start())).min()
    }

    /// The groups that existed when the root group was last backed up.
    #[must_use]
    pub fn live_groups(&self) -> BTreeSet<StreamId> {
        let listed = self.head(StreamId::ROOT).map(|it| &it.groups);
        let mut live = match listed.filter(|it| !it.is_empty()) {
            Some(groups) => BTreeSet::from_iter(groups.keys().copied().map(StreamId::Group)),
            None => (self
                .streams
                .keys()
                .copied()
                .filter(|it| matches!(it, StreamId::Group(_))))
            .collect(),
        };
        live.insert(StreamId::ROOT);
        live
    }

    pub(crate) fn generations(&self, id: StreamId) -> &[Generation] {
        self.streams.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn head(&self, id: StreamId) -> Option<&Head> {
        self.generations(id)
            .iter()
            .map(|it| &it.head)
            .max_by_key(|it| it.sealed)
    }
}

/// Each stream's former history ends at another moment. Until the last of these, a reference would
/// combine the new history of its stream with the former one of others.
fn keep_histories_apart(streams: &mut BTreeMap<StreamId, Vec<Generation>>, forks: &[Fork]) {
    let mut ends = BTreeSet::from_iter(forks.iter().map(|it| it.until));
    // An operator may have deleted the forks.
    for all in streams.values() {
        for (earlier, later) in all.iter().zip(all.iter().skip(1)) {
            let mut references = later.snapshots.iter().filter(|it| it.is_reference);
            if references.any(|it| it.index < earlier.head.index) {
                ends.insert(earlier.head.sealed);
            }
        }
    }
    for generation in streams.values_mut().flatten() {
        let last_end = ends.range(..generation.began()).next_back();
        generation.forked_until = last_end.copied().unwrap_or(Moment(0));
    }
}

pub(crate) fn union(spans: impl Iterator<Item = RangeInclusive<Moment>>) -> Spans {
    let mut all = Vec::from_iter(spans.filter(|it| !it.is_empty()));
    all.sort_by_key(|it| *it.start());
    all.dedup_by(|next, kept| {
        let touches = next.start().0 - 1 <= kept.end().0;
        if touches {
            *kept = *kept.start()..=*kept.end().max(next.end());
        }
        touches
    });
    all
}

fn intersection(ones: &Spans, others: &Spans) -> Spans {
    let pairs = ones
        .iter()
        .flat_map(|one| others.iter().map(move |other| (one, other)));
    union(pairs.map(|(a, b)| *a.start().max(b.start())..=*a.end().min(b.end())))
}

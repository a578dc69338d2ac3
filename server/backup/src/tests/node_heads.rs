//! Uploads that share the head of their node, and the scans that replace their own checks.

use std::sync::atomic::{AtomicUsize, Ordering};

use bailiwick_runtime::threads;

use super::*;
use crate::layout::STUB_GROUP;
use crate::store::{ObjectSizes, PAGE_NAMES};
use crate::upload::{HeadSharing, IDLE_REST, NodeHeadWriter, scan_page};

#[derive(Default)]
struct CountingBucket {
    objects: MemoryStore,
    requests: AtomicUsize,
}

impl CountingBucket {
    fn request(&self) -> &MemoryStore {
        self.requests.fetch_add(1, Ordering::Relaxed);
        &self.objects
    }

    fn take_count(&self) -> usize {
        self.requests.swap(0, Ordering::Relaxed)
    }

    fn damage(&self, kind: &str, is_removed: bool) {
        self.objects.0.lock().retain(|name, content| {
            content.truncate(content.len() - usize::from(name.contains(kind)));
            !(is_removed && name.contains(kind))
        });
    }
}

impl Store for CountingBucket {
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.request().put(name, bytes)
    }
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.request().get(name)
    }
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.request().list(folder)
    }
    fn list_sizes(&self, after: &str, _: &[String]) -> io::Result<ObjectSizes> {
        Ok(bucket::page_after(self.request(), after))
    }
    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.request().delete(names)
    }
    fn is_remote(&self) -> bool {
        true
    }
}

struct SharingNode {
    bucket: Arc<CountingBucket>,
    repository: Repository,
    sharing: HeadSharing,
    logs: Vec<ModelLog>,
    uploads: Vec<Upload>,
}

impl SharingNode {
    fn new(bucket: Arc<CountingBucket>, directory: u64, logs: Vec<ModelLog>) -> Self {
        let repository = Repository::on(bucket.clone(), "test", None);
        let upload = |id| {
            let uploaders = Arc::new(ModelDirectory(directory));
            Upload::new(
                repository.clone(),
                StreamId::Group(id),
                Arc::new(|| Ok(())),
                uploaders,
            )
        };
        let uploads = (0..logs.len() as u32).map(upload).collect();
        let sharing = HeadSharing {
            writer: Arc::new(NodeHeadWriter::new(repository.clone(), directory, 0)),
            patience: Duration::ZERO,
            rest: IDLE_REST,
        };
        Self {
            bucket,
            repository,
            sharing,
            logs,
            uploads,
        }
    }

    /// Each group has a snapshot with a part, and then one segment.
    fn started(groups: usize) -> Self {
        let logs = (0..groups).map(|_| World::new().log).collect();
        let mut node = Self::new(Arc::default(), 1, logs);
        node.round(100_000);
        node.round(1000);
        node.logs.iter_mut().for_each(ModelLog::write);
        node.round(1000);
        node
    }

    fn round(&mut self, pause_ms: i64) {
        std::thread::scope(|scope| {
            for (id, (log, upload)) in self.logs.iter_mut().zip(&mut self.uploads).enumerate() {
                log.now_ms += pause_ms;
                upload.share_heads(Some(self.sharing.clone()));
                let run = move || {
                    let users = || (id == 0).then(Default::default);
                    let _may_fail = upload.advance(log, &users, 1000 * KEEP);
                    upload.await_snapshot();
                };
                threads::spawn_scoped(scope, "backup-upload", run).unwrap();
            }
        });
    }

    fn scan(&self) {
        let inventories = Vec::from_iter(self.uploads.iter().map(Upload::inventory));
        let mut cursor = String::new();
        while let Some(next) = scan_page(&self.repository, &inventories, &cursor).unwrap() {
            cursor = next;
        }
    }

    fn catalog(&self) -> Catalog {
        Catalog::read(std::slice::from_ref(&self.repository)).unwrap()
    }

    #[track_caller]
    fn assert_restored(&self) {
        let (catalog, at) = (self.catalog(), self.uploads[0].safe().unwrap());
        assert_eq!(digest_at(&catalog, at), Ok(self.logs[0].digest_at(at)));
        assert_eq!(catalog.users(at), Ok(Users::new()));
        assert_eq!(catalog.damage().next(), None);
    }
}

#[test]
fn a_hundred_groups_cost_one_head_and_a_segment_for_each_that_has_changed() {
    let mut node = SharingNode::started(100);
    node.sharing.patience = Duration::from_secs(120);
    node.bucket.take_count();
    for (changed, pause_ms) in [(7, 1000), (100, 1000), (0, 30_000), (0, 30_000)] {
        node.logs[..changed].iter_mut().for_each(ModelLog::write);
        node.round(pause_ms);
        assert_eq!(node.bucket.take_count(), changed + 1);
    }
    node.scan();
    assert_eq!(node.bucket.take_count(), 1);
    assert!(node.uploads.iter().all(Upload::is_settled));
    let ends = node.catalog().spans().into_values().map(|it| *it[0].end());
    assert!(ends.eq(node.uploads.iter().filter_map(Upload::safe)));
    node.assert_restored();
}

#[test]
fn a_scan_skips_old_objects_and_leads_to_the_repair_of_lost_and_truncated_ones() {
    for kind in ["log/", "parts/", "snapshots/", "users/", "/head"] {
        for (is_removed, is_inherited) in
            [(true, true), (true, false), (false, true), (false, false)]
        {
            let mut node = SharingNode::started(1);
            if is_inherited {
                node = SharingNode::new(node.bucket, 1, node.logs);
                node.round(1000);
                node.scan();
            }
            assert!(node.uploads[0].is_settled(), "{kind}");
            node.bucket.damage(kind, is_removed);
            let old = node.catalog().generations(StreamId::ROOT)[0].name("log/0-");
            let old = (0..3 * PAGE_NAMES).map(|it| (format!("{old}{it}"), Vec::new()));
            node.bucket.objects.0.lock().extend(old);
            node.bucket.take_count();
            node.scan();
            assert_eq!(node.bucket.take_count(), 2);
            assert!(!node.uploads[0].is_settled(), "{kind}");
            (0..6).for_each(|_| node.round(1000));
            assert!(node.uploads[0].is_settled(), "{kind}");
            node.assert_restored();
        }
    }
}

#[test]
fn a_lost_node_head_is_damage_until_the_next_round_and_loses_no_entry() {
    for is_removed in [false, true] {
        let mut node = SharingNode::started(1);
        node.bucket.damage("heads/", is_removed);
        let catalog = node.catalog();
        assert!(catalog.damage().next().is_some());
        let end = *catalog.spans()[&StreamId::ROOT][0].end();
        assert_eq!(
            digest_at(&catalog, end),
            Ok(node.logs[0].digest_at(Moment::END))
        );
        node.round(30_000);
        node.assert_restored();
    }
}

#[test]
fn a_restart_keeps_the_heads_of_streams_that_the_node_no_longer_uploads() {
    let mut node = SharingNode::started(2);
    let before = node.catalog().spans();
    node.logs.pop();
    node = SharingNode::new(node.bucket, 1, node.logs);
    node.round(1000);
    node.sharing.writer.prune(&node.catalog());
    node.round(1000);
    let id = StreamId::Group(1);
    assert_eq!(node.catalog().spans()[&id], before[&id]);
}

#[test]
fn a_copy_waits_for_an_idle_original_whose_head_is_pruned_once_it_is_gone() {
    let mut original = SharingNode::started(1);
    let mut copy = SharingNode::new(original.bucket.clone(), 2, SharingNode::started(1).logs);
    for _ in 0..3 {
        (0..6).for_each(|_| copy.round(5000));
        original.round(30_000);
    }
    assert!(copy.uploads[0].has_rival());
    assert_eq!(copy.repository.written_bytes(), 0);
    (0..15).for_each(|_| copy.round(5000));
    for (limit, heads) in [(Moment(0), 2), (Moment::END, 2), (Moment::END, 1)] {
        retention::prune(&copy.catalog(), &[StreamId::ROOT], limit).unwrap();
        assert_eq!(copy.repository.node_heads().unwrap().len(), heads);
        copy.assert_restored();
    }
}

#[test]
fn only_a_reader_that_ignores_stubs_misses_a_group() {
    let node = SharingNode::started(1);
    let mut head = node.catalog().head(StreamId::ROOT).unwrap().clone();
    head.groups.insert(0, "root".to_owned());
    let name = node.catalog().generations(StreamId::ROOT)[0].name("head");
    node.repository.put_json(&name, &head.to_stub()).unwrap();
    node.bucket.damage("heads/", true);
    assert!(head.to_stub().groups.contains_key(&STUB_GROUP.0));
    assert_eq!(node.catalog().live_groups().len(), 1);
}

#[test]
fn a_scan_of_a_directory_notices_a_lost_node_head() {
    let store = Arc::new(MemoryStore::default());
    let mut node = SharingNode::new(Arc::default(), 1, vec![World::new().log]);
    node.repository = Repository::on(store.clone(), "test", None);
    node.sharing.writer = Arc::new(NodeHeadWriter::new(node.repository.clone(), 1, 0));
    node.uploads[0] = Upload::new(
        node.repository.clone(),
        StreamId::ROOT,
        Arc::new(|| Ok(())),
        Arc::new(ModelDirectory(1)),
    );
    for _ in 0..2 {
        (0..6).for_each(|_| node.round(1000));
        node.scan();
        assert!(node.uploads[0].is_settled());
        node.assert_restored();
        store.0.lock().retain(|it, _| !it.starts_with("heads/"));
        node.scan();
        assert!(!node.uploads[0].is_settled());
    }
}

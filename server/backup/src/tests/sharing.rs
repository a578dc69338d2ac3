//! A target that is also used by a reader, or by another database.

use super::*;
use crate::retention::{RetentionHold, has_overtaken};
use crate::store::DirectoryStore;

fn write_and_prune(world: &mut World, upload: &mut Upload, pause_ms: i64) {
    for _ in 0..4 {
        world.log.now_ms += pause_ms;
        world.log.write();
        assert!(world.advance(upload) && world.advance(upload));
    }
    retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], Moment::END).unwrap();
}

#[test]
fn pruning_spares_what_is_held_until_the_hold_ends_or_expires() {
    for has_crashed in [false, true] {
        let mut world = World::new();
        let mut upload = world.upload();
        write_and_prune(&mut world, &mut upload, 0);
        let (catalog, at) = (world.catalog().unwrap(), upload.safe().unwrap());
        // The reader's clock is far ahead.
        let hold = RetentionHold::take(&catalog, Some(at), Moment(1 << 50));
        write_and_prune(&mut world, &mut upload, 5_500);
        assert_eq!(digest_at(&catalog, at), Ok(world.log.digest_at(at)));
        assert!(!has_overtaken(&catalog, Some(at)));
        let objects = world.store.objects.0.lock().clone();
        drop(hold);
        if has_crashed {
            *world.store.objects.0.lock() = objects;
        }
        write_and_prune(
            &mut world,
            &mut upload,
            if has_crashed { 20_000 } else { 0 },
        );
        assert!(has_overtaken(&catalog, Some(at)));
        let names = world.repository.list("").unwrap();
        assert!(!names.iter().any(|it| it.starts_with("hold")));
    }
}

#[test]
fn the_first_to_create_a_file_keeps_it() {
    let path = std::env::temp_dir().join(format!("bailiwick-create-{}", fastrand::u64(..)));
    let repository = Repository::on(Arc::new(DirectoryStore(path.clone())), "test", None);
    let owners = [1_u64, 2].map(|it| repository.create_json("OWNER", &it));
    let names = repository.list("").unwrap();
    std::fs::remove_dir_all(path).unwrap();
    assert_eq!(owners, [Ok(1), Ok(1)]);
    assert_eq!(names, ["OWNER"]);
}

#[test]
fn a_renewal_replaces_a_hold_only_if_it_succeeds() {
    let store = Arc::new(FailingStore::default());
    let mut held = [(Repository::on(store.clone(), "test", None), None)];
    for (name, fault_rate, kept) in [("a", 0, "a"), ("b", 1, "a"), ("c", 0, "c")] {
        store.faults.lock().rate = fault_rate;
        retention::hold::renew(&mut held, name);
        assert_eq!(store.objects.list("").unwrap(), [kept]);
    }
}

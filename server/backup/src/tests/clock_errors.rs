//! Uploads whose moments have gone back.

use super::*;

#[test]
fn entries_after_a_restart_with_an_earlier_clock_stay_behind_the_last_seal() {
    let mut world = World::new();
    let mut upload = world.upload();
    world.log.now_ms += 30_000;
    assert!(world.advance(&mut upload));
    let (sealed, before) = (upload.safe().unwrap(), world.log.state().digest_of_keys());
    world.log.now_ms -= 30_000;
    world.log.write();
    upload = world.upload();
    assert!(world.advance(&mut upload));
    let (catalog, after) = (world.catalog().unwrap(), world.log.state().digest_of_keys());
    assert_eq!(digest_at(&catalog, sealed), Ok(before));
    assert_eq!(digest_at(&catalog, upload.safe().unwrap()), Ok(after));
}

//! A target that loses objects while an upload runs.

use super::*;

/// One round with a check, late enough for that to include the log.
fn check(world: &mut World, upload: &mut Upload) {
    world.log.now_ms += 20_000;
    upload.request_check();
    round(world, upload);
}

/// No snapshot is due by its age, which would hide a missing repair.
fn round(world: &mut World, upload: &mut Upload) {
    let _may_fail = upload.advance(&mut world.log, &|| Some(Users::new().into()), 1000 * KEEP);
    upload.await_snapshot();
}

fn lose(world: &World, mut is_lost: impl FnMut(&str) -> bool) {
    world.store.objects.0.lock().retain(|it, _| !is_lost(it));
}

/// An upload whose generation begins with a real snapshot.
fn started() -> (World, Upload) {
    let mut world = World::new();
    world.log.now_ms += 100_000;
    let mut upload = world.upload();
    (0..2).for_each(|_| round(&mut world, &mut upload));
    (world, upload)
}

#[test]
fn a_successor_checks_what_it_takes_over() {
    // It continues the generation, leaves a gap, or refers to the generation.
    for (directory, trimmed) in [(0, 0), (0, 3), (1, 0)] {
        for kind in ["parts/", "log/", "nothing"] {
            let (mut world, mut upload) = started();
            world.log.write();
            round(&mut world, &mut upload);
            world.log.write();
            world.log.trimmed = trimmed;
            lose(&world, |it| it.contains(kind));
            let mut successor = world.upload_from(directory);
            let case = format!("{directory} {trimmed} {kind}");
            for _ in 0..6 {
                world.log.now_ms += 6000;
                round(&mut world, &mut successor);
                if let Some(at) = successor.safe() {
                    let found = digest_at(&world.catalog().unwrap(), at);
                    assert_eq!(found, Ok(world.log.digest_at(at)), "{case}");
                    assert!(kind != "nothing" || successor.loss().is_none(), "{case}");
                }
            }
            assert!(successor.safe() > upload.safe(), "{case}");
        }
    }
}

#[test]
fn a_target_that_has_lost_its_owner_is_not_free_for_another_database() {
    let (world, _upload) = started();
    lose(&world, |it| it == "OWNER");
    assert!(crate::writer::claim(&world.repository, 2).is_err());
    assert_eq!(crate::writer::claim(&world.repository, 1), Ok(()));
}

#[test]
fn a_truncated_snapshot_is_not_excused_by_an_unread_one_of_another_uploader() {
    let (mut world, mut upload) = started();
    let folder = world.catalog().unwrap().generations(StreamId::ROOT)[0]
        .folder
        .clone();
    let repository = world.repository.clone();
    let mut content = ModelContent(world.log.state(), Moment(world.log.now_ms));
    let other = crate::writer::GenerationWriter { repository, folder };
    other.put_snapshot(&mut content, &|| Ok(())).unwrap();
    for (name, content) in &mut *world.store.objects.0.lock() {
        content.pop_if(|_| name.contains("parts/"));
    }
    crate::upload::scan_page(&world.repository, &[upload.inventory()], "").unwrap();
    (0..2).for_each(|_| round(&mut world, &mut upload));
    assert_eq!(upload.safe(), None);
}

#[test]
fn scans_cover_the_users_of_another_uploader_once_a_check_relies_on_them() {
    let (mut world, mut upload) = started();
    lose(&world, |it| it.starts_with("users"));
    let mut other = world.upload();
    round(&mut world, &mut other);
    for _ in 0..2 {
        crate::upload::scan_page(&world.repository, &[upload.inventory()], "").unwrap();
        (0..2).for_each(|_| round(&mut world, &mut upload));
        let users = world.catalog().unwrap().users(upload.safe().unwrap());
        assert_eq!(users, Ok(Users::new()));
        lose(&world, |it| it.starts_with("users"));
    }
}

#[test]
fn repaired_users_serve_earlier_moments_too() {
    let (mut world, mut upload) = started();
    let at = upload.safe().unwrap();
    lose(&world, |it| it.starts_with("users"));
    check(&mut world, &mut upload);
    round(&mut world, &mut upload);
    assert_eq!(world.catalog().unwrap().users(at), Ok(Users::new()));
    assert!(upload.loss().is_some() && upload.damage().is_none());
}

#[test]
fn a_target_that_loses_each_repair_is_never_called_safe() {
    let (mut world, mut upload) = started();
    for turn in 0..12 {
        lose(&world, |it| it.contains("parts"));
        check(&mut world, &mut upload);
        assert!(turn == 0 || upload.safe().is_none() && upload.damage().is_some());
    }
}

#[test]
fn pruning_failures_and_a_second_uploader_are_not_taken_for_losses() {
    for seed in 0..20 {
        let (mut world, mut random) = (World::new(), fastrand::Rng::with_seed(seed));
        world.store.faults.lock().seed = seed;
        world.store.faults.lock().rate = 100;
        let mut uploads = [world.upload(), world.upload()];
        for _ in 0..60 {
            world.log.now_ms += 2000;
            world.log.write();
            let upload = &mut uploads[random.usize(..2)];
            upload.request_check();
            let _may_fail = upload.advance(&mut world.log, &|| Some(Users::new().into()), KEEP);
            // The check is running.
            let limit = Moment(world.log.now_ms).before(KEEP);
            let prune = |it| retention::prune(&it, &[StreamId::ROOT], limit);
            let _may_fail = world.catalog().and_then(prune);
            upload.await_snapshot();
            assert_eq!(upload.loss(), None, "seed {seed}");
        }
    }
}

#[test]
fn a_head_is_read_back_neither_from_another_target_nor_from_an_old_copy() {
    let ((mut world, mut upload), copy) = (started(), World::new());
    let head = upload.written_head().unwrap();
    assert_eq!(head.is_in(&copy.repository), Ok(false));
    let objects = world.store.objects.0.lock().clone();
    *copy.store.objects.0.lock() = objects;
    world.log.now_ms += 100_000;
    round(&mut world, &mut upload);
    assert_eq!(head.is_in(&world.repository), Ok(true));
    let head = upload.written_head().unwrap();
    assert_eq!(head.is_in(&copy.repository), Ok(false));
}

#[test]
fn a_truncated_segment_of_another_uploader_does_not_hide_intact_ones() {
    let (mut world, mut upload) = started();
    let mut other = world.upload();
    round(&mut world, &mut other);
    for _ in 0..2 {
        world.log.write();
        round(&mut world, &mut upload);
    }
    let own = world.store.objects.0.lock().clone();
    round(&mut world, &mut other);
    for (name, content) in &mut *world.store.objects.0.lock() {
        content.pop_if(|_| name.contains("log/") && !own.contains_key(name));
    }
    let at = upload.safe().unwrap();
    assert_eq!(
        digest_at(&world.catalog().unwrap(), at),
        Ok(world.log.digest_at(at))
    );
}

//! A target that loses what only earlier moments need.

use std::sync::mpsc::channel;

use super::*;
use crate::audit::StreamAudit;
use crate::store::PAGE_NAMES;

/// A generation with several snapshots and users, and the moment and users of each round.
fn with_past() -> (World, Vec<(Moment, Users)>) {
    let (mut world, mut past) = (World::new(), Vec::new());
    let mut upload = world.upload();
    for round in 0..12 {
        let users = Users::from([("app".to_owned(), (round / 4).to_string())]);
        world.log.now_ms += 5000;
        world.log.write();
        upload
            .advance(&mut world.log, &|| Some(users.clone().into()), KEEP)
            .unwrap();
        upload.await_snapshot();
        past.push((upload.safe().unwrap(), users));
    }
    (world, past)
}

fn first_audit(repository: &Repository) -> Result<StreamAudit, Error> {
    StreamAudit::default().repeat(repository, StreamId::ROOT)
}

#[test]
fn an_audit_reports_each_loss_that_costs_a_moment() {
    let (world, past) = with_past();
    let first = first_audit(&world.repository).unwrap();
    assert_eq!(first.intact_since(), Some(past[0].0));
    assert_eq!(first.loss(Moment(0)), None);
    let objects = world.store.objects.0.lock().clone();
    for (name, is_removed) in objects.keys().flat_map(|it| [(it, true), (it, false)]) {
        let mut changed = objects.clone();
        changed.get_mut(name).unwrap().clear();
        changed.retain(|it, _| !is_removed || it != name);
        *world.store.objects.0.lock() = changed;
        let second = first.repeat(&world.repository, StreamId::ROOT).unwrap();
        let third = second.repeat(&world.repository, StreamId::ROOT).unwrap();
        let catalog = world.catalog().unwrap();
        for (at, users) in &past {
            let is_good = digest_at(&catalog, *at) == Ok(world.log.digest_at(*at))
                && catalog.users(*at).as_ref() == Ok(users);
            let is_told = [&second, &third].iter().all(|it| {
                it.intact_since().is_none_or(|since| since > *at) && it.loss(past[0].0).is_some()
            });
            assert!(is_good || is_told, "{name} at {at:?}: {third:?}");
        }
    }
}

#[test]
fn an_audit_does_not_take_pruning_for_a_loss() {
    let (world, past) = with_past();
    let mut audit = first_audit(&world.repository).unwrap();
    for &(limit, _) in &past {
        retention::prune(&world.catalog().unwrap(), &[StreamId::ROOT], limit).unwrap();
        audit = audit.repeat(&world.repository, StreamId::ROOT).unwrap();
        assert_eq!(audit.loss(limit), None);
        assert!(audit.intact_since().unwrap() <= limit);
    }
    assert!(audit.intact_since() > Some(past[0].0));
}

#[test]
fn an_audit_reads_all_pages_and_needs_a_turn_for_each_request() {
    let (world, past) = with_past();
    let other = world.catalog().unwrap().generations(StreamId::ROOT)[0].name("log/0-");
    let others = (0..2 * PAGE_NAMES - 3).map(|it| (format!("{other}{it}"), vec![0]));
    world.store.objects.0.lock().extend(others);
    for (is_remote, count) in [(false, 30), (true, 30), (true, 5)] {
        let store = FailingStore {
            objects: world.store.objects.clone(),
            is_remote,
            faults: Mutex::default(),
        };
        let (turns, awaited) = channel();
        (0..count).for_each(|_| turns.send(()).unwrap());
        drop(turns);
        let audit = first_audit(&Repository::on(Arc::new(store), "test", None).paced(awaited));
        let since = audit.ok().and_then(|it| it.intact_since());
        assert_eq!(since, (count > 5).then_some(past[0].0));
    }
}

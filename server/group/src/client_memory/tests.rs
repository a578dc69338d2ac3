//! Tests who gets memory, who waits and who is evicted.

use bailiwick_frame::{Encoder, Protocol, Quota as _};

use super::*;

const MIB: usize = 1 << 20;

fn memory(total_mib: usize) -> Arc<ClientMemory> {
    let memory = Arc::<ClientMemory>::default();
    memory.set_limits(MemoryLimits {
        total_bytes: total_mib * MIB,
        ..MemoryLimits::default()
    });
    memory
}

/// A client that holds this much.
fn client(memory: &Arc<ClientMemory>, mib: usize) -> (Arc<MemoryAccount>, Reservation) {
    let account = memory.account();
    account.set_eviction(|| {});
    let reservation = Reservation::new(account.clone());
    assert!(reservation.resize(mib * MIB));
    (account, reservation)
}

/// Writes a reply of many values; returns its buffer, and whether it was cut.
fn reply(reservation: &Reservation, is_repeatable: bool, mib: usize) -> (Vec<u8>, bool) {
    let (mut out, quota) = (Vec::new(), reservation.quota(is_repeatable));
    let mut encoder = Encoder::limited(&mut out, Protocol::Resp2, &quota);
    (0..mib * 16).for_each(|_| encoder.bulk(&[0; MIB / 16]));
    let is_cut = encoder.is_cut();
    (out, is_cut)
}

#[test]
fn the_largest_client_is_evicted_and_counts_until_it_has_let_go() {
    let memory = memory(20);
    let (small, large) = (client(&memory, 3), client(&memory, 15));
    let newcomer = client(&memory, 4);
    assert!(large.0.is_evicted() && !small.0.is_evicted() && !newcomer.0.is_evicted());
    assert_eq!(memory.used_bytes(), 22 * MIB);
    drop(large);
    assert_eq!(memory.used_bytes(), 7 * MIB);
    assert!(!newcomer.1.resize(18 * MIB), "now it is the largest");
    assert!(newcomer.0.is_evicted() && !small.0.is_evicted());
    assert_eq!(memory.evicted.load(Ordering::Relaxed), 2);
}

#[test]
fn a_lower_limit_evicts_all_but_exempt_clients() {
    let memory = memory(20);
    let (exempt, other) = (client(&memory, 10), client(&memory, 5));
    exempt.0.set_exempt(true);
    memory.set_limits(MemoryLimits {
        total_bytes: MIB,
        ..MemoryLimits::default()
    });
    assert!(other.0.is_evicted() && !exempt.0.is_evicted());
    assert!(exempt.1.resize(30 * MIB));
}

#[test]
fn a_read_waits_for_fast_clients_and_evicts_slow_ones() {
    let memory = memory(10);
    let (holder, reader) = (client(&memory, 8), client(&memory, 0));
    assert!(reply(&reader.1, true, 4).1);
    let held_since = |since| {
        let mut ledger = memory.ledger.lock();
        ledger.holders.values_mut().for_each(|it| it.since = since);
    };
    held_since(Instant::now() + 100 * SLOW_AFTER);
    assert!(!reader.1.try_resize(5 * MIB));
    assert!(!holder.0.is_evicted() && !reader.0.is_evicted());
    held_since(Instant::now() - SLOW_AFTER);
    assert!(!reader.1.try_resize(5 * MIB) && holder.0.is_evicted());
    drop(holder);
    assert!(reader.1.try_resize(5 * MIB));
    assert!(!reply(&reader.1, true, 4).1);
}

/// A limit of 8 MiB under which replies are protected, up to 36 MiB.
fn protecting(patience: Duration) -> Arc<ClientMemory> {
    let memory = memory(8);
    memory.set_limits(MemoryLimits {
        protection: Some(ReplyProtection {
            patience,
            dataset_bytes: 16 * MIB,
        }),
        ..memory.limits()
    });
    memory
}

/// A client that has not read a write's reply of this size.
fn creditor(memory: &Arc<ClientMemory>, mib: usize) -> (Arc<MemoryAccount>, Reservation) {
    let (account, reservation) = client(memory, 0);
    reservation.owe(0);
    assert!(reservation.resize(mib * MIB));
    reservation.note_unread(mib * MIB);
    (account, reservation)
}

#[test]
fn owed_replies_overdraw_the_limit_up_to_the_ceiling_and_leave_half_of_it_to_others() {
    let memory = protecting(Duration::from_secs(3600));
    let creditors = [(); 9].map(|()| creditor(&memory, 4));
    assert!(memory.is_overdrawn());
    let (other, late) = (client(&memory, 4), client(&memory, 0));
    assert!(!late.1.try_admit(&memory.line_up(), 0));
    assert!(!late.1.resize(MIB), "the ceiling is reached");
    assert!(!other.0.is_evicted() && creditors.iter().all(|it| !it.0.is_evicted()));
    drop(creditors);
    assert!(!memory.is_overdrawn());
    assert_eq!(memory.used_bytes(), 4 * MIB);
}

#[test]
fn writes_that_have_begun_can_pop_the_whole_dataset() {
    let memory = protecting(Duration::from_secs(3600));
    let _creditors = [(); 4].map(|()| creditor(&memory, 4));
    let place = memory.line_up();
    let writers = [(); 4].map(|()| client(&memory, 0).1);
    assert!(writers.iter().all(|it| it.try_admit(&place, 0)));
    for writer in &writers {
        assert!(writer.quota(false).grant(0, 4 * MIB, usize::MAX).is_some());
    }
}

#[test]
fn writes_get_room_in_the_order_of_their_arrival_and_one_stalled_client_holds_up_none() {
    let memory = protecting(Duration::from_secs(3600));
    let (_stalled, slow) = (creditor(&memory, 7), creditor(&memory, 3));
    let [first, second] = [(); 2].map(|()| (client(&memory, 0).1, memory.line_up()));
    assert!(!first.0.try_admit(&first.1, 4 * MIB));
    assert!(!second.0.try_admit(&second.1, MIB));
    drop(slow);
    assert!(!second.0.try_admit(&second.1, MIB));
    assert!(first.0.try_admit(&first.1, 4 * MIB));
    drop(first);
    assert!(second.0.try_admit(&second.1, MIB));
}

#[test]
fn a_write_that_waits_evicts_one_overdue_client_at_a_time() {
    let memory = protecting(Duration::ZERO);
    let (large, small) = (creditor(&memory, 4), creditor(&memory, 3));
    let (writer, place) = (client(&memory, 0).1, memory.line_up());
    assert!(!writer.try_admit(&place, 2 * MIB) && !writer.try_admit(&place, 2 * MIB));
    assert!(large.0.is_evicted() && !small.0.is_evicted());
    drop(large);
    assert!(writer.try_admit(&place, 2 * MIB));
}

#[test]
fn a_reply_that_cannot_wait_is_counted_and_stops_at_the_limit() {
    let memory = memory(4);
    let (account, reservation) = client(&memory, 0);
    let (out, is_cut) = reply(&reservation, false, 100);
    assert!(is_cut && account.is_evicted());
    assert!(out.capacity() <= memory.used_bytes() && memory.used_bytes() <= 4 * MIB);
}

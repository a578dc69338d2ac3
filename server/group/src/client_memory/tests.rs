//! Tests who gets memory, who waits and who is evicted.

use bailiwick_frame::{Encoder, Protocol};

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

#[test]
fn a_reply_that_cannot_wait_is_counted_and_stops_at_the_limit() {
    let memory = memory(4);
    let (account, reservation) = client(&memory, 0);
    let (out, is_cut) = reply(&reservation, false, 100);
    assert!(is_cut && account.is_evicted());
    assert!(out.capacity() <= memory.used_bytes() && memory.used_bytes() <= 4 * MIB);
}

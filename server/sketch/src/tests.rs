//! The accuracy of the sketches, and the encodings that Redis no longer writes.

use std::borrow::Cow;
use std::f64::consts::LN_2;

use super::*;

type Tested = Result<(), Refusal>;

fn check_bloom(capacity: u64) -> Tested {
    let room = &mut Room::unlimited();
    let options = BloomOptions {
        capacity,
        scales: false,
        ..BloomOptions::default()
    };
    let mut filter = Bloom::new(options, room)?;
    for number in 0..capacity {
        filter.add(&number.to_le_bytes(), room)?;
    }
    let is_in = |number: &u64| filter.contains(&number.to_le_bytes());
    assert!((0..capacity).take(100_000).all(|it| is_in(&it)));
    let rate = (capacity..).take(300_000).filter(is_in).count() as f64 / 300_000.0;
    let bits = (Sketch::from(filter).memory_bytes() * 8) as f64 / capacity as f64;
    println!("error rate {rate}, {bits} bits an item");
    assert!(rate < 1.06 * options.error_rate);
    assert!(bits < 1.02 * -options.error_rate.log2() / LN_2);
    Ok(())
}

#[test]
fn a_full_bloom_filter_has_the_theoretical_size_and_error_rate() -> Tested {
    check_bloom(100_000)
}

#[test]
#[ignore = "takes many seconds"]
fn so_has_one_of_ten_million_items() -> Tested {
    check_bloom(10_000_000)
}

#[test]
fn a_cuckoo_filter_keeps_its_items_while_it_grows_and_shrinks() -> Tested {
    let room = &mut Room::unlimited();
    let mut filter = Cuckoo::new(256, CuckooOptions::default(), room)?;
    let items = (0..2000u32).map(u32::to_le_bytes);
    items.clone().try_for_each(|item| filter.add(&item, room))?;
    assert!(filter.array_count() > 7);
    items.for_each(|item| assert!(filter.remove(&item)));
    assert_eq!((filter.items(), filter.array_count()), (0, 1));
    Ok(())
}

/// Returns the number of arrays that the two versions hold in different places.
fn copied_arrays<T: Stored>(old: &T, new: &T) -> usize {
    (0..old.array_count())
        .filter(|&it| !std::ptr::eq(old.array(it), new.array(it)))
        .count()
}

#[test]
fn a_change_of_a_filter_with_many_layers_copies_few_of_them() -> Tested {
    let room = &mut Room::unlimited();
    let options = BloomOptions {
        capacity: 2,
        expansion: 1,
        ..BloomOptions::default()
    };
    let mut bloom = Bloom::new(options, room)?;
    let mut cuckoo = Cuckoo::new(2, CuckooOptions::default(), room)?;
    let items = (0..500u32).map(u32::to_le_bytes);
    for item in items.clone() {
        bloom.add(&item, room)?;
        cuckoo.add(&item, room)?;
    }
    let (old_bloom, old_cuckoo) = (bloom.clone(), cuckoo.clone());
    assert!(bloom.array_count() > 100 && cuckoo.array_count() == 250);
    bloom.add(b"new", room)?;
    assert!(copied_arrays(&old_bloom, &bloom) < 40);
    for (nth, item) in items.enumerate() {
        assert!(bloom.contains(&item) && cuckoo.remove(&item) && old_cuckoo.contains(&item));
        assert!(nth > 0 || copied_arrays(&old_cuckoo, &cuckoo) < 40);
    }
    assert_eq!(cuckoo.array_count(), 1);
    Ok(())
}

fn dice(throws: &mut u64) -> impl FnMut() -> u64 {
    || {
        *throws += 1;
        murmur::hash64(&throws.to_le_bytes(), 0)
    }
}

#[test]
fn frequent_items_stand_out_of_rare_ones() -> Tested {
    let (room, mut throws) = (&mut Room::unlimited(), 0);
    let mut top = TopK::new(
        3,
        Grid {
            width: 30,
            depth: 4,
        },
        0.9,
        room,
    )?;
    for number in 0..9000u32 {
        let item = if number > 3000 && number % 5 == 0 {
            number % 3
        } else {
            number
        };
        top.add(item.to_string().as_bytes(), 1, &mut dice(&mut throws), room)?;
    }
    assert!([b"0", b"1", b"2"].iter().all(|&item| top.contains(item)));
    assert!(top.list().all(|(_, count)| (380..=401).contains(&count)));
    Ok(())
}

#[test]
fn a_huge_increment_takes_few_steps() -> Tested {
    let (room, mut throws) = (&mut Room::unlimited(), 0);
    let mut top = TopK::new(1, Grid { width: 1, depth: 1 }, 1.0, room)?;
    top.add(b"a", 90_000, &mut dice(&mut throws), room)?;
    top.add(b"b", 100_000, &mut dice(&mut throws), room)?;
    assert_eq!(top.count(b"b"), 10_001);
    assert!(throws < 600, "{throws}");
    Ok(())
}

#[test]
fn quantiles_are_close_at_any_scale() -> Tested {
    for scale in [1.0, 1e307] {
        let mut digest = TDigest::new(100, &mut Room::unlimited())?;
        for number in 0..20_000 {
            digest.add(f64::from(number * 7919 % 20_000) / 20_000.0 * scale)?;
        }
        let distribution = digest.distribution().expect("there are observations");
        for fraction in [0.001, 0.01, 0.99, 0.999] {
            assert!((distribution.quantile(fraction) / scale - fraction).abs() < 0.01);
        }
    }
    Ok(())
}

/// Parts as numbers, where a string is given by its length.
impl PartSource for std::slice::Iter<'_, f64> {
    fn unsigned(&mut self) -> Result<u64, Refusal> {
        Ok(self.double()? as u64)
    }

    fn double(&mut self) -> Result<f64, Refusal> {
        self.next().copied().ok_or(Refusal::Invalid)
    }

    fn string(&mut self) -> Result<Cow<'_, [u8]>, Refusal> {
        Ok(vec![0; self.double()? as usize].into())
    }
}

#[test]
fn filters_in_old_encodings_grow_by_their_old_rules() -> Tested {
    let parts = [0.0, 1.0, 13.0, 0.01, 7.0, 9.585, 128.0, 7.0, 16.0, 0.0];
    let mut filter = Bloom::load(1, &mut parts.iter())?;
    for item in 0..20 {
        filter.add(&[item], &mut Room::unlimited())?;
    }
    let bits = filter.layers().nth(1).map(|it| it.bits);
    assert_eq!((filter.hash_bits(), bits), (32, Some(512)));
    let filter = Cuckoo::load(3, &mut [2.0, 4.0, 0.0, 8.0, 8.0].iter())?;
    assert_eq!(filter.options().expansion, 1);
    Ok(())
}

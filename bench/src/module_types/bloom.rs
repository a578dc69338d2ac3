//! A Bloom filter for 1 % of errors, filled to its capacity. Theory asks for 9.59 bits an item.

use anyhow::{Result, ensure};

use super::{Readings, StartServer};
use crate::admin::Admin;
use crate::interrupt;
use crate::servers::Class;

const AT_ONCE: usize = 500;

pub(super) fn measure(start: StartServer<'_>, items: usize) -> Result<Readings> {
    let mut readings = Vec::new();
    for option in ["NONSCALING", "EXPANSION 2"] {
        let server = start(Class::Memory)?;
        let admin = &mut Admin::connect(server.address())?;
        admin.pipeline(&[format!("BF.RESERVE filter 0.01 {items} {option}")])?;
        count_ones(admin, "BF.MADD", "in", items)?;
        let sample = items.div_ceil(10);
        ensure!(
            count_ones(admin, "BF.MEXISTS", "in", sample)? == sample,
            "an item is missing"
        );
        let errors = count_ones(admin, "BF.MEXISTS", "out", sample)?;
        let bytes: f64 = admin.ask(&["MEMORY", "USAGE", "filter"])?.parse()?;
        readings.push((
            format!("Bloom {option}: bits an item"),
            8.0 * bytes / items as f64,
        ));
        readings.push((
            "  % false positives".to_owned(),
            100.0 * errors as f64 / sample as f64,
        ));
    }
    Ok(readings)
}

fn count_ones(admin: &mut Admin, command: &str, stem: &str, items: usize) -> Result<usize> {
    let mut ones = 0;
    for first in (0..items).step_by(AT_ONCE) {
        interrupt::check()?;
        let names = Vec::from_iter(
            (first..items)
                .take(AT_ONCE)
                .map(|it| format!("{stem}:{it}")),
        );
        let words = [command, "filter"]
            .into_iter()
            .chain(names.iter().map(String::as_str));
        ones += admin.ask(&Vec::from_iter(words))?.matches('1').count();
    }
    Ok(ones)
}

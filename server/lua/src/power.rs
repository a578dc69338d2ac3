//! Powers with the same bits on every processor.
//!
//! Redis has glibc's `pow`, which nearly always gives the nearest number, but not the same one with
//! and without FMA. That of `libm` is the same everywhere, but misses the nearest too often. So this
//! computes `exp(y * ln(x))` to about 70 bits, with only those operations that IEEE 754 defines exactly.
//!
//! *Invariant: no result ever changes,* not even for the better, since logged scripts depend on it.

/// Entries of the tables for each unit of their arguments.
const STEPS: i32 = 128;
const LN_2: Wide = Wide(std::f64::consts::LN_2, 2.319_046_813_846_299_6e-17);
const LN_2_STEP: Wide = LN_2.over(Wide(STEPS as f64, 0.0));

/// `ln(0.75 + i / STEPS)`, by the series of `2 * atanh`.
static LOGARITHMS: [Wide; 97] = {
    let (mut table, mut i) = ([Wide(0.0, 0.0); 97], 0);
    while i < table.len() {
        let x = 0.75 + i as f64 / STEPS as f64;
        let ratio = Wide(x - 1.0, 0.0).over(Wide(x + 1.0, 0.0));
        let (mut term, mut n) = (ratio.plus(ratio), 1.0);
        while n < 44.0 {
            table[i] = table[i].plus(term.over(Wide(n, 0.0)));
            (term, n) = (term.times(ratio).times(ratio), n + 2.0);
        }
        i += 1;
    }
    table
};

/// `2 ^ (i / STEPS)`, by the series of `exp`.
static POWERS_OF_TWO: [Wide; STEPS as usize] = {
    let (mut table, mut i) = ([Wide(0.0, 0.0); STEPS as usize], 0);
    while i < table.len() {
        let x = LN_2_STEP.times(Wide(i as f64, 0.0));
        let (mut term, mut n) = (Wide(1.0, 0.0), 1.0);
        while n < 27.0 {
            table[i] = table[i].plus(term);
            (term, n) = (term.times(x).over(Wide(n, 0.0)), n + 1.0);
        }
        i += 1;
    }
    table
};

/// `base ^ exponent`. The bits of a NaN are left to the caller.
pub(super) fn power(base: f64, exponent: f64) -> f64 {
    if exponent == 2.0 {
        return base * base;
    }
    let (size, whole) = (base.abs(), exponent as i64);
    let is_whole = whole as f64 == exponent;
    if !(base.is_normal() && exponent.abs() < 1e18 && (is_whole || base > 0.0)) {
        return libm::pow(base, exponent);
    }
    let sign = if base < 0.0 && whole % 2 != 0 {
        -1.0
    } else {
        1.0
    };
    if is_whole
        && f64::from(size as u32) == size
        && let Ok(times) = u32::try_from(whole)
        && let Some(exact) = u64::from(size as u32).checked_pow(times)
    {
        return sign * exact as f64;
    }
    let logarithm = ln(size).times(Wide(exponent, 0.0));
    // Scaling would round a subnormal result a second time.
    match (-708.39..710.0).contains(&logarithm.0) {
        true => sign * exp(logarithm),
        false => libm::pow(base, exponent),
    }
}

/// The logarithm of a positive normal number.
fn ln(x: f64) -> Wide {
    // `x = rest * 2 ^ twos`, where `rest` is from 0.75 to 1.5, so that nothing cancels near 1.
    let twos = (x.to_bits() as i64 - 0.75_f64.to_bits() as i64) >> 52;
    let rest = f64::from_bits((x.to_bits() as i64 - (twos << 52)) as u64);
    let steps = nearest(rest * f64::from(STEPS));
    let near = steps / f64::from(STEPS);
    let ratio = Wide(2.0 * (rest - near), 0.0).over(Wide::sum(rest, near));
    let square = ratio.0 * ratio.0;
    let tail = ratio.0 * square * (1.0 / 12.0 + square * (1.0 / 80.0 + square * (1.0 / 448.0)));
    LN_2.times(Wide(twos as f64, 0.0))
        .plus(LOGARITHMS[(steps as i32 - STEPS * 3 / 4) as usize])
        .plus(Wide(ratio.0, ratio.1 + tail))
}

fn exp(x: Wide) -> f64 {
    let steps = nearest(x.0 * (1.0 / LN_2_STEP.0));
    let Wide(rest, low) = x.plus(LN_2_STEP.times(Wide(-steps, 0.0)));
    let square = rest * rest;
    let higher = 1.0 / 24.0 + rest * (1.0 / 120.0) + square * (1.0 / 720.0);
    let tail = square * (0.5 + rest * (1.0 / 6.0) + square * higher);
    let near = POWERS_OF_TWO[(steps as i32).rem_euclid(STEPS) as usize];
    let result = near.plus(near.times(Wide(rest, low + tail)));
    libm::scalbn(result.0, (steps as i32).div_euclid(STEPS))
}

/// Rounds a small number to an integer. On x86-64, `round` would be a call.
fn nearest(x: f64) -> f64 {
    const SHIFT: f64 = (3_u64 << 51) as f64;
    x + SHIFT - SHIFT
}

/// The sum of a number and a much smaller one.
#[derive(Clone, Copy)]
struct Wide(f64, f64);

impl Wide {
    /// The exact sum.
    const fn sum(a: f64, b: f64) -> Self {
        let sum = a + b;
        let of_b = sum - a;
        Self(sum, (a - (sum - of_b)) + (b - of_b))
    }

    /// Two parts of 26 bits, whose products are exact.
    const fn halves(x: f64) -> Self {
        let high = f64::from_bits((x.to_bits() + (1 << 26)) >> 27 << 27);
        Self(high, x - high)
    }

    /// The exact product.
    const fn product(a: f64, b: f64) -> Self {
        let (product, a, b) = (a * b, Self::halves(a), Self::halves(b));
        Self(
            product,
            a.0 * b.0 - product + a.0 * b.1 + a.1 * b.0 + a.1 * b.1,
        )
    }

    /// The first part of the result is the nearest number to it.
    const fn plus(self, other: Self) -> Self {
        let Self(high, low) = Self::sum(self.0, other.0);
        let low = low + (self.1 + other.1);
        let sum = high + low;
        Self(sum, low - (sum - high))
    }

    const fn times(self, other: Self) -> Self {
        let Self(high, low) = Self::product(self.0, other.0);
        Self(high, low + (self.0 * other.1 + self.1 * other.0))
    }

    const fn over(self, other: Self) -> Self {
        let high = self.0 / other.0;
        let back = Self::product(high, other.0);
        Self(
            high,
            (self.0 - back.0 - back.1 + (self.1 - high * other.1)) / other.0,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::power;
    use crate::next_random;

    #[test]
    fn powers_never_change_and_nearly_all_are_those_of_the_system() {
        let (mut seed, mut digest, mut differing) = (1, 0_u64, 0);
        let mut unit = || (next_random(&mut seed) >> 11) as f64 / (1_u64 << 53) as f64;
        for _ in 0..20_000 {
            for (base, exponent) in [
                (0.5, unit() * 100.0),
                (unit() * 1000.0, unit() * 20.0 - 10.0),
                (0.99 + unit() / 50.0, unit() * 60_000.0),
                (unit() * -10.0, (unit() * 60.0 - 30.0).floor()),
                (unit() * 1e300, unit() * 2.0 - 1.0),
            ] {
                let ours = power(base, exponent).to_bits();
                let distance = ours.abs_diff(base.powf(exponent).to_bits());
                assert!(distance <= 1, "{base} ^ {exponent}");
                differing += distance;
                digest = digest.wrapping_mul(31).wrapping_add(ours);
            }
        }
        assert!(differing < 200, "{differing}");
        assert_eq!(digest, 18_423_485_439_830_859_884);
    }

    #[test]
    fn powers_of_two_and_ten_equal_their_literals() {
        for n in -1080..1030 {
            assert_eq!(power(2.0, n.into()), libm::scalbn(1.0, n));
        }
        for n in -307..310 {
            assert_eq!(Ok(power(10.0, n.into())), format!("1e{n}").parse());
        }
    }

    #[test]
    fn extreme_operands_have_the_results_of_c() {
        let sizes = [
            0.0,
            5e-324,
            0.25,
            0.5,
            1.0,
            4.0,
            4097.0,
            1e17,
            1e19,
            f64::MAX,
            f64::INFINITY,
            f64::NAN,
        ];
        let all = || sizes.iter().flat_map(|it| [*it, -it]);
        for (base, exponent) in all().flat_map(|base| all().map(move |it| (base, it))) {
            let [ours, theirs] = [power(base, exponent), base.powf(exponent)];
            assert_eq!(
                format!("{ours:.14e}"),
                format!("{theirs:.14e}"),
                "{base} ^ {exponent}"
            );
        }
    }
}

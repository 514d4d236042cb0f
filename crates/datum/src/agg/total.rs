//! Sums of numerics.

use crate::decimal::Decimal;
use crate::error::Result;

/// Most digits by which a coefficient is stretched: 2^63 * 10^18 fits into 128 bits.
const STRETCH_MAX: u32 = 18;

/// A sum whose addends with few digits are added up as integers, `near * 10^-scale`; the rest is in `exact`.
#[derive(Clone, Debug)]
pub(super) struct Total {
    exact: Decimal,
    near: i128,
    scale: u32,
}

impl Default for Total {
    fn default() -> Self {
        Total { exact: Decimal::ZERO, near: 0, scale: 0 }
    }
}

impl Total {
    /// A sum so far.
    pub(super) fn of(sum: &Decimal) -> Self {
        Total { exact: sum.clone(), ..Total::default() }
    }

    /// The sum. It has as many digits after the point as the addend with most of them.
    ///
    /// # Errors
    /// 22003 where it has more digits than a numeric may have.
    pub(super) fn value(&self) -> Result<Decimal> {
        self.exact.add(&Decimal::from_parts(self.near, self.scale))
    }

    /// Bytes on the heap, approximately.
    pub(super) fn heap_size(&self) -> usize {
        self.exact.heap_size()
    }

    pub(super) fn add(&mut self, addend: &Decimal) -> Result<()> {
        match addend.small_parts() {
            Some((coefficient, scale)) => self.add_small(coefficient, scale),
            None => self.add_exactly(addend),
        }
    }

    /// Adds `coefficient * 10^-scale`.
    #[inline]
    pub(super) fn add_small(&mut self, coefficient: i64, scale: u32) -> Result<()> {
        if scale > self.scale {
            self.near = match stretched(self.near, scale - self.scale) {
                Some(near) => near,
                None => {
                    self.add_exactly(&Decimal::from_parts(self.near, self.scale))?;
                    0
                }
            };
            self.scale = scale;
        }
        let sum =
            stretched(i128::from(coefficient), self.scale - scale).and_then(|c| self.near.checked_add(c));
        match sum {
            Some(sum) => self.near = sum,
            None => self.add_exactly(&Decimal::from_small(coefficient, scale))?,
        }
        Ok(())
    }

    #[cold]
    fn add_exactly(&mut self, addend: &Decimal) -> Result<()> {
        self.exact = self.exact.add(addend)?;
        Ok(())
    }
}

#[inline]
fn stretched(coefficient: i128, digits: u32) -> Option<i128> {
    match digits {
        0 => Some(coefficient),
        digits if digits <= STRETCH_MAX => coefficient.checked_mul(10i128.pow(digits)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn addend() -> impl Strategy<Value = Decimal> {
        prop_oneof![
            8 => (any::<i64>(), 0..5u32).prop_map(|(c, scale)| Decimal::from_small(c, scale)),
            2 => (any::<i128>(), 0..40u32).prop_map(|(c, scale)| Decimal::from_parts(c, scale)),
            1 => Just(Decimal::NAN),
        ]
    }

    proptest! {
        #[test]
        fn it_is_the_sum(addends in prop::collection::vec(addend(), 0..40)) {
            let (mut total, mut sum) = (Total::default(), Decimal::ZERO);
            for a in &addends {
                total.add(a).unwrap();
                sum = sum.add(a).unwrap();
            }
            prop_assert_eq!(format!("{:?}", total.value().unwrap()), format!("{sum:?}"));
        }
    }

    #[test]
    fn a_sum_with_too_many_digits_is_an_error() {
        let nines = "9".repeat(131_072).parse::<num_bigint::BigInt>().unwrap();
        let mut total = Total::of(&Decimal::from_big(nines, 0));
        total.add(&Decimal::ONE).unwrap();
        assert!(total.value().is_err());
    }
}

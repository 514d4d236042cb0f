//! Numerics as machine integers.

use std::ops::Range;

use crate::column::Vector;
use crate::datum::Datum;
use crate::decimal::Decimal;

/// Numerics that are alike, as those of a column `numeric(15, 2)` and most results of arithmetic on them: 64-bit coefficients with one
/// scale. A column that is given another value becomes one of datums.
#[derive(Clone, Debug, Default)]
pub struct NumericVector {
    /// Digits after the point of every value; `None` while there is none but NULL.
    scale: Option<u32>,
    coefficients: Vector<i64>,
}

impl NumericVector {
    /// No rows, with room for some.
    pub fn with_capacity(rows: usize) -> Self {
        NumericVector { scale: None, coefficients: Vector::with_capacity(rows) }
    }

    /// Coefficients of one scale.
    pub(crate) fn new(scale: u32, coefficients: Vector<i64>) -> Self {
        NumericVector { scale: Some(scale), coefficients }
    }

    /// Rows.
    pub fn len(&self) -> usize {
        self.coefficients.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.coefficients.is_empty()
    }

    /// Digits after the point.
    #[inline]
    pub(crate) fn scale(&self) -> u32 {
        self.scale.unwrap_or(0)
    }

    /// The coefficients. The slot of a NULL holds anything.
    #[inline]
    pub(crate) fn coefficients(&self) -> &Vector<i64> {
        &self.coefficients
    }

    /// The row's value, `None` for NULL.
    pub fn get(&self, row: usize) -> Option<Decimal> {
        self.coefficients.get(row).map(|c| Decimal::from_small(c, self.scale()))
    }

    /// The row's value or NULL.
    pub(crate) fn datum(&self, row: usize) -> Datum {
        self.get(row).map_or(Datum::Null, Datum::Numeric)
    }

    /// Whether values of the scale can stand here; from then on the others can't.
    #[inline]
    fn takes(&mut self, scale: u32) -> bool {
        *self.scale.get_or_insert(scale) == scale
    }

    /// Appends a coefficient with its scale, or NULL. Says whether it could.
    #[inline]
    pub(crate) fn push(&mut self, value: Option<(i64, u32)>) -> bool {
        let fits = value.is_none_or(|(_, scale)| self.takes(scale));
        if fits {
            self.coefficients.push(value.map(|(coefficient, _)| coefficient));
        }
        fits
    }

    /// Appends rows of another column. Says whether it could.
    pub(crate) fn extend(&mut self, other: &Self, range: Range<usize>) -> bool {
        let fits = other.scale.is_none_or(|scale| self.takes(scale));
        if fits {
            self.coefficients.extend(&other.coefficients, range);
        }
        fits
    }

    pub(crate) fn gather(&self, rows: &[u32]) -> Self {
        NumericVector { scale: self.scale, coefficients: self.coefficients.gather(rows) }
    }

    pub(crate) fn gather_optional(&self, rows: &[Option<u32>]) -> Self {
        NumericVector { scale: self.scale, coefficients: self.coefficients.gather_optional(rows) }
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.coefficients.truncate(len);
    }
}

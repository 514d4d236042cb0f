//! Arrays of SQL values.

use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::state::SqlState;
use crate::types::DataType;

/// Most dimensions an array may have, as in PostgreSQL (`MAXDIM`).
pub const MAX_DIMENSIONS: usize = 6;

/// As many elements as PostgreSQL can address.
pub(crate) const ELEMENTS_MAX: i64 = 134_217_727;

/// An array: its elements in row-major order and its dimensions.
///
/// Invariant: the product of the dimensions' lengths is the number of elements; an empty array has no dimensions.
#[derive(Clone, Debug)]
pub struct ArrayValue {
    element_type: DataType,
    dimensions: Vec<Dimension>,
    elements: Vec<Datum>,
    /// The sum of the elements' [`Datum::heap_size`]. A join repeats one array for many rows, and each copy is measured.
    element_bytes: usize,
}

/// One dimension of an array.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Dimension {
    /// How many elements.
    pub len: i32,
    /// The first subscript: 1 for ordinary arrays, 0 for the catalog's vectors.
    pub lower: i32,
}

/// `54000` for an array of more dimensions than [`MAX_DIMENSIONS`].
pub fn check_dimensions(count: usize) -> Result<()> {
    if count <= MAX_DIMENSIONS {
        return Ok(());
    }
    let message =
        format!("number of array dimensions ({count}) exceeds the maximum allowed ({MAX_DIMENSIONS})");
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

impl ArrayValue {
    fn of(element_type: DataType, dimensions: Vec<Dimension>, elements: Vec<Datum>) -> Self {
        let element_bytes = elements.iter().map(Datum::heap_size).sum();
        ArrayValue { element_type, dimensions, elements, element_bytes }
    }

    /// Bytes on the heap, approximately, in constant time.
    pub(crate) fn heap_size(&self) -> usize {
        self.element_bytes + 24 * self.elements.len() + 64
    }

    /// An array of the same shape with other elements.
    pub fn mapped(&self, element_type: DataType, f: impl Fn(&Datum) -> Datum) -> ArrayValue {
        Self::of(element_type, self.dimensions.clone(), self.elements.iter().map(f).collect())
    }

    /// A one-dimensional array that counts from 1.
    pub fn new(element_type: DataType, elements: Vec<Datum>) -> Self {
        Self::with_lower_bound(element_type, elements, 1)
    }

    /// `int2vector` and `oidvector` values, which count from 0.
    pub fn vector(element_type: DataType, elements: Vec<Datum>) -> Self {
        Self::with_lower_bound(element_type, elements, 0)
    }

    fn with_lower_bound(element_type: DataType, elements: Vec<Datum>, lower: i32) -> Self {
        let dimensions = if elements.is_empty() {
            Vec::new()
        } else {
            vec![Dimension { len: i32::try_from(elements.len()).expect("arrays fit in memory"), lower }]
        };
        Self::of(element_type, dimensions, elements)
    }

    /// An array of several dimensions.
    ///
    /// # Panics
    /// When the dimensions do not match the number of elements.
    pub fn with_dimensions(element_type: DataType, dimensions: Vec<Dimension>, elements: Vec<Datum>) -> Self {
        if elements.is_empty() {
            return Self::of(element_type, Vec::new(), elements);
        }
        let product: i64 = dimensions.iter().map(|d| i64::from(d.len)).product();
        assert_eq!(product, elements.len() as i64, "an array's dimensions must count its elements");
        assert!(dimensions.len() <= MAX_DIMENSIONS, "an array has at most six dimensions");
        Self::of(element_type, dimensions, elements)
    }

    /// The array, or `54000` if the subscript behind its last one is no `integer`. Its text might not read back then.
    pub(crate) fn checked(self) -> Result<Self> {
        if let Some(dimension) = self.dimensions.iter().find(|d| d.lower.checked_add(d.len).is_none()) {
            let message = format!("array lower bound is too large: {}", dimension.lower);
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(self)
    }

    /// Gives the element type to an array that a polymorphic function has made without knowing it.
    pub(crate) fn resolve(&mut self, element_type: DataType) {
        self.element_type = element_type;
    }

    /// The type of the elements.
    pub fn element_type(&self) -> &DataType {
        &self.element_type
    }

    /// The dimensions, outermost first; none when empty.
    pub fn dimensions(&self) -> &[Dimension] {
        &self.dimensions
    }

    /// All elements in row-major order.
    pub fn elements(&self) -> &[Datum] {
        &self.elements
    }

    /// How many elements.
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The element at the subscripts, `None` where PostgreSQL yields NULL (out of bounds, wrong number of subscripts).
    pub fn get(&self, subscripts: &[i64]) -> Option<&Datum> {
        self.elements.get(self.offset(subscripts)?)
    }

    /// Appends to an array of one dimension. Returns `false`, and changes nothing, for other arrays and beyond the limits.
    pub fn try_extend(&mut self, more: &[Datum]) -> bool {
        let fits = self.lengthen(more.len());
        if fits {
            self.elements.extend_from_slice(more);
            self.element_bytes += more.iter().map(Datum::heap_size).sum::<usize>();
        }
        fits
    }

    /// Sets an element that exists, or one behind the end of an array of one dimension. Returns `false`, and changes
    /// nothing, for other subscripts.
    pub fn try_set(&mut self, subscripts: &[i64], value: &Datum) -> bool {
        if let Some(at) = self.offset(subscripts) {
            self.element_bytes = self.element_bytes - self.elements[at].heap_size() + value.heap_size();
            self.elements[at] = value.clone();
            return true;
        }
        let ([only], [subscript]) = (&self.dimensions[..], subscripts) else { return false };
        let Ok(at) = usize::try_from(subscript - i64::from(only.lower)) else { return false };
        let fits = self.lengthen(at + 1 - self.len());
        if fits {
            self.elements.resize(at, Datum::Null);
            self.elements.push(value.clone());
            self.element_bytes += value.heap_size();
        }
        fits
    }

    /// Counts elements that the caller is about to append.
    fn lengthen(&mut self, more: usize) -> bool {
        let [only] = &mut self.dimensions[..] else { return false };
        let len = i64::from(only.len) + more as i64;
        if len > ELEMENTS_MAX || len + i64::from(only.lower) > i64::from(i32::MAX) {
            return false;
        }
        if len as usize > self.elements.capacity() {
            meridian_budget::reserve(len as usize * size_of::<Datum>());
            self.elements.reserve(more);
        }
        only.len = len as i32;
        true
    }

    fn offset(&self, subscripts: &[i64]) -> Option<usize> {
        if subscripts.len() != self.dimensions.len() || subscripts.is_empty() {
            return None;
        }
        let mut at: i64 = 0;
        for (s, d) in subscripts.iter().zip(&self.dimensions) {
            let offset = s - i64::from(d.lower);
            if offset < 0 || offset >= i64::from(d.len) {
                return None;
            }
            at = at * i64::from(d.len) + offset;
        }
        usize::try_from(at).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_changes_in_place() {
        let text = |length: usize| Datum::from("x".repeat(length));
        let mut array = ArrayValue::new(DataType::Text, vec![text(100), Datum::Null]);
        assert!(array.try_extend(&[text(7), text(9)]) && array.try_set(&[9], &text(50)));
        assert!(array.try_set(&[1], &text(3)) && array.try_set(&[2], &text(30)));
        assert!(!array.try_set(&[0], &text(1_000)));
        let measured: usize = array.elements().iter().map(|element| element.heap_size() + 24).sum();
        assert_eq!(array.heap_size(), measured + 64);
    }
}

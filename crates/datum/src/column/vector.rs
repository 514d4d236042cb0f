//! The two containers behind the typed columns.

use crate::column::Nulls;

/// A batch of shorter texts is small, so scans need not announce them.
const LONG_TEXT_BYTES: usize = 256;

/// Values of one machine type. The value of a NULL row is the type's default.
#[derive(Clone, Debug, Default)]
pub struct Vector<T> {
    /// One value per row.
    pub values: Vec<T>,
    /// Which rows are NULL.
    pub nulls: Nulls,
}

impl<T: Copy + Default> Vector<T> {
    /// No rows, with room for some.
    pub fn with_capacity(n: usize) -> Self {
        Vector { values: Vec::with_capacity(n), nulls: Nulls::new() }
    }

    /// Values none of which is NULL.
    pub fn from_values(values: Vec<T>) -> Self {
        let nulls = Nulls::none(values.len());
        Vector { values, nulls }
    }

    /// Values and their nulls.
    ///
    /// # Panics
    /// When the lengths differ.
    pub fn new(values: Vec<T>, nulls: Nulls) -> Self {
        assert_eq!(values.len(), nulls.len(), "a column has one null bit per value");
        Vector { values, nulls }
    }

    /// Rows.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The row's value, `None` for NULL.
    #[inline]
    pub fn get(&self, row: usize) -> Option<T> {
        if self.nulls.is_null(row) { None } else { Some(self.values[row]) }
    }

    /// Appends a row.
    #[inline]
    pub fn push(&mut self, value: Option<T>) {
        self.values.push(value.unwrap_or_default());
        self.nulls.push(value.is_none());
    }

    pub(crate) fn gather(&self, rows: &[u32]) -> Self {
        Vector {
            values: rows.iter().map(|&r| self.values[r as usize]).collect(),
            nulls: self.nulls.gather(rows),
        }
    }

    pub(crate) fn gather_optional(&self, rows: &[Option<u32>]) -> Self {
        let mut out = Vector::with_capacity(rows.len());
        for r in rows {
            out.push(r.and_then(|r| self.get(r as usize)));
        }
        out
    }

    pub(crate) fn extend(&mut self, other: &Self, range: std::ops::Range<usize>) {
        self.values.extend_from_slice(&other.values[range.clone()]);
        self.nulls.extend(&other.nulls, range);
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.values.truncate(len);
        self.nulls.truncate(len);
    }
}

/// Strings, concatenated: filling one from storage copies bytes and allocates nothing per row.
///
/// Invariant: `ends` ascends, its last element is the length of `text`; every end is a character boundary.
#[derive(Clone, Debug, Default)]
pub struct TextVector {
    text: String,
    ends: Vec<u32>,
    nulls: Nulls,
}

impl TextVector {
    /// No rows, with room for some.
    pub fn with_capacity(rows: usize) -> Self {
        TextVector { text: String::new(), ends: Vec::with_capacity(rows), nulls: Nulls::new() }
    }

    /// Rows.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Which rows are NULL.
    pub fn nulls(&self) -> &Nulls {
        &self.nulls
    }

    /// All strings as one, and where each ends.
    pub(crate) fn parts(&self) -> (&str, &[u32]) {
        (&self.text, &self.ends)
    }

    /// The row's string; empty for NULL.
    #[inline]
    pub fn str_at(&self, row: usize) -> &str {
        let from = if row == 0 { 0 } else { self.ends[row - 1] as usize };
        &self.text[from..self.ends[row] as usize]
    }

    /// The row's bytes; empty for NULL. Cheaper than [`TextVector::str_at`], which checks character boundaries.
    #[inline]
    pub fn bytes_at(&self, row: usize) -> &[u8] {
        let from = if row == 0 { 0 } else { self.ends[row - 1] as usize };
        &self.text.as_bytes()[from..self.ends[row] as usize]
    }

    /// The row's string, `None` for NULL.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&str> {
        if self.nulls.is_null(row) { None } else { Some(self.str_at(row)) }
    }

    /// Appends a row.
    ///
    /// # Panics
    /// When the column would exceed 4 GiB; batches are bounded far below that.
    #[inline]
    pub fn push(&mut self, value: Option<&str>) {
        if let Some(s) = value {
            if s.len() >= LONG_TEXT_BYTES {
                meridian_budget::reserve(s.len());
            }
            self.text.push_str(s);
        }
        self.ends.push(u32::try_from(self.text.len()).expect("a text column stays below 4 GiB"));
        self.nulls.push(value.is_none());
    }

    /// Appends a string and blanks behind it.
    ///
    /// # Panics
    /// As [`TextVector::push`].
    pub fn push_padded(&mut self, value: &str, blanks: usize) {
        self.text.push_str(value);
        crate::compare::pad(&mut self.text, blanks);
        self.push(Some(""));
    }

    /// Bytes on the heap.
    pub fn heap_size(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * 4
    }

    pub(crate) fn gather(&self, rows: &[u32]) -> Self {
        let mut text = String::with_capacity(self.text.len() / self.len().max(1) * rows.len());
        let push = |row: &u32| {
            text.push_str(self.str_at(*row as usize));
            u32::try_from(text.len()).expect("a text column stays below 4 GiB")
        };
        let ends = rows.iter().map(push).collect();
        TextVector { text, ends, nulls: self.nulls.gather(rows) }
    }

    pub(crate) fn gather_optional(&self, rows: &[Option<u32>]) -> Self {
        let mut out = TextVector::with_capacity(rows.len());
        for r in rows {
            out.push(r.and_then(|r| self.get(r as usize)));
        }
        out
    }

    pub(crate) fn extend(&mut self, other: &Self, range: std::ops::Range<usize>) {
        let start = |row: usize| if row == 0 { 0 } else { other.ends[row - 1] };
        let (from, own) = (start(range.start), self.text.len() as u32);
        self.text.push_str(&other.text[from as usize..start(range.end) as usize]);
        assert!(u32::try_from(self.text.len()).is_ok(), "a text column stays below 4 GiB");
        self.ends.extend(other.ends[range.clone()].iter().map(|end| end - from + own));
        self.nulls.extend(&other.nulls, range);
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        if len < self.ends.len() {
            self.ends.truncate(len);
            self.text.truncate(self.ends.last().map_or(0, |&e| e as usize));
            self.nulls.truncate(len);
        }
    }
}

//! Sizes the batches of a join below a LIMIT, so that it fetches few rows in vain and still needs few requests.

/// Fetching so many rows costs about as much as one more request.
const ROWS_MIN: usize = 16;

/// Where input rows are dropped, a batch is this much larger than it is expected to need.
const MARGIN: f64 = 1.2;

/// A batch has at most so many times the rows of all batches before it.
const GROWTH_MAX: usize = 8;

/// The number of input rows for the next lookup.
pub(super) struct Pace {
    /// The output rows of an input row, as planned; `None` if one may have many.
    planned: Option<f64>,
    /// The rows that a LIMIT above still takes.
    wanted: Option<usize>,
    /// The rows that it took at the start.
    first_wanted: Option<usize>,
    input_rows: usize,
    output_rows: usize,
}

impl Pace {
    pub(super) fn new(planned: Option<f64>) -> Self {
        Pace { planned, wanted: None, first_wanted: None, input_rows: 0, output_rows: 0 }
    }

    pub(super) fn limit(&mut self, rows: usize) {
        self.wanted = Some(rows);
        self.first_wanted = self.first_wanted.or(self.wanted);
    }

    pub(super) fn note_input(&mut self, rows: usize) {
        self.input_rows += rows;
    }

    pub(super) fn note_output(&mut self, rows: usize) {
        self.output_rows += rows;
    }

    /// `None` without a LIMIT.
    pub(super) fn rows(&self) -> Option<usize> {
        let wanted = self.wanted?;
        let least = if self.planned.is_some() { ROWS_MIN } else { 1 };
        let needed =
            |rate: f64| (wanted as f64 / rate * if rate < 1.0 { MARGIN } else { 1.0 }).ceil() as usize;
        if self.input_rows == 0 {
            return Some(needed(self.planned.unwrap_or(1.0).min(1.0)).max(least));
        }
        let rate = (self.output_rows as f64).max(0.5) / self.input_rows as f64;
        // A filter between this join and the LIMIT does not show in the rate. The LIMIT then asks for more than at first.
        let least = if self.output_rows >= self.first_wanted? { 3 * self.input_rows } else { least };
        Some(needed(rate).min(GROWTH_MAX * self.input_rows).max(least))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batches that bring 25 rows, if the join passes one row in `join` and a filter above it one in `filter`.
    fn batches(planned: f64, join: usize, filter: usize) -> Vec<usize> {
        let (mut pace, mut sizes, mut read) = (Pace::new(Some(planned)), Vec::new(), 0);
        while read / join / filter < 25 {
            pace.limit(25 - read / join / filter);
            let rows = pace.rows().unwrap();
            pace.note_input(rows);
            pace.note_output((read + rows) / join - read / join);
            read += rows;
            sizes.push(rows);
        }
        sizes
    }

    #[test]
    fn a_good_estimate_needs_one_batch_and_a_bad_one_few() {
        assert_eq!(batches(1.0, 1, 1), [25]);
        assert_eq!(batches(0.25, 4, 1), [120]);
        assert_eq!(batches(1.0, 100, 1), [25, 200, 1_800, 608]);
        assert_eq!(batches(1.0, 1, 100), [25, 75, 300, 1_200, 4_800]);
    }
}

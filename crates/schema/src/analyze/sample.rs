//! A sample of rows that come one after the other, when it is not known how many will: each has the same chance.

/// Bytes that a sample may hold. Beyond, half of it goes.
const BYTES_MAX: usize = 32 << 20;

/// A row of the sample as it is stored.
#[derive(Clone, Debug)]
pub(super) struct Row {
    /// How many rows came before it.
    position: u64,
    /// The number of the piece that it was read in.
    pub(super) piece: usize,
    pub(super) key: Box<[u8]>,
    pub(super) value: Box<[u8]>,
}

impl Row {
    fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + size_of::<Row>()
    }
}

/// A reservoir of rows (Vitter's algorithm R). Invariant: every row that was met is in it with the same probability.
#[derive(Debug)]
pub(super) struct Sample {
    rows: Vec<Row>,
    size: usize,
    bytes: usize,
    met: u64,
    piece: usize,
    /// A seed of the table's makes the sample of the same rows the same.
    random: u64,
}

impl Sample {
    pub(super) fn new(size: usize, seed: u64) -> Self {
        Sample { rows: Vec::new(), size, bytes: 0, met: 0, piece: 0, random: seed }
    }

    /// A number below `end` (SplitMix64).
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // The upper half of the product is even over the range, but for one part in 2^64.
        ((u128::from(z ^ (z >> 31)) * u128::from(end)) >> 64) as u64
    }

    /// The next rows are no neighbours of the last.
    pub(super) fn begin_piece(&mut self) {
        self.piece += 1;
    }

    /// The next row.
    pub(super) fn meet(&mut self, key: &[u8], value: &[u8]) {
        let position = self.met;
        self.met += 1;
        let place = if self.rows.len() < self.size { self.rows.len() } else { self.below(self.met) as usize };
        if place >= self.size {
            return;
        }
        let row = Row { position, piece: self.piece, key: key.into(), value: value.into() };
        self.bytes += row.bytes();
        match self.rows.get_mut(place) {
            Some(old) => self.bytes -= std::mem::replace(old, row).bytes(),
            None => self.rows.push(row),
        }
        while self.bytes > BYTES_MAX && self.rows.len() > 1 {
            self.halve();
        }
    }

    fn halve(&mut self) {
        self.size = self.rows.len().div_ceil(2);
        while self.rows.len() > self.size {
            let gone = self.below(self.rows.len() as u64) as usize;
            self.bytes -= self.rows.swap_remove(gone).bytes();
        }
    }

    /// How many rows there were, and the sample in their order.
    pub(super) fn finish(mut self) -> (u64, Vec<Row>) {
        self.rows.sort_unstable_by_key(|row| row.position);
        (self.met, self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_rows_are_all_in_it() {
        let mut sample = Sample::new(10, 1);
        (0..10_u8).for_each(|n| sample.meet(&[n], &[]));
        let (met, rows) = sample.finish();
        assert_eq!(met, 10);
        assert!(rows.iter().map(|r| r.key[0]).eq(0..10));
    }

    #[test]
    fn every_part_of_many_rows_is_in_it() {
        let mut sample = Sample::new(1_000, 1);
        (0..100_000_u32).for_each(|n| sample.meet(&n.to_be_bytes(), &[]));
        let (met, rows) = sample.finish();
        assert_eq!((met, rows.len()), (100_000, 1_000));
        assert!(rows.is_sorted_by_key(|r| r.position));
        for tenth in 0..10 {
            let count = rows.iter().filter(|r| r.position / 10_000 == tenth).count();
            assert!((60..140).contains(&count), "{count} of the tenth {tenth}");
        }
    }

    #[test]
    fn wide_rows_make_it_smaller() {
        let mut sample = Sample::new(100, 1);
        let wide = vec![0; BYTES_MAX / 20];
        (0..200_u8).for_each(|n| sample.meet(&[n], &wide));
        let (_, rows) = sample.finish();
        assert!((5..=20).contains(&rows.len()), "{}", rows.len());
    }
}

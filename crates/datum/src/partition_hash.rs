//! The hash that tells the rows of hash partitions apart.
//!
//! It is PostgreSQL's, bit by bit: a dump holds each partition's rows by themselves, so that both must put a row into the
//! same one. The mixing is that of Bob Jenkins' `lookup3`.

use bytes::Buf;

use crate::datum::Datum;
use crate::types::DataType;

/// What the hash of each value begins with.
const SEED: u64 = 0x7A5B_2236_7996_DCFD;

/// Whether a type's values have a hash here. Those of enums depend on numbers that each database gives them.
pub fn has_partition_hash(ty: &DataType) -> bool {
    use DataType as T;
    if let T::Array(element) = ty {
        return has_partition_hash(element);
    }
    ty.is_integer()
        || ty.is_string()
        || matches!(
            ty,
            T::Oid
                | T::Bool
                | T::Float4
                | T::Float8
                | T::Numeric(_)
                | T::Bytea
                | T::Date
                | T::Time
                | T::Timestamp
                | T::TimestampTz
                | T::Rounded(..)
                | T::Uuid
                | T::Interval
        )
}

/// The hash of a row's key.
///
/// # Panics
/// When a value is of a type without one.
pub fn partition_hash<'d>(key: impl IntoIterator<Item = &'d Datum>) -> u64 {
    let values = key.into_iter().filter(|value| !value.is_null());
    values.fold(0, |hash, value| combine(hash, seeded_hash(value, SEED)))
}

fn combine(a: u64, b: u64) -> u64 {
    let mixed = b.wrapping_add(0x49a0_f4dd_15e5_a8e3).wrapping_add(a << 54).wrapping_add(a >> 7);
    a ^ mixed
}

/// The hash of a value of a type that [`has_partition_hash`].
pub(crate) fn seeded_hash(value: &Datum, seed: u64) -> u64 {
    let integer = |value| integer(value, seed);
    let float = |value| float(value, seed);
    let hash_bytes = |data: &[u8]| seeded_bytes(data, seed);
    match value {
        Datum::Bool(b) => integer(i64::from(*b)),
        Datum::Int(i) | Datum::Time(i) | Datum::Timestamp(i) | Datum::TimestampTz(i) => integer(*i),
        Datum::Date(days) => integer(i64::from(*days)),
        Datum::Float4(f) => float(f64::from(*f)),
        Datum::Float8(f) => float(*f),
        Datum::Numeric(n) => {
            let mut wire = Vec::new();
            n.write_binary(&mut wire);
            numeric(&wire, n.is_finite(), seed)
        }
        Datum::Text(s) => hash_bytes(s.as_bytes()),
        Datum::Char(s) => hash_bytes(s.trim_end_matches(' ').as_bytes()),
        Datum::Bytea(b) => hash_bytes(b),
        // The sort key of a text.
        Datum::Plain(key) => hash_bytes(key.ordered()),
        Datum::Uuid(b) => hash_bytes(b),
        // Intervals that are equal have one hash: a month is 30 days.
        Datum::Interval(i) => {
            let days = i64::from(i.months) * 30 + i64::from(i.days);
            integer(days.wrapping_mul(86_400_000_000).wrapping_add(i.us))
        }
        Datum::Array(array) => array.elements().iter().fold(1, |all: u64, element| {
            all.wrapping_mul(31).wrapping_add(if element.is_null() { 0 } else { seeded_hash(element, seed) })
        }),
        other => panic!("{other:?} has no hash for partitions"),
    }
}

/// The halves are mixed so that equal integers of all lengths have one hash.
fn integer(value: i64, seed: u64) -> u64 {
    let (low, high) = (value as u32, (value >> 32) as u32);
    let mut state = State::new(4, seed);
    state.0[0] = state.0[0].wrapping_add(low ^ if value >= 0 { high } else { !high });
    state.finish()
}

fn float(value: f64, seed: u64) -> u64 {
    if value == 0.0 {
        return seed;
    }
    let value = if value.is_nan() { f64::NAN } else { value };
    seeded_bytes(&value.to_le_bytes(), seed)
}

/// Of a value in the binary format, whose digits are neither preceded nor followed by zeros.
fn numeric(mut wire: &[u8], is_finite: bool, seed: u64) -> u64 {
    if !is_finite {
        return seed;
    }
    let (count, weight) = (wire.get_u16(), wire.get_i16());
    if count == 0 {
        return seed.wrapping_sub(1);
    }
    wire.advance(4);
    let digits: Vec<u8> = wire.chunks_exact(2).flat_map(|digit| [digit[1], digit[0]]).collect();
    seeded_bytes(&digits, seed) ^ i64::from(weight) as u64
}

/// The hash of some bytes, the same for ever.
pub(crate) fn hash_bytes(data: &[u8]) -> u64 {
    seeded_bytes(data, SEED)
}

pub(crate) fn seeded_bytes(data: &[u8], seed: u64) -> u64 {
    let mut state = State::new(data.len() as u32, seed);
    let mut chunks = data.chunks_exact(12);
    for chunk in &mut chunks {
        state.add(chunk);
        state.mix();
    }
    // The lowest byte of the third word is the length's.
    let (front, back) = chunks.remainder().split_at(chunks.remainder().len().min(8));
    let mut last = [0; 12];
    last[..front.len()].copy_from_slice(front);
    last[9..9 + back.len()].copy_from_slice(back);
    state.add(&last);
    state.finish()
}

/// Three words that are mixed.
struct State([u32; 3]);

impl State {
    fn new(length: u32, seed: u64) -> Self {
        let mut state = State([0x9e37_79b9_u32.wrapping_add(length).wrapping_add(3_923_095); 3]);
        if seed != 0 {
            state.0[0] = state.0[0].wrapping_add((seed >> 32) as u32);
            state.0[1] = state.0[1].wrapping_add(seed as u32);
            state.mix();
        }
        state
    }

    fn add(&mut self, chunk: &[u8]) {
        for (word, b) in self.0.iter_mut().zip(chunk.chunks_exact(4)) {
            *word = word.wrapping_add(u32::from_le_bytes([b[0], b[1], b[2], b[3]]));
        }
    }

    fn mix(&mut self) {
        let words = &mut self.0;
        for (i, by) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
            let (x, y, z) = (i % 3, (i + 1) % 3, (i + 2) % 3);
            words[x] = words[x].wrapping_sub(words[z]) ^ words[z].rotate_left(by);
            words[z] = words[z].wrapping_add(words[y]);
        }
    }

    fn finish(mut self) -> u64 {
        let words = &mut self.0;
        for (i, by) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
            let (from, to) = ((i + 1) % 3, (i + 2) % 3);
            words[to] = (words[to] ^ words[from]).wrapping_sub(words[from].rotate_left(by));
        }
        u64::from(words[1]) << 32 | u64::from(words[2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interval::Interval;

    /// What PostgreSQL's `hash...extended` functions give for the same seed.
    #[test]
    fn hashes_are_those_of_postgres() {
        let numeric = |text: &str| Datum::Numeric(text.parse().unwrap());
        let uuid =
            [0x00, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff];
        let known = [
            (Datum::Int(1), 5_968_994_663_651_403_477_i64),
            (Datum::Int(-5), 5_466_844_944_386_338_076),
            (Datum::text("abc"), 3_628_778_498_291_917_250),
            (Datum::text("a longer text than twelve"), -7_785_834_388_530_430_271),
            (numeric("12345.678"), -4_016_348_884_958_903_928),
            (numeric("-0.001"), -3_161_032_435_659_866_578),
            (Datum::Float8(1.5), -2_826_383_321_045_882_978),
            (
                Datum::Interval(Interval { months: -1, days: 2, us: 10_800_000_000 }),
                3_025_659_386_367_654_462,
            ),
            (Datum::Uuid(uuid), -8_699_738_442_285_490_013),
        ];
        for (value, hash) in known {
            assert_eq!(seeded_hash(&value, SEED) as i64, hash, "{value:?}");
        }
    }
}

//! Which vectors lie near each other: what an approximate index knows of the space that its vectors are in.
//!
//! ```text
//!   a vector  --projected--> a point with few numbers  --the nearest center--> its list
//!   a search  --the same-->  all lists, the nearest first; of their vectors, sketches tell which are worth a look
//! ```
//! Centers come from a sample of the rows ([`Lists::of`]), or, where there are none yet, are directions drawn at random. A list is
//! the same for a vector for ever, on every machine: sums are taken in one order, and centers are whole numbers.

use std::sync::Arc;

use super::expect_plain;
use super::vector::sparse::{SPARSEVEC, Sparse};
use super::vector::{dense, jaccard};
use crate::datum::Datum;

/// Numbers of a projected vector, where it has more of its own.
const PROJECTED: usize = 128;
/// Lists are numbered by two bytes, and all centers are in the index's descriptor.
pub const LISTS_MAX: usize = 1_024;
/// Lists of an index that was made before it had rows.
const LISTS_DRAWN: usize = 64;
/// How often centers are moved to the middle of their vectors.
const ROUNDS: usize = 8;

/// How a search compares vectors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Distance {
    /// `<->`
    Euclidean,
    /// `<=>`
    Cosine,
    /// `<#>`: the negative inner product.
    InnerProduct,
    /// `<+>`
    Taxicab,
    /// `<~>` of bits.
    Hamming,
    /// `<%>` of bits.
    Jaccard,
}

impl Distance {
    /// All of them. Descriptors store the place in this list.
    pub const ALL: [Distance; 6] =
        [Self::Euclidean, Self::Cosine, Self::InnerProduct, Self::Taxicab, Self::Hamming, Self::Jaccard];

    /// The operator.
    pub fn operator(self) -> &'static str {
        match self {
            Distance::Euclidean => "<->",
            Distance::Cosine => "<=>",
            Distance::InnerProduct => "<#>",
            Distance::Taxicab => "<+>",
            Distance::Hamming => "<~>",
            Distance::Jaccard => "<%>",
        }
    }
}

/// An operator class of `hnsw`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NearClass {
    /// Its number, which descriptors store.
    pub oid: u32,
    /// Its name, which begins with that of its type.
    pub name: &'static str,
    /// The distance that it finds the nearest by.
    pub distance: Distance,
}

impl NearClass {
    /// All of them. The first is the default of `ivfflat`, and the release before knows the first three.
    pub const ALL: [NearClass; 14] = {
        use Distance::{Cosine, Euclidean, Hamming, InnerProduct, Jaccard, Taxicab};
        const fn class(oid: u32, name: &'static str, distance: Distance) -> NearClass {
            NearClass { oid, name, distance }
        }
        [
            class(16_225, "vector_l2_ops", Euclidean),
            class(16_226, "vector_cosine_ops", Cosine),
            class(16_227, "vector_ip_ops", InnerProduct),
            class(16_228, "vector_l1_ops", Taxicab),
            class(16_010, "halfvec_l2_ops", Euclidean),
            class(16_011, "halfvec_cosine_ops", Cosine),
            class(16_012, "halfvec_ip_ops", InnerProduct),
            class(16_013, "halfvec_l1_ops", Taxicab),
            class(16_014, "sparsevec_l2_ops", Euclidean),
            class(16_015, "sparsevec_cosine_ops", Cosine),
            class(16_016, "sparsevec_ip_ops", InnerProduct),
            class(16_017, "sparsevec_l1_ops", Taxicab),
            class(16_018, "bit_hamming_ops", Hamming),
            class(16_019, "bit_jaccard_ops", Jaccard),
        ]
    };

    /// The class with this number.
    pub fn by_oid(oid: u32) -> Option<NearClass> {
        Self::ALL.into_iter().find(|class| class.oid == oid)
    }

    /// `true` for the type whose values it indexes.
    pub fn takes(self, ty: &crate::DataType) -> bool {
        self.name.split('_').next() == Some(ty.info().name)
    }

    /// `true` if `ivfflat` has it too.
    pub fn is_of_ivfflat(self) -> bool {
        !matches!(self.distance, Distance::Taxicab | Distance::Jaccard) && !self.name.starts_with("sparsevec")
    }
}

/// The lists of an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lists {
    distance: Distance,
    /// Numbers of a center.
    width: usize,
    /// The centers' numbers, in units of which `scale` are 1: the first ones of all centers, then the second ones, ...
    centers: Arc<[i8]>,
    /// The bits of a `f32`.
    scale: u32,
    /// They come from rows.
    is_learnt: bool,
}

/// The sign of a number of a vector in a direction: columns of 128 random bits, the same everywhere.
fn signs(at: usize) -> u128 {
    let half = |seed: u64| {
        let mut z = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u128::from(z ^ (z >> 31))
    };
    let first = (at as u64).wrapping_mul(2);
    half(first) << 64 | half(first.wrapping_add(1))
}

fn width_of(dimensions: usize) -> usize {
    dimensions.min(PROJECTED)
}

/// A vector as lists see it: of length 1 where only its direction counts, and with few numbers.
fn projected(vector: &Datum, distance: Distance) -> Vec<f32> {
    let sparse = expect_plain(vector).is_of(&SPARSEVEC).then(|| Sparse::of(expect_plain(vector).bytes()));
    let (indexes, values): (Vec<u32>, Vec<f32>) = match sparse {
        Some(sparse) if sparse.dimensions > PROJECTED => sparse.entries.into_iter().unzip(),
        _ => (Vec::new(), values(vector)),
    };
    let factor = match distance {
        Distance::Euclidean | Distance::Taxicab | Distance::Hamming => 1.0,
        Distance::Cosine | Distance::InnerProduct | Distance::Jaccard => {
            let length = values.iter().map(|x| x * x).sum::<f32>().sqrt();
            if length > 0.0 { 1.0 / length } else { 0.0 }
        }
    };
    // A sparse vector of zeros has neither indexes nor values.
    if indexes.is_empty() && (1..=PROJECTED).contains(&values.len()) {
        return values.iter().map(|x| x * factor).collect();
    }
    let mut out = vec![0.0_f32; PROJECTED];
    for (at, x) in values.iter().enumerate() {
        let (signs, bits) =
            (signs(indexes.get(at).map_or(at, |index| *index as usize)), (x * factor).to_bits());
        for (j, sum) in out.iter_mut().enumerate() {
            let sign = ((signs >> j) as u32 & 1) << 31;
            *sum += f32::from_bits(bits ^ sign);
        }
    }
    let spread = (PROJECTED as f32).sqrt();
    out.iter_mut().for_each(|x| *x /= spread);
    out
}

fn is_bits(vector: &Datum) -> bool {
    expect_plain(vector).0.of.info.category == crate::TypeCategory::BitString
}

/// All numbers of a vector that has few enough.
fn values(vector: &Datum) -> Vec<f32> {
    match is_bits(vector) {
        true => expect_plain(vector).bytes().iter().map(|digit| f32::from(digit & 1)).collect(),
        false => dense(vector).unwrap_or_default(),
    }
}

/// Eight bits in each byte.
fn packed(bits: &Datum) -> Vec<u8> {
    expect_plain(bits)
        .bytes()
        .chunks(8)
        .map(|digits| digits.iter().fold(0, |byte, d| (byte << 1) | (d & 1)))
        .collect()
}

impl Lists {
    /// Lists around the vectors of a sample, `count` of them at most. A sample of none, or too small, leaves directions at random.
    pub fn of(distance: Distance, dimensions: usize, count: usize, sample: &[Datum]) -> Lists {
        let width = width_of(dimensions);
        let points: Vec<Vec<f32>> = sample.iter().map(|v| projected(v, distance)).collect();
        let points: Vec<Vec<f32>> = points.into_iter().filter(|p| p.len() == width).collect();
        let count = count.clamp(1, LISTS_MAX);
        if points.len() < 8 * count.min(LISTS_DRAWN) {
            let drawn: Vec<Vec<f32>> = (0..LISTS_DRAWN).map(|i| drawn(i, width)).collect();
            return Lists::from_centers(distance, width, &drawn, false);
        }
        // Vectors at even steps begin as centers: the sample has no order.
        let step = points.len() / count.min(points.len());
        let mut centers: Vec<Vec<f32>> = points.iter().step_by(step.max(1)).take(count).cloned().collect();
        for _ in 0..ROUNDS {
            let lists = Lists::from_centers(distance, width, &centers, true);
            let mut sums = vec![(vec![0.0_f32; width], 0_usize); centers.len()];
            for point in &points {
                let (sum, members) = &mut sums[lists.nearest(point)];
                sum.iter_mut().zip(point).for_each(|(s, x)| *s += x);
                *members += 1;
            }
            for (center, (sum, members)) in centers.iter_mut().zip(sums) {
                // A center without vectors stays where it is.
                if members > 0 {
                    *center = sum.into_iter().map(|s| s / members as f32).collect();
                }
            }
        }
        Lists::from_centers(distance, width, &centers, true)
    }

    fn from_centers(distance: Distance, width: usize, centers: &[Vec<f32>], is_learnt: bool) -> Lists {
        let largest = centers.iter().flatten().fold(0.0_f32, |most, x| most.max(x.abs()));
        let scale = if largest > 0.0 { 127.0 / largest } else { 1.0 };
        let whole = |at: usize| centers.iter().map(move |center| (center[at] * scale).round() as i8);
        let numbers: Vec<i8> = (0..width).flat_map(whole).collect();
        Lists { distance, width, centers: numbers.into(), scale: scale.to_bits(), is_learnt }
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.centers.len() / self.width
    }

    /// How vectors are compared.
    pub fn distance(&self) -> Distance {
        self.distance
    }

    /// Whether they come from rows, so that few of them have most of what is near.
    pub fn is_learnt(&self) -> bool {
        self.is_learnt
    }

    /// How many lists a search reads at least, unless it says so itself. Lists drawn at random tell nothing of the rows.
    pub fn searched(&self, said: Option<usize>) -> usize {
        let usual = if self.is_learnt { self.count().isqrt().max(8) } else { self.count() };
        said.unwrap_or(usual).clamp(1, self.count())
    }

    /// How far a point is from each center, squared.
    fn distances(&self, point: &[f32]) -> Vec<f32> {
        let (count, scale) = (self.count(), f32::from_bits(self.scale));
        let mut sums = vec![0.0_f32; count];
        for (x, row) in point.iter().zip(self.centers.chunks_exact(count)) {
            let x = x * scale;
            for (sum, center) in sums.iter_mut().zip(row) {
                let apart = x - f32::from(*center);
                *sum += apart * apart;
            }
        }
        sums
    }

    fn nearest(&self, point: &[f32]) -> usize {
        let distances = self.distances(point);
        let mut best = 0;
        for (at, distance) in distances.iter().enumerate() {
            if *distance < distances[best] {
                best = at;
            }
        }
        best
    }

    /// The list that a vector belongs to.
    pub fn list_of(&self, vector: &Datum) -> u16 {
        self.nearest(&projected(vector, self.distance)) as u16
    }

    /// All lists, those first that are likely to have what is nearest to a vector.
    pub fn from_nearest(&self, vector: &Datum) -> Vec<u16> {
        let distances = self.distances(&projected(vector, self.distance));
        let mut order: Vec<u16> = (0..self.count() as u16).collect();
        order.sort_by(|a, b| distances[usize::from(*a)].total_cmp(&distances[usize::from(*b)]));
        order
    }

    /// As descriptors keep them.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![self.distance as u8, u8::from(self.is_learnt)];
        out.extend((self.width as u16).to_le_bytes());
        out.extend(self.scale.to_le_bytes());
        out.extend(self.centers.iter().map(|c| *c as u8));
        out
    }

    /// The reverse; `None` for bytes that no lists were written as.
    pub fn from_bytes(bytes: &[u8]) -> Option<Lists> {
        let (head, centers) = bytes.split_first_chunk::<8>()?;
        let distance = *Distance::ALL.get(usize::from(head[0]))?;
        let width = usize::from(u16::from_le_bytes([head[2], head[3]]));
        let is_whole = width > 0 && !centers.is_empty() && centers.len() % width == 0;
        is_whole.then(|| Lists {
            distance,
            width,
            centers: centers.iter().map(|c| *c as i8).collect(),
            scale: u32::from_le_bytes([head[4], head[5], head[6], head[7]]),
            is_learnt: head[1] != 0,
        })
    }
}

/// A direction of length 1, each as likely as any other as far as that matters.
fn drawn(at: usize, width: usize) -> Vec<f32> {
    let (signs, length) = (signs(usize::MAX - at), (width as f32).sqrt());
    (0..width).map(|j| if signs >> j & 1 == 1 { 1.0 / length } else { -1.0 / length }).collect()
}

/// What an entry tells of its vector: each number as a byte, which is enough to see which vectors are worth a look.
///
/// The bytes are the length of a step, the sum of the squares, both as `f32`, and the numbers in steps. Bits and sparse
/// vectors are small already, so they are their own sketches.
pub fn sketch(vector: &Datum) -> Vec<u8> {
    if is_bits(vector) {
        return packed(vector);
    }
    if expect_plain(vector).is_of(&SPARSEVEC) {
        return expect_plain(vector).bytes().to_vec();
    }
    let values = values(vector);
    let (step, steps) = in_steps(&values);
    let mut out = Vec::with_capacity(8 + steps.len());
    out.extend(step.to_le_bytes());
    out.extend(values.iter().map(|x| x * x).sum::<f32>().to_le_bytes());
    out.extend(steps.iter().map(|s| *s as u8));
    out
}

fn in_steps(values: &[f32]) -> (f32, Vec<i8>) {
    let largest = values.iter().fold(0.0_f32, |most, x| most.max(x.abs()));
    let step = if largest > 0.0 { largest / 127.0 } else { 1.0 };
    (step, values.iter().map(|x| (x / step).round() as i8).collect())
}

/// How far the vector of a sketch is from a query, on a scale that has the order of the distance.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    /// The distance of the rounded vector.
    pub distance: f32,
    /// Invariant: the true distance differs by no more. Far from the origin, this may exceed all distances.
    pub error: f32,
    /// The vector's length, squared.
    pub squares: f32,
}

impl Estimate {
    /// The least that the distance can be.
    pub fn least(self) -> f32 {
        self.distance - self.error
    }

    /// The most that it can be.
    pub fn most(self) -> f32 {
        self.distance + self.error
    }
}

/// A vector that others are compared with by their sketches.
#[derive(Debug)]
pub struct Query {
    distance: Distance,
    /// The vector has length 1 for the cosine, which then has the order of the Euclidean distance.
    values: Vec<f32>,
    /// The most that rounding to steps of size 1 changes a distance.
    rounding: f32,
    /// The vector itself, where sketches are exact.
    exact: Option<Exact>,
}

#[derive(Debug)]
enum Exact {
    Bits(Vec<u8>),
    Sparse(Sparse),
}

impl Exact {
    /// The distance of a sketch, and its squared length.
    fn measure(&self, distance: Distance, sketch: &[u8]) -> (f64, f64) {
        match self {
            Exact::Bits(own) => {
                let ones = |join: fn(u8, u8) -> u8| -> usize {
                    own.iter().zip(sketch).map(|(x, y)| join(*x, *y).count_ones() as usize).sum()
                };
                let one = ones(|x, y| x ^ y);
                (
                    if distance == Distance::Jaccard {
                        jaccard((ones(|x, y| x & y), one))
                    } else {
                        one as f64
                    },
                    0.0,
                )
            }
            Exact::Sparse(own) => {
                let other = Sparse::of(sketch);
                let apart = match distance {
                    Distance::Cosine => own.cosine_distance(&other),
                    Distance::InnerProduct => -own.sum(&other, |x, y| x * y),
                    Distance::Taxicab => own.sum(&other, |x, y| (x - y).abs()),
                    _ => own.sum(&other, |x, y| (x - y) * (x - y)).sqrt(),
                };
                (apart, other.squares())
            }
        }
    }
}

impl Query {
    /// What is searched for.
    pub fn new(distance: Distance, vector: &Datum) -> Query {
        let exact = match expect_plain(vector).is_of(&SPARSEVEC) {
            true => Some(Exact::Sparse(Sparse::of(expect_plain(vector).bytes()))),
            false => is_bits(vector).then(|| Exact::Bits(packed(vector))),
        };
        let mut values = if exact.is_some() { Vec::new() } else { values(vector) };
        let length = values.iter().map(|x| f64::from(*x).powi(2)).sum::<f64>().sqrt();
        if distance == Distance::Cosine && length > 0.0 {
            values.iter_mut().for_each(|x| *x = (f64::from(*x) / length) as f32);
        }
        let reach = match distance {
            Distance::Euclidean | Distance::Cosine => (values.len() as f32).sqrt(),
            Distance::InnerProduct => values.iter().map(|x| x.abs()).sum(),
            Distance::Taxicab | Distance::Hamming | Distance::Jaccard => values.len() as f32,
        };
        // Each number is off by half a step at most. The excess covers the rounding of the sums.
        Query { distance, values, rounding: 0.51 * reach, exact }
    }

    /// Compares the query with a sketch. One that tells nothing, as after an overflow, gets an infinite error.
    pub fn estimate(&self, sketch: &[u8]) -> Estimate {
        let unknown = Estimate { distance: 0.0, error: f32::INFINITY, squares: 0.0 };
        if let Some(exact) = &self.exact {
            let (distance, squares) = exact.measure(self.distance, sketch);
            let (distance, squares) = (distance as f32, squares as f32);
            return if distance.is_finite() {
                Estimate { distance, error: 1e-5 * distance.abs(), squares }
            } else {
                unknown
            };
        }
        let sketch = sketch.split_first_chunk::<8>().filter(|(_, steps)| steps.len() == self.values.len());
        let Some((head, steps)) = sketch else { return unknown };
        let float = |at: usize| f32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let (step, squares) = (float(0), float(4));
        let step = if self.distance == Distance::Cosine { step / squares.sqrt() } else { step };
        let distance = match self.distance {
            Distance::InnerProduct => -step * self.sum(steps, |own, other| own * other),
            Distance::Taxicab => self.sum(steps, |own, other| (own - step * other).abs()),
            _ => self.sum(steps, |own, other| (own - step * other) * (own - step * other)).sqrt(),
        };
        if !distance.is_finite() {
            return unknown;
        }
        Estimate { distance, error: step * self.rounding + 1e-5 * distance.abs(), squares }
    }

    /// Adds up a term for each number. Separate sums let the processor compute many terms at once.
    fn sum(&self, steps: &[u8], term: impl Fn(f32, f32) -> f32) -> f32 {
        const LANES: usize = 16;
        let term = |own: &f32, other: &u8| term(*own, f32::from(*other as i8));
        let ((own, own_rest), (others, others_rest)) =
            (self.values.as_chunks::<LANES>(), steps.as_chunks::<LANES>());
        let mut sums = [0.0_f32; LANES];
        for (own, others) in own.iter().zip(others) {
            for ((sum, own), other) in sums.iter_mut().zip(own).zip(others) {
                *sum += term(own, other);
            }
        }
        let rest = own_rest.iter().zip(others_rest).map(|(own, other)| term(own, other));
        sums.into_iter().chain(rest).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plain::vector::VECTOR;

    /// Vectors around some middles, as embeddings lie.
    fn clustered(count: usize, dimensions: usize) -> Vec<Vec<f32>> {
        let mut state = 7_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 40) as f32 / (1 << 23) as f32 - 1.0
        };
        let middles: Vec<Vec<f32>> = (0..40).map(|_| (0..dimensions).map(|_| next()).collect()).collect();
        (0..count).map(|i| middles[i % middles.len()].iter().map(|m| m + 0.6 * next()).collect()).collect()
    }

    fn vector(values: &[f32]) -> Datum {
        let text = format!("[{}]", values.iter().map(f32::to_string).collect::<Vec<_>>().join(","));
        VECTOR.value((VECTOR.read)(&crate::EvalContext::new(crate::TimeZone::Utc, 0, 0), &text).unwrap())
    }

    fn exact(distance: Distance, a: &[f32], b: &[f32]) -> f32 {
        let dot = |x: &[f32], y: &[f32]| x.iter().zip(y).map(|(a, b)| a * b).sum::<f32>();
        match distance {
            Distance::Euclidean => dot(a, a) + dot(b, b) - 2.0 * dot(a, b),
            Distance::Cosine => -dot(a, b) / (dot(a, a) * dot(b, b)).sqrt(),
            Distance::InnerProduct => -dot(a, b),
            _ => a.iter().zip(b).map(|(a, b)| (a - b).abs()).sum(),
        }
    }

    #[test]
    fn few_lists_have_most_of_what_is_near() {
        for (dimensions, distance) in [
            (300, Distance::Euclidean),
            (300, Distance::Cosine),
            (300, Distance::InnerProduct),
            (300, Distance::Taxicab),
            (3, Distance::Euclidean),
        ] {
            let all = clustered(2_000, dimensions);
            let data: Vec<Datum> = all.iter().map(|v| vector(v)).collect();
            let lists = Lists::of(distance, dimensions, 40, &data);
            assert!(lists.is_learnt() && lists.count() == 40);
            assert_eq!(Lists::from_bytes(&lists.to_bytes()).unwrap(), lists);
            let own: Vec<u16> = data.iter().map(|v| lists.list_of(v)).collect();
            let (mut found, mut wanted) = (0, 0);
            for query in (0..200).step_by(10) {
                let mut nearest: Vec<usize> = (0..all.len()).collect();
                nearest.sort_by(|a, b| {
                    exact(distance, &all[query], &all[*a]).total_cmp(&exact(distance, &all[query], &all[*b]))
                });
                let read = &lists.from_nearest(&data[query])[..8];
                wanted += 10;
                found += nearest[..10].iter().filter(|at| read.contains(&own[**at])).count();
            }
            assert!(found * 10 >= wanted * 9, "{dimensions} {distance:?}: {found} of {wanted}");
        }
    }

    #[test]
    fn sketches_order_vectors_nearly_as_their_distances_do() {
        let all = clustered(500, 100);
        for distance in Distance::ALL.into_iter().take(4) {
            let query = Query::new(distance, &vector(&all[3]));
            let mut order: Vec<usize> = (0..all.len()).collect();
            order.sort_by(|a, b| {
                let estimate = |at: usize| query.estimate(&sketch(&vector(&all[at]))).distance;
                estimate(*a).total_cmp(&estimate(*b))
            });
            let mut nearest: Vec<usize> = (0..all.len()).collect();
            nearest.sort_by(|a, b| {
                exact(distance, &all[3], &all[*a]).total_cmp(&exact(distance, &all[3], &all[*b]))
            });
            let met = nearest[..10].iter().filter(|at| order[..15].contains(at)).count();
            assert_eq!(met, 10, "{distance:?}");
        }
        assert_eq!(
            Query::new(Distance::Cosine, &vector(&[1.0])).estimate(&sketch(&vector(&[1.0, 2.0]))).error,
            f32::INFINITY
        );
    }

    #[test]
    fn a_list_is_for_ever() {
        // Entries of earlier builds are found, and removed, by these.
        let data: Vec<Datum> = clustered(600, 200).iter().map(|v| vector(v)).collect();
        let lists = Lists::of(Distance::Cosine, 200, 16, &data);
        let own: Vec<u16> = data.iter().step_by(53).map(|v| lists.list_of(v)).collect();
        assert_eq!(own, [0, 9, 3, 4, 2, 5, 14, 10, 3, 1, 10, 10]);
        let none = Lists::of(Distance::Euclidean, 200, 100, &[]);
        assert!(!none.is_learnt());
        let own: Vec<u16> = data.iter().step_by(53).map(|v| none.list_of(v)).collect();
        assert_eq!(own, [29, 4, 40, 49, 32, 46, 24, 40, 54, 31, 16, 27]);
    }
}
